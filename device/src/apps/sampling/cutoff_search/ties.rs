//! The parts of the [cutoff search](super) that handle ties, that is, tokens with the same logit. Ties have
//! the same weight and are ordered by column, so counting them is enough to find the cutoff token.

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

/// Finds the cutoff token when all remaining tokens have this `logit`, and
/// [records it](CutoffState::set_cutoff) in `state`. If the logits have changed during the search, there may
/// be no such token, and the recorded token is −1.
///
/// # Safety
///
/// The whole group must call this together.
#[inline(always)]
pub(super) unsafe fn find_cutoff_among_ties<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    logit: f32,
    state: &mut CutoffState,
    slot: &mut GroupReductionSlot,
) {
    let tie_weight = || SamplingRule::weight_to_fixed(row.weight_after_min_p(logit));
    if is_control_thread() {
        // Compute how many ties fit within the limit. These are kept, and the search skips over them to reach
        // the cutoff token. `max_ties_within_limit` needs an upper bound on its result, for which the row
        // length serves. `opaque` keeps the compiler from holding values derived from the length in
        // registers.
        let (tie_weight, length) = (tie_weight(), opaque(row.logits.length()));
        state.set_skipped_ties(state.sums_before().max_ties_within_limit(state.limit(), tie_weight, length));
    }
    let token = find_tied_token(row, logit, state, slot);
    if is_control_thread() {
        let (tie_weight, ties_before) = (tie_weight(), state.skipped_ties());
        let before = state.sums_before().plus(TokenSums::for_ties(ties_before, tie_weight));
        state.set_cutoff(SamplingRule::sort_key(logit, token), tie_weight, before.fixed_weight);
    }
    block::sync();
}

/// Returns the token with this `logit` that has exactly [`CutoffState::skipped_ties`] ties before it. Each
/// warp counts the ties in one contiguous part of the row, and the warp that has the token then reads its
/// part again.
///
/// # Safety
///
/// The whole group must call this together.
#[inline(always)]
unsafe fn find_tied_token<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    logit: f32,
    state: &CutoffState,
    slot: &mut GroupReductionSlot,
) -> u32 {
    // Without `opaque`, the compiler would divide at the start of the search, and keep the result in a
    // register. `max(1)` shows the compiler that the divisor is not 0, so that it emits no check.
    let tokens_per_block = opaque(row.logits.length()).div_ceil(group::width().max(1));
    let tokens_per_warp = tokens_per_block.div_ceil(THREADS * ITEMS_PER_TILE) * TOKENS_PER_WARP_TILE;
    let start = (group::rank() * THREADS + rematerialize::thread_index()) / WARP_SIZE * tokens_per_warp;
    let mut thread_ties = 0;
    row.logits.visit_tiles_in_order(start..start + tokens_per_warp, |tile, _| {
        thread_ties += item_mask_where(tile, |token_logit| (token_logit == logit).into()).count_ones();
    });
    let ties_before_warp = slot.sync_and_reuse().sum_before_warp(thread_ties);
    // The number of this warp's ties that still have to be skipped. Once the token has been passed, this
    // wraps around to a huge value, so no later tie matches.
    let mut to_skip = state.skipped_ties().wrapping_sub(ties_before_warp);
    let has_token = to_skip < warp::reduce_add(FULL_MASK, thread_ties);
    let mut token = NO_TOKEN;
    row.logits.visit_tiles_in_order(
        start..if has_token { start + tokens_per_warp } else { start },
        |tile, first_token| {
            // `first_token % WARP_SIZE` is the lane index, because a lane's first token is its lane index
            // plus a multiple of 32.
            let lower_lanes = (1 << (first_token % WARP_SIZE)) - 1;
            for (item, &token_logit) in (0..).zip(&tile) {
                let tied_lanes = warp::ballot(FULL_MASK, token_logit == logit);
                let is_cutoff_token =
                    (token_logit == logit) & ((tied_lanes & lower_lanes).count_ones() == to_skip);
                token = if is_cutoff_token { first_token + item * WARP_SIZE } else { token };
                to_skip = to_skip.wrapping_sub(tied_lanes.count_ones());
            }
        },
    );
    slot.sync_and_reuse().reduce_min(token)
}

/// Counts the tokens that come after the token with this `sort_key` and have the same logit.
///
/// # Safety
///
/// The conditions of [`GroupReductionSlot`] apply.
#[inline(always)]
pub(super) unsafe fn count_ties_after<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    sort_key: u64,
    slot: GroupReductionSlot,
) -> u32 {
    let mut thread_ties = 0;
    row.logits.visit_matching(
        row.remaining_tiles,
        |logit| logit == SamplingRule::logit_from_sort_key(sort_key),
        // The low half of a sort key is the token.
        |_, token| thread_ties += u32::from(token > sort_key as u32),
    );
    slot.sum(thread_ties)
}
