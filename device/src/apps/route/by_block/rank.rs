//! Ranks experts and groups by counting the better ones. Ties go to the lower index.

use super::ABSENT_KEY;
use super::memory::RouterBlockMemory;
use crate::apps::route::token::ScoredExpert;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};
use cluster_topk_abi::params::{RouteParams, RouterShape};
use cluster_topk_abi::policy::RouterBlockPolicy;

/// The length of each warp's sorted list of its best experts.
const SLOTS_PER_LIST: u32 = RouterBlockPolicy::MAX_K;
/// The maximum number of groups of experts. Each group takes one warp.
const MAX_GROUPS: u32 = RouterBlockPolicy::MAX_WARPS;
/// The number of lists that a thread loads before it compares any of their keys.
const LISTS_PER_BATCH: u32 = 4;

/// Writes the warp's best experts to its list, in sorted order. Each thread passes its own `expert` and that
/// expert's `key`. If there are several groups, the function also writes the key by which the warp's group is
/// rated. A block barrier must follow before the results are read.
///
/// # Safety
///
/// All threads of the block must call this function, and the lanes of each warp must call it together.
#[inline(always)]
pub(super) unsafe fn fill_warp_list(
    params: &RouteParams,
    memory: RouterBlockMemory,
    key: u32,
    expert: ScoredExpert,
) {
    let keys = memory.keys.slice(thread::warp_index() * WARP_SIZE, WARP_SIZE);
    keys.store(thread::lane(), key);
    warp::sync(FULL_MASK);
    let rank = rank_among::<WARP_SIZE>(keys, thread::lane(), key);
    if rank < SLOTS_PER_LIST {
        let slot = thread::warp_index() * SLOTS_PER_LIST + rank;
        memory.list_keys.store(slot, key);
        memory.list_experts.store(slot, expert);
    }
    let groups = params.shape.groups;
    if groups > 1 {
        let warp_group_key = group_key(params, key, rank);
        if thread::lane() == 0 {
            memory.group_keys.store(thread::warp_index(), warp_group_key);
        }
        // `eligible_list_mask` compares all `MAX_GROUPS` keys, so fill the unused ones.
        if (groups..MAX_GROUPS).contains(&thread::index()) {
            memory.group_keys.store(thread::index(), ABSENT_KEY);
        }
    }
}

/// Returns the key by which this warp's group is rated: the key of its best expert, or the key of the sum of
/// its two best scores, including their biases. Each lane passes its `key`, and the `rank` of that key in the
/// warp.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
unsafe fn group_key(params: &RouteParams, key: u32, rank: u32) -> u32 {
    let best = warp::reduce_min(FULL_MASK, key);
    let second = warp::reduce_min(FULL_MASK, if rank == 0 { ABSENT_KEY } else { key });
    let sum_key =
        to_descending_key(RouterShape::add_scores(from_descending_key(best), from_descending_key(second)));
    // A group with a single expert has no second key.
    if second == ABSENT_KEY || params.config.scores_groups_by_max { best } else { sum_key }
}

/// Merges the lists of the selected groups, and writes the k best experts to `memory.ranked_experts` in
/// sorted order. A block barrier must follow before they are read.
///
/// # Safety
///
/// All threads of the block must call this function, and the lanes of each warp must call it together. A
/// block barrier must separate it from [`fill_warp_list`].
#[inline(always)]
pub(super) unsafe fn merge_lists(shape: RouterShape, memory: RouterBlockMemory) {
    // Thread `t` ranks slot `t` of the concatenated lists, so most warps have nothing to do.
    if thread::warp_index() * WARP_SIZE >= RouterBlockPolicy::warps(shape) * SLOTS_PER_LIST {
        return;
    }
    let (slot, mut remaining_lists) = (thread::index(), eligible_list_mask(shape, memory));
    let (thread_list, mut rank) = (slot / SLOTS_PER_LIST, slot % SLOTS_PER_LIST);
    if remaining_lists >> thread_list & 1 == 0 {
        return;
    }
    let (key, expert) = (memory.list_keys.load(slot), memory.list_experts.load(slot));
    while remaining_lists != 0 {
        for _ in 0..LISTS_PER_BATCH {
            // Add the number of better keys in one list, which are its keys below `limit`. An earlier list
            // wins ties, so its limit is `key + 1`. The thread's own list is already counted in `rank`, so
            // its limit is 0. Visiting that list therefore adds nothing, and fills up the last batch.
            let list = if remaining_lists == 0 { thread_list } else { remaining_lists.trailing_zeros() };
            let limit = if list == thread_list { 0 } else { key + u32::from(list < thread_list) };
            rank += (0..SLOTS_PER_LIST / 4)
                .map(|vector| count_below(memory.list_keys, list * SLOTS_PER_LIST + 4 * vector, limit))
                .sum::<u32>();
            remaining_lists &= remaining_lists.wrapping_sub(1);
        }
    }
    if rank < shape.k {
        memory.ranked_experts.store(rank, expert);
    }
}

/// Returns a bitmask of the warps whose experts may be selected, which are the warps of the best groups, or
/// all warps if there is only one group.
///
/// # Safety
///
/// All 32 lanes must call this function together, after all of `memory.group_keys` has been written.
#[inline(always)]
unsafe fn eligible_list_mask(shape: RouterShape, memory: RouterBlockMemory) -> u32 {
    if shape.groups == 1 {
        return 1u32.wrapping_shl(RouterBlockPolicy::warps(shape)) - 1;
    }
    let (keys, group) = (memory.group_keys, thread::lane() % MAX_GROUPS);
    let rank = rank_among::<MAX_GROUPS>(keys, group, keys.load(group));
    warp::ballot(FULL_MASK, thread::lane() < shape.groups && rank < shape.selected_groups)
}

/// Returns the rank of `key` among the `N` `keys`, in which it is at `index`. The rank is the number of
/// smaller keys, plus the number of equal keys at lower indices.
#[inline(always)]
fn rank_among<const N: u32>(keys: Shared<u32>, index: u32, key: u32) -> u32 {
    // The keys are loaded in vectors of four. In a vector that precedes `index`, ties count too, so its keys
    // are compared with `key + 1`. Only the vector that contains `index` needs its ties counted separately.
    let count_in_vector = |vector: u32| count_below(keys, 4 * vector, key + u32::from(vector < index / 4));
    let neighbors = keys.load16(index / 4 * 4).0;
    let earlier_ties = (0..3).map(|i| u32::from(i < index % 4 && neighbors[i as usize] == key));
    (0..N / 4).map(count_in_vector).sum::<u32>() + earlier_ties.sum::<u32>()
}

/// Returns how many of the four keys that start at index `first` are less than `limit`.
#[inline(always)]
fn count_below(keys: Shared<u32>, first: u32, limit: u32) -> u32 {
    keys.load16(first).0.iter().map(|&key| u32::from(key < limit)).sum()
}
