//! Writes the k-th key of each segment, the number of better keys, and the number of equal keys. [`find_kth_key`]
//! takes the worst of the selected items, which is the k-th key. [`count_better_and_ties`] then compares all collected keys
//! with that key.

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

/// The items of segment `number`, and its collected keys, as they compare: the best is the least.
#[inline(always)]
unsafe fn open_segment<'p, K: Key>(
    params: &'p KthParams,
    number: u64,
) -> (Segment<'p, K>, SelectedPositions, impl Fn(u32) -> K::Ordered) {
    let segment = Segment::<K>::for_any_call(&params.call, number).along_axis(params.axis);
    let rows = (params.selected, params.selected_pitch);
    let row = SelectedPositions::for_segment(&segment, number, &params.collected, rows);
    // SAFETY: there are so many keys.
    let keys = unsafe {
        Global::<K>::new(
            params.collected.keys,
            row.collected_start.saturating_add(row.collected_count.into()),
        )
    };
    // Rewritten keys are ordered ones.
    let (start, key_order, is_rewritten) = (
        row.collected_start,
        KeyOrder::from_params(&params.call),
        !params.call.options.rewrite.is_identity(),
    );
    let ordered = move |key: K| if is_rewritten { key.zero_extended() } else { key_order.ordered(key) };
    (segment, row, move |place: u32| ordered(keys.load(start + u64::from(place))))
}

/// The items that a thread loads before it compares the first.
const ITEMS_PER_BATCH: usize = 4;

/// Finds the k-th key of each segment, which is the worst of its selected items, and starts its counts at
/// zero. With several blocks for a segment each only finds the worst of its own items.
///
/// # Safety
///
/// Launched with [`find_blocks_per_segment`](KthParams::find_blocks_per_segment) blocks of `THREADS` threads for each segment, and
/// the shared memory of [`CollectMemory::kth_shared_bytes`]; `params` describes live device memory.
#[inline(always)]
pub unsafe fn find_kth_key<K: Key, const THREADS: u32>(params: &KthParams) {
    let find_blocks = params.find_blocks_per_segment.max(1);
    let number = u64::from(thread::block_index() / find_blocks);
    let (segment, row, ordered) = open_segment::<K>(params, number);
    // The row of a second launch holds an item of each block of the first.
    let items = (row.positions.len() as u32).min(params.selected_pitch as u32);
    if items == 0 {
        return;
    }
    let (mut worst, mut place) = (K::Ordered::BEST, u32::MAX);
    let step = find_blocks * THREADS;
    let mut nth = thread::block_index() % find_blocks * THREADS + thread::index();
    loop {
        // The last item stands in for those behind it, so that every thread has one.
        let places: [u32; ITEMS_PER_BATCH] = core::array::from_fn(|more| {
            let nth = (nth + more as u32 * step).min(items - 1);
            row.positions.load(nth.into()).min(row.collected_count.wrapping_sub(1))
        });
        let keys = places.map(&ordered);
        for nth in 0..ITEMS_PER_BATCH {
            if keys[nth] > worst || (keys[nth] == worst && places[nth] < place) {
                (worst, place) = (keys[nth], places[nth]);
            }
        }
        nth += ITEMS_PER_BATCH as u32 * step;
        if nth >= items {
            break;
        }
    }
    const { assert!(12 * extremes_scratch_len(THREADS) <= CollectMemory::kth_shared_bytes(THREADS)) };
    // SAFETY: the launch provides the memory.
    let extremes = unsafe { Shared::carve(0, const { extremes_scratch_len(THREADS) }) };
    // SAFETY: the whole block is here: what was branched on is the same for all its threads.
    let (_, kth) = unsafe { block_extremes::<K::Ordered, THREADS>(extremes, K::Ordered::WORST, worst) };
    // SAFETY: as above, behind the first ones.
    let extremes = unsafe {
        Shared::carve(
            const { extremes_scratch_len(THREADS) * <K::Ordered as Scalar>::BYTES },
            extremes_scratch_len(THREADS),
        )
    };
    // The first place of the k-th key: zeros of both signs tie.
    let place = if worst == kth { place } else { u32::MAX };
    let (place, _) = block_extremes::<u32, THREADS>(extremes, place, 0);
    if params.block_worst_slots != 0 {
        if thread::index() == 0 {
            // SAFETY: the workspace holds a number for each block.
            unsafe { Global::<u32>::new(params.block_worst_slots, u64::MAX) }
                .store(thread::block_index().into(), place);
        }
        return;
    }
    if thread::index() == 0 {
        let segments = u64::from(params.call.num_segments);
        // SAFETY: the workspace holds a number for each segment.
        unsafe { Global::<u64>::new(params.kth_ordered_keys, segments) }.store(number, kth.widen());
        segment.set_kth_key(row.original_index(place));
        segment.set_count(params.call.options.better_counts, 0);
        segment.set_count(params.call.options.tie_counts, 0);
    }
}

/// Counts the keys of a segment that are better than the k-th, and those that tie with it. Each of the
/// segment's [`KthParams::blocks_per_segment`] blocks counts its part of the keys.
///
/// # Safety
///
/// Launched with so many blocks of `THREADS` threads for each segment, and the shared memory of
/// [`CollectMemory::kth_shared_bytes`], after [`find_kth_key`].
#[inline(always)]
pub unsafe fn count_better_and_ties<K: Key, const THREADS: u32>(params: &KthParams) {
    let blocks_per_segment = params.count_blocks_per_segment.max(1);
    let number = u64::from(thread::block_index() / blocks_per_segment);
    let (_, row, ordered) = open_segment::<K>(params, number);
    if row.positions.is_empty() {
        return;
    }
    let segments = u64::from(params.call.num_segments);
    // SAFETY: the other kernel has written a key for each segment.
    let kth = unsafe { Global::<u64>::new(params.kth_ordered_keys, segments) }.load(number);
    let kth = K::Ordered::truncate(kth);
    let (mut better, mut ties) = (0, 0);
    let own = thread::block_index() % blocks_per_segment * THREADS + thread::index();
    for place in strided(own, row.collected_count, blocks_per_segment.saturating_mul(THREADS)) {
        let key = ordered(place);
        better += u32::from(key < kth);
        ties += u32::from(key == kth);
    }
    let words = const { block_reduce_scratch_words(THREADS) };
    let add = |nth: u32, sum: u32, counts: u64| {
        // SAFETY: the launch provides the memory.
        let scratch = unsafe { Shared::carve(4 * words * nth, words) };
        // SAFETY: the whole block is here: what was branched on is the same for all its threads.
        let sum = unsafe { block_reduce_add::<THREADS>(scratch, sum) };
        if thread::index() == 0 && counts != 0 && sum > 0 {
            // SAFETY: the host checked that the output holds a number for each segment.
            unsafe { Global::<u32>::new(counts, segments) }.add_in_grid(number, sum);
        }
    };
    add(0, better, params.call.options.better_counts);
    add(1, ties, params.call.options.tie_counts);
}
