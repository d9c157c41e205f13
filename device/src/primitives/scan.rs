//! Prefix sums over a warp or a block. All sums wrap around on overflow.

use super::reduce::warps_per_block;
use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;

/// Returns the sum of `value` over this lane and all lower lanes.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn warp_inclusive_sum(mut value: u32) -> u32 {
    let lane = thread::lane();
    let mut delta = 1;
    while delta < WARP_SIZE {
        // SAFETY: the caller guarantees that all 32 lanes are here, and the trip count is a constant.
        let lower_sum = unsafe { warp::shuffle_up(warp::FULL_MASK, value, delta) };
        if lane >= delta {
            value = value.wrapping_add(lower_sum);
        }
        delta *= 2;
    }
    value
}

/// Returns the sum of `value` over the lanes below this one.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn warp_exclusive_sum(value: u32) -> u32 {
    warp_inclusive_sum(value).wrapping_sub(value)
}

/// Returns the number of scratch words that [`block_exclusive_sum_no_total`] and [`block_exclusive_sum`]
/// need.
pub const fn block_scan_scratch_words(threads: u32) -> u32 {
    warps_per_block(threads)
}

/// Returns the sum of `value` over the threads of the block that have a lower index than this one. Takes one
/// block barrier.
///
/// # Safety
///
/// All threads of the block must call this function together. `threads` must be the size of the block, a
/// multiple of 32 and at most 1,024. `scratch` must have [`block_scan_scratch_words`] words that are not
/// otherwise in use.
#[inline(always)]
pub unsafe fn block_exclusive_sum_no_total(threads: u32, scratch: Shared<u32>, value: u32) -> u32 {
    // SAFETY: the caller guarantees that the whole block is here, and therefore the whole warp.
    let inclusive = unsafe { warp_inclusive_sum(value) };
    if thread::lane() == WARP_SIZE - 1 {
        scratch.store(thread::warp_index(), inclusive);
    }
    let previous_warps_sum = sum_of_previous_warps(threads, scratch);
    previous_warps_sum.wrapping_add(inclusive.wrapping_sub(value))
}

/// Returns the sum of `value` over the threads of the block that have a lower index than this one, and the
/// sum over the whole block. Takes one block barrier.
///
/// # Safety
///
/// The conditions of [`block_exclusive_sum_no_total`] apply.
#[inline(always)]
pub unsafe fn block_exclusive_sum<const THREADS: u32>(scratch: Shared<u32>, value: u32) -> (u32, u32) {
    let exclusive = block_exclusive_sum_no_total(THREADS, scratch, value);
    let warp_sum =
        if thread::lane() < const { warps_per_block(THREADS) } { scratch.load(thread::lane()) } else { 0 };
    // SAFETY: the caller guarantees that the whole block is here, and therefore the whole warp.
    (exclusive, unsafe { warp::reduce_add(warp::FULL_MASK, warp_sum) })
}

/// Waits at a block barrier, and then returns the sum of the totals of all warps before this one. Each warp
/// must have stored its total in `scratch`, at the warp's index.
///
/// # Safety
///
/// The conditions of [`block_exclusive_sum_no_total`] apply.
#[inline(always)]
pub(super) unsafe fn sum_of_previous_warps(threads: u32, scratch: Shared<u32>) -> u32 {
    block::sync();
    // Each warp computes its own sum, which saves a second barrier. If the block is known to be a single
    // warp, the test of `threads` lets the compiler remove the load.
    let (lane, warp_index) = (thread::lane(), thread::warp_index());
    let warp_sum = if threads > WARP_SIZE && lane < warp_index { scratch.load(lane) } else { 0 };
    // SAFETY: the caller guarantees that the whole block is here, and therefore the whole warp.
    unsafe { warp::reduce_add(warp::FULL_MASK, warp_sum) }
}
