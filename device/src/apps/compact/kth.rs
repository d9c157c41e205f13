//! Writes the k-th key of each segment, the number of better keys, and the number of equal keys. [`find`]
//! takes the worst of the selected items, which is the k-th key. [`count`] then compares all collected keys
//! with that key.

use super::selected::SelectedRow;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, thread};
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{block_reduce_add, block_reduce_scratch, strided};
use cluster_topk_abi::params::KthParams;
use cluster_topk_abi::policy::CollectMemory;

/// The items of segment `number`, and its collected keys, as they compare: the best is the least.
#[inline(always)]
unsafe fn row<'p, K: Key>(
    params: &'p KthParams,
    number: u64,
) -> (Segment<'p, K>, SelectedRow, impl Fn(u32) -> K::Ordered) {
    let segment = Segment::<K>::of_any_call(&params.call, number).along(params.axis);
    let rows = (params.selected, params.selected_pitch);
    let row = SelectedRow::of(&segment, number, &params.from, rows);
    // SAFETY: there are so many keys.
    let keys = unsafe { Global::<K>::new(params.from.keys, row.start.saturating_add(row.collected.into())) };
    // Rewritten keys are ordered ones.
    let (start, key_order, is_rewritten) =
        (row.start, KeyOrder::of(&params.call), !params.call.options.rewrite.is_none());
    let ordered = move |key: K| if is_rewritten { key.widened() } else { key_order.ordered(key) };
    (segment, row, move |place: u32| ordered(keys.load(start + u64::from(place))))
}

/// The items that a thread loads before it compares the first.
const BATCH: usize = 4;

/// Finds the k-th key of each segment, which is the worst of its selected items, and starts its counts at
/// zero. With several blocks for a segment each only finds the worst of its own items.
///
/// # Safety
///
/// Launched with [`find_blocks`](KthParams::find_blocks) blocks of `THREADS` threads for each segment, and
/// the shared memory of [`CollectMemory::of_kth`]; `params` describes live device memory.
#[inline(always)]
pub unsafe fn find<K: Key, const THREADS: u32>(params: &KthParams) {
    let find_blocks = params.find_blocks.max(1);
    let number = u64::from(thread::block_index() / find_blocks);
    let (segment, row, ordered) = row::<K>(params, number);
    // The row of a second launch holds an item of each block of the first.
    let items = (row.by_key.len() as u32).min(params.selected_pitch as u32);
    if items == 0 {
        return;
    }
    let (mut worst, mut place) = (K::Ordered::BEST, u32::MAX);
    let step = find_blocks * THREADS;
    let mut nth = thread::block_index() % find_blocks * THREADS + thread::index();
    loop {
        // The last item stands in for those behind it, so that every thread has one.
        let places: [u32; BATCH] = core::array::from_fn(|more| {
            let nth = (nth + more as u32 * step).min(items - 1);
            row.by_key.load(nth.into()).min(row.collected.wrapping_sub(1))
        });
        let keys = places.map(&ordered);
        for nth in 0..BATCH {
            if keys[nth] > worst || (keys[nth] == worst && places[nth] < place) {
                (worst, place) = (keys[nth], places[nth]);
            }
        }
        nth += BATCH as u32 * step;
        if nth >= items {
            break;
        }
    }
    const { assert!(12 * extremes_words(THREADS) <= CollectMemory::of_kth(THREADS)) };
    // SAFETY: the launch provides the memory.
    let extremes = unsafe { Shared::carve(0, const { extremes_words(THREADS) }) };
    // SAFETY: the whole block is here: what was branched on is the same for all its threads.
    let (_, kth) = unsafe { block_extremes::<K::Ordered, THREADS>(extremes, K::Ordered::WORST, worst) };
    // SAFETY: as above, behind the first ones.
    let extremes = unsafe {
        Shared::carve(
            const { extremes_words(THREADS) * <K::Ordered as Scalar>::BYTES },
            extremes_words(THREADS),
        )
    };
    // The first place of the k-th key: zeros of both signs tie.
    let place = if worst == kth { place } else { u32::MAX };
    let (place, _) = block_extremes::<u32, THREADS>(extremes, place, 0);
    if params.worst_of_blocks != 0 {
        if thread::index() == 0 {
            // SAFETY: the workspace holds a number for each block.
            unsafe { Global::<u32>::new(params.worst_of_blocks, u64::MAX) }
                .store(thread::block_index().into(), place);
        }
        return;
    }
    if thread::index() == 0 {
        let segments = u64::from(params.call.num_segments);
        // SAFETY: the workspace holds a number for each segment.
        unsafe { Global::<u64>::new(params.ordered, segments) }.store(number, kth.widen());
        segment.set_kth_key(row.index_of(place));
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
/// [`CollectMemory::of_kth`], after [`find`].
#[inline(always)]
pub unsafe fn count<K: Key, const THREADS: u32>(params: &KthParams) {
    let blocks_per_segment = params.blocks_per_segment.max(1);
    let number = u64::from(thread::block_index() / blocks_per_segment);
    let (_, row, ordered) = row::<K>(params, number);
    if row.by_key.is_empty() {
        return;
    }
    let segments = u64::from(params.call.num_segments);
    // SAFETY: the other kernel has written a key for each segment.
    let kth = unsafe { Global::<u64>::new(params.ordered, segments) }.load(number);
    let kth = K::Ordered::truncate(kth);
    let (mut better, mut ties) = (0, 0);
    let own = thread::block_index() % blocks_per_segment * THREADS + thread::index();
    for place in strided(own, row.collected, blocks_per_segment.saturating_mul(THREADS)) {
        let key = ordered(place);
        better += u32::from(key < kth);
        ties += u32::from(key == kth);
    }
    let words = const { block_reduce_scratch(THREADS) };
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
