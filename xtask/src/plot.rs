//! Pictures of measurements. A program of the benchmarks draws them, so that this one compiles without the
//! crate that it takes.

use crate::process;
use anyhow::Result;
use clap::Args;
use std::path::{PathBuf, absolute};

#[derive(Args)]
pub(crate) struct Plot {
    /// A file that `run-gpu.sh --bench` wrote.
    pub(crate) csv: PathBuf,
    /// The folder for the pictures.
    #[arg(long, default_value = "target/plots")]
    pub(crate) out: PathBuf,
}

pub(crate) fn run(arguments: &Plot) -> Result<()> {
    let mut cargo = process::cargo();
    cargo.args(["run", "--quiet", "--package", "cluster-topk-benches"]);
    cargo.args(["--features", "plot", "--bin", "plot", "--"]);
    cargo.arg(absolute(&arguments.csv)?).arg("--out").arg(absolute(&arguments.out)?);
    process::run(&mut cargo)
}
