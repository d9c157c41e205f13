//! Writes the k-th key of each segment, the number of better keys, and the number of equal keys.
//!
//! [`find_kth_key`] finds the worst of the selected items, which is the k-th key. [`count_better_and_ties`]
//! then compares all [collected](super::collect) keys with that key.

use super::selected::SelectedPositions;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, thread};
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{block_reduce_add, block_reduce_scratch_words, strided};
use cluster_topk_abi::params::KthParams;
use cluster_topk_abi::policy::CollectMemory;

/// Returns segment `segment_index`, the positions of its selected items, and a function that loads the
/// ordered key at a position among the segment's collected keys.
///
/// # Safety
///
/// `params` must describe live device memory, the segment must exist, and the selection from the collected
/// keys must have run.
#[inline(always)]
unsafe fn open_segment<'p, K: Key>(
    params: &'p KthParams,
    segment_index: u64,
) -> (Segment<'p, K>, SelectedPositions, impl Fn(u32) -> K::Ordered) {
    // `for_any_call` and `along_axis` apply the options that affect a segment's start and length.
    let segment = Segment::<K>::for_any_call(&params.call, segment_index).along_axis(params.axis);
    let position_rows = (params.selected, params.selected_pitch);
    let selected = SelectedPositions::for_segment(&segment, segment_index, &params.collected, position_rows);
    // SAFETY: the workspace holds all collected keys up to the end of this segment's range.
    let keys = unsafe {
        Global::<K>::new(
            params.collected.keys,
            selected.collected_start.saturating_add(selected.collected_count.into()),
        )
    };
    // If the call must never select −∞, `collect` has already converted the keys to ordered keys.
    let (start, key_order, is_rewritten) = (
        selected.collected_start,
        KeyOrder::from_params(&params.call),
        !params.call.options.rewrite.is_identity(),
    );
    let to_ordered = move |key: K| if is_rewritten { key.zero_extended() } else { key_order.ordered(key) };
    (segment, selected, move |position: u32| to_ordered(keys.load(start + u64::from(position))))
}

/// The number of items that a thread loads before it compares any of them.
const ITEMS_PER_BATCH: usize = 4;

/// Writes the k-th key of each segment, which is the worst of its selected items, and clears the counts that
/// [`count_better_and_ties`] adds to. It writes nothing for a segment without selected items.
///
/// With several blocks per segment, each block only records the position of its own worst item. A second
/// launch then finds the k-th key among those items.
///
/// # Safety
///
/// The kernel must be launched with [`KthParams::find_blocks_per_segment`] blocks of `THREADS` threads per
/// segment, and [`CollectMemory::kth_shared_bytes`] of dynamic shared memory. `params` must describe live
/// device memory, and the selection from the collected keys must have run.
#[inline(always)]
pub unsafe fn find_kth_key<K: Key, const THREADS: u32>(params: &KthParams) {
    let find_blocks = params.find_blocks_per_segment.max(1);
    let segment_index = u64::from(thread::block_index() / find_blocks);
    let (segment, selected, load_ordered) = open_segment::<K>(params, segment_index);
    // In the second of two launches, a row has only one position per block of the first launch, and
    // `selected_pitch` is the number of those blocks. The row may then be shorter than `positions`.
    let item_count = (selected.positions.len() as u32).min(params.selected_pitch as u32);
    if item_count == 0 {
        return;
    }
    let (mut worst, mut position) = (K::Ordered::BEST, u32::MAX);
    let step = find_blocks * THREADS;
    let mut next_item = thread::block_index() % find_blocks * THREADS + thread::index();
    loop {
        // Items past the end are clamped to the last item, so that every thread has a valid one.
        let positions: [u32; ITEMS_PER_BATCH] = core::array::from_fn(|i| {
            let item = (next_item + i as u32 * step).min(item_count - 1);
            selected.positions.load(item.into()).min(selected.collected_count.wrapping_sub(1))
        });
        let keys = positions.map(&load_ordered);
        for i in 0..ITEMS_PER_BATCH {
            if keys[i] > worst || (keys[i] == worst && positions[i] < position) {
                (worst, position) = (keys[i], positions[i]);
            }
        }
        next_item += ITEMS_PER_BATCH as u32 * step;
        if next_item >= item_count {
            break;
        }
    }
    // The two reductions need up to 8 bytes per element for keys, and 4 for positions.
    const { assert!(12 * extremes_scratch_len(THREADS) <= CollectMemory::kth_shared_bytes(THREADS)) };
    // SAFETY: the launch provides the shared memory, as the assertion above checks.
    let scratch = unsafe { Shared::carve(0, const { extremes_scratch_len(THREADS) }) };
    // `block_extremes` returns a minimum and a maximum. Only the maximum of `worst` is needed here.
    // SAFETY: the early return above is uniform across the block, so the whole block is here.
    let (_, kth) = unsafe { block_extremes::<K::Ordered, THREADS>(scratch, K::Ordered::WORST, worst) };
    // SAFETY: the launch provides the shared memory, and this region follows the first scratch region.
    let scratch = unsafe {
        Shared::carve(
            const { extremes_scratch_len(THREADS) * <K::Ordered as Scalar>::BYTES },
            extremes_scratch_len(THREADS),
        )
    };
    // Tied keys can differ, as −0.0 and +0.0 do. To be deterministic, take the tie at the lowest position.
    let position = if worst == kth { position } else { u32::MAX };
    // This time only the minimum is needed.
    let (position, _) = block_extremes::<u32, THREADS>(scratch, position, 0);
    // In the first of two launches, each block only records the position of its worst item.
    if params.block_worst_positions != 0 {
        if thread::index() == 0 {
            // SAFETY: the workspace has one entry per block.
            unsafe { Global::<u32>::new(params.block_worst_positions, u64::MAX) }
                .store(thread::block_index().into(), position);
        }
        return;
    }
    if thread::index() == 0 {
        let segments = u64::from(params.call.num_segments);
        // SAFETY: the workspace has one entry per segment.
        unsafe { Global::<u64>::new(params.kth_ordered_keys, segments) }.store(segment_index, kth.widen());
        segment.set_kth_key(selected.original_index(position));
        segment.set_count(params.call.options.better_counts, 0);
        segment.set_count(params.call.options.tie_counts, 0);
    }
}

/// Counts the keys of each segment that are better than the k-th key, and the keys that tie with it. Each
/// block counts a part of the segment's keys, and adds its counts to the output atomically.
///
/// # Safety
///
/// * The kernel must be launched with [`KthParams::count_blocks_per_segment`] blocks of `THREADS` threads per
///   segment, and [`CollectMemory::kth_shared_bytes`] of dynamic shared memory.
/// * `params` must describe live device memory, and [`find_kth_key`] must have run.
#[inline(always)]
pub unsafe fn count_better_and_ties<K: Key, const THREADS: u32>(params: &KthParams) {
    let blocks_per_segment = params.count_blocks_per_segment.max(1);
    let segment_index = u64::from(thread::block_index() / blocks_per_segment);
    let (_, selected, load_ordered) = open_segment::<K>(params, segment_index);
    if selected.positions.is_empty() {
        return;
    }
    let segments = u64::from(params.call.num_segments);
    // SAFETY: the workspace has one entry per segment, which `find_kth_key` has written.
    let kth = unsafe { Global::<u64>::new(params.kth_ordered_keys, segments) }.load(segment_index);
    let kth = K::Ordered::truncate(kth);
    let (mut better, mut ties) = (0, 0);
    let thread_rank = thread::block_index() % blocks_per_segment * THREADS + thread::index();
    for position in strided(thread_rank, selected.collected_count, blocks_per_segment.saturating_mul(THREADS))
    {
        let key = load_ordered(position);
        better += u32::from(key < kth);
        ties += u32::from(key == kth);
    }
    let scratch_words = const { block_reduce_scratch_words(THREADS) };
    // Each of the two sums has its own scratch region, so no barrier is needed between them.
    let add_to_output = |scratch_index: u32, sum: u32, counts_address: u64| {
        // SAFETY: the launch provides the shared memory.
        let scratch = unsafe { Shared::carve(4 * scratch_words * scratch_index, scratch_words) };
        // SAFETY: the early return above is uniform across the block, so the whole block is here.
        let sum = unsafe { block_reduce_add::<THREADS>(scratch, sum) };
        if thread::index() == 0 && counts_address != 0 && sum > 0 {
            // SAFETY: the host has checked that the output has one count per segment.
            unsafe { Global::<u32>::new(counts_address, segments) }.add_in_grid(segment_index, sum);
        }
    };
    add_to_output(0, better, params.call.options.better_counts);
    add_to_output(1, ties, params.call.options.tie_counts);
}
