//! Tokens with one logit. They have the same units and are ordered by their indices, so it is enough to count
//! them.

use super::row::CutoffRow;
use super::state::CutoffState;
use super::totals::is_control_thread;
use crate::apps::sampling::reduction::GroupReductionSlot;
use crate::apps::sampling::tile::{ITEMS_PER_TILE, TOKENS_PER_WARP_TILE, item_mask_where};
use crate::apps::sampling::{NO_TOKEN, THREADS, group};
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::arch::{Scalar, block, opaque};
use crate::primitives::rematerialize;
use cluster_topk_abi::sampling::{SamplingRule, TokenSums};

/// [Ends](CutoffState::set_cutoff) the search at the token that holds the limit, if the tokens that are left are those
/// with this logit. If logits have changed, there may be none, and the token is −1.
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
pub(super) unsafe fn find_cutoff_among_ties<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    logit: f32,
    target: &mut CutoffState,
    slot: &mut GroupReductionSlot,
) {
    let units = || SamplingRule::weight_to_fixed(row.weight_after_min_p(logit));
    if is_control_thread() {
        let (units, length) = (units(), opaque(row.logits.length()));
        target.set_skipped_ties(target.sums_before().max_ties_within_limit(target.limit(), units, length));
    }
    let token = find_tied_token(row, logit, target, slot);
    if is_control_thread() {
        let (units, skipped) = (units(), target.skipped_ties());
        let before = target.sums_before().plus(TokenSums::for_ties(skipped, units));
        target.set_cutoff(SamplingRule::sort_key(logit, token), units, before.fixed_weight);
    }
    block::sync();
}

/// The token with this logit that follows the [skipped](CutoffState::skipped_ties) ones. Each warp counts those in
/// one stretch of the row, and the warp that has the token reads its stretch again.
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
unsafe fn find_tied_token<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    logit: f32,
    target: &CutoffState,
    slot: &mut GroupReductionSlot,
) -> u32 {
    // Hidden, or the compiler would keep it in a register from the start of the search.
    let of_block = opaque(row.logits.length()).div_ceil(group::width().max(1));
    let length = of_block.div_ceil(THREADS * ITEMS_PER_TILE) * TOKENS_PER_WARP_TILE;
    let start = (group::rank() * THREADS + rematerialize::thread_index()) / WARP_SIZE * length;
    let mut own = 0;
    row.logits.visit_tiles_in_order(start..start + length, |tile, _| {
        own += item_mask_where(tile, |other| (other == logit).into()).count_ones();
    });
    let before = slot.sync_and_reuse().sum_before_warp(own);
    // The ties of this warp that are still to be skipped. Behind the token it wraps around.
    let mut to_skip = target.skipped_ties().wrapping_sub(before);
    let has_token = to_skip < warp::reduce_add(FULL_MASK, own);
    let mut token = NO_TOKEN;
    row.logits.visit_tiles_in_order(start..if has_token { start + length } else { start }, |tile, first| {
        let below = (1 << (first % WARP_SIZE)) - 1;
        for (item, &other) in (0..).zip(&tile) {
            let lanes = warp::ballot(FULL_MASK, other == logit);
            let is_next = (other == logit) & ((lanes & below).count_ones() == to_skip);
            token = if is_next { first + item * WARP_SIZE } else { token };
            to_skip = to_skip.wrapping_sub(lanes.count_ones());
        }
    });
    slot.sync_and_reuse().reduce_min(token)
}

/// The number of tokens behind a place that have its logit.
///
/// # Safety
///
/// That of a [`GroupReductionSlot`].
#[inline(always)]
pub(super) unsafe fn count_ties_after<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    place: u64,
    slot: GroupReductionSlot,
) -> u32 {
    let mut own = 0;
    row.logits.visit_matching(
        row.remaining_tiles,
        |logit| logit == SamplingRule::logit_from_sort_key(place),
        |_, token| own += u32::from(token > place as u32),
    );
    slot.sum(own)
}
