//! Finds the minimum and the maximum ordered key of a block.

use super::ordered_key::OrderedKey;
use super::warps_per_block;
use crate::arch::shared::Shared;
use crate::arch::{block, thread};

/// Returns the number of scratch elements that [`block_extremes`] needs.
pub const fn extremes_scratch_len(threads: u32) -> u32 {
    2 * warps_per_block(threads)
}

/// Returns the minimum of `min_key` and the maximum of `max_key` over the block, in every thread. Takes one
/// block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block must call this function together. `THREADS` must be a multiple of 32,
/// and at most 1,024. `scratch` must have [`extremes_scratch_len`] elements. A block barrier must separate
/// this call from any other use of `scratch`, whether earlier or later.
#[inline(always)]
pub unsafe fn block_extremes<W: OrderedKey, const THREADS: u32>(
    scratch: Shared<W>,
    min_key: W,
    max_key: W,
) -> (W, W) {
    block_extremes_dynamic(scratch, const { warps_per_block(THREADS) }, min_key, max_key)
}

/// Returns the block's minimum and maximum like [`block_extremes`], but takes the number of warps as an
/// argument, instead of the number of threads as a const parameter.
///
/// # Safety
///
/// The conditions of [`block_extremes`] apply, for a block of `warp_count` warps.
#[inline(always)]
pub unsafe fn block_extremes_dynamic<W: OrderedKey>(
    scratch: Shared<W>,
    warp_count: u32,
    min_key: W,
    max_key: W,
) -> (W, W) {
    // SAFETY: the caller guarantees that the whole block is here, and therefore the whole warp. `warp_max`
    // has the same condition.
    let min_key = unsafe { min_key.warp_min() };
    let max_key = max_key.warp_max();
    if thread::lane() == 0 {
        scratch.store(thread::warp_index(), min_key);
        scratch.store(warp_count + thread::warp_index(), max_key);
    }
    // SAFETY: the whole block is here, because the branch above has ended.
    unsafe { block::sync() };
    let lane = thread::lane();
    // Every warp reduces the results of all warps. A surplus lane gets values that affect neither result.
    let (min_key, max_key) = if lane < warp_count {
        (scratch.load(lane), scratch.load(warp_count + lane))
    } else {
        (W::WORST, W::BEST)
    };
    // SAFETY: the whole block is here, and therefore the whole warp. `warp_max` has the same condition.
    let min_key = unsafe { min_key.warp_min() };
    let max_key = max_key.warp_max();
    (min_key, max_key)
}
