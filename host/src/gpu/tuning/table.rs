//! What the tuner has decided, for each class of calls.

use super::{CallClass, Report};

/// A tuning table, which stores the fastest launch for each class of calls.
///
/// One table can hold entries for several GPU models. See the [module documentation](super) for an example.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    pub(super) entries: Vec<TableEntry>,
}

/// What a measurement counts for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryScope {
    pub(super) device_name: String,
    /// Those that the engine plans with, which may be fewer than the GPU has.
    pub(super) sm_count: u64,
    /// The hash of the device code.
    pub(super) modules_hash: String,
    pub(super) class: CallClass,
}

/// It has the names of variants, since another version of the library may have other variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TableEntry {
    pub(super) scope: EntryScope,
    /// None if no variant has beaten the planner. That then decides for each call, and is not bound to its
    /// choice for the one that was tuned.
    pub(super) variant: Option<String>,
    /// The variants for which there was no time.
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
    /// class. However, an earlier winner is kept if the time ran out before it could be tried again.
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

    pub(super) fn insert_entry(&mut self, mut new: TableEntry) {
        let Some(earlier) = self.entries.iter_mut().find(|entry| entry.scope == new.scope) else {
            return self.entries.push(new);
        };
        if new.variant.is_none() {
            // An earlier winner has not lost if the time ran out before its turn.
            new.variant = earlier.variant.clone().filter(|name| new.untried.contains(name));
        }
        *earlier = new;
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

    /// The planner's choice takes 10 µs, and its one rival has this outcome.
    fn report(of_rival: Outcome) -> Report {
        let class = CallClass::from_problem(&Problem::for_plain_rows(KeyWidth::W32, 8, 4096, 64));
        let scope = EntryScope { device_name: "H200".into(), sm_count: 132, modules_hash: "0".into(), class };
        let untried = if of_rival == Outcome::NotReached { vec!["rival".into()] } else { Vec::new() };
        let trial =
            |name: &str, outcome| Trial { name: name.into(), estimate: 0.0, outcome, objection: None };
        let trials = vec![trial("planned", Outcome::Timed([10.0; 2])), trial("rival", of_rival)];
        Report { scope: Some(scope), trials, untried, has_untimed_corner: false }
    }

    #[test]
    fn a_winner_stays_until_it_has_lost() {
        let mut table = Table::new();
        for (of_rival, kept) in [
            (Outcome::Timed([5.0; 2]), Some("rival")),
            (Outcome::NotReached, Some("rival")),
            (Outcome::Timed([20.0; 2]), None),
            (Outcome::NotReached, None),
        ] {
            table.insert(&report(of_rival));
            assert_eq!(table.entries[0].variant.as_deref(), kept);
        }
    }

    /// The entry after these inputs, if the rival was the winner before.
    fn entry_after(inputs: &[&Report]) -> (Option<String>, Vec<String>) {
        let all = inputs[1..].iter().fold(inputs[0].clone(), |all, next| all.and(next).unwrap());
        let mut table = Table::new();
        table.insert(&report(Outcome::Timed([5.0; 2])));
        table.insert(&all);
        let TableEntry { variant, untried, .. } = table.entries.remove(0);
        (variant, untried)
    }

    #[test]
    fn a_winner_that_loses_on_one_input_and_is_not_reached_on_another_has_lost() {
        let mut slow_at_an_end = report(Outcome::Timed([5.0; 2]));
        slow_at_an_end.trials[1].objection = Some("slower at an end".into());
        let [slow, wrong, failed, unreached] = [
            Outcome::Timed([30.0; 2]),
            Outcome::Wrong,
            Outcome::Failed("no memory".into()),
            Outcome::NotReached,
        ]
        .map(report);
        let mut without_rival = slow.clone();
        without_rival.trials.pop();
        for lost in [&slow, &wrong, &failed, &slow_at_an_end] {
            for inputs in [&[lost, &unreached][..], &[&unreached, lost], &[&without_rival, lost, &unreached]]
            {
                assert_eq!(entry_after(inputs), (None, Vec::new()), "{inputs:?}");
            }
        }
    }

    #[test]
    fn a_winner_that_is_fast_on_one_input_and_not_reached_on_another_stays() {
        let [fast, unreached] = [Outcome::Timed([5.0; 2]), Outcome::NotReached].map(report);
        for inputs in [[&fast, &unreached], [&unreached, &fast]] {
            assert_eq!(entry_after(&inputs), (Some("rival".into()), vec!["rival".into()]));
        }
    }
}
