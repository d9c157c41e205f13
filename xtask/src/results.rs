//! From what `run-gpu.sh --release` has packed to the documentation's tables and pictures, and the cost
//! model.

use crate::passed::Record;
use crate::{plan, plot, process, slower, tables, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args)]
pub(crate) struct Results {
    /// Files `release.tar.gz`. A part in a later one replaces that in an earlier one.
    #[arg(required = true)]
    archives: Vec<PathBuf>,
}

/// The measurements of the cost model, in an archive. Of a call that two have, the later name counts.
const FITS: [&str; 5] =
    ["fit-random.csv", "fit.csv", "fit-options.csv", "prefill-variants.csv", "variants.csv"];
/// The files of the [`Record`], and those of a run that renew it.
const RECORD: [&str; 3] = ["passed.txt", "reached.txt", "all-passed.txt"];
const TESTED: [&str; 2] = ["tested.txt", "verdicts.txt"];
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
    let (fits, parts): (Vec<_>, Vec<_>) = parts.into_iter().partition(|name| FITS.contains(&&**name));
    println!("The logs are in {}.", unpacked.join("logs").display());

    for file in parts.iter().chain(&fits).map(|name| unpacked.join(name)) {
        let is_h200 = fs::read_to_string(&file)?.lines().next().is_some_and(|line| line.contains("H200"));
        ensure!(is_h200, "{} is not from an H200, which the documentation describes", file.display());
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

/// The measurements of the cost model after a run that may have been cut. It replaces all launches of each
/// call that it has, since times of two runs must not compete. The other calls stay, so the model is never
/// fitted to fewer; they come first, where the next run begins.
fn merged(old: &str, new: &str) -> String {
    /// The outputs, whether they are sorted, the options, and all between the name and the time.
    fn call(row: &str) -> Option<(&str, bool, &str, &str)> {
        let (name, rest) = row.strip_prefix("ours-")?.split_once(',')?;
        let (outputs, options) = (name.split_once('-')?.0, name.split_once('+').unwrap_or_default().1);
        Some((
            outputs,
            name.contains("-sorted-") || name.contains("-stable-"),
            options,
            rest.rsplit_once(',')?.0,
        ))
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
    fn a_run_replaces_the_calls_that_it_has_and_no_others() {
        let row = |name: &str, rest: &str| format!("ours-{name},f32,{rest}\n");
        let replaced = row("pairs-nondet-warp", "1,9,1,normal,full,1")
            + &row("pairs-nondet-block", "1,9,1,normal,full,2");
        let kept = [
            row("pairs-nondet-warp", "2,9,1,normal,full,3"),
            row("pairs-nondet-warp+mask", "1,9,1,normal,full,4"),
            row("pairs-nondet-sorted-warp", "1,9,1,normal,full,8"),
            row("pairs-smaller-stable-warp", "1,9,1,normal,full,9"),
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
