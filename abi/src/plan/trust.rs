//! Which estimates hold for a call.
//!
//! An estimate is *trusted* if it was made for calls like this one. That does not mean that it was measured:
//! the costs of most short segments and of the serving kernel's general path were not. An estimate for
//! another kind of call may be far off, so the planner takes it only if no trusted variant serves the call.
//!
//! The rules that bar a family by the shape of a call all stand between the guessed costs of warps and blocks
//! and the fitted ones of other families. Fitted families compete by their estimates alone.

use super::call::{Call, CallKind, has_few_long_rows};
use super::family::{network, prefill, selects_by_sorting};
use super::{Demand, Family, Launch, Variant};
use crate::params::{ServingPlan, Start};
use crate::selector::Backend;

/// Whether the estimate of the variant's `launch` holds for the call.
pub(super) fn is_trusted(call: &Call, variant: Variant, launch: &Launch) -> bool {
    may_be_trusted(call, variant) && launch.has_sound_estimate && takes_the_fast_path(call, launch)
}

/// The rules that need no launch, and so can spare the work of making one.
pub(super) fn may_be_trusted(call: &Call, variant: Variant) -> bool {
    let traits = variant.family.traits();
    traits.trusted_for.contains(&call.kind)
        && (call.has_long_rows || !traits.is_for_long_rows)
        && !has_needless_launches(call, variant)
        && !yields_to_serving(call, variant.family)
        && !is_barred_by_share(call, variant.family)
        && !yields_to_network(call, variant)
        && !yields_to_sort(call, variant)
}

/// Where a block selects by sorting, warps and the other blocks are slower.
fn yields_to_sort(call: &Call, variant: Variant) -> bool {
    let demand =
        Demand { has_options: call.demand.has_options && !variant.options_in_other_launches, ..*call.demand };
    matches!(variant.family, Family::Warp | Family::Block | Family::BlockOfMoreThreads)
        && selects_by_sorting(call.planner, &demand)
}

/// Only subwarps and warps have costs that compare with the network's, and only without further launches.
fn yields_to_network(call: &Call, variant: Variant) -> bool {
    let competes = matches!(variant.family, Family::Network | Family::Subwarp | Family::Warp)
        && !variant.options_in_other_launches;
    network::takes(call.demand) && !competes
}

/// The prefill kernel competes only for many rows of which many keys are selected. Where these are a large
/// share, it replaces the families that hold a row in registers.
fn is_barred_by_share(call: &Call, family: Family) -> bool {
    match family {
        Family::Prefill(_) => !prefill::is_for(call.planner, call.demand),
        Family::Warp | Family::Block | Family::BlockOfMoreThreads | Family::Sort => {
            prefill::beats_registers(call.planner, call.demand)
        }
        _ => false,
    }
}

/// Where each fast row has a multiprocessor to itself, the serving kernel beat the block families when they
/// were measured. Their estimates are guesses, and too low to show that.
fn yields_to_serving(call: &Call, family: Family) -> bool {
    let Call { planner, demand, kind, .. } = *call;
    kind == CallKind::FastRows
        && matches!(family, Family::Block | Family::BlockOfMoreThreads | Family::Sort)
        && demand.len() > ServingPlan::WARP_LEN
        && demand.num_segments <= planner.limits.multiprocessors.into()
}

/// Options that the serving kernel has are not worth other launches, unless these let a warp replace a block:
/// no warp orders by magnitude itself. Or unless they let the grid serve the call.
fn has_needless_launches(call: &Call, variant: Variant) -> bool {
    let demand = call.demand;
    let spares_a_block = demand.by_magnitude && demand.len() <= ServingPlan::WARP_LEN;
    let fills_the_gpu = variant.family == Family::SampledCooperative
        && (call.is_backend_forced || has_few_long_rows(call.planner, demand));
    variant.options_in_other_launches && demand.can_be_listed() && !spares_a_block && !fills_the_gpu
}

/// The serving kernel competes for a plain call only if every row takes the fast path.
fn takes_the_fast_path(call: &Call, launch: &Launch) -> bool {
    let (CallKind::FastRows, Some(plan)) = (call.kind, &launch.serving) else {
        return true;
    };
    match plan.start {
        // All rows run at once. A rival of the baseline then takes about one wave, whose guess is compared as
        // it is.
        Start::Early => call.demand.len() > ServingPlan::WARP_LEN,
        // They may take several waves. The baseline's estimates are guesses that hold only beside each other,
        // and cannot be compared with that.
        Start::AfterLength => call.backend != Backend::Baseline,
        Start::General => false,
    }
}
