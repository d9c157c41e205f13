//! Labels a table with the origin of its figures: the machines and commits, whether a run was cut short, and
//! the baseline library's version.

use crate::results::{CUT_SHORT, Run};
use std::collections::{BTreeMap, BTreeSet};

/// The mark on the figures of a run that was cut short.
const MARK: &str = "†";

/// The machines and commits of the runs that a table's rows come from.
#[derive(Debug, Default)]
pub(super) struct Origins {
    commits_by_machine: BTreeMap<String, BTreeSet<String>>,
    is_any_cut_short: bool,
}

impl Origins {
    /// Collects the origins of runs from `benches/results`.
    pub(super) fn from_runs<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Self {
        let mut origins = Self::default();
        for run in runs {
            origins.add(run.machine.as_deref().unwrap_or_default(), run.commit.as_deref(), run.is_cut_short);
        }
        origins
    }

    pub(super) fn add(&mut self, machine: &str, commit: Option<&str>, is_cut_short: bool) {
        self.commits_by_machine.entry(machine.into()).or_default().extend(commit.map(String::from));
        self.is_any_cut_short |= is_cut_short;
    }

    /// Returns `table` followed by a line that names the runs and explains the [mark](marked). An empty table
    /// stays empty.
    pub(super) fn append_to(&self, table: &str) -> String {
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

/// Returns whether the output of a script in `python/benches` has a comment that says that it was cut short.
pub(super) fn says_cut_short(output: &str) -> bool {
    output.contains(CUT_SHORT.trim_end_matches(':'))
}

/// Returns `words` as a row's first cell, with [`MARK`] appended if the row's run was cut short.
pub(super) fn marked(words: &str, is_cut_short: bool) -> String {
    if is_cut_short { format!("{words} {MARK}") } else { words.into() }
}

/// Finds the version after `library` in `text`, and returns the name with its major and minor version. For
/// example, `torch 2.11.0+cu130` gives `torch 2.11`.
pub(super) fn with_version(library: &str, text: &str) -> Option<String> {
    text.split(&format!("{library} ")).skip(1).find_map(|rest| {
        let mut numbers = rest.split(|letter: char| !letter.is_ascii_digit());
        let (major, minor): (u32, u32) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
        Some(format!("{library} {major}.{minor}"))
    })
}

/// Like [`with_version`], but fails if the script's `output` names no version.
pub(super) fn peer_of_script(library: &str, output: &str) -> Result<String, String> {
    with_version(library, output).ok_or_else(|| format!("it names no version of {library}"))
}

/// Returns the name of `library` in a table. Only torch gets its version, since its kernels differ greatly
/// between the versions in use. The table `runs` lists the other libraries' versions.
pub(super) fn peer_of_run(library: &str, run: &Run) -> String {
    torch_of(run).filter(|_| library == "torch").unwrap_or_else(|| library.into())
}

/// Returns `torch` with the version that `run` names, such as `torch 2.11`.
pub(super) fn torch_of(run: &Run) -> Option<String> {
    with_version("torch", run.peers.as_deref()?)
}
