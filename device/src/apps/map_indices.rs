//! Rewrites the indices that another kernel has written, by adding an offset and translating them through a
//! page table. It is used when the selection kernel has no form that supports these options.

use crate::arch::global::Global;
use crate::arch::thread;
use crate::output::index_map::SegmentIndexMap;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{MapIndicesParams, ValueKind};

/// Rewrites the indices of all segments, each by 2^[`threads_log2`](MapIndicesParams::threads_log2) threads.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many threads as the segments take together;
/// `params` describes live device memory. A selecting kernel has written the output; any index in it is safe.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &MapIndicesParams) {
    let call = &params.call;
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let number = own.wrapping_shr(params.threads_log2);
    if number >= call.num_segments.into() {
        return;
    }
    // Keys are not read, so their type does not matter.
    let segment = Segment::<u8>::new(call, number);
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let map = SegmentIndexMap::new(&call.options.index_map, number);
    // An index of 64 bits has its low word first.
    let words = if call.value_kind == ValueKind::IndexI64 { 2 } else { 1 };
    // SAFETY: the host checked that every row lies within the buffer.
    let indices = unsafe { Global::<u32>::new(call.values_out, u64::MAX) };
    for offset in strided(own as u32 & threads.wrapping_sub(1), segment.selected_count(), threads) {
        let at = segment.output_start() + u64::from(offset);
        segment.set_index(call.values_out, at, map.map_indices([indices.load(at * words)])[0]);
    }
}
