//! A lower bound of a variant's time, for which no launch is planned. Most variants lose by it already.
//!
//! It has only the main terms of the estimate, for the least work that the family may give a block. No
//! coefficient is negative, so it holds for any fit.

use crate::plan::cost::{CostBound, Costs, UniformRows};
use crate::plan::estimate::{MixedRows, auxiliary_launch_work};
use crate::plan::family;
use crate::plan::fused_stages::FusedStages;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::rules::AssumedLengths;
use crate::plan::variant::Variant;

/// What the bounds of variants with the same duties have in common.
pub(super) struct TimeLowerBounds {
    planner: Planner,
    /// What is left of the call for the selecting kernel.
    problem: Problem,
    full_rows: UniformRows,
    mixed_rows: Option<MixedRows>,
    /// The nanoseconds of the launches that sort, and that serve options.
    auxiliary_time: f64,
}

impl Planner {
    /// No [offer](Self::offer) of the variant takes fewer nanoseconds. None only if there is no offer.
    pub fn time_lower_bound(&self, variant: Variant, call: &Problem, lengths: AssumedLengths) -> Option<u64> {
        let duties =
            FusedStages::for_variant(variant, call, self).filter(|_| variant.may_support(self, call))?;
        Some(TimeLowerBounds::new(duties, call, lengths, self).time_lower_bound(variant))
    }
}

impl TimeLowerBounds {
    pub(super) fn new(
        duties: FusedStages,
        call: &Problem,
        lengths: AssumedLengths,
        planner: &Planner,
    ) -> Self {
        let problem = duties.kernel_problem(call);
        let full_rows = UniformRows::new(&problem, problem.num_segments, problem.typical_len());
        let limits = &planner.limits;
        let launches =
            auxiliary_launch_work(&problem, duties.separate_sort(call, limits).as_ref(), full_rows, limits);
        let auxiliary_time = launches.iter().flatten().map(|work| Costs::H200.time(work)).sum();
        Self {
            planner: *planner,
            problem,
            full_rows,
            mixed_rows: MixedRows::new(&problem, lengths, full_rows),
            auxiliary_time,
        }
    }

    /// In nanoseconds.
    pub(super) fn time_lower_bound(&self, variant: Variant) -> u64 {
        let of = |rows| self.auxiliary_time + self.min_selection_time(variant, rows);
        let mut time = of(self.full_rows);
        if let Some(MixedRows { long_rows, short_rows, all_short_probability }) = self.mixed_rows
            && time > 0.0
        {
            // Both kinds of row together take at least as long as the long ones alone.
            let without_long =
                if all_short_probability > 0.0 { all_short_probability * of(short_rows) } else { 0.0 };
            let mixed = (1.0 - all_short_probability) * of(long_rows) + without_long;
            // The harmonic mean is below the estimate's geometric one.
            time = 2.0 * time * mixed / (time + mixed);
        }
        // It must hold in spite of rounding.
        (time as u64).saturating_sub(1)
    }

    fn min_selection_time(&self, variant: Variant, rows: UniformRows) -> f64 {
        let Self { planner, problem, .. } = self;
        let time =
            |outline: CostBound| Costs::H200.time_lower_bound(&outline, rows, problem, &planner.limits);
        family::cost_bound(variant, rows, problem, planner).map_or(0.0, time)
    }
}
