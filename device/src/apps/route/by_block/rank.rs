//! Ranks experts and groups by counting the better ones. Of equal keys the earlier one is better.

use super::ABSENT_KEY;
use super::memory::RouterBlockMemory;
use crate::apps::route::token::ScoredExpert;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};
use cluster_topk_abi::params::{RouteParams, RouterShape};
use cluster_topk_abi::policy::RouterBlockPolicy;

/// The places of a warp's list.
const SLOTS_PER_LIST: u32 = RouterBlockPolicy::MAX_K;
const MAX_GROUPS: u32 = RouterBlockPolicy::MAX_WARPS;
/// The lists that a thread loads before it compares the first.
const LISTS_PER_BATCH: u32 = 4;

/// Fills this warp's list, and notes the key of its group. A barrier is to follow.
///
/// # Safety
///
/// All threads of the block call it, those of a warp together.
#[inline(always)]
pub(super) unsafe fn fill_warp_list(
    params: &RouteParams,
    memory: RouterBlockMemory,
    key: u32,
    own: ScoredExpert,
) {
    let keys = memory.keys.slice(thread::warp_index() * WARP_SIZE, WARP_SIZE);
    keys.store(thread::lane(), key);
    warp::sync(FULL_MASK);
    let place = rank_among::<WARP_SIZE>(keys, thread::lane(), key);
    if place < SLOTS_PER_LIST {
        let at = thread::warp_index() * SLOTS_PER_LIST + place;
        memory.list_keys.store(at, key);
        memory.list_experts.store(at, own);
    }
    let groups = params.shape.groups;
    if groups > 1 {
        let of_group = group_key(params, key, place);
        if thread::lane() == 0 {
            memory.group_keys.store(thread::warp_index(), of_group);
        }
        if (groups..MAX_GROUPS).contains(&thread::index()) {
            memory.group_keys.store(thread::index(), ABSENT_KEY);
        }
    }
}

/// The key of this warp's group, from the `key` of each lane and its `place` among these.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn group_key(params: &RouteParams, key: u32, place: u32) -> u32 {
    let best = warp::reduce_min(FULL_MASK, key);
    let second = warp::reduce_min(FULL_MASK, if place == 0 { ABSENT_KEY } else { key });
    let sum =
        to_descending_key(RouterShape::add_scores(from_descending_key(best), from_descending_key(second)));
    if second == ABSENT_KEY || params.rule.scores_groups_by_max { best } else { sum }
}

/// Puts the k best of the listed experts in order. A barrier is to follow.
///
/// # Safety
///
/// All threads of the block call it, those of a warp together, behind the barrier that completes the lists.
#[inline(always)]
pub(super) unsafe fn merge_lists(shape: RouterShape, memory: RouterBlockMemory) {
    // Thread `t` takes place `t` of all lists together, so most warps have nothing to do.
    if thread::warp_index() * WARP_SIZE >= RouterBlockPolicy::warps(shape) * SLOTS_PER_LIST {
        return;
    }
    let (at, mut lists) = (thread::index(), eligible_list_mask(shape, memory));
    let (own_list, mut rank) = (at / SLOTS_PER_LIST, at % SLOTS_PER_LIST);
    if lists >> own_list & 1 == 0 {
        return;
    }
    let (key, own) = (memory.list_keys.load(at), memory.list_experts.load(at));
    while lists != 0 {
        for _ in 0..LISTS_PER_BATCH {
            // Its own list stands in for those behind the last. No key of it counts again.
            let list = if lists == 0 { own_list } else { lists.trailing_zeros() };
            let limit = if list == own_list { 0 } else { key + u32::from(list < own_list) };
            rank += (0..SLOTS_PER_LIST / 4)
                .map(|four| count_below(memory.list_keys, list * SLOTS_PER_LIST + 4 * four, limit))
                .sum::<u32>();
            lists &= lists.wrapping_sub(1);
        }
    }
    if rank < shape.k {
        memory.ranked_experts.store(rank, own);
    }
}

/// A bit for each warp whose experts may be selected.
///
/// # Safety
///
/// All 32 lanes call it together, once the keys of the groups are complete.
#[inline(always)]
unsafe fn eligible_list_mask(shape: RouterShape, memory: RouterBlockMemory) -> u32 {
    if shape.groups == 1 {
        return 1u32.wrapping_shl(RouterBlockPolicy::warps(shape)) - 1;
    }
    let (keys, group) = (memory.group_keys, thread::lane() % MAX_GROUPS);
    let place = rank_among::<MAX_GROUPS>(keys, group, keys.load(group));
    warp::ballot(FULL_MASK, thread::lane() < shape.groups && place < shape.selected_groups)
}

/// How many of the `N` keys are better than `key`, which is the one at `own`.
#[inline(always)]
fn rank_among<const N: u32>(keys: Shared<u32>, own: u32, key: u32) -> u32 {
    // One limit serves four keys. Only among the four around `own` do some equal keys count and others not.
    let of_four = |four: u32| count_below(keys, 4 * four, key + u32::from(four < own / 4));
    let around = keys.load16(own / 4 * 4).0;
    let earlier_ties = (0..3).map(|nth| u32::from(nth < own % 4 && around[nth as usize] == key));
    (0..N / 4).map(of_four).sum::<u32>() + earlier_ties.sum::<u32>()
}

/// How many of the four keys from `first` on are less than `limit`.
#[inline(always)]
fn count_below(keys: Shared<u32>, first: u32, limit: u32) -> u32 {
    keys.load16(first).0.iter().map(|&key| u32::from(key < limit)).sum()
}
