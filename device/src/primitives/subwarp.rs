//! Collective operations within a *subwarp*: `LANES` adjacent lanes of a warp, where `LANES` is a power of
//! two. All subwarps of a warp must execute these operations together.

use super::ordered_key::OrderedKey;
use crate::arch::{thread, warp};
use cluster_topk_abi::policy::SubwarpPolicy;

/// The number of values in each of the sorted runs that [`kth_smallest`] merges.
const RUN_LEN: usize = SubwarpPolicy::MAX_K as usize;

/// The comparators of Batcher's odd-even merge sort for eight values, with one layer per line.
#[rustfmt::skip]
const SORT_NETWORK: [(usize, usize); 19] = [
    (0, 1), (2, 3), (4, 5), (6, 7),
    (0, 2), (1, 3), (4, 6), (5, 7),
    (1, 2), (5, 6),
    (0, 4), (1, 5), (2, 6), (3, 7),
    (2, 4), (3, 5),
    (1, 2), (3, 4), (5, 6),
];

/// The comparators that sort a bitonic sequence of eight values, which first rises and then falls.
#[rustfmt::skip]
const BITONIC_MERGE: [(usize, usize); 12] = [
    (0, 4), (1, 5), (2, 6), (3, 7),
    (0, 2), (1, 3), (4, 6), (5, 7),
    (0, 1), (2, 3), (4, 5), (6, 7),
];

/// Returns this lane's index within its subwarp.
#[inline(always)]
pub fn lane<const LANES: u32>() -> u32 {
    thread::index() % LANES
}

/// Returns the sum of `value` over the lower lanes of this subwarp, and the sum over the whole subwarp.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn exclusive_sum<const LANES: u32>(value: u32) -> (u32, u32) {
    // Before each step, `total` is the sum over this lane's aligned run of `2^step` lanes. The step joins two
    // such runs, and the lanes of the upper run add the lower run's total to their prefix.
    let (mut exclusive, mut total) = (0, value);
    for step in 0..LANES.ilog2() {
        // SAFETY: the caller guarantees that all 32 lanes are here, and the trip count is a constant.
        let partner_total = unsafe { warp::shuffle_xor(warp::FULL_MASK, total, 1 << step) };
        if lane::<LANES>() & 1 << step != 0 {
            exclusive += partner_total;
        }
        total += partner_total;
    }
    (exclusive, total)
}

/// Returns the `k`-th smallest of the `values` of all lanes in this subwarp. `k` must be from 1 to 8, and
/// `ITEMS` must be a multiple of 8.
///
/// The algorithm is bitonic top-k (Shanbhag, Pirk and Madden, SIGMOD '18). It sorts runs of eight values and
/// merges them, keeping only the smaller half of each merge. Its control flow does not depend on the values.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub unsafe fn kth_smallest<W: OrderedKey, const ITEMS: usize, const LANES: u32>(
    values: &[W; ITEMS],
    k: u32,
) -> W {
    const { assert!(ITEMS > 0 && ITEMS.is_multiple_of(RUN_LEN)) };
    let (runs, _) = values.as_chunks::<RUN_LEN>();
    let mut smallest = apply_network(SORT_NETWORK, runs[0]);
    for &run in &runs[1..] {
        smallest = merge_keep_smallest(smallest, apply_network(SORT_NETWORK, run));
    }
    for step in 0..LANES.ilog2() {
        let mut partner_smallest = smallest;
        for value in &mut partner_smallest {
            // SAFETY: the caller guarantees that all 32 lanes are here, and the trip counts are constants.
            *value = unsafe { warp::shuffle_xor(warp::FULL_MASK, *value, 1 << step) };
        }
        smallest = merge_keep_smallest(smallest, partner_smallest);
    }
    // This reads `smallest[k - 1]` without a run-time index, which would put the array in local memory.
    let mut kth = smallest[0];
    for (rank, &value) in smallest.iter().enumerate() {
        kth = if (rank as u32) < k { value } else { kth };
    }
    kth
}

/// Merges two sorted runs, and returns the eight smallest values in sorted order.
#[inline(always)]
fn merge_keep_smallest<W: OrderedKey>(mut a: [W; RUN_LEN], b: [W; RUN_LEN]) -> [W; RUN_LEN] {
    // Pair each value of `a` with its mirror image in `b`. The minima of the pairs are the eight smallest
    // values, and form a bitonic sequence.
    for i in 0..RUN_LEN {
        a[i] = a[i].min(b[RUN_LEN - 1 - i]);
    }
    apply_network(BITONIC_MERGE, a)
}

/// Applies a network of comparators to `run`. Each comparator `(low, high)` puts the smaller value at `low`.
#[inline(always)]
fn apply_network<W: OrderedKey, const N: usize>(
    network: [(usize, usize); N],
    mut run: [W; RUN_LEN],
) -> [W; RUN_LEN] {
    for &(low, high) in &network {
        (run[low], run[high]) = (run[low].min(run[high]), run[low].max(run[high]));
    }
    run
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    use super::*;

    /// By the 0-1 principle, a comparator network is correct for all inputs if it is correct for all inputs
    /// that consist of zeros and ones.
    #[test]
    fn networks_sort_and_merge_every_binary_input() {
        let sorted_run = |zero_count: usize| core::array::from_fn(|i| u32::from(i >= zero_count));
        for bits in 0..=u8::MAX {
            let run = core::array::from_fn(|i| u32::from(bits >> i & 1));
            assert_eq!(
                apply_network(SORT_NETWORK, run),
                sorted_run(bits.count_zeros() as usize),
                "{bits:08b}"
            );
        }
        for zeros_in_a in 0..=RUN_LEN {
            for zeros_in_b in 0..=RUN_LEN {
                assert_eq!(
                    merge_keep_smallest(sorted_run(zeros_in_a), sorted_run(zeros_in_b)),
                    sorted_run(zeros_in_a + zeros_in_b)
                );
            }
        }
    }
}
