//! Which of the experts in a warp's registers are candidates.

use super::NONE;
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::primitives::set::Set;
use crate::primitives::warp_bound::{bisect_within, kth_distinct, repeat};
use crate::primitives::warp_exclusive_sum;
use cluster_topk_abi::logits::{descending, number_of};
use cluster_topk_abi::params::{RouteParams, RouterShape};

#[inline(always)]
fn best_two<const ITEMS: usize>(keys: &[u32; ITEMS]) -> (u32, u32) {
    keys.iter().fold((NONE, NONE), |(best, second), &key| (best.min(key), second.min(best.max(key))))
}

/// Whether this lane's group is one of the best.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn is_of_best_groups<const ITEMS: usize>(
    params: &RouteParams,
    group: u32,
    keys: &[u32; ITEMS],
) -> bool {
    let (mut best, mut second) = best_two(keys);
    let mut distance = 1u32.wrapping_shl(params.lanes_log2);
    while distance > 1 {
        distance /= 2;
        let [other, its_second] = [best, second].map(|key| warp::shuffle_xor(ALL, key, distance));
        (best, second) = (best.min(other), second.min(its_second).min(best.max(other)));
    }
    let sum = descending(RouterShape::sum(number_of(best), number_of(second)));
    let mut left = if second == NONE || params.rule.is_by_best { best } else { sum };
    repeat(params.shape.best_groups, || {
        let is_tied = left == warp::reduce_min(ALL, left);
        if group == warp::reduce_min(ALL, if is_tied { group } else { NONE }) {
            left = NONE;
        }
    });
    // Also in lanes without a group, which have no experts.
    left == NONE
}

/// This lane's part of `k` to 32 candidates, among which are the `k` best.
///
/// # Safety
///
/// All 32 lanes call it together, and the eligible ones have at least `k` experts.
#[inline(always)]
pub(super) unsafe fn candidates<const ITEMS: usize>(keys: &[u32; ITEMS], is_eligible: bool, k: u32) -> Set {
    let best = if is_eligible { best_two(keys).0 } else { NONE };
    let bound = kth_distinct(best, k).0.min(NONE - 1);
    let within = if is_eligible { Set::matching(keys, |key| key <= bound) } else { Set::EMPTY };
    if warp::reduce_add(ALL, within.count()) <= WARP {
        return within;
    }
    let keys = &keys.map(|key| if is_eligible { key } else { NONE });
    // Either few enough reach this bound, or it is the k-th key. Then the first of its ties are enough.
    let bound = bisect_within(keys, warp::reduce_min(ALL, best), bound, k, WARP - k);
    let (within, tied) = (Set::matching(keys, |key| key <= bound), Set::matching(keys, |key| key == bound));
    let room = WARP - warp::reduce_add(ALL, within.without(tied).count());
    within.without(tied.without(tied.take(room.saturating_sub(warp_exclusive_sum(tied.count())))))
}
