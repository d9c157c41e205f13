//! Writes items of a block in the order of key and index, by the [stage that selects and
//! sorts](crate::stages::select). The stage declines if too many items share a bucket. It then tries again
//! with separate buckets for the ties, and failing that a bitonic network sorts the items.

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

/// The stage for segments of up to 65,535 keys.
type BlockBucketSelect<W, const THREADS: u32> = BucketSelect<W, THREADS, BUCKETS, u16>;

/// Its source.
pub(super) type BlockItemList<W, const THREADS: u32> = CandidateSource<W, THREADS, u16>;

/// Writes the selected items of the segment, whose indices are `selected`, in the order of key and index.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; a barrier has followed the last write of an index,
/// and the last use of the rest of `memory`. The segment selects at most [`BlockMemory::sorted_capacity`]
/// items, and the launch provides [`BlockMemory::sorted_bytes`].
#[inline(always)]
pub(super) unsafe fn write_selected_sorted<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    selected: Shared<u16>,
    memory: BlockMemory,
) {
    begin_stage!("order");
    let k = segment.selected_count();
    // SAFETY: 64-bit ordered keys leave the indices where they are.
    let items =
        unsafe { SharedItems::<K::Ordered>::carve(memory.sort_items_offset(k), memory.selected_indices, k) };
    let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
    // Opaque, so that no addresses are computed before the keys are selected, when registers are scarce.
    for at in strided(opaque(thread::index()), k, THREADS) {
        let index = selected.load(at).into();
        let ordered = segment.load_ordered(index, key_order);
        items.set(at, ordered, index);
        (least, greatest) = (least.min(ordered), greatest.max(ordered));
    }
    let (items, select) = (BlockItemList::<_, THREADS> { items, count: k }, memory.sort_pass_memory(k));
    let stage = BlockBucketSelect::<_, THREADS>::carve(select, k);
    stage.clear_histogram();
    let of_warps = Shared::carve(memory.warp_min_max, const { extremes_scratch_len(THREADS) });
    let (least, greatest) = block_extremes::<K::Ordered, THREADS>(of_warps, least, greatest);
    let index_bits = segment.len().wrapping_sub(1).bit_length();
    let mut distribution = UniformBucketMap::for_key_order(least, greatest, key_order, index_bits, BUCKETS);
    // Unless the extremes agree in some low bits, the pass over all items is not worth it.
    if least < greatest && greatest.wrapping_sub(least).low_u32().trailing_zeros() >= 5 {
        // SAFETY: the list is free until the items move there, and barriers lie in between.
        let scratch = unsafe { Shared::carve(select.list, of_warps.len()) };
        let equal_bits = count_equal_low_bits(&items, least, scratch);
        distribution = UniformBucketMap::for_equal_low_bits(least, greatest, equal_bits, index_bits, BUCKETS)
            .unwrap_or(distribution);
    }
    if stage.write_sorted(segment, key_order, &items, distribution) {
        return;
    }
    // All items are selected, so the tie-break does not matter.
    // SAFETY: the branches are the same in all threads.
    let outcome =
        unsafe { stage.write_with_separate_ties(segment, Flags::SORTED, key_order, &items, least, greatest) };
    if !matches!(outcome, BucketSelectOutcome::Written) {
        bitonic_sort_and_write(segment, key_order, items);
    }
}

/// The number of low bits in which the ordered keys of all items agree. One barrier.
///
/// Floats that hold integers or narrower floats have many such bits. Leaving them out frees buckets for the
/// indices, which spread equal keys.
///
/// # Safety
///
/// As for [`block_extremes`]. `least` is the least key, and not all are equal.
#[inline(always)]
unsafe fn count_equal_low_bits<W: OrderedKey, const THREADS: u32>(
    items: &BlockItemList<W, THREADS>,
    least: W,
    of_warps: Shared<W>,
) -> u32 {
    // The bits of each distance from the least key, up to the lowest one that is set.
    let mut fewest = W::WORST;
    items.for_each(|ordered, _| {
        let distance = ordered.wrapping_sub(least);
        fewest = fewest.min(distance ^ distance.wrapping_sub(W::from_shifted(1, 0)));
    });
    let (fewest, _) = block_extremes::<W, THREADS>(of_warps, fewest, W::BEST);
    fewest.bit_length().wrapping_sub(1)
}

/// Writes the best of the `candidates`, as many as the segment selects, in the order of key and index. Their
/// ordered keys lie from `least` to `greatest`.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; a barrier has followed the last write of a candidate,
/// and the last use of `memory`, which is laid out for the selected items. The call does not prefer larger
/// indices.
#[inline(always)]
pub(super) unsafe fn write_candidates_sorted<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    candidates: BlockItemList<K::Ordered, THREADS>,
    least: K::Ordered,
    greatest: K::Ordered,
    memory: SelectMemory,
) {
    let stage = BlockBucketSelect::<_, THREADS>::carve(memory, segment.selected_count());
    stage.clear_histogram();
    block::sync();
    let distribution =
        UniformBucketMap::new(least, greatest, segment.len().wrapping_sub(1).bit_length(), BUCKETS);
    if !stage.write_sorted(segment, key_order, &candidates, distribution) {
        // SAFETY: the branch is the same in all threads.
        unsafe { bitonic_sort_and_write(segment, key_order, candidates) };
    }
}

/// Sorts the candidates by the network, and writes the best.
///
/// # Safety
///
/// All threads of the block call it together, after the stage has declined. If the call prefers larger
/// indices, all candidates are selected.
#[inline(always)]
unsafe fn bitonic_sort_and_write<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    candidates: BlockItemList<K::Ordered, THREADS>,
) {
    let BlockItemList { items, count } = candidates;
    bitonic_sort::<THREADS>(count, |low, high| items.compare_and_swap(low, high));
    for at in strided(opaque(thread::index()), segment.selected_count(), THREADS) {
        segment.write_ordered(at, items.index(at), items.ordered(at), key_order);
    }
}
