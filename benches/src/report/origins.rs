//! Where the figures of a table come from: the machines and commits, whether a run was cut short, and the
//! version of the library that we are held against.

use crate::results::{CUT_SHORT, Run};
use std::collections::{BTreeMap, BTreeSet};

/// What marks the figures of a run that was cut short.
const MARK: &str = "†";

/// The runs that have given a table its rows.
#[derive(Debug, Default)]
pub(super) struct Origins {
    commits_by_machine: BTreeMap<String, BTreeSet<String>>,
    is_any_cut_short: bool,
}

impl Origins {
    /// Those of runs in `benches/results`.
    pub(super) fn of<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Self {
        let mut origins = Self::default();
        for run in runs {
            origins.add(run.machine.as_deref().unwrap_or_default(), run.commit.as_deref(), run.is_cut_short);
        }
        origins
    }

    /// Adds a run.
    pub(super) fn add(&mut self, machine: &str, commit: Option<&str>, is_cut_short: bool) {
        self.commits_by_machine.entry(machine.into()).or_default().extend(commit.map(String::from));
        self.is_any_cut_short |= is_cut_short;
    }

    /// A `table` with the line below it that names the runs, and explains the [mark](marked). An empty text
    /// stays empty.
    pub(super) fn below(&self, table: &str) -> String {
        if table.is_empty() {
            return String::new();
        }
        let machines = self.commits_by_machine.iter().map(|(machine, commits)| {
            match Vec::from_iter(commits.iter().map(String::as_str)).as_slice() {
                [] => machine.clone(),
                [commit] => format!("{machine}, commit {commit}"),
                several => format!("{machine}, commits {}", several.join(", ")),
            }
        });
        let mut line = format!("{}.", Vec::from_iter(machines).join("; "));
        if self.is_any_cut_short {
            // A table of a single run needs no mark.
            let mark = if table.contains(MARK) { format!(" {MARK}") } else { String::new() };
            line += &format!("{mark} The run was cut short, so some cases are missing.");
        }
        format!("{table}\n({line})\n")
    }
}

/// Whether a comment in the output of a script in `python/benches` says so, with or without a colon.
pub(super) fn says_cut_short(output: &str) -> bool {
    output.contains(CUT_SHORT.trim_end_matches(':'))
}

/// The first cell of a row, in a table whose rows come from several runs.
pub(super) fn marked(words: &str, is_cut_short: bool) -> String {
    if is_cut_short { format!("{words} {MARK}") } else { words.into() }
}

/// A `library` with the first two numbers of the version that follows its name in a `text`: `torch 2.11` for
/// `torch 2.11.0+cu130`.
pub(super) fn with_version(library: &str, text: &str) -> Option<String> {
    text.split(&format!("{library} ")).skip(1).find_map(|rest| {
        let mut numbers = rest.split(|letter: char| !letter.is_ascii_digit());
        let (major, minor): (u32, u32) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
        Some(format!("{library} {major}.{minor}"))
    })
}

/// The same for the output of a script.
pub(super) fn peer_of_script(library: &str, output: &str) -> Result<String, String> {
    with_version(library, output).ok_or_else(|| format!("it names no version of {library}"))
}

/// What a table calls a `library` of a run. torch gets its version, since its kernels differ much between the
/// versions in use. The table `runs` has those of the others.
pub(super) fn peer_of_run(library: &str, run: &Run) -> String {
    torch_of(run).filter(|_| library == "torch").unwrap_or_else(|| library.into())
}

/// torch with the version that a run names.
pub(super) fn torch_of(run: &Run) -> Option<String> {
    with_version("torch", run.peers.as_deref()?)
}
