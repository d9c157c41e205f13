//! `cargo xtask plan fit`: refits the planner's cost model, and writes it to the sources.

use crate::{process, workspace};
use anyhow::{Result, ensure};
use clap::Subcommand;
use std::fs;
use std::path::Path;
use std::process::Stdio;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Fit the cost model to the measurements in `benches/fit/`, write it to the sources, and regenerate
    /// `abi/plans.txt`. Prints how well the planner then chooses, including under cross-validation, and which
    /// models lack timings or depend on old ones. If the choices miss their limits, it writes the files and
    /// then fails.
    Fit,
}

/// The file with the model.
const MODEL: &str = "abi/src/plan/cost/h200.rs";

pub(crate) fn run(Command::Fit: &Command) -> Result<()> {
    let (mut fit, mut renew_plans) = (process::cargo(), process::cargo());
    fit.args(["run", "--quiet", "--profile", "test", "--package", "cluster-topk-benches", "--bin", "fit"]);
    renew_plans.args(["test", "--quiet", "--package", "cluster-topk-abi", "--test", "abi", "map_of_plans"]);
    write_model(&mut fit, &workspace::root().join(MODEL), renew_plans.env("BLESS", "1"))
}

/// Writes what `fit` prints to the file, and then runs `renew_plans`.
fn write_model(
    fit: &mut std::process::Command,
    file: &Path,
    renew_plans: &mut std::process::Command,
) -> Result<()> {
    // The choices go to the terminal.
    let fitted = fit.stderr(Stdio::inherit()).output()?;
    // The program prints the model last, and may then still fail by the limits.
    let model = String::from_utf8(fitted.stdout)?;
    ensure!(!model.is_empty(), "the fit has failed, and nothing is written: {}", fitted.status);
    fs::write(file, format!("{}\n", model.trim()))?;
    process::output(renew_plans)?;
    println!("wrote {MODEL} and abi/plans.txt, whose diff shows what changes");
    ensure!(
        fitted.status.success(),
        "the planner's choices miss their limits; `docs/maintainers/measuring.md` says what to do"
    );
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::scratch::Scratch;
    use std::process::Command;

    #[test]
    fn a_fit_that_misses_its_limits_fails_after_writing() {
        for (script, has_passed, model) in
            [("echo new", true, "new\n"), ("echo new; exit 1", false, "new\n"), ("exit 101", false, "old")]
        {
            let scratch = Scratch::new().unwrap();
            let [file, plans] = ["model", "plans"].map(|name| scratch.join(name));
            [&file, &plans].into_iter().try_for_each(|path| fs::write(path, "old")).unwrap();
            let (mut fit, mut renew_plans) = (Command::new("sh"), Command::new("cp"));
            let result = write_model(fit.args(["-c", script]), &file, renew_plans.args([&file, &plans]));
            assert_eq!(result.is_ok(), has_passed, "{script}");
            assert_eq!([file, plans].map(|path| fs::read_to_string(path).unwrap()), [model; 2], "{script}");
        }
    }
}
