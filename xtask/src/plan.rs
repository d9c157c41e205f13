//! The planner's cost model.

use crate::{process, workspace};
use anyhow::Result;
use clap::Subcommand;
use std::fs;
use std::process::Stdio;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Fit the cost model to the measurements in `benches/fit/`, and write it to the sources. Prints how well
    /// the planner then chooses, also on shapes that are left out of the fit.
    Fit,
}

/// The file with the model.
const MODEL: &str = "abi/src/plan/cost/h200.rs";

pub(crate) fn run(Command::Fit: &Command) -> Result<()> {
    let mut cargo = process::cargo();
    cargo.args(["run", "--quiet", "--profile", "test", "--package", "cluster-topk-benches", "--bin", "fit"]);
    // The choices go to the terminal.
    let model = process::stdout(cargo.stderr(Stdio::inherit()))?;
    fs::write(workspace::root().join(MODEL), format!("{}\n", model.trim()))?;
    println!(
        "wrote {MODEL}; `BLESS=1 cargo test --package cluster-topk-abi map_of_plans` shows what it changes"
    );
    Ok(())
}
