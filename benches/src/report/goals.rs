//! The goals on an H200, beside what was measured.

use super::slowdown::Slowdown;
use super::{Line, Pair, Ratio, Summary};
use crate::distribution::Distribution;
use crate::options::{Extra, Options};
use crate::results::{ASCENDING, INDEXER, LIBRARIES, Name, PAGED, Row, Run, USUAL, library};
use crate::sets::Set;
use std::collections::BTreeSet;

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

/// A call of the indexer that is to be faster than its rivals, in the geometric mean.
struct IndexerGoal {
    /// The name of our rows.
    name: &'static str,
    dtype: &'static str,
    /// The call in words.
    call: &'static str,
    rivals: &'static [&'static str],
    speedup: f64,
}

const INDEXER_GOALS: [IndexerGoal; 8] = [
    IndexerGoal {
        name: INDEXER,
        dtype: "f32",
        call: "raw indices",
        rivals: &["SGLang", "vLLM"],
        speedup: 1.5,
    },
    IndexerGoal { name: PAGED, dtype: "f32", call: "page table", rivals: &["SGLang"], speedup: 1.5 },
    IndexerGoal {
        name: "ours-index-nondet-dependent+fill",
        dtype: "f32",
        call: "raw indices, dependent launch",
        rivals: &["SGLang"],
        speedup: 1.3,
    },
    IndexerGoal {
        name: "ours-index-nondet-dependent+pages+fill",
        dtype: "f32",
        call: "page table, dependent launch",
        rivals: &["SGLang"],
        speedup: 1.3,
    },
    IndexerGoal {
        name: INDEXER,
        dtype: "f32",
        call: "raw indices, against GVR V2",
        rivals: &["GVR V2"],
        speedup: 1.1,
    },
    IndexerGoal {
        name: PAGED,
        dtype: "f32",
        call: "page table, against GVR V2",
        rivals: &["GVR V2"],
        speedup: 1.1,
    },
    IndexerGoal {
        name: INDEXER,
        dtype: "bf16",
        call: "bf16, raw indices",
        rivals: &["DeepSelect"],
        speedup: 1.1,
    },
    IndexerGoal {
        name: PAGED,
        dtype: "bf16",
        call: "bf16, page table",
        rivals: &["DeepSelect"],
        speedup: 1.1,
    },
];

/// All goals, judged by the runs of one release.
#[must_use]
pub fn goals(runs: &[Run]) -> Vec<Goal> {
    let lines: Vec<Line<'_>> = runs.iter().flat_map(|run| Line::beside_peers(&run.rows)).collect();
    let options = Options::each().filter(|options| *options != Options::NONE);

    let mut goals = vec![no_peer_is_faster(runs, &lines)];
    goals.extend(INDEXER_GOALS.iter().map(|goal| indexer(&lines, goal)));
    goals.extend(ascending(runs));
    goals.push(planned_call(runs, "ours-index-nondet-serving", "launch of the serving kernel"));
    goals.push(planned_call(runs, "probe-lean", "probe"));
    goals.push(peers(&lines));
    goals.extend(options.map(|options| option(runs, options)));
    goals.push(worst_distribution(runs));
    goals.push(bandwidth(runs, "f32", 70.0));
    goals.push(bandwidth(runs, "bf16", 60.0));
    goals.push(time_of_one_row(runs, 131_072, 64, 5.5));
    goals.push(time_of_one_row(runs, 16 << 20, 1024, 28.0));
    goals
}

fn is_usual(row: &Row) -> bool {
    row.name == USUAL && row.unusual().next().is_none()
}

fn no_peer_is_faster(runs: &[Run], lines: &[Line<'_>]) -> Goal {
    let pairs: Vec<Pair<'_>> = lines.iter().filter_map(Line::fastest).collect();
    let measured = Summary::of(pairs.iter().map(|pair| pair.speedup())).map(|ratios| {
        let lost = ratios.below(1.0).count();
        let Ratio { value, of: worst } = ratios.least();
        let figure = format!(
            "faster in {lost} of {} cases; {} takes {value:.2} of our time for {}",
            ratios.count(),
            worst.library(),
            worst.ours.label()
        );
        (figure, lost == 0)
    });

    let libraries: BTreeSet<&str> = lines.iter().flat_map(Line::peers).map(library).collect();
    let has_all = ["CUB", "DeepSelect", "FlashInfer", "GVR V2", "RAFT", "SGLang", "torch", "vLLM"]
        .iter()
        .all(|one| libraries.contains(one));
    let has_lengths = ["full", "full-on-device", "uniform", "short", "mixed"]
        .iter()
        .all(|&lengths| pairs.iter().any(|pair| pair.ours.lengths == lengths));
    let is_complete = has_all && has_lengths && !runs.iter().any(|run| run.is_cut_short);
    Goal { wanted: "no peer is faster".into(), measured, is_complete }
}

fn indexer(lines: &[Line<'_>], goal: &IndexerGoal) -> Goal {
    let has_shape = |row: &Row| Row { dtype: "f32".into(), ..row.clone() }.is_in(Set::Indexer);
    let counts = |row: &Row| row.name == goal.name && row.dtype == goal.dtype && has_shape(row);
    let lines = Vec::from_iter(lines.iter().filter(|line| counts(line.ours)));
    // Each shape has full and mixed lengths.
    let cases = 2 * Set::Indexer.shapes().len();
    mean_speedup(&format!("`indexer`, {}", goal.call), &lines, cases, goal.rivals, goal.speedup)
}

/// The indexer's ascending order beside the same calls in any order: ours, and those of the fastest peer.
fn ascending(runs: &[Run]) -> [Goal; 2] {
    // With and without a page table, each shape has full and mixed lengths.
    let cases = 4 * Set::Indexer.shapes().len();
    let slowdowns = |is_rival: fn(&Row, &Row) -> bool| {
        let counts = |row: &Row| row.name.ends_with(ASCENDING) && row.is_in(Set::Indexer);
        let belongs = move |ours: &Row, other: &Row| {
            other.case() == ours.case() && {
                let name = ours.name.trim_end_matches(ASCENDING).into();
                is_rival(&Row { name, ..ours.clone() }, other)
            }
        };
        let lines = runs.iter().flat_map(|run| Line::all(&run.rows, counts, belongs));
        Summary::of(lines.filter_map(|line| line.fastest()).map(Pair::slowdown))
    };
    let goal = |rival: &str, most: f64, ratios: Option<Summary<Pair<'_>>>| Goal {
        wanted: format!("`indexer`, ascending: at most {most} times the time of {rival}"),
        is_complete: ratios.as_ref().is_some_and(|ratios| ratios.count() >= cases),
        measured: ratios.map(|ratios| {
            let (mean, worst) = (ratios.mean(), ratios.greatest().value);
            (format!("{mean:.2} in {} of {cases} cases, at worst {worst:.2}", ratios.count()), mean <= most)
        }),
    };
    [
        goal("any order", 1.1, slowdowns(|any, other| other.name == any.name)),
        goal(
            "the fastest peer in any order",
            1.0,
            slowdowns(|any, other| !other.is_ours() && other.includes(any)),
        ),
    ]
}

fn peers(lines: &[Line<'_>]) -> Goal {
    let lines =
        Vec::from_iter(lines.iter().filter(|line| is_usual(line.ours) && line.ours.is_in(Set::Peers)));
    mean_speedup("`peers`", &lines, Set::Peers.shapes().len(), LIBRARIES, 2.5)
}

/// The geometric mean of the fastest rival's time over ours is to be `least`. The lines should have `cases`
/// different cases, of each of which the first measurement counts.
fn mean_speedup(what: &str, lines: &[&Line<'_>], cases: usize, rivals: &[&str], least: f64) -> Goal {
    let timed = lines.iter().flat_map(|line| line.peers()).map(library);
    let timed: BTreeSet<&str> = timed.filter(|one| rivals.contains(one)).collect();
    let mut seen = BTreeSet::new();
    let pairs = lines.iter().filter_map(|line| line.fastest_of(rivals));
    let ratios = Summary::of(pairs.filter(|pair| seen.insert(pair.ours.case())).map(Pair::speedup));

    let is_complete = seen.len() >= cases && timed.len() == rivals.len();
    let measured = ratios.map(|ratios| {
        let mean = ratios.mean();
        let timed = Vec::from_iter(timed).join(", ");
        (format!("{mean:.2} in {} of {cases} cases, beside {timed}", ratios.count()), mean >= least)
    });
    Goal { wanted: format!("{what}: {least} times as fast"), measured, is_complete }
}

/// The greatest of some slowdowns, and whether it is at most `most`.
fn worst_case(ratios: &Summary<Pair<'_>>, most: f64) -> (String, bool) {
    let Ratio { value, of: worst } = *ratios.greatest();
    (format!("{value:.2} for {} (mean {:.2})", worst.ours.label(), ratios.mean()), value <= most)
}

/// How much the planned call with a page table leaves to gain: its time over the least of the rows of the
/// same run that begin with `start`.
fn planned_call(runs: &[Run], start: &str, what: &str) -> Goal {
    let runs =
        Vec::from_iter(runs.iter().filter(|run| run.rows.iter().any(|row| row.name.starts_with(start))));
    let belongs = |ours: &Row, other: &Row| other.name.starts_with(start) && other.case() == ours.case();
    let lines = runs.iter().flat_map(|run| Line::all(&run.rows, |row| row.name == PAGED, belongs));
    let ratios = Summary::of(lines.filter_map(|line| line.fastest()).map(Pair::slowdown));
    Goal {
        wanted: format!("the planned call: at most 1.05 times the fastest {what}"),
        measured: ratios.map(|ratios| worst_case(&ratios, 1.05)),
        is_complete: !runs.iter().any(|run| run.is_cut_short),
    }
}

/// The number of our rows on the set `variants` for which `counts` holds, in the run that has most.
fn variants(runs: &[Run], counts: impl Fn(&Row) -> bool) -> usize {
    let count = |run: &Run| {
        run.rows.iter().filter(|row| row.is_ours() && row.is_in(Set::Variants) && counts(row)).count()
    };
    runs.iter().map(count).max().unwrap_or(0)
}

fn option(runs: &[Run], options: Options) -> Goal {
    let name = options.to_string();
    let most = if options.has(Extra::Mask) { 1.2 } else { 1.1 };
    let all = runs.iter().flat_map(|run| Slowdown::of_options(&run.rows));
    let worst = Slowdown::worst(all.filter(|slowdown| slowdown.name == name));
    let has_them = |row: &Row| {
        row.lengths == "full" && Name::parse(&row.name).is_some_and(|name| name.options == options)
    };
    Goal {
        wanted: format!("option {name}: at most {most} times the plain call"),
        measured: worst.map(|worst| worst_case(&worst.ratios, most)),
        is_complete: variants(runs, has_them) >= Set::Variants.shapes().len(),
    }
}

fn worst_distribution(runs: &[Run]) -> Goal {
    let worst = Slowdown::worst(runs.iter().flat_map(|run| Slowdown::of_distributions(&run.rows)));
    let cases = Set::Variants.shapes().len() * Distribution::ALL.len();
    Goal {
        wanted: "the worst distribution: at most 1.5 times normal keys".into(),
        measured: worst.map(|worst| worst_case(&worst.ratios, 1.5)),
        is_complete: variants(runs, |row| row.name == USUAL) >= cases,
    }
}

fn bandwidth(runs: &[Run], dtype: &str, percent: f64) -> Goal {
    let counts =
        |row: &&Row| is_usual(row) && row.dtype == dtype && row.bytes() >= 128 << 20 && row.k <= 2048;
    let mut shares = Vec::new();
    let mut is_complete = true;
    for run in runs {
        let Some(ceiling) = run.read_ceiling() else { continue };
        for row in run.rows.iter().filter(counts) {
            shares.push(Ratio { value: 100.0 * row.bytes_per_microsecond() / ceiling, of: row });
        }
        is_complete &= !run.is_cut_short;
    }
    let measured = Summary::of(shares).map(|shares| {
        let below = shares.below(percent).count();
        let Ratio { value, of: row } = shares.least();
        (
            format!("{value:.1} % for {}; {below} of {} shapes are below", row.shape(), shares.count()),
            below == 0,
        )
    });
    Goal { wanted: format!("{dtype}, from 128 MiB on: {percent} % of a plain read"), measured, is_complete }
}

/// One row of `f32` keys is to take at most `most` microseconds, in a run beside the peers.
fn time_of_one_row(runs: &[Run], length: usize, k: usize, most: f64) -> Goal {
    let is_it =
        |row: &&Row| is_usual(row) && (&*row.dtype, row.segments, row.length, row.k) == ("f32", 1, length, k);
    let row = runs.iter().filter(|run| run.has_peers()).flat_map(|run| &run.rows).find(is_it);
    Goal {
        wanted: format!("1 × {length}, k {k}: at most {most} µs"),
        measured: row.map(|row| (format!("{:.2} µs", row.microseconds), row.microseconds <= most)),
        is_complete: true,
    }
}
