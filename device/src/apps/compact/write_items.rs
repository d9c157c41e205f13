//! Writes the output rows when the selection kernel has left only positions in the workspace. A position
//! refers to the [collected](super::collect) keys, or to the segment itself if no keys were collected. For a
//! few short columns (`short_columns.rs`), this kernel does the whole call.

use super::selected::SelectedPositions;
use super::short_columns::ShortColumn;
use crate::arch::thread;
use crate::output::row::{OutputPart, OutputRowLayout};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::WriteItemsParams;

/// Writes the items of all segments, each by 2^[`threads_log2`](WriteItemsParams::threads_log2) threads.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many as the segments take together in whole
/// groups of [those side by side](WriteItemsParams::side_by_side_log2);
/// `params` describes live device memory, and the kernels that compact and select have run. A launch that
/// [`sorts`](WriteItemsParams::sorts) has [`WriteItemsParams::SORTING_BYTES`] of dynamic shared memory instead.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &WriteItemsParams) {
    let call = &params.call;
    let (number, own) = segment_and_thread_rank::<THREADS>(params);
    let (sorts, last) = (params.sorts_in_block != 0, u64::from(call.num_segments) - 1);
    if number > last && !sorts {
        return;
    }
    let segment = Segment::<K>::for_any_call(call, number.min(last)).along_axis(params.axis);
    let column = ShortColumn::<K::Ordered>::for_thread(params);
    if sorts {
        // Threads behind the last segment exchange the items of others, too.
        column.select(&segment, params.magnitude, own);
        if number > last {
            return;
        }
    }
    let items = SelectedPositions::for_segment(
        &segment,
        number,
        &params.collected,
        (params.selected, params.selected_pitch),
    );
    let row = OutputRowLayout {
        start: params.axis.first_item_offset(number, segment.output_pitch()),
        stride: params.axis.inner_size.into(),
    };
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let index_of = |nth: u32| {
        if sorts {
            return column.selected_index(nth);
        }
        // Whatever the workspace holds, no access leaves it.
        items.original_index(items.positions.load(nth.into()).min(items.collected_count.wrapping_sub(1)))
    };
    let count = items.positions.len() as u32;
    segment.write_row::<1>(row, own, threads, OutputPart::whole(count), index_of);
    segment.finish_row(row, own, threads, count);
}

/// The segment of this thread, and which of that segment's threads it is.
#[inline(always)]
fn segment_and_thread_rank<const THREADS: u32>(params: &WriteItemsParams) -> (u64, u32) {
    let WriteItemsParams { threads_log2, interleaved_segments_log2, .. } = *params;
    let low_bits = |of: u64, bits: u32| of as u32 & (1u32.wrapping_shl(bits) - 1);
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let above = own.wrapping_shr(interleaved_segments_log2);
    let first_of_group = above.wrapping_shr(threads_log2).wrapping_shl(interleaved_segments_log2);
    (first_of_group + u64::from(low_bits(own, interleaved_segments_log2)), low_bits(above, threads_log2))
}
