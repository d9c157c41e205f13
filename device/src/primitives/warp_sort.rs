//! A bitonic sort of items in the registers of a warp. As in the [sort in shared memory](super::warp_bitonic_sort), all
//! comparators sort ascending.

use super::ordered_key::OrderedKey;
use crate::arch::opaque;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};

/// An ordered key with its index, in the order of both.
pub trait WarpSortItem: Copy + Ord {
    /// The item of the lane whose number differs in the bits `lanes`, which is below 32.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together with the same `lanes`.
    unsafe fn shuffle_xor(self, lanes: u32) -> Self;
}

impl WarpSortItem for u64 {
    #[inline(always)]
    unsafe fn shuffle_xor(self, lanes: u32) -> Self {
        warp::shuffle_xor(FULL_MASK, self, lanes)
    }
}

impl<W: OrderedKey> WarpSortItem for (W, u32) {
    #[inline(always)]
    unsafe fn shuffle_xor(self, lanes: u32) -> Self {
        // SAFETY: the caller's promise, for both.
        (unsafe { warp::shuffle_xor(FULL_MASK, self.0, lanes) }, unsafe {
            warp::shuffle_xor(FULL_MASK, self.1, lanes)
        })
    }
}

/// Sorts the items of a warp: item `n` of lane `l` is item `32 n + l` before and afterwards. Only the first
/// `count` need to be sorted, and no later item is less than any of the first `count`. `N` is 1, 2, 4 or 8.
///
/// # Safety
///
/// All 32 lanes call it together with the same `count`.
#[inline(always)]
pub unsafe fn warp_bitonic_sort<T: WarpSortItem, const N: usize>(items: &mut [T; N], count: u32) {
    const { assert!(N.is_power_of_two() && N <= 8) };
    // Runs of `run` items are sorted. Two by two they are merged. Opaque, or the compiler would unroll the
    // loops, which makes the code many times as long.
    let mut run = opaque(1);
    while run < WARP_SIZE && run < count {
        // SAFETY: the trip counts are the same in all lanes.
        unsafe { compare_swap_lanes(items, 2 * run - 1, run) };
        warp_bitonic_merge(items, run / 2);
        run *= 2;
    }
    if N > 1 {
        merge_registers::<T, N, 1>(items);
    }
    if N > 2 {
        merge_registers::<T, N, 2>(items);
    }
    if N > 4 {
        merge_registers::<T, N, 4>(items);
    }
}

/// Merges sorted runs of `RUN` items of each lane two by two.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn merge_registers<T: WarpSortItem, const N: usize, const RUN: usize>(items: &mut [T; N]) {
    for low in 0..N {
        if low & RUN == 0 {
            let high = low ^ (2 * RUN - 1);
            let (own_low, own_high) = (items[low], items[high]);
            items[low] = own_low.min(own_high.shuffle_xor(WARP_SIZE - 1));
            items[high] = own_high.max(own_low.shuffle_xor(WARP_SIZE - 1));
        }
    }
    if RUN > 2 {
        compare_swap_registers::<T, N, 2>(items);
    }
    if RUN > 1 {
        compare_swap_registers::<T, N, 1>(items);
    }
    warp_bitonic_merge(items, opaque(WARP_SIZE / 2));
}

/// Puts each item and the one `HALF` registers behind it in order.
#[inline(always)]
fn compare_swap_registers<T: WarpSortItem, const N: usize, const HALF: usize>(items: &mut [T; N]) {
    for low in 0..N {
        if low & HALF == 0 {
            let (one, other) = (items[low], items[low + HALF]);
            (items[low], items[low + HALF]) = (one.min(other), one.max(other));
        }
    }
}

/// Sorts runs of `2 half` neighbouring lanes' items, each of which is bitonic.
///
/// # Safety
///
/// All 32 lanes call it together with the same `half`, a power of two below 32, or 0.
#[inline(always)]
pub unsafe fn warp_bitonic_merge<T: WarpSortItem, const N: usize>(items: &mut [T; N], mut half: u32) {
    while half > 0 {
        // SAFETY: the trip count is the same in all lanes.
        unsafe { compare_swap_lanes(items, half, half) };
        half /= 2;
    }
}

/// Compares each item with that of the lane whose number differs in the bits `lanes`. The lane without the
/// bit `high`, the highest of `lanes`, keeps the lesser.
///
/// # Safety
///
/// All 32 lanes call it together with the same arguments.
#[inline(always)]
unsafe fn compare_swap_lanes<T: WarpSortItem, const N: usize>(items: &mut [T; N], lanes: u32, high: u32) {
    let is_low = thread::lane() & high == 0;
    for own in items {
        let other = own.shuffle_xor(lanes);
        if (other < *own) == is_low {
            *own = other;
        }
    }
}
