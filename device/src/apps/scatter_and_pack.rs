//! Writes the items that a selection has left in the workspace, either to their original positions in sparse
//! rows, or consecutively into packed rows.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::output::row::{OutputPart, OutputRowLayout};
use crate::primitives::options::SegmentMask;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::{Segment, read_segment_scalar};
use crate::primitives::{
    block_exclusive_sum, block_reduce_add, block_reduce_scratch_words, block_scan_scratch_words, strided,
};
use cluster_topk_abi::params::{CountItemsParams, Eligibility, PackParams, ScalarForm, ScatterParams};

/// This thread's row, its number among the threads of that row, and how many they are.
#[inline(always)]
pub(super) fn thread_row_assignment<const THREADS: u32>(threads_log2: u32) -> (u64, u32, u32) {
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let threads = 1u32.wrapping_shl(threads_log2);
    (own.wrapping_shr(threads_log2), own as u32 & threads.wrapping_sub(1), threads)
}

/// Clears sparse rows, or writes their items.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many threads as the rows take together; `params`
/// describes live device memory.
#[inline(always)]
pub unsafe fn scatter<K: Key, const THREADS: u32>(params: &ScatterParams) {
    let (row, own, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if row >= params.rows.into() {
        return;
    }
    let out = Global::<K>::new(params.out, u64::MAX).slice(row * params.out_pitch, params.length.into());
    if params.indices == 0 {
        return strided(own, params.length, threads).for_each(|index| out.store(index.into(), K::ZERO));
    }
    let (keys, indices) =
        (Global::<K>::new(params.keys, u64::MAX), Global::<u32>::new(params.indices, u64::MAX));
    for nth in
        strided(own, read_segment_scalar(&params.k, row).max(0).min(params.pitch.into()) as u32, threads)
    {
        let at = row * u64::from(params.pitch) + u64::from(nth);
        let key = if params.keys == 0 { K::from_u64(1) } else { keys.load(at) };
        // Whatever the workspace holds, no access leaves the row.
        out.store(indices.load(at).min(params.length - 1).into(), key);
    }
}

/// Writes how many items a segment has under the mask of the call.
///
/// # Safety
///
/// Launched with a block for each segment, as [`CountItemsParams`] says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn count_items(params: &CountItemsParams) {
    const THREADS: u32 = CountItemsParams::THREADS;
    let number = u64::from(thread::block_index());
    // Keys are not read, so their type does not matter.
    let segment = Segment::<u8>::without_window(&params.call, number);
    let mask = SegmentMask::for_segment(&params.call, number);
    let words = segment.len().div_ceil(32).min(mask.words.len() as u32);
    let mut own = 0;
    for word in strided(thread::index(), if mask.is_present { words } else { 0 }, THREADS) {
        own += Eligibility::clip_mask_word(mask.words.load(word.into()), word, 0, segment.len()).count_ones();
    }
    let allowed = block_reduce_add::<THREADS>(Shared::carve(0, block_reduce_scratch_words(THREADS)), own);
    if thread::index() == 0 {
        let items =
            if mask.is_present { allowed.min(segment.selected_count()) } else { segment.selected_count() };
        Global::<u32>::new(params.counts, params.call.num_segments.into()).store(number, items);
    }
}

/// Writes the offsets of all packed rows, and lists the segments of a class that have items.
///
/// # Safety
///
/// Launched with one block, as [`PackParams`] says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn write_offsets_and_list(params: &PackParams) {
    const THREADS: u32 = PackParams::THREADS;
    /// A block's sum of counts may exceed a word, so these low bits are added up apart. The flags of the
    /// class lie above the sum of the others.
    const LOW_BITS: u32 = 20;
    const FLAG_SHIFT: u32 = 31 - LOW_BITS + THREADS.ilog2();
    let (call, slots, words) = (&params.call, u64::from(params.slots), block_scan_scratch_words(THREADS));
    let offsets = Global::<u64>::new(params.offsets_out, u64::from(call.num_segments) + 1);
    let set = |slot: u32, [begin, end]: [u64; 2], k: u32, number: u32| {
        Global::<u64>::new(params.begins, slots).store(slot.into(), begin);
        Global::<u64>::new(params.ends, slots).store(slot.into(), end);
        Global::<u32>::new(params.ks, slots).store(slot.into(), k);
        Global::<u32>::new(params.segment_indices, slots).store(slot.into(), number);
        if params.mask_rows != 0 {
            let map = &call.options.eligibility.rows.row_map;
            let row = if map.form == ScalarForm::Immediate {
                number.into()
            } else {
                read_segment_scalar(map, number.into())
            };
            Global::<u64>::new(params.mask_rows, slots).store(slot.into(), row as u64);
        }
    };
    let sums = |nth: u32, value| block_exclusive_sum::<THREADS>(Shared::carve(4 * words * nth, words), value);
    let (mut items, mut listed) = (0, 0);
    for tile in strided(0, call.num_segments, THREADS) {
        let number = tile + thread::index();
        // Keys are not read, so their type does not matter.
        let segment = Segment::<u8>::without_window(call, number.min(call.num_segments - 1).into());
        let count = if number < call.num_segments { segment.selected_count() } else { 0 };
        let is_listed =
            count > 0 && (params.length_range[0]..=params.length_range[1]).contains(&segment.len());
        let (low, high) = (
            sums(0, count % (1 << LOW_BITS)),
            sums(1, count >> LOW_BITS | u32::from(is_listed) << FLAG_SHIFT),
        );
        let joined = |low: u32, high: u32| u64::from(low) + (u64::from(high % (1 << FLAG_SHIFT)) << LOW_BITS);
        let (first, slot) =
            ((items + joined(low.0, high.0)).min(params.capacity), listed + (high.0 >> FLAG_SHIFT));
        if number < call.num_segments {
            offsets.store(number.into(), first);
        }
        // Only wrong offsets, whose segments overlap, give a class more than it has slots.
        if is_listed && slot < params.slots {
            let (begin, k) = (segment.start_in_buffer(), (params.capacity - first).min(count.into()));
            set(slot, [begin, begin + u64::from(segment.len())], k as u32, number);
        }
        (items, listed) = (items + joined(low.1, high.1), listed + (high.1 >> FLAG_SHIFT));
        block::sync();
    }
    strided(listed + thread::index(), params.slots, THREADS).for_each(|slot| set(slot, [0; 2], 0, 0));
    if thread::index() == 0 {
        offsets.store(call.num_segments.into(), items.min(params.capacity));
    }
}

/// Writes the packed rows of the listed segments.
///
/// # Safety
///
/// As for [`scatter`], with a row for each slot, after [`list`] and the selection.
#[inline(always)]
pub unsafe fn pack<K: Key, const THREADS: u32>(params: &PackParams) {
    let (slot, own, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if slot >= params.slots.into() {
        return;
    }
    let [count, number] =
        [params.ks, params.segment_indices].map(|list| Global::<u32>::new(list, u64::MAX).load(slot));
    let row = OutputRowLayout {
        start: Global::<u64>::new(params.offsets_out, u64::MAX).load(number.into()),
        stride: 1,
    };
    let selected =
        Global::<u32>::new(params.selected, u64::MAX).slice(slot * u64::from(params.pitch), count.into());
    let index_of = |nth: u32| selected.load(nth.into());
    Segment::<K>::without_window(&params.call, number.into()).write_row::<1>(
        row,
        own,
        threads,
        OutputPart::whole(count),
        index_of,
    );
}
