//! The documentation's tables of GPU times. A program of the benchmarks writes them, since these know the
//! files of measurements.

use crate::process;
use anyhow::Result;
use clap::Args;

#[derive(Args)]
pub(crate) struct Tables {
    /// Write nothing, and fail if a table differs.
    #[arg(long)]
    pub(crate) check: bool,
}

pub(crate) fn run(arguments: &Tables) -> Result<()> {
    let mut cargo = process::cargo();
    cargo.args(["run", "--quiet", "--package", "cluster-topk-benches", "--bin", "tables", "--"]);
    process::run(cargo.args(arguments.check.then_some("--check")))
}
