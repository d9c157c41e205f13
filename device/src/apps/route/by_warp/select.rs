//! Selects the best groups, and then the candidate experts, from the keys that a warp holds in registers.

use super::ABSENT_KEY;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::item_set::ItemSet;
use crate::primitives::warp_bound::{bisect_for_bound, kth_distinct_bound, repeat_unrolled};
use crate::primitives::warp_exclusive_sum;
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};
use cluster_topk_abi::params::{RouteParams, RouterShape};

/// Returns the best and the second best of `keys`. Smaller keys are better.
#[inline(always)]
fn best_two<const ITEMS: usize>(keys: &[u32; ITEMS]) -> (u32, u32) {
    keys.iter()
        .fold((ABSENT_KEY, ABSENT_KEY), |(best, second), &key| (best.min(key), second.min(best.max(key))))
}

/// Selects the best groups of experts, and returns whether `group` is one of them. `group` is the group to
/// which this lane's experts belong, and `keys` are their keys. The result is meaningless for a lane without
/// experts.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub(super) unsafe fn is_in_selected_group<const ITEMS: usize>(
    params: &RouteParams,
    group: u32,
    keys: &[u32; ITEMS],
) -> bool {
    // Find the two best keys of the whole group, with a butterfly reduction over the group's lanes.
    let (mut best, mut second) = best_two(keys);
    let mut distance = 1u32.wrapping_shl(params.lanes_per_group_log2);
    while distance > 1 {
        distance /= 2;
        let [other_best, other_second] =
            [best, second].map(|key| warp::shuffle_xor(FULL_MASK, key, distance));
        (best, second) = (best.min(other_best), second.min(other_second).min(best.max(other_best)));
    }
    // A group is rated by the sum of its two best scores, or by its best score alone. These scores include
    // the biases.
    let sum_key =
        to_descending_key(RouterShape::add_scores(from_descending_key(best), from_descending_key(second)));
    let mut group_key =
        if second == ABSENT_KEY || params.config.scores_groups_by_max { best } else { sum_key };
    // Each iteration selects the best remaining group, with ties going to the lower index, and marks it by
    // setting its key to `ABSENT_KEY`.
    repeat_unrolled(params.shape.selected_groups, || {
        let is_tied = group_key == warp::reduce_min(FULL_MASK, group_key);
        // The lanes of the other groups pass `ABSENT_KEY` only because it is larger than any group index.
        if group == warp::reduce_min(FULL_MASK, if is_tied { group } else { ABSENT_KEY }) {
            group_key = ABSENT_KEY;
        }
    });
    // A lane without a group may also have this key, which is harmless because such a lane has no experts.
    group_key == ABSENT_KEY
}

/// Returns this lane's *candidates*, which are the items that go on to be ranked. The whole warp has at least
/// `k` and at most 32 candidates, and they include the `k` best experts of the eligible lanes. A lane is
/// eligible if its group has been selected.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `k`, which must be from 1 to 32. The eligible
/// lanes must hold at least `k` experts in total.
#[inline(always)]
pub(super) unsafe fn lane_candidates<const ITEMS: usize>(
    keys: &[u32; ITEMS],
    is_eligible: bool,
    k: u32,
) -> ItemSet {
    let best = if is_eligible { best_two(keys).0 } else { ABSENT_KEY };
    // Take a bound that the best keys of at least k lanes pass. A key *passes* if it is at most the bound, so
    // the clamp keeps `ABSENT_KEY` from passing.
    let bound = kth_distinct_bound(best, k).0.min(ABSENT_KEY - 1);
    let candidates = if is_eligible { ItemSet::matching(keys, |key| key <= bound) } else { ItemSet::EMPTY };
    if warp::reduce_add(FULL_MASK, candidates.count()) <= WARP_SIZE {
        return candidates;
    }
    let keys = &keys.map(|key| if is_eligible { key } else { ABSENT_KEY });
    // Too many keys pass, so tighten the bound until at most 32 do. If ties make that impossible, the new
    // bound is the k-th key, and it is enough to keep as many of its ties as fit.
    let bound = bisect_for_bound(keys, warp::reduce_min(FULL_MASK, best), bound, k, WARP_SIZE - k);
    let (candidates, tied) =
        (ItemSet::matching(keys, |key| key <= bound), ItemSet::matching(keys, |key| key == bound));
    let slots_for_ties = WARP_SIZE - warp::reduce_add(FULL_MASK, candidates.difference(tied).count());
    // The lower lanes fill the slots first. Remove this lane's ties that get no slot.
    candidates.difference(
        tied.difference(tied.take(slots_for_ties.saturating_sub(warp_exclusive_sum(tied.count())))),
    )
}
