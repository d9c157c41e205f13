//! `cargo xtask results`: updates the documentation's tables and plots, and the cost model, from the archive
//! that `run-gpu.sh --release` writes. The archive has a CSV file for each *part* of the run.

mod timings;

use crate::passed::Record;
use crate::records::{line, records};
use crate::{plan, plot, process, slower, tables, workspace};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args)]
pub(crate) struct Results {
    /// One or more `release.tar.gz` files. A part in a later archive replaces the same part in an earlier
    /// one, except that random calls accumulate.
    #[arg(required = true)]
    archives: Vec<PathBuf>,
}

/// The files of the [`Record`], and those of a run that renew it.
const RECORD: [&str; 3] = ["passed.txt", "reached.txt", "all-passed.txt"];
const TESTED: [&str; 2] = ["tested.txt", "verdicts.txt"];
/// Together these have all that the tables and pictures compare, so no older file is needed beside them.
const COMPARISONS: [&str; 4] = ["peers.csv", "indexer.csv", "lengths.csv", "distributions.csv"];
/// The files that the pictures in `docs/plots` are drawn from.
const PLOTTED: [&str; 2] = ["h200-peers.csv", "h200-indexer.csv"];
/// What Python's benchmarks say of a call whose result is not right.
const BAD_VERDICTS: [&str; 4] = ["WRONG", "FAILED", "HUNG", "CRASHED"];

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
    parts.retain(|name| name.ends_with(".csv"));
    let (mut fits, parts): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|name| timings::is_for_the_fit(name));
    // Of a call that two parts have, the later one counts, and this one times only some launches.
    fits.sort_by_key(|name| name != "variants.csv");
    println!("The logs are in {}.", unpacked.join("logs").display());

    parts.iter().chain(&fits).try_for_each(|name| ensure_h200(&unpacked.join(name)))?;
    if unpacked.join("python").exists() {
        publish_python(&unpacked.join("python"), &workspace::root().join("python/benches"))?;
    }
    // One does not depend on the other.
    let documented = document(&unpacked, &parts);
    let refitted = keep_timings(&unpacked, &fits, &workspace::root().join("benches/fit/h200.csv"))
        .and_then(|()| ensure_nothing_failed(&unpacked, parts.iter().chain(&fits)))
        .and_then(|()| refit(&fits));
    match (documented, refitted) {
        (Err(first), Err(second)) => bail!("{first:#}\n{second:#}"),
        (documented, refitted) => documented.and(refitted),
    }
}

/// Adds the timings of these parts to the `known` ones.
fn keep_timings(unpacked: &Path, fits: &[String], known: &Path) -> Result<()> {
    for name in fits {
        let (old, new) = (fs::read_to_string(known)?, fs::read_to_string(unpacked.join(name))?);
        fs::write(known, timings::merged(&old, &new))?;
    }
    Ok(())
}

/// A launch that has failed has no timing, so nothing would keep a fit from choosing it. A call from Python
/// or a test that has failed may have had any launch.
fn ensure_nothing_failed<'n>(unpacked: &Path, parts: impl Iterator<Item = &'n String>) -> Result<()> {
    let mut failures = String::new();
    for name in parts {
        let text = fs::read_to_string(unpacked.join(name))?;
        failures.extend(timings::failures(&text).map(|failure| format!("  {name}: {failure}\n")));
    }
    let python = unpacked.join("python");
    for name in if python.exists() { files(&python)? } else { Vec::new() } {
        let text = fs::read_to_string(python.join(&name))?;
        failures.extend(bad_calls(&text).map(|row| format!("  python/{name}: {row}\n")));
    }
    let [_, name] = TESTED;
    if unpacked.join(name).exists() {
        let verdicts = fs::read_to_string(unpacked.join(name))?;
        let failed = verdicts.lines().filter(|line| line.starts_with("failed "));
        failures.extend(failed.map(|line| format!("  {name}: {line}\n")));
    }
    ensure!(
        failures.is_empty(),
        "these launches, calls or tests have failed:\n{failures}The timings are kept, but the cost model is not \
         fitted to them. Find the cause, mend a bad kernel or take its launches from the planner, and then run \
         `cargo xtask plan fit`."
    );
    Ok(())
}

/// The rows of one of Python's benchmarks whose result is not right.
fn bad_calls(text: &str) -> impl Iterator<Item = String> {
    records(text).filter(|row| row.iter().any(|cell| BAD_VERDICTS.contains(&cell))).map(|row| line(&row))
}

fn refit(fits: &[String]) -> Result<()> {
    if fits.is_empty() {
        println!("No part has timed launches for the fit, so the cost model stays as it is.");
        return Ok(());
    }
    plan::run(&plan::Command::Fit)
}

fn ensure_h200(file: &Path) -> Result<()> {
    let is_h200 = fs::read_to_string(file)?.lines().next().is_some_and(|line| line.contains("H200"));
    ensure!(is_h200, "{} is not from an H200, which the documentation describes", file.display());
    Ok(())
}

/// Copies what Python's benchmarks have printed. The files have their final names.
fn publish_python(unpacked: &Path, published: &Path) -> Result<()> {
    let names = files(unpacked)?;
    names.iter().try_for_each(|name| ensure_h200(&unpacked.join(name)))?;
    for name in names {
        let new = fs::read_to_string(unpacked.join(&name))?;
        let old = fs::read_to_string(published.join(&name)).unwrap_or_default();
        let rows = |text: &str| text.lines().filter(|line| !line.starts_with('#')).count();
        // The tables refuse such a file, and would then not be written for the other parts either.
        if bad_calls(&new).next().is_some() {
            println!("{name} is not published, since a call has failed.");
        } else if new.contains("\n# cut short") && rows(&new) < rows(&old) {
            println!("{name} is not published, since it was cut short, and the present file has more rows.");
        } else {
            fs::write(published.join(&name), new)?;
        }
    }
    Ok(())
}

/// The names of the files in a folder, sorted.
fn files(folder: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Whether a file of measurements has a row of another library.
fn has_peers(file: &Path) -> Result<bool> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut rows = text.lines().filter(|line| !line.starts_with('#')).skip(1);
    Ok(rows.any(|row| !row.starts_with("ours-")))
}

/// Copies the parts to the folder `results`. One without peers never replaces a comparison with them.
/// Returns a line for each of our rows that is slower than the one which it replaces.
fn publish(unpacked: &Path, parts: &[String], results: &Path) -> Result<Vec<String>> {
    let mut compared = BTreeSet::new();
    for name in parts {
        if has_peers(&unpacked.join(name))? {
            compared.insert(name.as_str());
        }
    }
    let mut before = BTreeMap::new();
    for name in files(results)? {
        before.insert(results.join(&name), fs::read_to_string(results.join(&name))?);
    }
    let replaces_all = COMPARISONS.iter().all(|name| compared.contains(name));
    for name in files(results)? {
        if replaces_all && !RECORD.contains(&&*name) {
            fs::remove_file(results.join(name))?;
        }
    }
    let mut slower_rows = Vec::new();
    for name in parts {
        let is_alone = !compared.contains(name.as_str());
        let to = results.join(format!("h200-{name}"));
        if is_alone && to.exists() && has_peers(&to)? {
            println!("{name} has no peers, so {} stays as it is.", to.display());
        } else {
            let new = fs::read_to_string(unpacked.join(name))?;
            if let Some(old) = before.get(&to) {
                slower_rows.extend(slower::rows(old, &new).iter().map(|row| format!("{name}: {row}")));
            }
            fs::write(to, new)?;
        }
    }
    Ok(slower_rows)
}

/// Copies the parts to `benches/results`, and writes the tables and the pictures.
fn document(unpacked: &Path, parts: &[String]) -> Result<()> {
    let [results, drawn, shown] =
        ["benches/results", "target/plots", "docs/plots"].map(|path| workspace::root().join(path));
    let slower_rows = publish(unpacked, parts, &results)?;
    println!(
        "Rows of ours that are more than {} % slower than those which they replace: {}",
        slower::PERCENT,
        slower_rows.len()
    );
    for row in slower_rows {
        println!("  {row}");
    }
    if let [Ok(tested), Ok(verdicts)] = TESTED.map(|name| fs::read_to_string(unpacked.join(name))) {
        let [passed, reached, all_passed] =
            RECORD.map(|name| fs::read_to_string(results.join(name)).unwrap_or_default());
        let Record { passed, reached, all_passed } =
            Record { passed, reached, all_passed }.after(&tested, &verdicts);
        RECORD
            .iter()
            .zip([passed, reached, all_passed])
            .try_for_each(|(name, text)| fs::write(results.join(name), text))?;
    }
    tables::run(&tables::Tables { check: false })?;
    // A picture of an earlier run must not pass for a new one.
    if drawn.exists() {
        fs::remove_dir_all(&drawn)?;
    }
    for name in PLOTTED {
        plot::run(&plot::Plot { csv: results.join(name), out: drawn.clone() })?;
    }
    for name in files(&shown)? {
        fs::copy(drawn.join(&name), shown.join(&name))
            .with_context(|| format!("too few shapes for {name}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn only_a_comparison_replaces_a_comparison() {
        let scratch = Scratch::new().unwrap();
        let [unpacked, results] = ["unpacked", "results"].map(|name| scratch.join(name));
        [&unpacked, &results].into_iter().try_for_each(fs::create_dir_all).unwrap();
        // Publishes these parts with this text, and gives the files that result.
        let after = |parts: &[&str], text: &str| {
            parts.iter().try_for_each(|name| fs::write(unpacked.join(name), text)).unwrap();
            publish(&unpacked, &Vec::from_iter(parts.iter().map(ToString::to_string)), &results).unwrap();
            let with_text = |name: String| (name.clone(), fs::read_to_string(results.join(name)).unwrap());
            BTreeSet::from_iter(files(&results).unwrap().into_iter().map(with_text))
        };
        let [old, alone, new] =
            ["name\nours-a,1\ncub-a,2\n", "# peers:\nname\nours-a,3\n", "name\ncub-a,4\n"];
        let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());

        let mut expected = BTreeSet::from(COMPARISONS.map(|name| file(&format!("h200-{name}"), old)));
        assert_eq!(after(&COMPARISONS, old), expected);
        assert_eq!(after(&COMPARISONS, alone), expected);
        expected.retain(|(name, _)| name != "h200-indexer.csv");
        expected.insert(file("h200-indexer.csv", new));
        assert_eq!(after(&["indexer.csv"], new), expected);
    }

    #[test]
    fn slower_rows_are_named_even_if_a_run_replaces_all_files() {
        let scratch = Scratch::new().unwrap();
        let [unpacked, results] = ["unpacked", "results"].map(|name| scratch.join(name));
        [&unpacked, &results].into_iter().try_for_each(fs::create_dir_all).unwrap();
        let parts = COMPARISONS.map(String::from);
        for name in &parts {
            fs::write(unpacked.join(name), "name\nours-a,30\ncub-a,2\n").unwrap();
        }
        assert!(publish(&unpacked, &parts, &results).unwrap().is_empty());

        fs::write(unpacked.join("lengths.csv"), "name\nours-a,81\ncub-a,2\n").unwrap();
        let slower_rows = publish(&unpacked, &parts, &results).unwrap();
        assert_eq!(slower_rows, ["lengths.csv: ours-a: from 30 to 81 µs, +170 %"]);
    }

    #[test]
    fn a_launch_that_has_failed_is_named_and_the_other_timings_are_kept() {
        let scratch = Scratch::new().unwrap();
        let (unpacked, known) = (scratch.join("unpacked"), scratch.join("known.csv"));
        fs::create_dir_all(&unpacked).unwrap();
        let [a, b] = [1, 2].map(|rows| format!("ours-pairs-nondet-warp,f32,{rows},9,1,normal,full,1\n"));
        let wrong = "ours-pairs-nondet-network,f32,2,9,1,normal,full: FAILED: wrong: segment 0";
        let hung = "ours-pairs-nondet,f32,3,9,1,normal,full: FAILED: no result within 10 s";
        let parts = [
            ("fit.csv", format!("# commit: c\nname\n{a}# skipped {wrong}\n{b}")),
            ("options.csv", format!("# cut short: ours: {hung}\nname\n")),
            ("peers.csv", "# cut short: raft: 3 further rows, after 3 failures in a row\nname\n".into()),
        ];
        parts.iter().try_for_each(|(name, text)| fs::write(unpacked.join(name), text)).unwrap();
        let names = files(&unpacked).unwrap();

        fs::write(&known, "name\n").unwrap();
        keep_timings(&unpacked, &names[..1], &known).unwrap();
        assert_eq!(fs::read_to_string(known).unwrap(), format!("name\n# commit: c\n{a}{b}"));
        let error = ensure_nothing_failed(&unpacked, names.iter()).unwrap_err().to_string();
        assert!(error.contains(&format!(":\n  fit.csv: {wrong}\n  options.csv: {hung}\nThe")), "{error}");
        ensure_nothing_failed(&unpacked, names[2..].iter()).unwrap();
    }

    #[test]
    fn a_call_from_python_or_a_test_that_has_failed_is_named() {
        let scratch = Scratch::new().unwrap();
        let unpacked = scratch.join("unpacked");
        fs::create_dir_all(unpacked.join("python")).unwrap();
        let (python, right) = ("python/h200-anywhere.csv", "topk,a,float32,1,9,2,1.00,2.00,right,6");
        let calls = ["WRONG", "FAILED", "HUNG", "CRASHED"]
            .map(|verdict| (python, right, format!("topk,a,float32,1,9,2,,,{verdict},7")));
        let tests = ["failed ties::a radix", "failed part"]
            .map(|line| ("verdicts.txt", "ended ties radix\nopen slow", line.to_owned()));
        for (name, good, bad) in calls.into_iter().chain(tests) {
            fs::write(unpacked.join(name), format!("{good}\n{bad}\n")).unwrap();
            let error = ensure_nothing_failed(&unpacked, [].iter()).unwrap_err().to_string();
            assert!(error.contains(&format!(":\n  {name}: {bad}\nThe")), "{error}");
            fs::write(unpacked.join(name), good).unwrap();
            ensure_nothing_failed(&unpacked, [].iter()).unwrap();
        }
    }

    #[test]
    fn the_benchmarks_of_python_replace_the_files_that_a_run_has() {
        let scratch = Scratch::new().unwrap();
        let [unpacked, published] = ["unpacked", "published"].map(|name| scratch.join(name));
        [&unpacked, &published].into_iter().try_for_each(fs::create_dir_all).unwrap();
        let texts =
            || ["h200.csv", "h200-jax.csv"].map(|name| fs::read_to_string(published.join(name)).unwrap());
        fs::write(published.join("h200.csv"), "old").unwrap();
        fs::write(published.join("h200-jax.csv"), "old").unwrap();

        fs::write(unpacked.join("h200.csv"), "# machine: NVIDIA A100").unwrap();
        let error = publish_python(&unpacked, &published).unwrap_err();
        assert!(error.to_string().contains("not from an H200"), "{error}");
        assert_eq!(texts(), ["old", "old"]);

        for unfit in ["# H200\na,WRONG\n", "# H200\n# cut short: status 1\n"] {
            fs::write(unpacked.join("h200.csv"), unfit).unwrap();
            publish_python(&unpacked, &published).unwrap();
            assert_eq!(texts(), ["old", "old"]);
        }

        fs::write(unpacked.join("h200.csv"), "# machine: NVIDIA H200").unwrap();
        publish_python(&unpacked, &published).unwrap();
        assert_eq!(texts(), ["# machine: NVIDIA H200", "old"]);
    }
}
