//! Generates the manual's summary of our speedup in each kind of call, and README's excerpt of that summary.

use super::origins::{Origins, marked, peer_of_run};
use super::python::AgainstTorch;
use super::{Line, Pair, Summary, Table};
use crate::options::{Extra, Options};
use crate::results::{
    ASCENDING, INDEXER, INDICES, LIBRARIES, PAGED, PAGED_PREFILL, PREFILL, Row, Run, SERVERS, USUAL,
};

/// The servers' kernels are not made for shorter rows, on which they would lose by so much that it hides all
/// else in a mean.
const SHORTEST: usize = 1024;
/// A call counts as small up to this many keys, and a router's up to this many tokens.
const FEW_KEYS: usize = 1 << 20;
const FEW_TOKENS: usize = 256;

/// The options that an inference server's indexer need not have to be compared with ours. None of those
/// indexers has an ascending order, and a prefill is compared even if the peer was timed without start
/// offsets.
pub(super) const WAIVED_FOR_SERVERS: Options =
    Options::NONE.with(Extra::ByIndex).with(Extra::Starts).with(Extra::RowMap);

/// A kind of call, which becomes one row of the summary.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    words: &'static str,
    /// The part of a run (the file in `benches/results`) that measures this kind.
    pub(super) part: &'static str,
    /// Returns whether one of our result rows is of this kind.
    counts: fn(&Row) -> bool,
    /// The baseline libraries. Each call is compared with the fastest of them.
    rivals: &'static [&'static str],
    /// The options of our call that the baseline libraries need not have.
    waived: Options,
    /// The row's label in README, if README shows it. README's readers do not know the summary's terms.
    headline: Option<&'static str>,
}

impl Kind {
    const fn new(words: &'static str, part: &'static str, counts: fn(&Row) -> bool) -> Self {
        Self { words, part, counts, rivals: &[], waived: Options::NONE, headline: None }
    }

    const fn against(self, rivals: &'static [&'static str]) -> Self {
        Self { rivals, ..self }
    }

    const fn against_indexers(self, rivals: &'static [&'static str]) -> Self {
        Self { rivals, waived: WAIVED_FOR_SERVERS, ..self }
    }

    const fn headline(self, words: &'static str) -> Self {
        Self { headline: Some(words), ..self }
    }
}

const SGLANG: &[&str] = &["SGLang"];
const GVR: &[&str] = &["GVR V2"];
const FLASHINFER: &[&str] = &["FlashInfer"];

const PAGED_ANY_ORDER: Kind = Kind::new("paged indexer, any order", "indexer", |row| row.name == PAGED);
const PAGED_ASCENDING: Kind = Kind::new("paged indexer, ascending", "indexer", |row| ascends(row, PAGED));
const UNPAGED_ASCENDING: Kind = Kind::new("indexer, ascending", "indexer", |row| ascends(row, INDEXER));
const DEPENDENT: Kind = Kind::new("paged indexer, dependent launches", "dependent", |row| {
    row.name == "ours-index-nondet-dependent+pages+fill"
});

pub(super) const KINDS: &[Kind] = &[
    PAGED_ASCENDING.against_indexers(SGLANG).headline("indexer in decoding, with a page table"),
    PAGED_ASCENDING.against_indexers(GVR).headline("indexer in decoding, with a page table"),
    UNPAGED_ASCENDING.against_indexers(&["vLLM"]).headline("indexer in decoding"),
    UNPAGED_ASCENDING.against(FLASHINFER),
    PAGED_ANY_ORDER.against(SGLANG),
    PAGED_ANY_ORDER.against(GVR),
    Kind::new("indexer, any order", "indexer", |row| row.name == INDEXER).against(&["vLLM"]),
    Kind::new("paged indexer, bf16", "bf16", |row| row.name == PAGED).against(&["DeepSelect"]),
    DEPENDENT.against(&["GVR V2", "SGLang"]),
    Kind::new("paged indexer, ascending, rows of 1,024 keys", "indexer", |row| {
        ascends(row, PAGED) && row.length == SHORTEST
    })
    .against_indexers(GVR),
    Kind::new("prefill, ascending", "prefill", |row| row.name == PREFILL)
        .against_indexers(SERVERS)
        .headline("indexer in prefill"),
    Kind::new("prefill, ascending", "prefill", |row| row.name == PREFILL)
        .against_indexers(&["FlashInfer", "GVR V2"]),
    Kind::new("paged prefill, ascending", "prefill", |row| row.name == PAGED_PREFILL || ascends(row, PAGED))
        .against_indexers(SERVERS),
    Kind::new("packed prefill, ascending", "prefill-packed", |row| row.name == PAGED_PREFILL)
        .against_indexers(SGLANG),
    Kind::new("keys and indices", "peers", |row| row.name == USUAL)
        .against(LIBRARIES)
        .headline("unsorted top-k with values and indices"),
    Kind::new("indices, large calls", "peers", |row| is_served(row) && !is_small(row)).against(SERVERS),
    Kind::new("indices, small calls", "peers", |row| is_served(row) && is_small(row)).against(SERVERS),
    Kind::new("sampler with a top-k", "jobs", |row| row.name == "ours-sample" && row.k < row.length)
        .against(FLASHINFER)
        .headline("`sample` with top-k and top-p"),
    Kind::new("sampler without a top-k", "jobs", |row| row.name == "ours-sample" && row.k == row.length)
        .against(FLASHINFER),
    Kind::new("sampler without a filter", "jobs", |row| row.name == "ours-sample-unfiltered")
        .against(FLASHINFER),
    Kind::new("sampler, SGLang's joint filters", "jobs", |row| row.name == "ours-sample-joint")
        .against(FLASHINFER),
    Kind::new("`filter_logits`", "jobs", |row| row.name == "ours-filter").against(FLASHINFER),
    Kind::new("samplers and filter, peaked logits", "jobs-peaked", |row| row.job().is_some())
        .against(FLASHINFER),
    Kind::new("router, many tokens", "jobs", |row| row.name == "ours-route" && row.segments > FEW_TOKENS)
        .against(FLASHINFER),
    Kind::new("router, few tokens", "jobs", |row| row.name == "ours-route" && row.segments <= FEW_TOKENS)
        .against(FLASHINFER),
];

fn ascends(row: &Row, call: &str) -> bool {
    row.name.strip_suffix(ASCENDING) == Some(call)
}

fn is_served(row: &Row) -> bool {
    row.name == INDICES && row.length >= SHORTEST
}

const fn is_small(row: &Row) -> bool {
    row.segments * row.length <= FEW_KEYS
}

/// Our speedups in one kind of call.
pub(super) struct Standing<'a> {
    kind: Kind,
    run: &'a Run,
    /// The names of the baseline libraries that were timed.
    rivals: String,
    /// For each call, the fastest baseline's time divided by ours.
    speedups: Summary<Pair<'a>>,
}

impl<'a> Standing<'a> {
    /// Computes the speedups from `run`, which must be the kind's part. Returns `None` if no baseline was
    /// timed.
    pub(super) fn new(kind: Kind, run: &'a Run) -> Option<Self> {
        let mut lines = Line::beside_peers_without(&run.rows, kind.waived);
        lines.retain(|line| (kind.counts)(line.ours));
        let speedups =
            Summary::new(lines.iter().filter_map(|line| line.fastest_of(kind.rivals)).map(Pair::speedup))?;
        let is_timed = |rival: &&str| lines.iter().any(|line| line.fastest_of(&[rival]).is_some());
        let timed = kind.rivals.iter().copied().filter(is_timed);
        let rivals = Vec::from_iter(timed.map(|rival| peer_of_run(rival, run))).join(", ");
        Some(Self { kind, run, rivals, speedups })
    }
}

/// Formats speedups as their geometric mean, followed by their range in parentheses.
pub(super) fn speed<T>(speedups: &Summary<T>) -> String {
    format!("**{:.2}** ({:.2}–{:.2})", speedups.mean(), speedups.min().value, speedups.max().value)
}

/// Returns the manual's summary table. A row also names its worst case if we are slower in that case.
pub(super) fn summary(standings: &[Standing<'_>]) -> String {
    let mut table = Table::new(&["call", "baseline", "speedup", "cases slower", "worst: rows × keys, k"]);
    for Standing { kind, run, rivals, speedups } in standings {
        let worst = speedups.min();
        table.push(vec![
            marked(kind.words, run.is_cut_short),
            rivals.clone(),
            speed(speedups),
            format!("{}/{}", speedups.below(1.0).count(), speedups.count()),
            if worst.value < 1.0 { worst.subject.ours.case_in_words() } else { String::new() },
        ]);
    }
    Origins::from_runs(standings.iter().map(|standing| standing.run)).append_to(&table.markdown())
}

/// Returns README's table: Python's default `topk` first, and then the kinds that have a headline.
pub(super) fn headlines(python: Option<&AgainstTorch>, standings: &[Standing<'_>]) -> String {
    let mut table = Table::new(&["call", "baseline", "speedup"]);
    let shown = Vec::from_iter(standings.iter().filter_map(|one| Some((one.kind.headline?, one))));
    let mut origins = Origins::from_runs(shown.iter().map(|(_, standing)| standing.run));
    if let Some(AgainstTorch { machine, commit, is_cut_short, torch, speedups }) = python {
        let words = "`topk` from Python, with its defaults, in a CUDA graph";
        table.push(vec![marked(words, *is_cut_short), torch.clone(), speed(speedups)]);
        origins.add(machine, Some(commit), *is_cut_short);
    }
    for (words, Standing { run, rivals, speedups, .. }) in shown {
        table.push(vec![marked(words, run.is_cut_short), rivals.clone(), speed(speedups)]);
    }
    origins.append_to(&table.markdown())
}
