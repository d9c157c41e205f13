//! The goals on an H200, beside what was measured.

use crate::comparison::Line;
use crate::distribution::Distribution;
use crate::options::{Extra, Options};
use crate::ratios::geometric_mean;
use crate::results::{Name, Row, Run, USUAL, library};
use crate::sets::Set;
use crate::slowdown::Slowdown;
use std::collections::BTreeSet;

/// The calls of an indexer.
const RAW: &str = "ours-index-nondet+fill";
const PAGED: &str = "ours-index-nondet+pages+fill";

/// A goal and its figure.
#[derive(Debug)]
pub struct Goal {
    /// What is to hold.
    pub wanted: String,
    /// What was measured, and whether that meets the goal.
    pub measured: Option<(String, bool)>,
    /// Whether every case that the goal speaks of was measured.
    pub is_complete: bool,
}

impl Goal {
    /// A word for how it stands. A goal is not met by a part of its cases.
    #[must_use]
    pub const fn verdict(&self) -> &'static str {
        match self.measured {
            None => "not measured",
            Some((_, false)) => "missed",
            Some((_, true)) if self.is_complete => "met",
            Some((_, true)) => "incomplete",
        }
    }
}

/// All goals, judged by the runs of one release.
#[must_use]
pub fn goals(runs: &[Run]) -> Vec<Goal> {
    let lines: Vec<Line<'_>> = runs.iter().flat_map(|run| Line::all(&run.rows)).collect();
    let mut goals = vec![no_peer_is_faster(runs, &lines)];
    for (name, dtype, call, rivals, least) in [
        (RAW, "f32", "raw indices", &["SGLang", "vLLM"][..], 1.5),
        (PAGED, "f32", "page table", &["SGLang"], 1.5),
        ("ours-index-nondet-dependent+fill", "f32", "raw indices, dependent launch", &["SGLang"], 1.3),
        ("ours-index-nondet-dependent+pages+fill", "f32", "page table, dependent launch", &["SGLang"], 1.3),
        (RAW, "f32", "raw indices, against GVR V2", &["GVR V2"], 1.1),
        (PAGED, "f32", "page table, against GVR V2", &["GVR V2"], 1.1),
        (RAW, "bf16", "bf16, raw indices", &["DeepSelect"], 1.1),
        (PAGED, "bf16", "bf16, page table", &["DeepSelect"], 1.1),
    ] {
        let has_shape = |row: &Row| Row { dtype: "f32".into(), ..row.clone() }.is_in(Set::Indexer);
        let counts = |row: &Row| row.name == name && row.dtype == dtype && has_shape(row);
        // Each shape has full and mixed lengths.
        let set = (&*format!("`indexer`, {call}"), 2 * Set::Indexer.shapes().len());
        goals.push(mean(&lines, set, counts, rivals, least));
    }
    goals.push(over_fastest(runs, "ours-index-nondet-serving", "launch of the serving kernel"));
    goals.push(over_fastest(runs, "probe-lean", "probe"));
    let counts = |row: &Row| is_usual(row) && row.is_in(Set::Peers);
    let rivals = ["CUB", "FlashInfer", "RAFT", "torch"];
    goals.push(mean(&lines, ("`peers`", Set::Peers.shapes().len()), counts, &rivals, 2.5));
    goals.extend(
        Options::each().filter(|options| *options != Options::NONE).map(|options| option(runs, options)),
    );
    goals.push(worst_distribution(runs));
    goals.extend([("f32", 70.0), ("bf16", 60.0)].map(|(dtype, percent)| bandwidth(runs, dtype, percent)));
    for (shape, most) in [((1, 131_072, 64), 5.5), ((1, 16 << 20, 1024), 28.0)] {
        let is_it =
            |row: &&Row| is_usual(row) && (&*row.dtype, (row.segments, row.length, row.k)) == ("f32", shape);
        let time = beside_peers(runs).find(is_it).map(|row| row.microseconds);
        let measured = time.map(|time| (format!("{time:.2} µs"), time <= most));
        let wanted = format!("{} × {}, k {}: at most {most} µs", shape.0, shape.1, shape.2);
        goals.push(Goal { wanted, measured, is_complete: true });
    }
    goals
}

fn is_usual(row: &Row) -> bool {
    row.name == USUAL && row.unusual().next().is_none()
}

fn beside_peers(runs: &[Run]) -> impl Iterator<Item = &Row> {
    runs.iter().filter(|run| run.has_peers()).flat_map(|run| &run.rows)
}

fn no_peer_is_faster(runs: &[Run], lines: &[Line<'_>]) -> Goal {
    let compared: Vec<_> = lines.iter().filter_map(|line| Some((line.ours, line.fastest()?))).collect();
    let lost = compared.iter().filter(|(_, (_, ratio))| *ratio < 1.0).count();
    let measured = compared.iter().min_by(|a, b| a.1.1.total_cmp(&b.1.1)).map(|(row, (who, ratio))| {
        let (cases, who, row) = (compared.len(), library(who), row.label());
        (
            format!("faster in {lost} of {cases} cases; {who} takes {ratio:.2} of our time for {row}"),
            lost == 0,
        )
    });
    let libraries: BTreeSet<_> =
        lines.iter().flat_map(|line| line.peers.keys().map(|who| library(who))).collect();
    let has_all = ["CUB", "DeepSelect", "FlashInfer", "GVR V2", "RAFT", "SGLang", "torch", "vLLM"]
        .iter()
        .all(|one| libraries.contains(one));
    let has_lengths = ["full", "full-on-device", "uniform", "short", "mixed"]
        .iter()
        .all(|&lengths| compared.iter().any(|(row, _)| row.lengths == lengths));
    let is_complete = has_all && has_lengths && !runs.iter().any(|run| run.is_cut_short);
    Goal { wanted: "no peer is faster".into(), measured, is_complete }
}

/// The geometric mean of the fastest rival's time over ours, in the rows that count. There should be `cases`
/// of them.
fn mean(
    lines: &[Line<'_>],
    (set, cases): (&str, usize),
    counts: impl Fn(&Row) -> bool,
    rivals: &[&str],
    least: f64,
) -> Goal {
    let (mut ratios, mut seen, mut present) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for line in lines.iter().filter(|line| counts(line.ours)) {
        let theirs = || line.peers.iter().filter(|(who, _)| rivals.contains(&library(who)));
        present.extend(theirs().map(|(who, _)| library(who)));
        let fastest = theirs().map(|(_, time)| *time).min_by(f64::total_cmp);
        ratios.extend(
            fastest.filter(|_| seen.insert(line.ours.case())).map(|time| time / line.ours.microseconds),
        );
    }
    let measured = (!ratios.is_empty()).then(|| {
        let (mean, present) = (geometric_mean(&ratios), Vec::from_iter(present.clone()).join(", "));
        (format!("{mean:.2} in {} of {cases} cases, beside {present}", ratios.len()), mean >= least)
    });
    let is_complete = ratios.len() >= cases && present.len() == rivals.len();
    Goal { wanted: format!("{set}: {least} times as fast"), measured, is_complete }
}

/// The worst of some slowdowns, against the most that is allowed.
fn worst<'a>(slowdowns: impl Iterator<Item = Slowdown<'a>>, most: f64) -> Option<(String, bool)> {
    let Slowdown { mean, greatest, worst, .. } =
        slowdowns.max_by(|a, b| a.greatest.total_cmp(&b.greatest))?;
    Some((format!("{greatest:.2} for {} (mean {mean:.2})", worst.label()), greatest <= most))
}

/// How much the planned call with a page table leaves to gain: its time over the least of the rows of the
/// same run that begin with `start`.
fn over_fastest(runs: &[Run], start: &str, what: &str) -> Goal {
    let (mut ratios, mut is_complete) = (Vec::new(), true);
    for run in runs.iter().filter(|run| run.rows.iter().any(|row| row.name.starts_with(start))) {
        for ours in run.rows.iter().filter(|row| row.name == PAGED) {
            let others =
                run.rows.iter().filter(|row| row.name.starts_with(start) && row.case() == ours.case());
            let least = others.map(|row| row.microseconds).min_by(f64::total_cmp);
            ratios.extend(least.map(|least| (ours.microseconds / least, ours)));
        }
        is_complete &= !run.is_cut_short;
    }
    let mean = geometric_mean(&Vec::from_iter(ratios.iter().map(|(ratio, _)| *ratio)));
    let all = ratios.iter().map(|&(greatest, worst)| Slowdown { name: start, mean, greatest, worst });
    let wanted = format!("the planned call: at most 1.05 times the fastest {what}");
    Goal { wanted, measured: worst(all, 1.05), is_complete }
}

/// The number of our rows on the set `variants` for which `counts` holds, in the run that has most.
fn variants(runs: &[Run], counts: impl Fn(&Row) -> bool) -> usize {
    let count = |run: &Run| {
        run.rows.iter().filter(|row| row.is_ours() && row.is_in(Set::Variants) && counts(row)).count()
    };
    runs.iter().map(count).max().unwrap_or(0)
}

fn option(runs: &[Run], options: Options) -> Goal {
    let (name, most) = (options.to_string(), if options.has(Extra::Mask) { 1.2 } else { 1.1 });
    let all = runs.iter().flat_map(|run| Slowdown::of_options(&run.rows));
    let measured = worst(all.filter(|slowdown| slowdown.name == name), most);
    let has_them = |row: &Row| {
        row.lengths == "full" && Name::parse(&row.name).is_some_and(|name| name.options == options)
    };
    let is_complete = variants(runs, has_them) >= Set::Variants.shapes().len();
    Goal { wanted: format!("option {name}: at most {most} times the plain call"), measured, is_complete }
}

fn worst_distribution(runs: &[Run]) -> Goal {
    let measured = worst(runs.iter().flat_map(|run| Slowdown::of_distributions(&run.rows)), 1.5);
    let is_complete =
        variants(runs, |row| row.name == USUAL) >= Set::Variants.shapes().len() * Distribution::ALL.len();
    Goal { wanted: "the worst distribution: at most 1.5 times normal keys".into(), measured, is_complete }
}

fn bandwidth(runs: &[Run], dtype: &str, percent: f64) -> Goal {
    let mut shares = Vec::new();
    let mut is_complete = true;
    for (run, ceiling) in runs.iter().filter_map(|run| Some((run, run.read_ceiling()?))) {
        let counts =
            |row: &&Row| is_usual(row) && row.dtype == dtype && row.bytes() >= 128 << 20 && row.k <= 2048;
        shares.extend(
            run.rows.iter().filter(counts).map(|row| (100.0 * row.bytes_per_microsecond() / ceiling, row)),
        );
        is_complete &= !run.is_cut_short;
    }
    let below = shares.iter().filter(|(share, _)| *share < percent).count();
    let measured = shares.iter().min_by(|a, b| a.0.total_cmp(&b.0)).map(|(share, row)| {
        (
            format!("{share:.1} % for {}; {below} of {} shapes are below", row.shape(), shares.len()),
            below == 0,
        )
    });
    Goal { wanted: format!("{dtype}, from 128 MiB on: {percent} % of a plain read"), measured, is_complete }
}
