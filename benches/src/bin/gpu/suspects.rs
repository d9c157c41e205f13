//! Decides which kernels a run skips after launches have failed.
//!
//! A launch uses several kernels, some of which many other launches use too, and a failure does not reveal
//! which kernel is faulty. The blame therefore falls on a group of kernels, and only launches that use the
//! whole group are skipped. The other launches still run, and their successes and failures narrow the group.

use std::collections::BTreeSet;

/// A group of kernels is skipped after this many failures, because each restart takes a second or more. A
/// hang wastes far more time, so one hang counts as this many failures.
const MAX_FAILURES: usize = 3;

type Kernels = BTreeSet<String>;

/// Splits a list of kernel names that are joined by `+`, the form in which this module takes launches and
/// groups.
fn kernels(names: &str) -> Kernels {
    names.split('+').map(String::from).collect()
}

/// Returns whether `launch` uses all kernels in `group`. Both are kernel names joined by `+`.
pub(crate) fn has_all(launch: &str, group: &str) -> bool {
    kernels(launch).is_superset(&kernels(group))
}

/// The successes and failures of a run's launches so far.
#[derive(Default)]
pub(crate) struct Suspects {
    /// The kernels of all launches that gave a correct result.
    returned: Kernels,
    /// The kernels of each failed launch, and how many failures it counts as.
    failed: Vec<(Kernels, usize)>,
}

impl Suspects {
    pub(crate) fn record_success(&mut self, launch: &str) {
        self.returned.extend(kernels(launch));
    }

    pub(crate) fn record_failure(&mut self, launch: &str, has_hung: bool) {
        self.failed.push((kernels(launch), if has_hung { MAX_FAILURES } else { 1 }));
        // A kernel that fails alone clears those that have failed beside it, so it must be judged first.
        self.failed.sort_by_key(|(launch, _)| launch.len());
    }

    /// Returns the groups of kernels whose launches should be skipped, given the results so far.
    pub(crate) fn left_out(&self) -> BTreeSet<String> {
        let mut groups: Vec<(Kernels, usize)> = Vec::new();
        for (launch, failures) in &self.failed {
            let untried = launch - &self.returned;
            // A kernel may fail for only some calls.
            let suspects = if untried.is_empty() { launch } else { &untried };
            if let Some((_, count)) = groups.iter_mut().find(|(group, _)| group.is_subset(launch)) {
                *count += failures;
            } else if let Some((group, count)) =
                groups.iter_mut().find(|(group, _)| !group.is_disjoint(suspects))
            {
                group.retain(|kernel| suspects.contains(kernel));
                *count += failures;
            } else {
                groups.push((suspects.clone(), *failures));
            }
        }
        groups.retain(|&(_, count)| count >= MAX_FAILURES);
        groups.into_iter().map(|(group, _)| Vec::from_iter(group).join("+")).collect()
    }
}
