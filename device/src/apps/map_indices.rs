//! Rewrites the indices that another kernel has written, by adding an offset, translating them through a page
//! table, or both. The host launches this kernel after a selection kernel that cannot apply these two options
//! itself.

use crate::arch::global::Global;
use crate::arch::thread;
use crate::output::index_map::SegmentIndexMap;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{MapIndicesParams, ValueKind};

/// Translates the output indices of all segments in place.
///
/// # Safety
///
/// * The kernel must be launched with blocks of `THREADS` threads, and with at least
///   2^[`threads_log2`](MapIndicesParams::threads_log2) threads per segment in total.
/// * `params` must describe live device memory.
/// * A selection kernel must have written the output. The indices in it may have any value.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &MapIndicesParams) {
    let call = &params.call;
    let global_thread = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let segment_index = global_thread.wrapping_shr(params.threads_log2);
    if segment_index >= call.num_segments.into() {
        return;
    }
    // Keys are not read, so their type does not matter.
    let segment = Segment::<u8>::new(call, segment_index);
    let threads_per_segment = 1u32.wrapping_shl(params.threads_log2);
    let index_map = SegmentIndexMap::new(&call.options.index_map, segment_index);
    // Only the low word of a 64-bit index is read, and that word comes first in memory.
    let words_per_index = if call.value_kind == ValueKind::IndexI64 { 2 } else { 1 };
    // SAFETY: the host has checked that every output row is within the buffer.
    let indices = unsafe { Global::<u32>::new(call.values_out, u64::MAX) };
    // The low bits of `global_thread` are the thread's index among the threads of its segment.
    for offset in strided(
        global_thread as u32 & threads_per_segment.wrapping_sub(1),
        segment.selected_count(),
        threads_per_segment,
    ) {
        let element = segment.output_start() + u64::from(offset);
        segment.set_index(
            call.values_out,
            element,
            index_map.map_indices([indices.load(element * words_per_index)])[0],
        );
    }
}
