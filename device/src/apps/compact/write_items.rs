//! Writes the output rows when the selection kernel has left only positions in the workspace. A position
//! refers to the [collected](super::collect) keys, or to the segment itself if no keys were collected.
//!
//! For a few short columns, this kernel also does the selection (see `short_columns.rs`).

use super::selected::SelectedPositions;
use super::short_columns::ShortColumn;
use crate::arch::thread;
use crate::output::row::{OutputPart, OutputRowLayout};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::WriteItemsParams;

/// Writes the output rows of all segments.
///
/// # Safety
///
/// * The kernel must be launched with blocks of `THREADS` threads, and with at least
///   2^[`threads_log2`](WriteItemsParams::threads_log2) threads per segment in total. For this count, the
///   number of segments is rounded up to a multiple of
///   2^[`interleaved_segments_log2`](WriteItemsParams::interleaved_segments_log2).
/// * `params` must describe live device memory.
/// * If [`sorts_in_block`](WriteItemsParams::sorts_in_block) is set, the launch must provide
///   [`WriteItemsParams::SORT_SHARED_BYTES`] of dynamic shared memory, and `THREADS` must be
///   [`WriteItemsParams::THREADS`]. Otherwise, the compaction and the selection must have run.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &WriteItemsParams) {
    let call = &params.call;
    let (segment_index, thread_rank) = segment_and_thread_rank::<THREADS>(params);
    let (sorts_in_block, last_segment) = (params.sorts_in_block != 0, u64::from(call.num_segments) - 1);
    if segment_index > last_segment && !sorts_in_block {
        return;
    }
    // `for_any_call` and `along_axis` apply the options that affect a segment's start and length.
    let segment = Segment::<K>::for_any_call(call, segment_index.min(last_segment)).along_axis(params.axis);
    let column = ShortColumn::<K::Ordered>::for_thread(params);
    if sorts_in_block {
        // Threads past the last segment must take part too, because the sort assigns its compare-and-swaps to
        // all threads of the block, regardless of their segments.
        column.select(&segment, params.magnitude, thread_rank);
        if segment_index > last_segment {
            return;
        }
    }
    // If the block has sorted the column, no positions were written, and `selected` gives only their number.
    let selected = SelectedPositions::for_segment(
        &segment,
        segment_index,
        &params.collected,
        (params.selected, params.selected_pitch),
    );
    let row = OutputRowLayout {
        start: params.axis.first_item_offset(segment_index, segment.output_pitch()),
        stride: params.axis.inner_size.into(),
    };
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let index_at_offset = |offset: u32| {
        if sorts_in_block {
            return column.selected_index(offset);
        }
        // The clamp keeps all accesses in bounds, even if the workspace holds garbage.
        selected.original_index(
            selected.positions.load(offset.into()).min(selected.collected_count.wrapping_sub(1)),
        )
    };
    let count = selected.positions.len() as u32;
    // Each thread writes one item per iteration. `finish_row` then writes the padding and the item count.
    segment.write_row::<1>(row, thread_rank, threads, OutputPart::whole(count), index_at_offset);
    segment.finish_row(row, thread_rank, threads, count);
}

/// Returns the index of this thread's segment, and the thread's rank among the threads of that segment.
///
/// From low to high, the bits of the global thread index select a segment within a set of interleaved
/// segments, then the thread's rank, and then the set. Adjacent threads therefore write adjacent columns.
#[inline(always)]
fn segment_and_thread_rank<const THREADS: u32>(params: &WriteItemsParams) -> (u64, u32) {
    let WriteItemsParams { threads_log2, interleaved_segments_log2, .. } = *params;
    let low_bits = |value: u64, bits: u32| value as u32 & (1u32.wrapping_shl(bits) - 1);
    let global_thread = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let high_bits = global_thread.wrapping_shr(interleaved_segments_log2);
    let first_interleaved_segment =
        high_bits.wrapping_shr(threads_log2).wrapping_shl(interleaved_segments_log2);
    (
        first_interleaved_segment + u64::from(low_bits(global_thread, interleaved_segments_log2)),
        low_bits(high_bits, threads_log2),
    )
}
