//! The documentation's tables of GPU times. A program of the benchmarks writes them, since these know the
//! files of measurements.

use crate::process;
use anyhow::Result;
use clap::Args;
use std::process::Command;

#[derive(Args)]
pub(crate) struct Tables {
    /// Write nothing, and fail if a table differs.
    #[arg(long)]
    pub(crate) check: bool,
}

pub(crate) fn run(arguments: &Tables) -> Result<()> {
    process::run(benches_program("tables").args(arguments.check.then_some("--check")))
}

/// The command that runs a program of the benchmarks; its arguments may follow.
pub(crate) fn benches_program(name: &str) -> Command {
    let mut cargo = process::cargo();
    cargo.args(["run", "--quiet", "--package", "cluster-topk-benches", "--bin", name, "--"]);
    cargo
}
