//! Prefix sums.

use super::reduce::warps_per_block;
use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;

/// The sum of the values of this lane and those below.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn warp_inclusive_sum(mut value: u32) -> u32 {
    let lane = thread::lane();
    let mut delta = 1;
    while delta < WARP_SIZE {
        // SAFETY: all 32 lanes are here, by the caller's promise, and the trip count is a constant.
        let below = unsafe { warp::shuffle_up(warp::FULL_MASK, value, delta) };
        if lane >= delta {
            value = value.wrapping_add(below);
        }
        delta *= 2;
    }
    value
}

/// The sum of the values of the lanes below this one.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn warp_exclusive_sum(value: u32) -> u32 {
    warp_inclusive_sum(value).wrapping_sub(value)
}

/// The words of scratch that [`block_exclusive_sum_no_total`] and [`block_exclusive_sum`] need.
pub const fn block_scan_scratch_words(threads: u32) -> u32 {
    warps_per_block(threads)
}

/// The sum of the values of the threads below this one. One block barrier.
///
/// # Safety
///
/// All `threads` threads of the block call it together; `threads` is a constant, a multiple of 32 and at most
/// 1,024. `scratch` holds [`block_scan_scratch_words`] words that nobody else is using.
#[inline(always)]
pub unsafe fn block_exclusive_sum_no_total(threads: u32, scratch: Shared<u32>, value: u32) -> u32 {
    // SAFETY: the whole block is here, so the whole warp is.
    let inclusive = unsafe { warp_inclusive_sum(value) };
    if thread::lane() == WARP_SIZE - 1 {
        scratch.store(thread::warp_index(), inclusive);
    }
    let of_warps = sum_of_previous_warps(threads, scratch);
    of_warps.wrapping_add(inclusive.wrapping_sub(value))
}

/// [`block_exclusive_sum_no_total`], and the sum of all values.
///
/// # Safety
///
/// As [`block_exclusive_sum_no_total`].
#[inline(always)]
pub unsafe fn block_exclusive_sum<const THREADS: u32>(scratch: Shared<u32>, value: u32) -> (u32, u32) {
    let before = block_exclusive_sum_no_total(THREADS, scratch, value);
    let of_warp =
        if thread::lane() < const { warps_per_block(THREADS) } { scratch.load(thread::lane()) } else { 0 };
    // SAFETY: the whole block is here, so the whole warp is.
    (before, unsafe { warp::reduce_add(warp::FULL_MASK, of_warp) })
}

/// The sum of the words that the warps below this one have stored, each at its own index, since the last
/// barrier. One block barrier.
///
/// # Safety
///
/// As [`block_exclusive_sum_no_total`].
#[inline(always)]
pub(super) unsafe fn sum_of_previous_warps(threads: u32, scratch: Shared<u32>) -> u32 {
    block::sync();
    // Every warp adds up for itself, which spares a second barrier.
    let (lane, own_warp) = (thread::lane(), thread::warp_index());
    let of_warp = if threads > WARP_SIZE && lane < own_warp { scratch.load(lane) } else { 0 };
    // SAFETY: the whole block is here, so the whole warp is.
    unsafe { warp::reduce_add(warp::FULL_MASK, of_warp) }
}
