//! Measures the time that the pruning rules in `abi/src/plan/rules.rs` cost. No coefficients can make the
//! planner choose a launch that a rule excludes (*bars*), so the fit's limits do not detect these losses.

use super::Case;
use super::evidence::whole_calls;
use cluster_topk_abi::plan::{Costs, Planner, PruningRule, Variant};

/// A call for which both the planner's choice and a launch that a rule excludes were timed on a GPU.
#[derive(Clone, Debug)]
pub struct Barred {
    /// The call and its timings.
    pub case: Case,
    /// The fastest launch that the rule excludes, and its time in microseconds.
    pub launch: (Variant, f64),
    /// The launch that the planner chooses, and its time in microseconds.
    pub chosen: (Variant, f64),
}

impl Barred {
    /// Returns the time of the chosen launch divided by that of the excluded one. Above 1, the rule costs
    /// time.
    #[must_use]
    pub fn slowdown(&self) -> f64 {
        self.chosen.1 / self.launch.1
    }
}

/// Returns the calls in which `rule` excludes a timed launch, with the largest [slowdown](Barred::slowdown)
/// first.
#[must_use]
pub fn barred_by(rule: PruningRule, cases: &[&Case], costs: &Costs) -> Vec<Barred> {
    let of_case = |case: Case| {
        let is_barred = |&(variant, _): &_| Planner::H200.pruning_rule(variant, &case.problem) == Some(rule);
        let launch = case.measured.iter().copied().filter(is_barred).min_by(|a, b| a.1.total_cmp(&b.1))?;
        let chosen = case.chosen(costs)?;
        Some(Barred { launch, chosen: (chosen, case.time_of(chosen)?), case })
    };
    let mut all = Vec::from_iter(whole_calls(cases).into_iter().filter_map(of_case));
    all.sort_by(|one, other| other.slowdown().total_cmp(&one.slowdown()));
    all
}
