//! `cargo xtask plot`: plots a file of measurements. A program in the benchmarks crate does the drawing, so
//! that xtask need not depend on the plotting library.

use crate::process;
use anyhow::Result;
use clap::Args;
use std::path::{PathBuf, absolute};

#[derive(Args)]
pub(crate) struct Plot {
    /// A file that `run-gpu.sh --bench` wrote.
    pub(crate) csv: PathBuf,
    /// The folder for the plots.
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
