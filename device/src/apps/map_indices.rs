//! Rewrites the indices that another kernel has written: it adds an offset to them, and translates them through a page table.
//!
//! This takes a launch of its own: in the selecting kernels there are no registers left for it. The cluster kernels spilled registers when their
//! writes had this case, too.

use crate::arch::thread;
use crate::primitives::segment::{Segment, read, read_scalar};
use cluster_topk_abi::params::{IndexMap, MapParams, PageTable};

/// Rewrites the indices of all segments, each by 2^[`threads_log2`](MapParams::threads_log2) threads.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, at least as many threads as the segments take together; `params` describes live device memory. A
/// selecting kernel has written the output; any index in it is safe.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &MapParams) {
    let call = &params.call;
    let own = u64::from(thread::block_index()) * u64::from(THREADS) + u64::from(thread::index());
    let number = own.wrapping_shr(params.threads_log2);
    if number >= call.num_segments.into() {
        return;
    }
    // Keys are not read, so their type does not matter.
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<u8>::of(call, number) };
    let threads = 1u32.wrapping_shl(params.threads_log2);
    let mut at = own as u32 & threads.wrapping_sub(1);
    while at < segment.selected() {
        segment.map_index(segment.row() + u64::from(at), |index| mapped(&params.map, number, index));
        at = at.saturating_add(threads);
    }
}

/// What becomes of index `index` of segment `number`. Any thread.
#[inline(always)]
pub fn mapped(map: &IndexMap, number: u64, index: i64) -> i64 {
    let (index, table) = (index.wrapping_add(read(&map.offset, number)), &map.pages);
    if table.page_size == 0 {
        return index;
    }
    let bytes = u64::from(table.scalar.bytes());
    let row = table.address.wrapping_add(number.wrapping_mul(table.pages).wrapping_mul(bytes));
    PageTable::translate(table.pages, table.page_size, index, |page| {
        read_scalar(row.wrapping_add(page.wrapping_mul(bytes)), table.scalar)
    })
}
