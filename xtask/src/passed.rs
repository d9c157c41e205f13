//! Keeps the record of which kernel modules have passed the tests on a GPU.
//!
//! A test *reaches* the modules that it loads. A module has passed if a finished group of tests reached it,
//! and no failed test or unfinished group did. The record has one line for the PTX of such a module, and one
//! for the cubin that ran.
//!
//! A run reports its *verdicts* as a line `VERDICT GROUP MODULE…` for each group of tests, and one for each
//! failed test. Its last line is `failed part` unless everything passed. An unfinished group is assumed to
//! reach the modules that it reached when it last finished, or all modules if it has never finished.

use std::collections::{BTreeMap, BTreeSet};

/// The contents of the record's three files in `benches/results`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// For each run, newest first: a comment that names the run, and the `sha256sum` lines of the modules
    /// that passed in it.
    pub(crate) passed: String,
    /// A line `GROUP MODULE…` for each group of tests, with the modules that the group reaches.
    pub(crate) reached: String,
    /// The section of `passed` from the last run in which every group finished and passed. The manual names
    /// that run, so an incomplete run leaves this unchanged.
    pub(crate) all_passed: String,
}

type Modules<'a> = BTreeSet<&'a str>;

/// What a run says about the modules.
#[derive(Default)]
struct Verdicts<'a> {
    /// Those of the groups that have ended.
    loaded: Modules<'a>,
    /// Those that a failed test reaches.
    failed: Modules<'a>,
    /// Those that a group reaches which has not ended.
    open: Modules<'a>,
    /// Whether such a group has never ended, and so may reach any.
    are_all_open: bool,
}

impl<'a> Verdicts<'a> {
    /// Reads the lines of a run, and renews what each group that has ended has `reached`.
    fn read(lines: &'a str, reached: &mut BTreeMap<&'a str, Modules<'a>>) -> Self {
        let mut verdicts = Self::default();
        for line in lines.lines() {
            let mut words = line.split_whitespace();
            let verdict = words.next();
            let group = words.next().unwrap_or_default();
            let modules = Modules::from_iter(words);
            match verdict {
                Some("ended") => {
                    verdicts.loaded.extend(&modules);
                    reached.insert(group, modules);
                }
                Some("failed") => verdicts.failed.extend(modules),
                _ => {
                    verdicts.open.extend(modules);
                    match reached.get(group) {
                        Some(earlier) => verdicts.open.extend(earlier),
                        None => verdicts.are_all_open = true,
                    }
                }
            }
        }
        verdicts
    }

    fn has_passed(&self, module: &str) -> bool {
        let is_open = self.are_all_open || self.open.contains(module);
        self.loaded.contains(module) && !self.failed.contains(module) && !is_open
    }
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#')
}

/// The module in a line of `sha256sum`, which is for its PTX or a cubin.
fn module_of(line: &str) -> &str {
    line.rsplit([' ', '/']).next().unwrap_or_default().trim_end_matches(".zst")
}

/// Keeps only the modules that are in `tested`. Of a group that reached no others nothing is known any more.
fn forget_deleted_modules(reached: &mut BTreeMap<&str, Modules<'_>>, tested: &str) {
    let present = Modules::from_iter(tested.lines().filter(|line| !is_comment(line)).map(module_of));
    reached.retain(|_, modules| {
        let reached_none = modules.is_empty();
        modules.retain(|module| present.contains(module));
        reached_none || !modules.is_empty()
    });
}

/// The text of these lines, without the comments of runs that have no module.
fn without_empty_runs(lines: &[&str]) -> String {
    let mut text = String::new();
    for (nth, line) in lines.iter().enumerate() {
        let module_follows = lines.get(nth + 1).is_some_and(|next| !is_comment(next));
        if !is_comment(line) || module_follows {
            text += line;
            text += "\n";
        }
    }
    text
}

impl Record {
    /// Returns the record updated with a new run. `tested` has a comment that names the run, and the
    /// `sha256sum` lines of all its modules. `verdicts` has the run's verdict lines.
    pub(crate) fn after(&self, tested: &str, verdicts: &str) -> Self {
        let have_all_passed = !verdicts.is_empty() && verdicts.lines().all(|line| line.starts_with("ended "));
        let mut reached = self.reached_by_group();
        forget_deleted_modules(&mut reached, tested);
        let verdicts = Verdicts::read(verdicts, &mut reached);

        let of_this_run =
            tested.lines().filter(|line| is_comment(line) || verdicts.has_passed(module_of(line)));
        let all_passed = if have_all_passed {
            of_this_run.clone().flat_map(|line| [line, "\n"]).collect()
        } else {
            self.all_passed.clone()
        };
        // An earlier pass stands if the module is the same, and this run has no verdict on it.
        let still_stands = |line: &str| {
            let module = module_of(line);
            let is_unchanged = tested.lines().any(|now| now == line);
            is_unchanged && !verdicts.has_passed(module) && !verdicts.failed.contains(module)
        };
        let of_earlier_runs = self.passed.lines().filter(|line| is_comment(line) || still_stands(line));
        let passed = without_empty_runs(&Vec::from_iter(of_this_run.chain(of_earlier_runs)));

        let line = |(group, modules): (&str, Modules<'_>)| {
            Vec::from_iter([group].into_iter().chain(modules)).join(" ") + "\n"
        };
        Self { passed, reached: reached.into_iter().map(line).collect(), all_passed }
    }

    fn reached_by_group(&self) -> BTreeMap<&str, Modules<'_>> {
        let lines = self.reached.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));
        lines.map(|(group, modules)| (group, modules.split_whitespace().collect())).collect()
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
        let cut = Record { reached: first.reached.clone(), ..Record::default() }
            .after(&tested("cut", 2), "ended one a b\nopen two\n");
        assert_eq!(cut.passed, "# cut\n1  a.zst\n");
        let with_cubins = "# cubins\n1  a.zst\n2  b.zst\n5  sm_90/a.zst\n6  sm_90/b.zst\n";
        assert_eq!(none.after(with_cubins, "ended one a\n").passed, "# cubins\n1  a.zst\n5  sm_90/a.zst\n");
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

    #[test]
    fn deleted_modules_leave_the_record() {
        let before = Record { reached: "none\nold gone\none a gone\n".into(), ..Record::default() };
        assert_eq!(before.after("# run\n1  a.zst\n", "").reached, "none\none a\n");
    }

    #[test]
    fn only_a_run_in_which_all_tests_pass_replaces_the_last_such_run() {
        let tested = |run, a| format!("# {run}\n{a}  a.zst\n2  never-loaded.zst\n");
        let first = Record::default().after(&tested("first", 1), "ended one a\nended two \n");
        assert_eq!(first.all_passed, "# first\n1  a.zst\n");

        let after = |verdicts| first.after(&tested("second", 3), verdicts).all_passed;
        for verdicts in ["", "ended one a\nopen two\n", "ended one a\nended two \nfailed two::x \n"] {
            assert_eq!(after(verdicts), first.all_passed, "{verdicts}");
        }
        assert_eq!(after("ended one a\nended two \n"), "# second\n3  a.zst\n");
    }
}
