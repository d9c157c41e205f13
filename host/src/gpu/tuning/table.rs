//! The tuning table, which records the tuner's decision for each class of calls.

use super::{CallClass, Report};

/// A tuning table, which stores the fastest launch for each class of calls.
///
/// One table can hold entries for several GPU models. See the [module documentation](super) for an example.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    pub(super) entries: Vec<TableEntry>,
}

/// The GPU, kernel build and class of calls that an entry applies to. The tuner keeps one entry per scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryScope {
    pub(super) device_name: String,
    /// The number of SMs that the engine plans with, which may be smaller than the GPU's SM count.
    pub(super) sm_count: u64,
    /// The hash of the device code, which identifies the build of the kernels.
    pub(super) modules_hash: String,
    pub(super) class: CallClass,
}

/// The result of tuning one class of calls. Variants are stored by name, because another version of the
/// library may have different variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TableEntry {
    pub(super) scope: EntryScope,
    /// The winner, or `None` if no variant beat the planner's choice. With `None` the planner decides anew
    /// for each call of the class, so it may choose differently than for the call that was tuned.
    pub(super) variant: Option<String>,
    /// The variants that were not tried because the time ran out.
    pub(super) untried: Vec<String>,
}

impl Table {
    /// Creates an empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Stores the [winner](Report::winner) of a report, replacing any entry for the same class, GPU and
    /// kernel build.
    ///
    /// If the winner is the planner's own choice, the entry lets the planner decide for each call in the
    /// class. However, if the time ran out before the old entry's winner could be tried again, that winner is
    /// kept instead.
    ///
    /// A report is ignored if it has no winner, or if it was made with a forced backend.
    pub fn insert(&mut self, report: &Report) {
        let (Some(scope), Some(winner)) = (&report.scope, report.winner()) else { return };
        let beats_planner = Some(winner) != report.planned();
        self.insert_entry(TableEntry {
            scope: scope.clone(),
            variant: beats_planner.then(|| winner.name.clone()),
            untried: report.untried.clone(),
        });
    }

    /// Adds an entry, or replaces the entry with the same scope.
    pub(super) fn insert_entry(&mut self, mut new_entry: TableEntry) {
        let Some(old_entry) = self.entries.iter_mut().find(|entry| entry.scope == new_entry.scope) else {
            return self.entries.push(new_entry);
        };
        if new_entry.variant.is_none() {
            // Keep the old winner if the time ran out before it was tried again, because it has not lost.
            new_entry.variant = old_entry.variant.clone().filter(|name| new_entry.untried.contains(name));
        }
        *old_entry = new_entry;
    }

    /// Returns the number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the table has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::tuning::{Outcome, Trial};
    use cluster_topk_abi::key_order::KeyWidth;
    use cluster_topk_abi::plan::Problem;

    /// Builds a report in which the planner's choice takes 10 µs, and one rival has the given outcome.
    fn report(rival_outcome: Outcome) -> Report {
        let class = CallClass::from_problem(&Problem::for_plain_rows(KeyWidth::W32, 8, 4096, 64));
        let scope = EntryScope { device_name: "H200".into(), sm_count: 132, modules_hash: "0".into(), class };
        let untried = if rival_outcome == Outcome::NotReached { vec!["rival".into()] } else { Vec::new() };
        let trial =
            |name: &str, outcome| Trial { name: name.into(), estimate: 0.0, outcome, objection: None };
        let trials = vec![trial("planned", Outcome::Timed([10.0; 2])), trial("rival", rival_outcome)];
        Report { scope: Some(scope), trials, untried, has_untimed_corner: false }
    }

    #[test]
    fn winner_is_kept_until_it_loses() {
        let mut table = Table::new();
        for (rival_outcome, expected_winner) in [
            (Outcome::Timed([5.0; 2]), Some("rival")),
            (Outcome::NotReached, Some("rival")),
            (Outcome::Timed([20.0; 2]), None),
            (Outcome::NotReached, None),
        ] {
            table.insert(&report(rival_outcome));
            assert_eq!(table.entries[0].variant.as_deref(), expected_winner);
        }
    }

    /// Combines `reports`, and inserts the result into a table whose winner is the rival. Returns the entry's
    /// new winner and its untried variants.
    fn entry_after(reports: &[&Report]) -> (Option<String>, Vec<String>) {
        let combined =
            reports[1..].iter().fold(reports[0].clone(), |combined, next| combined.and(next).unwrap());
        let mut table = Table::new();
        table.insert(&report(Outcome::Timed([5.0; 2])));
        table.insert(&combined);
        let TableEntry { variant, untried, .. } = table.entries.remove(0);
        (variant, untried)
    }

    #[test]
    fn winner_is_dropped_if_it_loses_on_one_input_and_is_untried_on_another() {
        let mut slow_at_a_corner = report(Outcome::Timed([5.0; 2]));
        slow_at_a_corner.trials[1].objection = Some("slower at a corner".into());
        let [slow, wrong, failed, unreached] = [
            Outcome::Timed([30.0; 2]),
            Outcome::Wrong,
            Outcome::Failed("no memory".into()),
            Outcome::NotReached,
        ]
        .map(report);
        let mut without_rival = slow.clone();
        without_rival.trials.pop();
        for lost in [&slow, &wrong, &failed, &slow_at_a_corner] {
            for reports in [&[lost, &unreached][..], &[&unreached, lost], &[&without_rival, lost, &unreached]]
            {
                assert_eq!(entry_after(reports), (None, Vec::new()), "{reports:?}");
            }
        }
    }

    #[test]
    fn winner_is_kept_if_it_is_fast_on_one_input_and_untried_on_another() {
        let [fast, unreached] = [Outcome::Timed([5.0; 2]), Outcome::NotReached].map(report);
        for reports in [[&fast, &unreached], [&unreached, &fast]] {
            assert_eq!(entry_after(&reports), (Some("rival".into()), vec!["rival".into()]));
        }
    }
}
