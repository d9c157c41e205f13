//! What the rules of `abi/src/plan/rules.rs` cost. No coefficients could choose a launch that one of them
//! bars, so the limits of the fit do not see these losses.

use super::Case;
use super::evidence::whole_calls;
use cluster_topk_abi::plan::{Costs, Planner, PruningRule, Variant};

/// A call in which a GPU has timed both the planner's choice and a launch that a rule bars.
#[derive(Clone, Debug)]
pub struct Barred {
    /// The call.
    pub case: Case,
    /// The fastest launch that the rule bars, and its microseconds.
    pub launch: (Variant, f64),
    /// Likewise the chosen one.
    pub chosen: (Variant, f64),
}

impl Barred {
    /// The time of the chosen launch over that of the barred one. Above 1 the rule costs time.
    #[must_use]
    pub fn slowdown(&self) -> f64 {
        self.chosen.1 / self.launch.1
    }
}

/// All such calls for a rule, with the greatest [slowdown](Barred::slowdown) first.
#[must_use]
pub fn barred_by(rule: PruningRule, cases: &[&Case], costs: &Costs) -> Vec<Barred> {
    let of_case = |case: Case| {
        let is_barred = |&(variant, _): &_| Planner::H200.pruning_rule(variant, &case.demand) == Some(rule);
        let launch = case.measured.iter().copied().filter(is_barred).min_by(|a, b| a.1.total_cmp(&b.1))?;
        let chosen = case.chosen(costs)?;
        Some(Barred { launch, chosen: (chosen, case.time_of(chosen)?), case })
    };
    let mut all = Vec::from_iter(whole_calls(cases).into_iter().filter_map(of_case));
    all.sort_by(|one, other| other.slowdown().total_cmp(&one.slowdown()));
    all
}
