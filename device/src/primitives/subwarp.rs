//! Collectives of a *subwarp*: `LANES` adjacent lanes of a warp, a power of two. All subwarps of a warp
//! execute them together.

use super::ordered_key::OrderedKey;
use crate::arch::{thread, warp};
use cluster_topk_abi::policy::SubwarpPolicy;

/// The values of a sorted run.
const RUN_LEN: usize = SubwarpPolicy::MAX_K as usize;

/// Batcher's odd-even merge sort of eight values, one layer of comparators per line.
#[rustfmt::skip]
const SORT_NETWORK: [(usize, usize); 19] = [
    (0, 1), (2, 3), (4, 5), (6, 7),
    (0, 2), (1, 3), (4, 6), (5, 7),
    (1, 2), (5, 6),
    (0, 4), (1, 5), (2, 6), (3, 7),
    (2, 4), (3, 5),
    (1, 2), (3, 4), (5, 6),
];

/// Sorts eight values that first rise and then fall.
#[rustfmt::skip]
const BITONIC_MERGE: [(usize, usize); 12] = [
    (0, 4), (1, 5), (2, 6), (3, 7),
    (0, 2), (1, 3), (4, 6), (5, 7),
    (0, 1), (2, 3), (4, 5), (6, 7),
];

/// This lane's number within its subwarp. Any thread.
#[inline(always)]
pub fn lane<const LANES: u32>() -> u32 {
    thread::index() % LANES
}

/// The sum of the values of the lanes below this one, and the sum of all.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn exclusive_sum<const LANES: u32>(value: u32) -> (u32, u32) {
    let (mut before, mut total) = (0, value);
    for step in 0..LANES.ilog2() {
        // SAFETY: the trip count is a constant.
        let other = unsafe { warp::shuffle_xor(warp::FULL_MASK, total, 1 << step) };
        if lane::<LANES>() & 1 << step != 0 {
            before += other;
        }
        total += other;
    }
    (before, total)
}

/// The k-th least of the values of all lanes, for `k` from 1 to 8. `ITEMS` is a multiple of 8.
///
/// This is bitonic top-k (Shanbhag, Pirk and Madden, SIGMOD '18): it sorts runs of eight values and merges
/// them, keeping the lesser half each time. The instructions that it executes do not depend on the values.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub unsafe fn kth_smallest<W: OrderedKey, const ITEMS: usize, const LANES: u32>(
    values: &[W; ITEMS],
    k: u32,
) -> W {
    const { assert!(ITEMS > 0 && ITEMS.is_multiple_of(RUN_LEN)) };
    let (runs, _) = values.as_chunks::<RUN_LEN>();
    let mut least = apply_network(SORT_NETWORK, runs[0]);
    for &run in &runs[1..] {
        least = merge_keep_smallest(least, apply_network(SORT_NETWORK, run));
    }
    for step in 0..LANES.ilog2() {
        let mut other = least;
        for value in &mut other {
            // SAFETY: the trip counts are constants.
            *value = unsafe { warp::shuffle_xor(warp::FULL_MASK, *value, 1 << step) };
        }
        least = merge_keep_smallest(least, other);
    }
    // Indexing by `k` would put the array in local memory.
    let mut kth = least[0];
    for (rank, &value) in least.iter().enumerate() {
        kth = if (rank as u32) < k { value } else { kth };
    }
    kth
}

/// The least eight values of two sorted runs, sorted.
#[inline(always)]
fn merge_keep_smallest<W: OrderedKey>(mut one: [W; RUN_LEN], other: [W; RUN_LEN]) -> [W; RUN_LEN] {
    for at in 0..RUN_LEN {
        one[at] = one[at].min(other[RUN_LEN - 1 - at]);
    }
    apply_network(BITONIC_MERGE, one)
}

/// Passes values through a network of comparators.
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

    /// A comparator network that is right for all inputs of zeros and ones is right for all inputs (the 0-1
    /// principle).
    #[test]
    fn networks_sort_and_merge_all_zeros_and_ones() {
        let sorted = |zeros: usize| core::array::from_fn(|at| u32::from(at >= zeros));
        for bits in 0..=u8::MAX {
            let run = core::array::from_fn(|at| u32::from(bits >> at & 1));
            assert_eq!(apply_network(SORT_NETWORK, run), sorted(bits.count_zeros() as usize), "{bits:08b}");
        }
        for one in 0..=RUN_LEN {
            for other in 0..=RUN_LEN {
                assert_eq!(merge_keep_smallest(sorted(one), sorted(other)), sorted(one + other));
            }
        }
    }
}
