//! Sorts the selected items of each segment with one thread block and writes them to the output. It runs
//! after the cluster or the grid kernel, if the selecting kernel has more items than it can sort itself.
//!
//! The selecting kernel leaves the indices of the items in the segment's row of the workspace, in any order.
//! They are sorted in shared memory if they fit ([`SortBuffer`]), else by radix passes between the two halves
//! of the row ([`radix_sort()`]). Equal keys are written by ascending index. Radix passes keep that order
//! only if the call asks for stable output.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, thread};
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::radix_sort::{self, Range, Records, radix_sort};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::stages::sort::SortBuffer;
use cluster_topk_abi::params::{Flags, OrderParams};
use cluster_topk_abi::policy::{OrderMemory, OrderPolicy};

/// Sorts and writes the items of segment `block index`.
///
/// # Safety
///
/// `THREADS` and `ITEMS` are powers of two, at most 32,768 items together. Launched with one block of
/// `THREADS` threads per segment and [`OrderMemory::bytes`] of dynamic shared memory for `params.items`
/// items; `params` describes live device memory, and the selecting kernel has run with the parameters
/// [`selection`](OrderParams::selection) on the same memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const ITEMS: usize>(params: &OrderParams) {
    let number = thread::block_index();
    if number >= params.call.num_segments {
        return;
    }
    let segment = Segment::<K>::of(&params.call, number.into());
    segment.fill(thread::index(), THREADS);
    // Never more than a row of the workspace holds, whatever the numbers in device memory are.
    let k = segment.selected().min(params.items);
    if k == 0 {
        return;
    }
    let policy = const { OrderPolicy { threads: THREADS, items_per_thread: ITEMS as u32 } };
    let memory = OrderMemory::of(policy, <K::Ordered as Scalar>::BYTES, k);
    let key_order = KeyOrder::of(&params.call);
    let row = params.workspace.wrapping_add(u64::from(number).wrapping_mul(params.row_bytes));
    // SAFETY: `k` items fit the row.
    let selected = unsafe { Global::<u32>::new(row, k.into()) };
    // An index beyond the last key's, which somebody else must have written to the workspace, is cut to that:
    // no access leaves the keys.
    let last = segment.len() - 1;
    let index = |at: u32| selected.load(at.into()).min(last);

    if k <= const { THREADS * ITEMS as u32 } {
        // SAFETY: the launch provides the memory for `params.items` items, and `k` take no more.
        let buffer = unsafe { SortBuffer::<K::Ordered, THREADS, ITEMS>::carve(0, k) };
        let ordered = |_, index| segment.ordered(index, key_order);
        // SAFETY: the whole block is here: what was branched on is the same for all its threads. Nothing is
        // written that the closures read.
        unsafe { buffer.write_sorted_of(&segment, key_order, k, index, ordered) };
        return;
    }

    // SAFETY: more items than shared memory holds have a row with two halves, which is this block's.
    let half = |half| unsafe { Records::half(row, params.items, half) };
    let halves = (half(1), half(0));
    let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
    for at in strided(thread::index(), k, THREADS) {
        // The indices lie in the other half.
        let index = index(at);
        let ordered = segment.ordered(index, key_order);
        least = least.min(ordered);
        greatest = greatest.max(ordered);
        halves.0.set(at, ordered, index);
    }
    // SAFETY: at the front of what the launch provides.
    let extremes = unsafe { Shared::carve(OrderMemory::EXTREMES, const { extremes_words(THREADS) }) };
    // SAFETY: the whole block is here. Its barrier ends the writes of the records and the reads of the
    // indices.
    let (least, greatest) = unsafe { block_extremes::<K::Ordered, THREADS>(extremes, least, greatest) };
    // SAFETY: behind the extremes.
    let scratch = unsafe { radix_sort::Scratch::of(THREADS, &memory, 0) };
    let last_index = if params.call.flags.contains(Flags::STABLE) { last } else { 0 };
    let range = Range { least, greatest, last_index };
    // SAFETY: the whole block is here, and nobody else has the row and the memory.
    let sorted = unsafe { radix_sort::<K::Ordered, THREADS>(halves, scratch, k, range) };
    for own in strided(thread::index(), k, THREADS) {
        let (ordered, index) = sorted.get(own);
        segment.write_ordered(own, index, ordered, key_order);
    }
}
