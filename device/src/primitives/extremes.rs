//! The least and the greatest ordered key over a block.

use super::ordered_key::OrderedKey;
use super::warps_per_block;
use crate::arch::shared::Shared;
use crate::arch::{block, thread};

/// The number of scratch elements that [`block_extremes`] needs.
pub const fn extremes_scratch_len(threads: u32) -> u32 {
    2 * warps_per_block(threads)
}

/// The least `least` and the greatest `greatest` of the block's threads, in every thread. One block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; `THREADS` is a multiple of 32, at most 1,024.
/// `of_warps` holds [`extremes_scratch_len`] elements that nobody else is using until the next block barrier.
#[inline(always)]
pub unsafe fn block_extremes<W: OrderedKey, const THREADS: u32>(
    of_warps: Shared<W>,
    least: W,
    greatest: W,
) -> (W, W) {
    block_extremes_dynamic(of_warps, const { warps_per_block(THREADS) }, least, greatest)
}

/// [`block_extremes`] for a block of `count` warps, where the number of threads is no const parameter.
///
/// # Safety
///
/// As for [`block_extremes`].
#[inline(always)]
pub unsafe fn block_extremes_dynamic<W: OrderedKey>(
    of_warps: Shared<W>,
    count: u32,
    least: W,
    greatest: W,
) -> (W, W) {
    // SAFETY: the whole block is here, so the whole warp is.
    let least = unsafe { least.warp_min() };
    let greatest = greatest.warp_max();
    if thread::lane() == 0 {
        of_warps.store(thread::warp_index(), least);
        of_warps.store(count + thread::warp_index(), greatest);
    }
    // SAFETY: the whole block is here.
    unsafe { block::sync() };
    let lane = thread::lane();
    let (least, greatest) =
        if lane < count { (of_warps.load(lane), of_warps.load(count + lane)) } else { (W::WORST, W::BEST) };
    // SAFETY: the whole block is here, so the whole warp is.
    let least = unsafe { least.warp_min() };
    let greatest = greatest.warp_max();
    (least, greatest)
}
