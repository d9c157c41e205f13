//! Reductions.

use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, Shuffle};

/// The warps of a block of `threads` threads.
pub const fn warps_per_block(threads: u32) -> u32 {
    threads.div_ceil(WARP_SIZE)
}

/// `op` over the values of a whole warp, in every lane. `op` is associative and commutative.
///
/// For sums and extremes of `u32`, [`warp::reduce_add`] and related functions do it in one instruction.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn warp_reduce<T: Shuffle>(value: T, op: impl Fn(T, T) -> T) -> T {
    subwarp_reduce::<T, WARP_SIZE>(value, op)
}

/// [`warp_reduce`] within each [subwarp](super::subwarp) of `LANES` lanes.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn subwarp_reduce<T: Shuffle, const LANES: u32>(mut value: T, op: impl Fn(T, T) -> T) -> T {
    let mut lanes = LANES / 2;
    while lanes > 0 {
        // SAFETY: all 32 lanes are here, by the caller's promise, and the trip count is a constant.
        let other = unsafe { warp::shuffle_xor(warp::FULL_MASK, value, lanes) };
        value = op(value, other);
        lanes /= 2;
    }
    value
}

/// The words of scratch that [`block_reduce_add`] needs.
pub const fn block_reduce_scratch_words(threads: u32) -> u32 {
    warps_per_block(threads)
}

/// The wrapping sum of the block's values, in every thread. One block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; `THREADS` is a multiple of 32, at most 1,024.
/// `scratch` holds [`block_reduce_scratch_words`] words that nobody else is using.
#[inline(always)]
pub unsafe fn block_reduce_add<const THREADS: u32>(scratch: Shared<u32>, value: u32) -> u32 {
    // SAFETY: the whole block is here, so the whole warp is.
    let sum = unsafe { warp::reduce_add(warp::FULL_MASK, value) };
    let lane = thread::lane();
    if lane == 0 {
        scratch.store(thread::warp_index(), sum);
    }
    // SAFETY: the whole block is here.
    unsafe { block::sync() };
    let of_warp = if lane < warps_per_block(THREADS) { scratch.load(lane) } else { 0 };
    // SAFETY: the whole block is here, so the whole warp is.
    unsafe { warp::reduce_add(warp::FULL_MASK, of_warp) }
}
