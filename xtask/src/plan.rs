//! The planner's cost model.

use crate::{process, workspace};
use anyhow::{Context, Result};
use clap::Subcommand;
use std::fs;
use std::process::{Command as Process, Stdio};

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
    cargo.args(["run", "--quiet", "--release", "--package", "cluster-topk-benches"]);
    cargo.args(["--bin", "fit", "--", "benches/fit/h200.csv"]);
    // The choices go to the terminal.
    let model = process::stdout(cargo.stderr(Stdio::inherit()))?;
    let path = workspace::root().join(MODEL);
    let text = fs::read_to_string(&path)?;
    let (head, _) = text.split_once("CostModel {").context("the file holds no model")?;
    fs::write(&path, format!("{head}{};\n", model.trim()))?;
    process::run(Process::new("rustfmt").args(["--edition", "2024"]).arg(&path))?;
    println!("wrote {MODEL}; `BLESS=1 cargo test --test map_of_plans` shows what it changes");
    Ok(())
}
