//! Which kernels a run leaves out after launches have failed.
//!
//! A launch has several kernels, some of which it shares with many others, and a failure does not tell which
//! one is bad. So the blame is on a group of kernels, and only launches that have them all are left out. The
//! others go on, and narrow the group by returning or by failing.

use std::collections::BTreeSet;

/// A new process takes a second or more, so kernels that have ended so many are left out. A hang takes far
/// longer, and one is enough.
const MOST_FAILURES: usize = 3;

type Kernels = BTreeSet<String>;

/// Here and below, the names of kernels are joined by `+`.
fn kernels(names: &str) -> Kernels {
    names.split('+').map(String::from).collect()
}

/// Whether a launch has all kernels of a group.
pub(crate) fn has_all(launch: &str, group: &str) -> bool {
    kernels(launch).is_superset(&kernels(group))
}

#[derive(Default)]
pub(crate) struct Suspects {
    /// The kernels of the launches that have returned a right result.
    returned: Kernels,
    /// Those of each launch that has ended a process, and for how many failures it counts.
    failed: Vec<(Kernels, usize)>,
}

impl Suspects {
    pub(crate) fn has_returned(&mut self, launch: &str) {
        self.returned.extend(kernels(launch));
    }

    pub(crate) fn has_failed(&mut self, launch: &str, has_hung: bool) {
        self.failed.push((kernels(launch), if has_hung { MOST_FAILURES } else { 1 }));
        // A kernel that fails alone clears those that have failed beside it, so it must be judged first.
        self.failed.sort_by_key(|(launch, _)| launch.len());
    }

    /// The groups whose launches are left out, by all that is known now.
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
        groups.retain(|&(_, count)| count >= MOST_FAILURES);
        groups.into_iter().map(|(group, _)| Vec::from_iter(group).join("+")).collect()
    }
}
