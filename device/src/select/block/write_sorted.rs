//! Writes the output row of the block algorithm in sorted order, by key and then by index.
//!
//! The [select stage](crate::stages::select), which is a bucket sort, does the sorting, but it *declines*
//! (gives up without writing anything) if too many items fall into one bucket. [`write_selected_sorted`] then
//! tries again with separate buckets for the items that share the worst selected key. If that attempt
//! declines too, a bitonic network sorts the items. [`write_candidates_sorted`] makes no second attempt, and
//! falls back to the network directly.

use super::pass::BUCKETS;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, opaque, thread};
use crate::primitives::distribution::UniformBucketMap;
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::sort::bitonic_sort;
use crate::primitives::strided;
use crate::source::{CandidateSource, ItemSource};
use crate::stages::select::{BucketSelect, BucketSelectOutcome};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// The select stage with 16-bit indices, which suffice for segments of up to 65,535 keys.
type BlockBucketSelect<W, const THREADS: u32> = BucketSelect<W, THREADS, BUCKETS, u16>;

/// A list of items with 16-bit indices in shared memory, which is the input of a [`BlockBucketSelect`].
pub(super) type BlockItemList<W, const THREADS: u32> = CandidateSource<W, THREADS, u16>;

/// Reloads the keys at `selected_indices`, and writes these items to the output row, sorted by key and then
/// by index.
///
/// # Safety
///
/// All `THREADS` threads of the block must call this function together. A barrier must have followed the last
/// write to `selected_indices`, and the last use of the other regions of `memory`. The segment must select at
/// most [`BlockMemory::sorted_capacity`] items, and the launch must provide [`BlockMemory::sorted_bytes`].
#[inline(always)]
pub(super) unsafe fn write_selected_sorted<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    selected_indices: Shared<u16>,
    memory: BlockMemory,
) {
    begin_stage!("order");
    let k = segment.selected_count();
    // SAFETY: the launch provides both regions. Only 64-bit keys need a separate array of indices. That array
    // is `selected_indices` itself, which is harmless: the loop below stores each index back in its own slot.
    let items =
        unsafe { SharedItems::<K::Ordered>::carve(memory.sort_items_offset(k), memory.selected_indices, k) };
    let (mut min_key, mut max_key) = (K::Ordered::WORST, K::Ordered::BEST);
    // `opaque` stops the compiler from computing this loop's addresses before the selection, where
    // registers are scarce.
    for slot in strided(opaque(thread::index()), k, THREADS) {
        let index = selected_indices.load(slot).into();
        let ordered = segment.load_ordered(index, key_order);
        items.set(slot, ordered, index);
        (min_key, max_key) = (min_key.min(ordered), max_key.max(ordered));
    }
    let (items, select_memory) =
        (BlockItemList::<_, THREADS> { items, count: k }, memory.sort_pass_memory(k));
    let stage = BlockBucketSelect::<_, THREADS>::carve(select_memory, k);
    stage.clear_histogram();
    let warp_extremes = Shared::carve(memory.warp_min_max, const { extremes_scratch_len(THREADS) });
    let (min_key, max_key) = block_extremes::<K::Ordered, THREADS>(warp_extremes, min_key, max_key);
    // The bucket map assigns each item to a bucket by its key, and then by the `index_bits` bits of its
    // index.
    let index_bits = segment.len().wrapping_sub(1).bit_length();
    let mut bucket_map = UniformBucketMap::for_key_order(min_key, max_key, key_order, index_bits, BUCKETS);
    // Finding the low bits that all keys share takes a pass over all items. The keys cannot share more low
    // bits than the minimum and the maximum do, so the pass runs only if those two share at least five.
    if min_key < max_key && max_key.wrapping_sub(min_key).low_u32().trailing_zeros() >= 5 {
        // SAFETY: the stage's list is free until the stage moves items there, and barriers separate the two
        // uses.
        let scratch = unsafe { Shared::carve(select_memory.list, warp_extremes.len()) };
        let equal_bits = count_equal_low_bits(&items, min_key, scratch);
        bucket_map = UniformBucketMap::for_equal_low_bits(min_key, max_key, equal_bits, index_bits, BUCKETS)
            .unwrap_or(bucket_map);
    }
    if stage.write_sorted(segment, key_order, &items, bucket_map) {
        return;
    }
    // Every item in the list is selected, so the tie-break rule does not matter. `Flags::SORTED` is therefore
    // passed instead of the call's flags.
    // SAFETY: the early return above is uniform across the block, and the first attempt has just declined.
    let outcome = unsafe {
        stage.write_with_separate_ties(segment, Flags::SORTED, key_order, &items, min_key, max_key)
    };
    if !matches!(outcome, BucketSelectOutcome::Written) {
        bitonic_sort_and_write(segment, key_order, items);
    }
}

/// Returns the number of low bits in which the ordered keys of all items agree. Executes one block barrier.
///
/// Floats that hold integers, or that were converted from a narrower float type, have many such bits. If the
/// bucket map ignores these bits, it can use more bits of the index, and so spreads equal keys over more
/// buckets.
///
/// # Safety
///
/// The conditions of [`block_extremes`] apply, with `warp_extremes` as its scratch memory. `min_key` must be
/// the smallest key of the items, and the keys must not all be equal.
#[inline(always)]
unsafe fn count_equal_low_bits<W: OrderedKey, const THREADS: u32>(
    items: &BlockItemList<W, THREADS>,
    min_key: W,
    warp_extremes: Shared<W>,
) -> u32 {
    // `distance ^ (distance - 1)` is a mask of the bits up to and including the lowest set bit of `distance`.
    // For example, 0b1100 gives 0b0111. The smallest of these masks therefore ends at the lowest bit in which
    // any key differs from `min_key`. `from_shifted(1, 0)` is the number 1 as a `W`.
    let mut min_mask = W::WORST;
    items.for_each(|ordered, _| {
        let distance = ordered.wrapping_sub(min_key);
        min_mask = min_mask.min(distance ^ distance.wrapping_sub(W::from_shifted(1, 0)));
    });
    // Only the minimum is needed, so the input for the maximum is a dummy value.
    let (min_mask, _) = block_extremes::<W, THREADS>(warp_extremes, min_mask, W::BEST);
    min_mask.bit_length().wrapping_sub(1)
}

/// Writes the best [`Segment::selected_count`] candidates to the output row, sorted by key and then by index.
/// The candidates' ordered keys must be in `min_key..=max_key`.
///
/// # Safety
///
/// All `THREADS` threads of the block must call this function together. A barrier must have followed the last
/// write to `candidates`, and the last use of `memory`, which must be laid out for the number of selected
/// items. There must be at least that many candidates, and the call must not prefer larger indices.
#[inline(always)]
pub(super) unsafe fn write_candidates_sorted<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    candidates: BlockItemList<K::Ordered, THREADS>,
    min_key: K::Ordered,
    max_key: K::Ordered,
    memory: SelectMemory,
) {
    let stage = BlockBucketSelect::<_, THREADS>::carve(memory, segment.selected_count());
    stage.clear_histogram();
    block::sync();
    let bucket_map =
        UniformBucketMap::new(min_key, max_key, segment.len().wrapping_sub(1).bit_length(), BUCKETS);
    if !stage.write_sorted(segment, key_order, &candidates, bucket_map) {
        // SAFETY: the branch is uniform across the block.
        unsafe { bitonic_sort_and_write(segment, key_order, candidates) };
    }
}

/// Sorts the candidates with a bitonic network, and writes the best [`Segment::selected_count`] of them to
/// the output row.
///
/// # Safety
///
/// All threads of the block must call this function together, after the select stage has declined, which
/// means that it has given up without writing anything. The sort puts smaller indices first, so if the call
/// prefers larger indices, all candidates must be selected.
#[inline(always)]
unsafe fn bitonic_sort_and_write<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    candidates: BlockItemList<K::Ordered, THREADS>,
) {
    let BlockItemList { items, count } = candidates;
    bitonic_sort::<THREADS>(count, |low, high| items.compare_and_swap(low, high));
    // As in `write_selected_sorted`, `opaque` keeps the addresses from being computed early.
    for slot in strided(opaque(thread::index()), segment.selected_count(), THREADS) {
        segment.write_ordered(slot, items.index(slot), items.ordered(slot), key_order);
    }
}
