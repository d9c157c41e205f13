//! Tests sorted output for 64-bit keys. The CPU's radix sort looks only at their top bits, so these keys also
//! differ in the lower bits.

use cluster_topk_tests::generators::rng;
use cluster_topk_tests::harness::run;
use cluster_topk_tests::request::{IndexType, Order, Pair, Request, Requirement, Written};
use cluster_topk_tests::runner::cpu::CpuRunner;
use rand::RngExt;

/// Each makes a key of its index and of random bits.
const KEYS: [fn(u64, u64) -> u64; 7] = [
    // Neighbours share their top bits, and few do so that a sample would show it.
    |index, random| (index / 2).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 8 << 8 | random >> 56,
    // A narrow cluster beside an outlier at each end.
    |index, random| [0, u64::MAX].get(index as usize).copied().unwrap_or(1 << 63 | random >> 40),
    // A range of fewer bits than a prefix has.
    |_, random| u64::MAX - (random >> 44),
    // Few distinct keys, far apart.
    |_, random| random >> 62 << 62,
    // Ascending keys: distinct ones, with ties, and with one out of place.
    |index, _| index << 40,
    |index, _| (index / 3) << 40,
    |index, _| if index == 100 { 0 } else { index << 40 },
];

fn check(runner: &CpuRunner, length: usize, requests: &[(usize, Pair, Written)]) {
    for key in KEYS {
        let mut random = rng(length as u64);
        let keys = Vec::from_iter((0..length as u64).map(|index| key(index, random.random())));
        for &(k, pair, written) in requests {
            let requirement = Requirement::of(pair, Order::StableSorted);
            run(runner, &Request { requirement, written, ..Request::single(k) }, &keys);
        }
    }
}

const WITH_INDICES: Written = Written::KeysAndIndices(IndexType::U32);

#[test]
fn around_the_lengths_at_which_the_prefix_changes() {
    for length in [127, 128, 511, 512, 16_383, 16_384] {
        let of_k = |k| {
            [
                (k, Pair::Smaller, WITH_INDICES),
                (k, Pair::Larger, WITH_INDICES),
                (k, Pair::Smaller, Written::Keys),
            ]
        };
        check(&CpuRunner::default(), length, &[of_k(length), of_k(length / 2)].concat());
    }
}

/// One thread halves so many items, and several share them.
#[test]
fn a_long_segment() {
    const LENGTH: usize = (1 << 18) + 4321;
    for threads in [1, 3] {
        check(
            &CpuRunner::with_threads(threads),
            LENGTH,
            &[
                (LENGTH - 1, Pair::Larger, WITH_INDICES),
                (LENGTH, Pair::Smaller, WITH_INDICES),
                (LENGTH, Pair::Smaller, Written::Keys),
            ],
        );
    }
}
