//! Which of the experts in a warp's registers are candidates.

use super::ABSENT_KEY;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::item_set::ItemSet;
use crate::primitives::warp_bound::{bisect_for_bound, kth_distinct_bound, repeat_unrolled};
use crate::primitives::warp_exclusive_sum;
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};
use cluster_topk_abi::params::{RouteParams, RouterShape};

#[inline(always)]
fn best_two<const ITEMS: usize>(keys: &[u32; ITEMS]) -> (u32, u32) {
    keys.iter()
        .fold((ABSENT_KEY, ABSENT_KEY), |(best, second), &key| (best.min(key), second.min(best.max(key))))
}

/// Whether this lane's group is one of the best.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn is_in_selected_group<const ITEMS: usize>(
    params: &RouteParams,
    group: u32,
    keys: &[u32; ITEMS],
) -> bool {
    let (mut best, mut second) = best_two(keys);
    let mut distance = 1u32.wrapping_shl(params.lanes_per_group_log2);
    while distance > 1 {
        distance /= 2;
        let [other, its_second] = [best, second].map(|key| warp::shuffle_xor(FULL_MASK, key, distance));
        (best, second) = (best.min(other), second.min(its_second).min(best.max(other)));
    }
    let sum =
        to_descending_key(RouterShape::add_scores(from_descending_key(best), from_descending_key(second)));
    let mut left = if second == ABSENT_KEY || params.rule.scores_groups_by_max { best } else { sum };
    repeat_unrolled(params.shape.selected_groups, || {
        let is_tied = left == warp::reduce_min(FULL_MASK, left);
        if group == warp::reduce_min(FULL_MASK, if is_tied { group } else { ABSENT_KEY }) {
            left = ABSENT_KEY;
        }
    });
    // Also in lanes without a group, which have no experts.
    left == ABSENT_KEY
}

/// This lane's part of `k` to 32 candidates, among which are the `k` best.
///
/// # Safety
///
/// All 32 lanes call it together, and the eligible ones have at least `k` experts.
#[inline(always)]
pub(super) unsafe fn lane_candidates<const ITEMS: usize>(
    keys: &[u32; ITEMS],
    is_eligible: bool,
    k: u32,
) -> ItemSet {
    let best = if is_eligible { best_two(keys).0 } else { ABSENT_KEY };
    let bound = kth_distinct_bound(best, k).0.min(ABSENT_KEY - 1);
    let within = if is_eligible { ItemSet::matching(keys, |key| key <= bound) } else { ItemSet::EMPTY };
    if warp::reduce_add(FULL_MASK, within.count()) <= WARP_SIZE {
        return within;
    }
    let keys = &keys.map(|key| if is_eligible { key } else { ABSENT_KEY });
    // Either few enough reach this bound, or it is the k-th key. Then the first of its ties are enough.
    let bound = bisect_for_bound(keys, warp::reduce_min(FULL_MASK, best), bound, k, WARP_SIZE - k);
    let (within, tied) =
        (ItemSet::matching(keys, |key| key <= bound), ItemSet::matching(keys, |key| key == bound));
    let room = WARP_SIZE - warp::reduce_add(FULL_MASK, within.difference(tied).count());
    within.difference(tied.difference(tied.take(room.saturating_sub(warp_exclusive_sum(tied.count())))))
}
