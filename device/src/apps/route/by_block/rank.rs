//! Ranks experts and groups by counting the better ones. Of equal keys the earlier one is better.

use super::ABSENT;
use super::memory::Memory;
use crate::apps::route::token::Selected;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use cluster_topk_abi::logits::{descending, number_of};
use cluster_topk_abi::params::{RouteParams, RouterShape};
use cluster_topk_abi::policy::RouterBlock;

/// The places of a warp's list.
const LIST: u32 = RouterBlock::MAX_K;
const MAX_GROUPS: u32 = RouterBlock::MAX_WARPS;
/// The lists that a thread loads before it compares the first.
const BATCH: u32 = 4;

/// Fills this warp's list, and notes the key of its group. A barrier is to follow.
///
/// # Safety
///
/// All threads of the block call it, those of a warp together.
#[inline(always)]
pub(super) unsafe fn list_best_of_warp(params: &RouteParams, memory: Memory, key: u32, own: Selected) {
    let keys = memory.keys.slice(thread::warp_index() * WARP, WARP);
    keys.store(thread::lane(), key);
    warp::sync(ALL);
    let place = place_among::<WARP>(keys, thread::lane(), key);
    if place < LIST {
        let at = thread::warp_index() * LIST + place;
        memory.listed_keys.store(at, key);
        memory.listed.store(at, own);
    }
    let groups = params.shape.groups;
    if groups > 1 {
        let of_group = key_of_group(params, key, place);
        if thread::lane() == 0 {
            memory.keys_of_groups.store(thread::warp_index(), of_group);
        }
        if (groups..MAX_GROUPS).contains(&thread::index()) {
            memory.keys_of_groups.store(thread::index(), ABSENT);
        }
    }
}

/// The key of this warp's group, from the `key` of each lane and its `place` among these.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn key_of_group(params: &RouteParams, key: u32, place: u32) -> u32 {
    let best = warp::reduce_min(ALL, key);
    let second = warp::reduce_min(ALL, if place == 0 { ABSENT } else { key });
    let sum = descending(RouterShape::sum(number_of(best), number_of(second)));
    if second == ABSENT || params.rule.is_by_best { best } else { sum }
}

/// Puts the k best of the listed experts in order. A barrier is to follow.
///
/// # Safety
///
/// All threads of the block call it, those of a warp together, behind the barrier that completes the lists.
#[inline(always)]
pub(super) unsafe fn merge_lists(shape: RouterShape, memory: Memory) {
    // Thread `t` takes place `t` of all lists together, so most warps have nothing to do.
    if thread::warp_index() * WARP >= RouterBlock::warps(shape) * LIST {
        return;
    }
    let (at, mut lists) = (thread::index(), lists_that_serve(shape, memory));
    let (own_list, mut rank) = (at / LIST, at % LIST);
    if lists >> own_list & 1 == 0 {
        return;
    }
    let (key, own) = (memory.listed_keys.load(at), memory.listed.load(at));
    while lists != 0 {
        for _ in 0..BATCH {
            // Its own list stands in for those behind the last. No key of it counts again.
            let list = if lists == 0 { own_list } else { lists.trailing_zeros() };
            let limit = if list == own_list { 0 } else { key + u32::from(list < own_list) };
            rank += (0..LIST / 4)
                .map(|four| count_below(memory.listed_keys, list * LIST + 4 * four, limit))
                .sum::<u32>();
            lists &= lists.wrapping_sub(1);
        }
    }
    if rank < shape.k {
        memory.ranked.store(rank, own);
    }
}

/// A bit for each warp whose experts may be selected.
///
/// # Safety
///
/// All 32 lanes call it together, once the keys of the groups are complete.
#[inline(always)]
unsafe fn lists_that_serve(shape: RouterShape, memory: Memory) -> u32 {
    if shape.groups == 1 {
        return 1u32.wrapping_shl(RouterBlock::warps(shape)) - 1;
    }
    let (keys, group) = (memory.keys_of_groups, thread::lane() % MAX_GROUPS);
    let place = place_among::<MAX_GROUPS>(keys, group, keys.load(group));
    warp::ballot(ALL, thread::lane() < shape.groups && place < shape.best_groups)
}

/// How many of the `N` keys are better than `key`, which is the one at `own`.
#[inline(always)]
fn place_among<const N: u32>(keys: Shared<u32>, own: u32, key: u32) -> u32 {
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
