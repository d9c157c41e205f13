//! Writes the items that a selection has left in the workspace, in one of two formats:
//!
//! * A *sparse row* is as long as its segment. It has each selected key at its original index, and zeros
//!   elsewhere. [`scatter`] writes these rows.
//! * *Packed rows* follow each other without padding. The segments are processed in classes of similar
//!   length. For each class, [`write_offsets_and_list`] lists its segments, one per *slot* of the list. An
//!   ordinary top-k call then selects from the listed segments, and [`pack`] writes their items. If the call
//!   has a mask, [`count_items`] first finds the length of each packed row.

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

/// Divides the grid's threads among rows, or other units of work, with 2^`threads_log2` consecutive threads
/// per row. Returns this thread's row, its rank among the row's threads, and the number of threads per row.
#[inline(always)]
pub(super) fn thread_row_assignment<const THREADS: u32>(threads_log2: u32) -> (u64, u32, u32) {
    let global_thread = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let threads = 1u32.wrapping_shl(threads_log2);
    (global_thread.wrapping_shr(threads_log2), global_thread as u32 & threads.wrapping_sub(1), threads)
}

/// Writes each selected key at its original index in a sparse row. The host first launches this kernel with
/// the address `params.indices` set to 0, in which case the kernel clears the rows instead.
///
/// # Safety
///
/// The kernel must be launched with blocks of `THREADS` threads, and with at least 2^`params.threads_log2`
/// threads per row in total. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn scatter<K: Key, const THREADS: u32>(params: &ScatterParams) {
    let (row, thread_rank, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if row >= params.rows.into() {
        return;
    }
    let out = Global::<K>::new(params.out, u64::MAX).slice(row * params.out_pitch, params.length.into());
    if params.indices == 0 {
        return strided(thread_rank, params.length, threads)
            .for_each(|index| out.store(index.into(), K::ZERO));
    }
    let (keys, indices) =
        (Global::<K>::new(params.keys, u64::MAX), Global::<u32>::new(params.indices, u64::MAX));
    for i in strided(
        thread_rank,
        read_segment_scalar(&params.k, row).max(0).min(params.pitch.into()) as u32,
        threads,
    ) {
        let element = row * u64::from(params.pitch) + u64::from(i);
        // If the call passes no keys, the row is a mask, which has the integer 1 at the selected positions.
        let key = if params.keys == 0 { K::from_u64(1) } else { keys.load(element) };
        // The clamp keeps all accesses within the row, even if the workspace holds garbage.
        out.store(indices.load(element).min(params.length - 1).into(), key);
    }
}

/// Writes the number of items that each segment will yield, which is limited by its k, its length and the
/// number of keys that its mask allows.
///
/// # Safety
///
/// The kernel must be launched with one block of [`CountItemsParams::THREADS`] threads per segment, and
/// [`CountItemsParams::SHARED_BYTES`] of dynamic shared memory. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn count_items(params: &CountItemsParams) {
    const THREADS: u32 = CountItemsParams::THREADS;
    let segment_index = u64::from(thread::block_index());
    // `without_window` returns the whole segment, even if an option limits the selection to a part of it.
    // Keys are not read, so their type does not matter.
    let segment = Segment::<u8>::without_window(&params.call, segment_index);
    let mask = SegmentMask::for_segment(&params.call, segment_index);
    let word_count = segment.len().div_ceil(32).min(mask.words.len() as u32);
    let mut thread_count = 0;
    for word in strided(thread::index(), if mask.is_present { word_count } else { 0 }, THREADS) {
        thread_count +=
            Eligibility::clip_mask_word(mask.words.load(word.into()), word, 0, segment.len()).count_ones();
    }
    let allowed_count =
        block_reduce_add::<THREADS>(Shared::carve(0, block_reduce_scratch_words(THREADS)), thread_count);
    if thread::index() == 0 {
        let item_count = if mask.is_present {
            allowed_count.min(segment.selected_count())
        } else {
            segment.selected_count()
        };
        Global::<u32>::new(params.counts, params.call.num_segments.into()).store(segment_index, item_count);
    }
}

/// Writes the offsets of all packed rows. It also lists the segments that yield at least one item and whose
/// length is in [`length_range`](PackParams::length_range), so that an ordinary call can select from them.
///
/// # Safety
///
/// The kernel must be launched with a single block of [`PackParams::THREADS`] threads, and
/// [`PackParams::SHARED_BYTES`] of dynamic shared memory. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn write_offsets_and_list(params: &PackParams) {
    const THREADS: u32 = PackParams::THREADS;
    /// The sum of a block's item counts may overflow 32 bits, so each count is split in two. One scan adds up
    /// the `LOW_BITS` low bits, and a second scan adds up the remaining high bits.
    const LOW_BITS: u32 = 20;
    /// The second scan also counts the listed segments, in the bits from this position up. The sum of the
    /// counts' high bits fits below it.
    const FLAG_SHIFT: u32 = 31 - LOW_BITS + THREADS.ilog2();
    let (call, slots, scratch_words) =
        (&params.call, u64::from(params.slots), block_scan_scratch_words(THREADS));
    let offsets = Global::<u64>::new(params.offsets_out, u64::from(call.num_segments) + 1);
    let write_slot = |slot: u32, [begin, end]: [u64; 2], k: u32, segment_index: u32| {
        Global::<u64>::new(params.begins, slots).store(slot.into(), begin);
        Global::<u64>::new(params.ends, slots).store(slot.into(), end);
        Global::<u32>::new(params.ks, slots).store(slot.into(), k);
        Global::<u32>::new(params.segment_indices, slots).store(slot.into(), segment_index);
        // Record the row of the mask that the segment uses. Without a row map, segment `i` uses row `i`.
        if params.mask_rows != 0 {
            let row_map = &call.options.eligibility.rows.row_map;
            let row = if row_map.form == ScalarForm::Immediate {
                segment_index.into()
            } else {
                read_segment_scalar(row_map, segment_index.into())
            };
            Global::<u64>::new(params.mask_rows, slots).store(slot.into(), row as u64);
        }
    };
    let prefix_sum = |scan_index: u32, value| {
        block_exclusive_sum::<THREADS>(Shared::carve(4 * scratch_words * scan_index, scratch_words), value)
    };
    let (mut item_total, mut listed_total) = (0, 0);
    for first_segment in strided(0, call.num_segments, THREADS) {
        let segment_index = first_segment + thread::index();
        // Keys are not read, so their type does not matter.
        let segment = Segment::<u8>::without_window(call, segment_index.min(call.num_segments - 1).into());
        let count = if segment_index < call.num_segments { segment.selected_count() } else { 0 };
        let is_listed =
            count > 0 && (params.length_range[0]..=params.length_range[1]).contains(&segment.len());
        // Each scan returns `(sum over the earlier threads, sum over the block)`.
        let (low, high) = (
            prefix_sum(0, count % (1 << LOW_BITS)),
            prefix_sum(1, count >> LOW_BITS | u32::from(is_listed) << FLAG_SHIFT),
        );
        let join_sums =
            |low: u32, high: u32| u64::from(low) + (u64::from(high % (1 << FLAG_SHIFT)) << LOW_BITS);
        let (row_offset, slot) = (
            (item_total + join_sums(low.0, high.0)).min(params.capacity),
            listed_total + (high.0 >> FLAG_SHIFT),
        );
        if segment_index < call.num_segments {
            offsets.store(segment_index.into(), row_offset);
        }
        // The list can overflow only if the call's offsets are invalid, so that segments overlap.
        if is_listed && slot < params.slots {
            // A row that would extend past the outputs' capacity gets a smaller `k`.
            let (begin, k) = (segment.start_in_buffer(), (params.capacity - row_offset).min(count.into()));
            write_slot(slot, [begin, begin + u64::from(segment.len())], k as u32, segment_index);
        }
        (item_total, listed_total) =
            (item_total + join_sums(low.1, high.1), listed_total + (high.1 >> FLAG_SHIFT));
        // The scans of the next iteration reuse the scratch memory.
        block::sync();
    }
    // Fill the unused slots with empty segments, whose `k` is 0.
    strided(listed_total + thread::index(), params.slots, THREADS)
        .for_each(|slot| write_slot(slot, [0; 2], 0, 0));
    if thread::index() == 0 {
        offsets.store(call.num_segments.into(), item_total.min(params.capacity));
    }
}

/// Writes the packed output rows of the segments that [`write_offsets_and_list`] has listed.
///
/// # Safety
///
/// * The kernel must be launched with blocks of `THREADS` threads, and with at least 2^`params.threads_log2`
///   threads per slot of the list in total.
/// * `params` must describe live device memory.
/// * [`write_offsets_and_list`] and the selection from the listed segments must have run.
#[inline(always)]
pub unsafe fn pack<K: Key, const THREADS: u32>(params: &PackParams) {
    let (slot, thread_rank, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if slot >= params.slots.into() {
        return;
    }
    let [count, segment_index] =
        [params.ks, params.segment_indices].map(|list| Global::<u32>::new(list, u64::MAX).load(slot));
    let row = OutputRowLayout {
        start: Global::<u64>::new(params.offsets_out, u64::MAX).load(segment_index.into()),
        stride: 1,
    };
    let selected_indices =
        Global::<u32>::new(params.selected, u64::MAX).slice(slot * u64::from(params.pitch), count.into());
    let index_of = |i: u32| selected_indices.load(i.into());
    // Each thread writes one item per iteration.
    Segment::<K>::without_window(&params.call, segment_index.into()).write_row::<1>(
        row,
        thread_rank,
        threads,
        OutputPart::whole(count),
        index_of,
    );
}
