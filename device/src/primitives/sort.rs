//! A bitonic sort in shared memory. In this variant, every comparator moves the smaller item to the lower
//! position. Positions past the end can then be skipped, so the number of items need not be a power of two.

use super::strided;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};

/// Sorts `count` items in place, where `count` is at most 65,536. The sort uses a block of `THREADS` threads,
/// or a single warp if `THREADS` is 32. Afterwards, all of these threads may read the items.
///
/// `compare_and_swap(low, high)` must swap the items at the positions `low < high` if they are out of order.
///
/// # Safety
///
/// All `THREADS` threads must call this function together, with the same `count`. A barrier must have
/// followed the last write to the items, and nothing else may use them during the sort.
#[inline(always)]
pub unsafe fn bitonic_sort<const THREADS: u32>(count: u32, compare_and_swap: impl Fn(u32, u32)) {
    let thread_index = if const { THREADS == WARP_SIZE } { thread::lane() } else { thread::index() };
    // Each iteration merges pairs of sorted runs of `run_len` items.
    let mut run_len = 1;
    while run_len < count {
        let mut half = run_len;
        while half > 0 {
            // In this step, the items form ranges of `2 * half` items, and each range has `half` comparators.
            // So round `count` up to whole ranges, and halve it.
            let comparator_count = ((count + 2 * half - 1) & !(2 * half - 1)) / 2;
            for comparator in strided(thread_index, comparator_count, THREADS) {
                let offset = comparator & (half - 1);
                let low = 2 * (comparator - offset) + offset;
                // The first step of a merge compares each item with its mirror image in the range.
                let high = if half == run_len {
                    2 * (comparator - offset) + 2 * half - 1 - offset
                } else {
                    low + half
                };
                // Missing items past the end count as worse than all others, so they would never be swapped.
                if high < count {
                    compare_and_swap(low, high);
                }
            }
            // While `half` is at most 32, the 32 comparators of a warp stay within the same 64 items. Between
            // two such steps, a warp need not wait for other warps. The first step of the next merge has
            // `half` = `2 * run_len`.
            let next_half = if half > 1 { half / 2 } else { 2 * run_len };
            let is_last_step = half == 1 && next_half >= count;
            if const { THREADS == WARP_SIZE }
                || (half <= WARP_SIZE && next_half <= WARP_SIZE && !is_last_step)
            {
                // SAFETY: all loop and branch conditions that lead here are the same in all threads.
                unsafe { warp::sync(warp::FULL_MASK) };
            } else {
                block::sync();
            }
            half /= 2;
        }
        run_len *= 2;
    }
}
