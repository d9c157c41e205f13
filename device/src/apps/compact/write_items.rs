//! Writes the output rows when the selection kernel has left only positions in the workspace. A position
//! refers to the [collected](super::collect) keys, or to the segment itself if no keys were collected. For a
//! few short columns (`short_columns.rs`), this kernel does the whole call.

use super::selected::SelectedRow;
use super::short_columns::Column;
use crate::arch::thread;
use crate::output::row::{Part, Row};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::WriteParams;

/// Writes the items of all segments, each by 2^[`threads_log2`](WriteParams::threads_log2) threads.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many as the segments take together in whole
/// groups of [those side by side](WriteParams::side_by_side_log2);
/// `params` describes live device memory, and the kernels that compact and select have run. A launch that
/// [`sorts`](WriteParams::sorts) has [`WriteParams::SORTING_BYTES`] of dynamic shared memory instead.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &WriteParams) {
    let call = &params.call;
    let (number, own) = segment_and_share::<THREADS>(params);
    let (sorts, last) = (params.sorts != 0, u64::from(call.num_segments) - 1);
    if number > last && !sorts {
        return;
    }
    let segment = Segment::<K>::of_any_call(call, number.min(last)).along(params.axis);
    let column = Column::<K::Ordered>::of_thread(params);
    if sorts {
        // Threads behind the last segment exchange the items of others, too.
        column.select(&segment, params.magnitude, own);
        if number > last {
            return;
        }
    }
    let items = SelectedRow::of(&segment, number, &params.from, (params.selected, params.selected_pitch));
    let row =
        Row { first: params.axis.first_item(number, segment.output_pitch()), step: params.axis.inner.into() };
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let index_of = |nth: u32| {
        if sorts {
            return column.index(nth);
        }
        // Whatever the workspace holds, no access leaves it.
        items.index_of(items.by_key.load(nth.into()).min(items.collected.wrapping_sub(1)))
    };
    let count = items.by_key.len() as u32;
    segment.write_row::<1>(row, own, threads, Part::whole(count), index_of);
    segment.finish_row(row, own, threads, count);
}

/// The segment of this thread, and which of that segment's threads it is.
#[inline(always)]
fn segment_and_share<const THREADS: u32>(params: &WriteParams) -> (u64, u32) {
    let WriteParams { threads_log2, side_by_side_log2, .. } = *params;
    let low_bits = |of: u64, bits: u32| of as u32 & (1u32.wrapping_shl(bits) - 1);
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let above = own.wrapping_shr(side_by_side_log2);
    let first_of_group = above.wrapping_shr(threads_log2).wrapping_shl(side_by_side_log2);
    (first_of_group + u64::from(low_bits(own, side_by_side_log2)), low_bits(above, threads_log2))
}
