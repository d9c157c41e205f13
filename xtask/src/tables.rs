//! `cargo xtask tables`: regenerates the documentation's tables of times. A program in the benchmarks crate
//! does the work, because that crate knows the format of the results files.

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
