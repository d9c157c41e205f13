//! A bitonic sort in shared memory whose comparators all sort ascending, so that it takes any number of
//! items.

use super::strided;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};

/// Sorts `count` items, at most 65,536, by a block of `THREADS` threads, or by a warp if that is 32.
/// `exchange(low, high)` swaps the items at two places if they are not in order, `low < high`. All threads
/// may read the items afterwards.
///
/// # Safety
///
/// All threads call it together with the same `count`; nobody else uses the items, and a barrier has followed
/// the last write.
#[inline(always)]
pub unsafe fn bitonic_sort<const THREADS: u32>(count: u32, exchange: impl Fn(u32, u32)) {
    let thread = if const { THREADS == WARP_SIZE } { thread::lane() } else { thread::index() };
    // Runs of `run` items are sorted. Two by two they are merged.
    let mut run = 1;
    while run < count {
        let mut half = run;
        while half > 0 {
            // Exchange `e` lies in the pair of halves `e / half`. Up to halves of 32 items a warp's exchanges
            // stay within the same 64 items, so that it need not wait for other warps.
            let exchanges = ((count + 2 * half - 1) & !(2 * half - 1)) / 2;
            for e in strided(thread, exchanges, THREADS) {
                let within = e & (half - 1);
                let low = 2 * (e - within) + within;
                let high = if half == run { 2 * (e - within) + 2 * half - 1 - within } else { low + half };
                // Items beyond the end would be worse than any, and would stay where they are.
                if high < count {
                    exchange(low, high);
                }
            }
            let next = if half > 1 { half / 2 } else { 2 * run };
            let last = half == 1 && next >= count;
            if const { THREADS == WARP_SIZE } || (half <= WARP_SIZE && next <= WARP_SIZE && !last) {
                // SAFETY: what was branched on is the same in all threads.
                unsafe { warp::sync(warp::FULL_MASK) };
            } else {
                block::sync();
            }
            half /= 2;
        }
        run *= 2;
    }
}
