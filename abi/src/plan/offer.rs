//! All launches with which a variant would serve a call, and their time.

use super::family::serving;
use super::{
    Around, Choice, Demand, DeviceLimits, Exclusion, Family, GUESSED, Launch, Planner, SortLaunch, Variant,
    sort,
};
use crate::policy::{ClusterSizing, SortedBy};
use crate::selector::Backend;

/// What an estimate assumes of the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowLengths {
    /// All are as long as they may be.
    Full,
    /// They may be full, or most of them much shorter. Short rows are not to pay for a fill and a cooperative
    /// launch, so the selecting kernel gets none.
    MayBeShort,
}

impl Planner {
    /// How a variant serves a call, whatever the caps and the backend allow. None if it cannot. Nothing here
    /// judges whether the estimate is trusted, or gives a reason.
    pub fn offer(&self, variant: Variant, call: &Demand, lengths: RowLengths) -> Option<Choice> {
        let mut demand = demand_on_kernel(variant, call)?;
        let sort = self.separate_sort(variant.family, &demand);
        if sort.is_some() {
            // The sort serves no options.
            if demand.has_options {
                return None;
            }
            demand.sorts = false;
        }
        let mut launch = self.selecting_launch(variant, &demand, lengths)?;
        let warps = serving::hand_short_rows_to_warps(&mut launch, self, &demand);
        let mut choice = Choice {
            variant,
            demand,
            launch,
            warps,
            sort,
            time: 0,
            is_trusted: false,
            why: "",
            wanted_workspace: None,
        };
        choice.time = self.selecting_time(&choice, lengths).saturating_add(time_around(demand.around));
        Some(choice)
    }

    /// The launch that sorts the items, if the family's kernel does not sort so many.
    fn separate_sort(&self, family: Family, demand: &Demand) -> Option<SortLaunch> {
        if family.is_serving() {
            return None;
        }
        let sizing = match family.backend() {
            Backend::Baseline => return None,
            Backend::Cluster => self.policy.sizing,
            Backend::Grid => ClusterSizing::Searched,
        };
        match SortedBy::of(demand.sorts, demand.items().into(), sizing) {
            SortedBy::OrderKernel => Some(sort::launch(demand, &self.limits)),
            SortedBy::SelectingKernel | SortedBy::NotSorted => None,
        }
    }

    /// The family's launch, planned for a device that has only what this call leaves it.
    fn selecting_launch(&self, variant: Variant, demand: &Demand, lengths: RowLengths) -> Option<Launch> {
        let cooperative = self.limits.cooperative && lengths == RowLengths::Full;
        variant.launch(&Self { limits: DeviceLimits { cooperative, ..self.limits }, ..*self }, demand)
    }

    /// The family's estimate, corrected by guesses for what it does not know of.
    fn selecting_time(&self, choice: &Choice, lengths: RowLengths) -> u64 {
        let Choice { launch, demand, .. } = choice;
        let mut time = match lengths {
            RowLengths::Full => launch.time,
            // Full rows and mixed lengths weigh alike: a percent of one time counts as much as one of the
            // other.
            RowLengths::MayBeShort if demand.has_fast_rows => geometric_mean(launch.time, launch.mixed_time),
            // The general path's time for mixed lengths is a rough guess, and counts for a quarter.
            RowLengths::MayBeShort => launch.time.midpoint(launch.time.midpoint(launch.mixed_time)),
        };
        if choice.warps.is_some() {
            time = percent_of(time, GUESSED.behind_warps_percent);
        }
        time
    }
}

/// What is left of a call for the selecting kernel. None if that is to serve options which it lacks.
fn demand_on_kernel(variant: Variant, call: &Demand) -> Option<Demand> {
    if !call.has_options || variant.options_in_other_launches {
        return Some(Demand {
            has_options: false,
            by_index: false,
            has_absent_keys: false,
            by_magnitude: false,
            has_only_orders: false,
            has_only_grid_options: false,
            ..*call
        });
    }
    if !serves_options(variant.family, call) {
        return None;
    }
    Some(Demand { around: Around::Nothing, ..*call })
}

/// Whether the family has a kernel with all options of the call.
fn serves_options(family: Family, call: &Demand) -> bool {
    if family == Family::Network {
        return call.has_only_orders;
    }
    if family == Family::SampledCooperative {
        return call.has_only_grid_options && call.exclusion() != Some(Exclusion::KeyWidth);
    }
    let has_kernel = if call.by_magnitude { family.is_serving() } else { family.has_options_form() };
    has_kernel && call.can_be_listed()
}

const fn time_around(around: Around) -> u64 {
    match around {
        Around::Nothing => 0,
        Around::MapIndices => GUESSED.launch,
        Around::Compaction(_) => GUESSED.compaction,
    }
}

fn geometric_mean(one: u64, other: u64) -> u64 {
    (u128::from(one) * u128::from(other)).isqrt() as u64
}

pub(super) const fn percent_of(time: u64, percent: u64) -> u64 {
    time.saturating_mul(percent) / 100
}
