//! The planner's cost model.

use crate::{process, workspace};
use anyhow::Result;
use clap::Subcommand;
use std::fs;
use std::process::Stdio;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Fit the cost model to the measurements in `benches/fit/`, write it to the sources, and renew
    /// `abi/plans.txt`. Prints how well the planner then chooses, also on shapes that are left out of the
    /// fit, and the models that lack timings.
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
    let mut cargo = process::cargo();
    cargo.args(["test", "--quiet", "--package", "cluster-topk-abi", "--test", "abi", "map_of_plans"]);
    process::output(cargo.env("BLESS", "1"))?;
    println!("wrote {MODEL} and abi/plans.txt, whose diff shows what changes");
    Ok(())
}
