//! Writes the output rows of calls whose selecting kernel has left only positions in the workspace: those of the selected keys among the
//! [collected](super::collect) ones, or in the segment if none were collected.
//!
//! A call can ask that the first and the last keys of each segment are selected whatever their value. These come first in the row, unless items
//! are written by ascending index. If there are fewer items than the row holds, fill values follow if the call asks for them.

use super::selected::SelectedRow;
use crate::apps::map_indices::mapped;
use crate::arch::thread;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Flags, WriteParams};

/// Writes the items of all segments, each by 2^[`threads_log2`](WriteParams::threads_log2) threads.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many threads as the segments take together; `params` describes live device memory, and
/// the kernels that compact and select have run.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &WriteParams) {
    let call = &params.call;
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let number = own.wrapping_shr(params.threads_log2);
    if number >= call.num_segments.into() {
        return;
    }
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<K>::of(call, number) }.along(params.axis);
    let (len, rows) = (segment.len(), (params.selected, params.selected_pitch));
    // SAFETY: the caller's promise.
    let row = unsafe { SelectedRow::of(&segment, number, &params.eligible, &params.from, rows) };
    let SelectedRow { always_first, always_last, .. } = row;
    let by_key = row.by_key.len() as u32;
    let before = if params.by_index == 0 { always_first + always_last } else { always_first };
    let index_at = |at: u32| {
        let nth = at.wrapping_sub(before);
        if nth < by_key {
            // Whatever the workspace holds, no access leaves the segment, here and below.
            row.index_of(row.by_key.load(nth.into()).min(row.collected.wrapping_sub(1)))
        } else if at < always_first {
            at
        } else {
            // By ascending index, the last keys of the segment come last.
            let nth = if params.by_index == 0 { at - always_first } else { at - always_first - by_key };
            len - always_last + nth
        }
    };

    // The element of the outputs for item `at`.
    let to = |at: u32| {
        let first = params.axis.first_item(number, segment.output_pitch());
        first.wrapping_add(u64::from(at).wrapping_mul(params.axis.inner.into()))
    };
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let mut at = own as u32 & threads.wrapping_sub(1);
    let end = always_first + always_last + by_key;
    // `k` may be far above the length of the segment, so the loop ends with the last item unless the row is filled.
    let fills = call.flags.contains(Flags::FILL);
    while at < if fills { segment.row_len() } else { end } {
        if at < end && len > 0 {
            let index = index_at(at).min(len.wrapping_sub(1));
            segment.write_to(to(at), index);
            if !params.map.is_none() {
                segment.map_index(to(at), |index| mapped(&params.map, number, index));
            }
        } else if fills {
            segment.fill_element(to(at));
        }
        at = at.saturating_add(threads);
    }
}
