//! Reductions over a subwarp, a warp or a block.

use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, Shuffle};

/// Returns the number of warps in a block of `threads` threads.
pub const fn warps_per_block(threads: u32) -> u32 {
    threads.div_ceil(WARP_SIZE)
}

/// Reduces `value` over the whole warp with `op`, and returns the result in every lane. `op` must be
/// associative and commutative.
///
/// For `u32` values, prefer [`warp::reduce_add`], [`warp::reduce_min`] or [`warp::reduce_max`], which take
/// only one instruction.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn warp_reduce<T: Shuffle>(value: T, op: impl Fn(T, T) -> T) -> T {
    subwarp_reduce::<T, WARP_SIZE>(value, op)
}

/// Reduces `value` with `op` within each [subwarp](super::subwarp) of `LANES` lanes, and returns the result
/// in every lane of the subwarp. `op` must be associative and commutative.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn subwarp_reduce<T: Shuffle, const LANES: u32>(mut value: T, op: impl Fn(T, T) -> T) -> T {
    let mut distance = LANES / 2;
    while distance > 0 {
        // SAFETY: the caller guarantees that all 32 lanes are here, and the trip count is a constant.
        let other = unsafe { warp::shuffle_xor(warp::FULL_MASK, value, distance) };
        value = op(value, other);
        distance /= 2;
    }
    value
}

/// Returns the number of scratch words that [`block_reduce_add`] needs.
pub const fn block_reduce_scratch_words(threads: u32) -> u32 {
    warps_per_block(threads)
}

/// Returns the wrapping sum of `value` over the block, in every thread. Takes one block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block must call this function together. `THREADS` must be a multiple of 32,
/// and at most 1,024. `scratch` must have [`block_reduce_scratch_words`] words that are not otherwise in use.
#[inline(always)]
pub unsafe fn block_reduce_add<const THREADS: u32>(scratch: Shared<u32>, value: u32) -> u32 {
    // SAFETY: the caller guarantees that the whole block is here, and therefore the whole warp.
    let sum = unsafe { warp::reduce_add(warp::FULL_MASK, value) };
    let lane = thread::lane();
    if lane == 0 {
        scratch.store(thread::warp_index(), sum);
    }
    // SAFETY: the whole block is here, because the branch above has ended.
    unsafe { block::sync() };
    let warp_sum = if lane < warps_per_block(THREADS) { scratch.load(lane) } else { 0 };
    // SAFETY: the whole block is here, and therefore the whole warp.
    unsafe { warp::reduce_add(warp::FULL_MASK, warp_sum) }
}
