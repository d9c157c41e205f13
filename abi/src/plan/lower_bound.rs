//! A lower bound on a variant's time, which is computed without planning a launch. The bound alone rules out
//! most variants.
//!
//! The bound includes only the main terms of the estimate, and assumes the least work that the family could
//! give a block. No coefficient is negative, so the bound remains valid when the coefficients are refitted.

use crate::plan::cost::{CostBound, Costs, UniformRows};
use crate::plan::estimate::{AuxiliaryWork, MixedRows};
use crate::plan::family;
use crate::plan::fused_stages::FusedStages;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::rules::AssumedLengths;
use crate::plan::variant::Variant;

/// Computes the lower bounds for one call. It holds the values that are the same for all variants with the
/// same [`FusedStages`].
pub(super) struct TimeLowerBounds {
    planner: Planner,
    /// The part of the call that the selection kernel handles.
    problem: Problem,
    /// The rows that the estimate assumes if all rows have the length that the launch is sized for.
    full_rows: UniformRows,
    /// The rows that the estimate assumes if most rows are much shorter, or `None` if they cannot be.
    mixed_rows: Option<MixedRows>,
    /// The time of the separate sort and of the auxiliary launches, in nanoseconds.
    auxiliary_time: f64,
}

impl Planner {
    /// Returns a lower bound on the time that [`evaluate`](Self::evaluate) estimates for the variant, in
    /// nanoseconds. Returns `None` only if `evaluate` does too.
    pub fn time_lower_bound(&self, variant: Variant, call: &Problem, lengths: AssumedLengths) -> Option<u64> {
        let fused_stages =
            FusedStages::for_variant(variant, call, self).filter(|_| variant.may_support(self, call))?;
        Some(TimeLowerBounds::new(fused_stages, call, lengths, self).time_lower_bound(variant))
    }
}

impl TimeLowerBounds {
    pub(super) fn new(
        fused_stages: FusedStages,
        call: &Problem,
        lengths: AssumedLengths,
        planner: &Planner,
    ) -> Self {
        let problem = fused_stages.kernel_problem(call);
        let full_rows = UniformRows::new(&problem, problem.num_segments, problem.typical_len());
        let limits = &planner.limits;
        let sort = fused_stages.separate_sort(call, limits);
        let auxiliary_work = AuxiliaryWork::new(&problem, sort.as_ref(), full_rows, limits);
        let auxiliary_time = auxiliary_work.launches().map(|work| Costs::H200.time(work)).sum();
        Self {
            planner: *planner,
            problem,
            full_rows,
            mixed_rows: MixedRows::new(&problem, lengths, full_rows),
            auxiliary_time,
        }
    }

    /// Returns the lower bound for `variant`, in nanoseconds.
    pub(super) fn time_lower_bound(&self, variant: Variant) -> u64 {
        let time_for = |rows| self.auxiliary_time + self.min_selection_time(variant, rows);
        let mut time = time_for(self.full_rows);
        // A bound of 0 stays 0. Skipping that case avoids dividing 0 by 0 below.
        if let Some(MixedRows { long_rows, short_rows, all_short_probability }) = self.mixed_rows
            && time > 0.0
        {
            // Long and short rows together take at least as long as the long rows alone.
            let all_short_time =
                if all_short_probability > 0.0 { all_short_probability * time_for(short_rows) } else { 0.0 };
            let mixed_time = (1.0 - all_short_probability) * time_for(long_rows) + all_short_time;
            // The estimate takes the geometric mean of `time` and `mixed_time`. Their harmonic mean is never
            // larger, and needs no square root.
            time = 2.0 * time * mixed_time / (time + mixed_time);
        }
        // Subtracting 1 keeps the bound valid despite rounding errors.
        (time as u64).saturating_sub(1)
    }

    /// Returns a lower bound on the time of the selection kernel alone, or 0 if none is known.
    fn min_selection_time(&self, variant: Variant, rows: UniformRows) -> f64 {
        let Self { planner, problem, .. } = self;
        let time = |bound: CostBound| Costs::H200.time_lower_bound(&bound, rows, problem, &planner.limits);
        family::cost_bound(variant, rows, problem, planner).map_or(0.0, time)
    }
}
