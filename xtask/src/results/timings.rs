//! Merges the timings of a new run into `benches/fit/h200.csv`.
//!
//! That file starts with the column names. It then has a section for each part of a run, which consists of
//! comments that name the machine and the commit, followed by the rows.

use crate::records::{line, records};
use csv::StringRecord;
use std::collections::BTreeSet;

/// What marks the comment by which `gpu-bench` tells of a launch that was wrong, had an error or hung.
const FAILED: &str = ": FAILED: ";

/// The parts that time fixed shapes.
const FIXED: [&str; 4] = ["fit.csv", "fit-options.csv", "prefill-variants.csv", "variants.csv"];

/// Returns whether the archive's file `name` has timings for the cost model. Each run of random calls has its
/// own file.
pub(super) fn is_for_the_fit(name: &str) -> bool {
    name.starts_with("fit-random") || FIXED.contains(&name)
}

/// Returns the messages about our failed launches in the text of a `part`. Each names the call and the cause.
pub(super) fn failures(part: &str) -> impl Iterator<Item = &str> {
    let comments = part.lines().filter(|line| line.starts_with('#') && line.contains(FAILED));
    comments.map(|line| line.find("ours-").map_or(line, |start| &line[start..]))
}

/// Merges the `new` timings, from a possibly incomplete run, into the `old` ones.
///
/// A call in `new` replaces all old launches of that call, since times from two runs must not compete. The
/// other calls are kept, so the model is never fitted to fewer calls. They come first in the result.
pub(super) fn merged(old: &str, new: &str) -> String {
    let calls = BTreeSet::from_iter(records(new).filter_map(|row| call(&row)));
    let mut sections = Section::all(old);
    for section in &mut sections {
        section.rows.retain(|row| call(row).is_some_and(|one| !calls.contains(&one)));
    }
    sections.extend(Section::all(new));
    sections.retain(|section| !section.rows.is_empty());
    let columns = records(old).find(|row| !row[0].starts_with('#'));
    let rows = sections.into_iter().flat_map(|section| [section.comments, section.rows].concat());
    columns.into_iter().chain(rows).map(|row| line(&row) + "\n").collect()
}

/// Whether a row's call sorts, and its outputs, its options, and all between the name and the time.
fn call(row: &StringRecord) -> Option<(bool, String)> {
    let name = row[0].strip_prefix("ours-").filter(|_| row.len() > 2)?;
    let (outputs, options) = (name.split_once('-')?.0, name.split_once('+').unwrap_or_default().1);
    let is_sorted = name.contains("-sorted-") || name.contains("-stable-");
    Some((is_sorted, line([outputs, options].into_iter().chain(row.iter().take(row.len() - 1).skip(1)))))
}

/// Rows, and the comments in front of them.
#[derive(Default)]
struct Section {
    comments: Vec<StringRecord>,
    rows: Vec<StringRecord>,
}

impl Section {
    fn all(text: &str) -> Vec<Self> {
        let mut sections = Vec::new();
        let mut latest = Self::default();
        // A failure stands among the rows, and would part those behind it from their commit.
        for row in records(text).filter(|row| !row.as_slice().contains(FAILED)) {
            if row[0].starts_with('#') {
                if !latest.rows.is_empty() {
                    sections.push(std::mem::take(&mut latest));
                }
                latest.comments.push(row);
            } else if call(&row).is_some() {
                latest.rows.push(row);
            }
        }
        sections.push(latest);
        sections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, rest: &str) -> String {
        format!("ours-{name},f32,{rest}\n")
    }

    #[test]
    fn a_run_replaces_the_calls_that_it_has_and_no_others() {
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
        let new_row = row("pairs-nondet-warp", "1,9,1,normal,full,7");
        let new = format!("# new\nname\n{new_row}");
        assert_eq!(
            merged(&format!("name\n# old\n{replaced}{kept}"), &new),
            format!("name\n# old\n{kept}# new\n{new_row}")
        );
        assert_eq!(merged(&format!("name\n# old\n{replaced}"), &new), format!("name\n# new\n{new_row}"));
    }

    #[test]
    fn rows_stay_below_their_commit() {
        let [a, b, c] = [1, 2, 3].map(|rows| row("pairs-nondet-warp", &format!("{rows},9,1,normal,full,1")));
        let old = format!("name\n# H200\n# commit: a\n{a}# H200\n# commit: b\n{b}");
        let new = format!("# H200\n# commit: c\nname\n{c}{a}");
        assert_eq!(merged(&old, &new), format!("name\n# H200\n# commit: b\n{b}# H200\n# commit: c\n{c}{a}"));
    }
}
