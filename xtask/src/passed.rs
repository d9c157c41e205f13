//! Which kernel modules have passed the tests on a GPU: those that a test has loaded, unless a test that
//! reaches them has failed or has not ended.
//!
//! A run leaves a line `VERDICT GROUP MODULE…` for each group of tests, and one for each test that has
//! failed. What a group reaches that has not ended is known from the last run in which it did. Without such a
//! run it may reach anything.

use std::collections::{BTreeMap, BTreeSet};

/// The files of `benches/results` that say so.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// For each run, the newest first: a comment that names it, and the lines of `sha256sum` for the modules
    /// that it has passed.
    pub(crate) passed: String,
    /// A line `GROUP MODULE…` for each group.
    pub(crate) reached: String,
}

impl Record {
    /// The record after a run. `tested` has a comment that names it and the lines of `sha256sum` for all its
    /// modules, and `verdicts` its lines.
    pub(crate) fn after(&self, tested: &str, verdicts: &str) -> Self {
        let lines = self.reached.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));
        let mut reached: BTreeMap<&str, BTreeSet<&str>> =
            lines.map(|(group, modules)| (group, modules.split_whitespace().collect())).collect();
        let ([mut loaded, mut failed, mut open], mut are_all_open) = ([const { BTreeSet::new() }; 3], false);
        for mut words in verdicts.lines().map(str::split_whitespace) {
            match (words.next(), words.next().unwrap_or_default()) {
                (Some("ended"), group) => {
                    loaded.extend(words.clone());
                    reached.insert(group, words.collect());
                }
                (Some("failed"), _) => failed.extend(words),
                (_, group) => {
                    are_all_open |= !reached.contains_key(group);
                    open.extend(words.chain(reached.get(group).into_iter().flatten().copied()));
                }
            }
        }
        let is_in = |set: &BTreeSet<&str>, line: &str| line.split([' ', '.']).any(|word| set.contains(word));
        let (run, modules): (Vec<_>, Vec<_>) = tested.lines().partition(|line| line.starts_with('#'));
        let has_passed = |line: &&str| {
            is_in(&loaded, line) && !is_in(&failed, line) && !is_in(&open, line) && !are_all_open
        };
        let new = run.into_iter().chain(modules.iter().copied().filter(has_passed));
        let stays = |line: &&str| {
            line.starts_with('#') || modules.contains(line) && !has_passed(line) && !is_in(&failed, line)
        };
        let mut all = Vec::from_iter(new.chain(self.passed.lines().filter(stays)).chain(["#"]));
        // A run without modules is left out.
        all = all
            .windows(2)
            .filter(|pair| !pair.iter().all(|line| line.starts_with('#')))
            .map(|pair| pair[0])
            .collect();
        let line = |(group, modules): (&str, BTreeSet<&str>)| {
            Vec::from_iter([group].into_iter().chain(modules)).join(" ") + "\n"
        };
        Self {
            passed: all.into_iter().flat_map(|line| [line, "\n"]).collect(),
            reached: reached.into_iter().map(line).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Record;

    #[test]
    fn a_module_counts_when_the_tests_that_reach_it_have_passed() {
        let tested = |run, b| format!("# {run}\n1  a.zst\n{b}  b.zst\n3  c.zst\n4  d.zst\n");
        let none = Record::default();
        assert_eq!(none.after(&tested("cut", 2), "ended one a b\nopen two\n").passed, "");

        let first = none.after(&tested("first", 2), "ended one a b\nended two b c\nfailed two::x c\n");
        assert_eq!(
            (&*first.passed, &*first.reached),
            ("# first\n1  a.zst\n2  b.zst\n", "one a b\ntwo b c\n")
        );
        let cut = Record { passed: String::new(), reached: first.reached.clone() }
            .after(&tested("cut", 2), "ended one a b\nopen two\n");
        assert_eq!(cut.passed, "# cut\n1  a.zst\n");
        // A changed module leaves the record of the others, and a failure takes one away.
        assert_eq!(
            first.after(&tested("second", 5), "open one\nended two b c\n").passed,
            "# second\n3  c.zst\n# first\n1  a.zst\n"
        );
        assert_eq!(
            first.after(&tested("third", 2), "ended one a b\nfailed one::x a\nopen two\n").passed,
            "# first\n2  b.zst\n"
        );
    }
}
