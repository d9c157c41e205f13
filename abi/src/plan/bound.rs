//! A lower bound of a variant's time, for which no launch is planned. Most variants lose by it already.
//!
//! It has only the main terms of the estimate, for the least work that the family may give a block. No
//! coefficient is negative, so it holds for any fit.

use crate::plan::allowed::RowLengths;
use crate::plan::cost::{Costs, Outline, Rows};
use crate::plan::demand::Demand;
use crate::plan::duties::Duties;
use crate::plan::estimate::{MixedRows, further_launches};
use crate::plan::family;
use crate::plan::planner::Planner;
use crate::plan::variant::Variant;

/// What the bounds of variants with the same duties have in common.
pub(super) struct Bounds {
    planner: Planner,
    /// What is left of the call for the selecting kernel.
    demand: Demand,
    full: Rows,
    mixed: Option<MixedRows>,
    /// The nanoseconds of the launches that sort, and that serve options.
    further: f64,
}

impl Planner {
    /// No [offer](Self::offer) of the variant takes fewer nanoseconds. None only if there is no offer.
    pub fn least_time(&self, variant: Variant, call: &Demand, lengths: RowLengths) -> Option<u64> {
        let duties = Duties::of(variant, call, self).filter(|_| variant.may_serve(self, call))?;
        Some(Bounds::of(duties, call, lengths, self).least_time(variant))
    }
}

impl Bounds {
    pub(super) fn of(duties: Duties, call: &Demand, lengths: RowLengths, planner: &Planner) -> Self {
        let demand = duties.demand(call);
        let full = Rows::of(&demand, demand.num_segments, demand.usual_len());
        let limits = &planner.limits;
        let launches = further_launches(&demand, duties.sort(call, limits).as_ref(), full, limits);
        let further = launches.iter().flatten().map(|work| Costs::H200.time(work)).sum();
        Self { planner: *planner, demand, full, mixed: MixedRows::of(&demand, lengths, full), further }
    }

    /// In nanoseconds.
    pub(super) fn least_time(&self, variant: Variant) -> u64 {
        let of = |rows| self.further + self.to_select(variant, rows);
        let mut time = of(self.full);
        if let Some(MixedRows { long, short, all_are_short }) = self.mixed
            && time > 0.0
        {
            // Both kinds of row together take at least as long as the long ones alone.
            let without_long = if all_are_short > 0.0 { all_are_short * of(short) } else { 0.0 };
            let mixed = (1.0 - all_are_short) * of(long) + without_long;
            // The harmonic mean is below the estimate's geometric one.
            time = 2.0 * time * mixed / (time + mixed);
        }
        // It must hold in spite of rounding.
        (time as u64).saturating_sub(1)
    }

    fn to_select(&self, variant: Variant, rows: Rows) -> f64 {
        let Self { planner, demand, .. } = self;
        let time = |outline: Outline| Costs::H200.least_time(&outline, rows, demand, &planner.limits);
        family::outline(variant, rows, demand, planner).map_or(0.0, time)
    }
}
