//! A bitonic sort of the items in a warp's registers. As in the [bitonic sort in shared memory](super::sort),
//! all comparators put the smaller item first.

use super::ordered_key::OrderedKey;
use crate::arch::opaque;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};

/// An item that a warp can sort: an ordered key with its index, which compares by key and then by index.
pub trait WarpSortItem: Copy + Ord {
    /// Returns the item of the lane whose index is this lane's index XOR `xor_mask`.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same `xor_mask`, which must be below 32.
    unsafe fn shuffle_xor(self, xor_mask: u32) -> Self;
}

impl WarpSortItem for u64 {
    #[inline(always)]
    unsafe fn shuffle_xor(self, xor_mask: u32) -> Self {
        warp::shuffle_xor(FULL_MASK, self, xor_mask)
    }
}

impl<W: OrderedKey> WarpSortItem for (W, u32) {
    #[inline(always)]
    unsafe fn shuffle_xor(self, xor_mask: u32) -> Self {
        // SAFETY: the caller guarantees that all 32 lanes execute both shuffles together, with the same mask.
        (unsafe { warp::shuffle_xor(FULL_MASK, self.0, xor_mask) }, unsafe {
            warp::shuffle_xor(FULL_MASK, self.1, xor_mask)
        })
    }
}

/// Sorts the items of a warp in ascending order. In both the input and the output, `items[i]` of lane `l` is
/// at position `32 * i + l`. `N` must be 1, 2, 4 or 8.
///
/// Only the first `count` positions are guaranteed to be sorted. The items at later positions must be padding
/// that is at least as large as each of the first `count` items.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `count`.
#[inline(always)]
pub unsafe fn warp_bitonic_sort<T: WarpSortItem, const N: usize>(items: &mut [T; N], count: u32) {
    const { assert!(N.is_power_of_two() && N <= 8) };
    // Each iteration merges pairs of sorted runs of `run_len` items. `opaque` keeps the compiler from
    // unrolling the loops, which would make the code many times longer.
    let mut run_len = opaque(1);
    while run_len < WARP_SIZE && run_len < count {
        // The first step of a merge compares each lane with its mirror image in the pair of runs.
        // SAFETY: all lanes have the same `count`, and therefore the same trip count.
        unsafe { compare_swap_lanes(items, 2 * run_len - 1, run_len) };
        warp_bitonic_merge(items, run_len / 2);
        run_len *= 2;
    }
    // The remaining runs are at least as long as the warp, so merging them combines several items of each
    // lane.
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

/// Merges pairs of sorted runs of `32 × RUN` items. A run occupies `RUN` consecutive elements of `items`, in
/// all 32 lanes.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
unsafe fn merge_registers<T: WarpSortItem, const N: usize, const RUN: usize>(items: &mut [T; N]) {
    // Compare each item with its mirror image in the pair of runs.
    for low in 0..N {
        if low & RUN == 0 {
            let high = low ^ (2 * RUN - 1);
            let (low_item, high_item) = (items[low], items[high]);
            items[low] = low_item.min(high_item.shuffle_xor(WARP_SIZE - 1));
            items[high] = high_item.max(low_item.shuffle_xor(WARP_SIZE - 1));
        }
    }
    if RUN > 2 {
        compare_swap_registers::<T, N, 2>(items);
    }
    if RUN > 1 {
        compare_swap_registers::<T, N, 1>(items);
    }
    // `opaque` keeps the compiler from unrolling the loop of the merge.
    warp_bitonic_merge(items, opaque(WARP_SIZE / 2));
}

/// Within this lane, puts each pair `items[i]` and `items[i + HALF]` in order, for every `i` that does not
/// have the bit `HALF` set.
#[inline(always)]
fn compare_swap_registers<T: WarpSortItem, const N: usize, const HALF: usize>(items: &mut [T; N]) {
    for low in 0..N {
        if low & HALF == 0 {
            let (a, b) = (items[low], items[low + HALF]);
            (items[low], items[low + HALF]) = (a.min(b), a.max(b));
        }
    }
}

/// Sorts each run of `2 * half` adjacent lanes, separately for each of the `N` items of a lane. Every run
/// must be a bitonic sequence.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `half`, which must be 0 or a power of two
/// below 32.
#[inline(always)]
pub unsafe fn warp_bitonic_merge<T: WarpSortItem, const N: usize>(items: &mut [T; N], mut half: u32) {
    while half > 0 {
        // SAFETY: all lanes have the same `half`, and therefore the same trip count.
        unsafe { compare_swap_lanes(items, half, half) };
        half /= 2;
    }
}

/// Compares each of this lane's items with the corresponding item of the lane whose index is this lane's
/// index XOR `xor_mask`. The lower lane keeps the smaller item, and the higher lane keeps the larger one.
/// `top_bit` must be the highest set bit of `xor_mask`.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `xor_mask` and `top_bit`.
#[inline(always)]
unsafe fn compare_swap_lanes<T: WarpSortItem, const N: usize>(
    items: &mut [T; N],
    xor_mask: u32,
    top_bit: u32,
) {
    let is_low = thread::lane() & top_bit == 0;
    for item in items {
        let other = item.shuffle_xor(xor_mask);
        // The lower lane takes the other item if it is smaller, and the higher lane if it is not.
        if (other < *item) == is_low {
            *item = other;
        }
    }
}
