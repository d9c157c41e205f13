//! From what `run-gpu.sh --release` has packed to the goals' figures, the documentation's tables and pictures, and the cost model.

use crate::{plan, plot, process, tables, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args)]
pub(crate) struct Results {
    /// Files `release.tar.gz`. A part in a later one replaces that in an earlier one.
    #[arg(required = true)]
    archives: Vec<PathBuf>,
    /// Print the goals, and change no file of the repository.
    #[arg(long)]
    goals_only: bool,
}

/// The measurements of the cost model, in an archive.
const FIT: &str = "fit.csv";
/// Together these have all that the tables compare, so no older file is needed beside them.
const COMPARISONS: [&str; 3] = ["peers.csv", "lengths.csv", "distributions.csv"];

pub(crate) fn run(arguments: &Results) -> Result<()> {
    let unpacked = workspace::root().join("target/results");
    if unpacked.exists() {
        fs::remove_dir_all(&unpacked)?;
    }
    fs::create_dir_all(&unpacked)?;
    for archive in &arguments.archives {
        process::run(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&unpacked))?;
    }
    let mut parts = files(&unpacked)?;
    parts.retain(|name| name.ends_with(".csv") && name != FIT);
    println!("The logs are in {}.", unpacked.join("logs").display());
    process::run(tables::benches_program("goals").args(parts.iter().map(|name| unpacked.join(name))))?;
    if arguments.goals_only {
        return Ok(());
    }

    let fit = unpacked.join(FIT);
    for file in parts.iter().map(|name| unpacked.join(name)).chain(fit.exists().then(|| fit.clone())) {
        let is_h200 = fs::read_to_string(&file)?.lines().next().is_some_and(|line| line.contains("H200"));
        ensure!(is_h200, "{} is not from an H200, which the documentation describes", file.display());
    }
    // One does not depend on the other.
    let documented = document(&unpacked, &parts);
    if fit.exists() {
        fs::copy(fit, workspace::root().join("benches/fit/h200.csv"))?;
        plan::run(&plan::Command::Fit)?;
    } else {
        println!("The part `fit` did not come to its end, so the cost model stays as it is.");
    }
    documented
}

/// The names of the files in a folder, sorted.
fn files(folder: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Copies the parts to `benches/results`, and writes the tables and the pictures.
fn document(unpacked: &Path, parts: &[String]) -> Result<()> {
    let [results, drawn, shown] =
        ["benches/results", "target/plots", "docs/plots"].map(|path| workspace::root().join(path));
    if COMPARISONS.iter().all(|name| parts.iter().any(|part| part == name)) {
        files(&results)?.iter().try_for_each(|name| fs::remove_file(results.join(name)))?;
    }
    for name in parts {
        fs::copy(unpacked.join(name), results.join(format!("h200-{name}")))?;
    }
    tables::run(&tables::Tables { check: false })?;
    // A picture of an earlier run must not pass for a new one.
    if drawn.exists() {
        fs::remove_dir_all(&drawn)?;
    }
    plot::run(&plot::Plot { csv: results.join("h200-peers.csv"), out: drawn.clone() })?;
    for name in files(&shown)? {
        fs::copy(drawn.join(&name), shown.join(&name))
            .with_context(|| format!("too few shapes for {name}"))?;
    }
    Ok(())
}
