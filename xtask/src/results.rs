//! From what `run-gpu.sh --release` has packed to the goals' figures, the documentation's tables and
//! pictures, and the cost model.

use crate::passed::Record;
use crate::{plan, plot, process, tables, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;
use std::collections::BTreeSet;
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
const FITS: [&str; 2] = ["fit.csv", "fit-options.csv"];
/// The files of the [`Record`], and those of a run that renew it.
const RECORD: [&str; 2] = ["passed.txt", "reached.txt"];
const TESTED: [&str; 2] = ["tested.txt", "verdicts.txt"];
/// The table of the tuner.
const TUNING: &str = "tuning.json";
/// These help to choose between our own launches, and say nothing about the library as it ships.
const UNPUBLISHED: [&str; 2] = ["probe.csv", "variants.csv"];
/// Together these have all that the tables and pictures compare, so no older file is needed beside them.
const COMPARISONS: [&str; 4] = ["peers.csv", "indexer.csv", "lengths.csv", "distributions.csv"];
/// The files that the pictures in `docs/plots` are drawn from.
const PLOTTED: [&str; 2] = ["h200-peers.csv", "h200-indexer.csv"];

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
    let (fits, mut parts): (Vec<_>, Vec<_>) = parts.into_iter().partition(|name| FITS.contains(&&**name));
    println!("The logs are in {}.", unpacked.join("logs").display());
    process::run(tables::benches_program("goals").args(parts.iter().map(|name| unpacked.join(name))))?;
    if arguments.goals_only {
        return Ok(());
    }

    parts.retain(|name| !UNPUBLISHED.contains(&&**name));
    for file in parts.iter().chain(&fits).map(|name| unpacked.join(name)) {
        let is_h200 = fs::read_to_string(&file)?.lines().next().is_some_and(|line| line.contains("H200"));
        ensure!(is_h200, "{} is not from an H200, which the documentation describes", file.display());
    }
    if let Ok(table) = fs::read_to_string(unpacked.join(TUNING)) {
        ensure!(table.contains("H200"), "{TUNING} is not from an H200");
        fs::write(workspace::root().join("host/tuning/h200.json"), decided_entries(&table)?)?;
    }
    // One does not depend on the other.
    let documented = document(&unpacked, &parts);
    let known = workspace::root().join("benches/fit/h200.csv");
    for name in &fits {
        fs::write(&known, merged(&fs::read_to_string(&known)?, &fs::read_to_string(unpacked.join(name))?))?;
    }
    if fits.is_empty() {
        println!("The part `fit` has measured nothing, so the cost model stays as it is.");
    } else {
        plan::run(&plan::Command::Fit)?;
    }
    documented
}

/// A table of the tuner without the classes in which it ran out of time before it found a winner. An entry
/// that ships counts as finished, so these would keep users from tuning their classes.
fn decided_entries(table: &str) -> Result<String> {
    let table: Value = serde_json::from_str(table)?;
    let entries = table["entries"].as_array().with_context(|| format!("{TUNING} has no entries"))?;
    let is_decided = |entry: &&Value| {
        let (variant, untried) =
            (&entry["variant"], entry["untried"].as_array().map_or(&[][..], Vec::as_slice));
        // A variant that is also untried has won with one kind of lengths, and was not reached with the next.
        untried.is_empty() || !variant.is_null() && !untried.contains(variant)
    };
    let lines = Vec::from_iter(entries.iter().filter(is_decided).map(|entry| format!("\n  {entry}")));
    Ok(format!("{{\"version\": {}, \"entries\": [{}\n]}}\n", table["version"], lines.join(",")))
}

/// The measurements of the cost model after a run that may have been cut. It replaces all launches of each
/// call that it has, since times of two runs must not compete. The other calls stay, so the model is never
/// fitted to fewer; they come first, where the next run begins.
fn merged(old: &str, new: &str) -> String {
    /// The outputs, the options, and all between the name and the time.
    fn call(row: &str) -> Option<[&str; 3]> {
        let (name, rest) = row.strip_prefix("ours-")?.split_once(',')?;
        Some([name.split_once('-')?.0, name.split_once('+').unwrap_or_default().1, rest.rsplit_once(',')?.0])
    }
    let calls = BTreeSet::from_iter(new.lines().filter_map(call));
    let (old_rows, old_head): (Vec<_>, Vec<_>) = old.lines().partition(|line| call(line).is_some());
    let (new_rows, new_head): (Vec<_>, Vec<_>) = new.lines().partition(|line| call(line).is_some());
    let kept =
        Vec::from_iter(old_rows.into_iter().filter(|row| call(row).is_some_and(|one| !calls.contains(&one))));
    // The comment that names the machine of rows that stay.
    let origins = old_head.into_iter().filter(|line| !kept.is_empty() && !new_head.contains(line));
    Vec::from_iter(origins)
        .into_iter()
        .chain(new_head)
        .chain(kept)
        .chain(new_rows)
        .flat_map(|line| [line, "\n"])
        .collect()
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
        let mut old = files(&results)?.into_iter().filter(|name| !RECORD.contains(&&**name));
        old.try_for_each(|name| fs::remove_file(results.join(name)))?;
    }
    if let [Ok(tested), Ok(verdicts)] = TESTED.map(|name| fs::read_to_string(unpacked.join(name))) {
        let [passed, reached] = RECORD.map(|name| fs::read_to_string(results.join(name)).unwrap_or_default());
        let Record { passed, reached } = Record { passed, reached }.after(&tested, &verdicts);
        RECORD
            .iter()
            .zip([passed, reached])
            .try_for_each(|(name, text)| fs::write(results.join(name), text))?;
    }
    for name in parts {
        fs::copy(unpacked.join(name), results.join(format!("h200-{name}")))?;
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
    use super::{decided_entries, merged};

    #[test]
    fn an_unfinished_class_ships_only_with_a_winner() {
        let [finished, unfinished, won] = [
            r#"{"variant":null}"#,
            r#"{"untried":["a"],"variant":null}"#,
            r#"{"untried":["a"],"variant":"b"}"#,
        ];
        let unconfirmed = r#"{"untried":["b"],"variant":"b"}"#;
        let table =
            format!(r#"{{"version": 2, "entries": [{finished}, {unfinished}, {won}, {unconfirmed}]}}"#);
        let expected = format!("{{\"version\": 2, \"entries\": [\n  {finished},\n  {won}\n]}}\n");
        assert_eq!(decided_entries(&table).unwrap(), expected);
    }

    #[test]
    fn a_run_replaces_the_calls_that_it_has_and_no_others() {
        let row = |name: &str, rest: &str| format!("ours-{name},f32,{rest}\n");
        let replaced = row("pairs-nondet-warp", "1,9,1,normal,full,1")
            + &row("pairs-nondet-block", "1,9,1,normal,full,2");
        let kept = [
            row("pairs-nondet-warp", "2,9,1,normal,full,3"),
            row("pairs-nondet-warp+mask", "1,9,1,normal,full,4"),
            row("index-nondet-warp", "1,9,1,normal,full,5"),
            row("pairs-nondet-warp", "1,9,1,normal,mixed,6"),
        ]
        .concat();
        let new = format!("# new\nname\n{}", row("pairs-nondet-warp", "1,9,1,normal,full,7"));
        let expected = new.replace("name\n", &format!("name\n{kept}"));
        assert_eq!(merged(&format!("# old\nname\n{replaced}{kept}"), &new), format!("# old\n{expected}"));
        assert_eq!(merged(&format!("# old\nname\n{replaced}"), &new), new);
    }
}
