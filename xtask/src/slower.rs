//! Lists our calls that are slower in a new run than in the previous one. A mean over many calls would hide
//! them.

use crate::records::{line, records};
use std::collections::BTreeMap;

/// A call counts as slower if its time has grown by more than this percentage.
pub(crate) const PERCENT: f64 = 5.0;

/// Our times in a file of measurements, by all that stands before the time in the row.
fn times(text: &str) -> BTreeMap<String, f64> {
    let ours = records(text).filter(|row| row[0].starts_with("ours-"));
    ours.filter_map(|row| {
        let last = row.len() - 1;
        Some((line(row.iter().take(last)), row[last].parse().ok()?))
    })
    .collect()
}

/// Returns a message for each of our calls that is slower in the results file `new` than in `old`, worst
/// first.
pub(crate) fn rows(old: &str, new: &str) -> Vec<String> {
    let old = times(old);
    let mut slower = Vec::new();
    for (call, now) in times(new) {
        let Some(before) = old.get(&call) else { continue };
        let growth = 100.0 * (now - before) / before;
        if growth > PERCENT {
            slower.push((growth, format!("{call}: from {before} to {now} µs, +{growth:.0} %")));
        }
    }
    slower.sort_by(|a, b| b.0.total_cmp(&a.0));
    slower.into_iter().map(|(_, line)| line).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_our_rows_that_have_lost_more_than_the_limit_are_named() {
        let old = "name,k,time\nours-a,1,100\nours-a,2,100\nours-b,1,30\nours-c,1,9\ncub-a,1,1\n";
        let new = "name,k,time\nours-a,1,105\nours-a,2,106\nours-b,1,60\nours-c,1,2\ncub-a,1,9\nours-d,1,9\n";
        assert_eq!(
            super::rows(old, new),
            ["ours-b,1: from 30 to 60 µs, +100 %", "ours-a,2: from 100 to 106 µs, +6 %"]
        );
    }
}
