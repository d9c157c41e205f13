//! Compares the CPU engine with the oracle on random requests and keys, at least ten thousand per key type.

use crate::portion::{Portion, in_two_portions};
use cluster_topk_tests::each_key_type;
use cluster_topk_tests::generators::{case, log_uniform, rng, short_segments, skewed, with_mapped_indices};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::runner::cpu::CpuRunner;

const CASES: u64 = 10_000;
/// Every so many cases one has a length log-uniform to 2^20; the others stay short, or the oracle would sort
/// for hours.
const LONG_EVERY: u64 = 20;

fn agree<K: TestKey>(portion: Portion) {
    let runner = CpuRunner::default();
    for i in portion.of(0..cluster_topk_tests::generators::some(CASES)) {
        let seed = u64::from(K::BITS) << 40 | u64::from(K::NAME.as_bytes()[0]) << 32 | i;
        let max = if i % LONG_EVERY == 0 { 1 << 20 } else { 1 << 11 };
        let case = case::<K>(seed, max);
        let request = with_mapped_indices(case.request, case.keys.len());
        run(&runner, &request, &case.keys);
    }
}

/// Batches of short segments, which are searched 16 at a time, with sizes on both sides of each limit of that
/// method.
fn short_segments_agree<K: TestKey>(portion: Portion) {
    let runner = CpuRunner::default();
    for seed in portion.of(0..1260) {
        // The lists have coprime lengths, so all combinations occur.
        let of = |list: &[usize]| list[seed as usize % list.len()];
        let (count, longest) = (of(&[15, 16, 17, 47, 150]), of(&[17, 33, 65, 129, 256, 257, 500]));
        let case = short_segments::<K>(seed, count, longest, of(&[3, 16, 64, 65]));
        run(&runner, &with_mapped_indices(case.request, case.keys.len()), &case.keys);
    }
    // Around the lengths at which the trees of a batch get larger nodes.
    for seed in portion.of(0..210) {
        let of = |list: &[usize]| list[seed as usize % list.len()];
        let longest = of(&[512, 513, 1024, 1025, 2100, 4096, 4097]);
        let case = short_segments::<K>(seed, of(&[16, 21]), longest, of(&[3, 16, 32]));
        run(&runner, &with_mapped_indices(case.request, case.keys.len()), &case.keys);
    }
}

/// Long segments whose keys mislead a sample, or the maxima of groups.
fn skewed_segments_agree<K: TestKey>(portion: Portion) {
    let runner = CpuRunner::default();
    for i in portion.of(0..300) {
        let seed = (K::TYPE as u64) << 32 | i;
        let len = 500 + log_uniform(&mut rng(seed), 1 << 17);
        let case = skewed::<K>(seed, len);
        run(&runner, &case.request, &case.keys);
    }
}

fn all_agree<K: TestKey>(portion: Portion) {
    agree::<K>(portion);
    short_segments_agree::<K>(portion);
    skewed_segments_agree::<K>(portion);
}

macro_rules! agrees {
    ($name:ident, $t:ty) => {
        in_two_portions!($name, all_agree::<$t>);
    };
}
each_key_type!(agrees);
