//! Tests how often the prefill kernel reads a row, and what its additional passes cost.

use super::cliffs::Cliffs;
use super::counts::Work;
use super::hard_keys::Keys;
use super::indexer::Indexer;
use cluster_topk::requirement::OutputOrdering::SortedByIndex;
use cluster_topk_abi::plan::{Family, PrefillBlockSize, Variant};
use cluster_topk_tests::generators::misleading_key;

const LEN: usize = 8192;
const K: usize = 2048;

fn work(key: &dyn Fn(usize, f32) -> f32) -> Work {
    let forced = Variant::for_family(Family::Prefill(PrefillBlockSize::T128)).next();
    Indexer { forced, ordering: SortedByIndex, ..Indexer::of(&[LEN], LEN, K) }.work(key)
}

/// The samples and the splitter's keys add up to less than a row.
fn passes(work: &Work) -> usize {
    work.read / (4 * LEN)
}

pub(super) fn no_keys_are_a_cliff_for_a_prefill() {
    let mut cliffs = Cliffs::of("prefill", 2.0);
    cliffs.count(&format!("{K} of {LEN}"), Keys::NORMAL, |keys| work(&keys.in_row(LEN)));
    cliffs.judge();
}

pub(super) fn a_prefill_reads_its_rows_once_or_twice() {
    let once = ["ascending keys", "a running sum", "a period of 64", "a finite mask of one key in five"];
    let twice = ["one key", "whole numbers", "a ReLU", "padding", "heavy tails"];
    let all = [(Keys::NORMAL, 1)].into_iter().chain(once.map(|name| (Keys::named(name), 1)));
    for (keys, expected) in all.chain(twice.map(|name| (Keys::named(name), 2))) {
        let work = work(&keys.in_row(LEN));
        assert_eq!(work.steps, ["prefill_32_t128"]);
        assert_eq!(passes(&work), expected, "{}: {work:?}", keys.name);
    }
}

/// The first pass, two that follow a sample, and at most five that divide what is left.
pub(super) fn a_prefill_ends_although_its_samples_mislead() {
    let work = work(&|i, z| misleading_key(i, z.to_bits() as u8));
    assert!((4..=8).contains(&passes(&work)) && work.stages.contains("ties"), "{work:?}");
}

/// The first sample sees only keys 127 steps behind the k-th, and the second only keys 128 steps before it.
/// Their outer buckets then have only the k-th key in common, but the latter also holds worse ones.
pub(super) fn a_prefill_takes_no_wide_bucket_for_ties() {
    let kth = 1f32.to_bits();
    let work = work(&|i, _| match i % 32 {
        31 => f32::from_bits(kth - 127),
        30 => f32::from_bits(kth + 128),
        _ => misleading_key(i, 0),
    });
    assert_eq!(passes(&work), 4, "{work:?}");
}

/// The second pass finds the k-th key near the first one's splitter, although that has only a few keys.
pub(super) fn a_nan_costs_a_prefill_one_more_pass() {
    const LEN: usize = 1024;
    let forced = Variant::for_family(Family::Prefill(PrefillBlockSize::T32)).next();
    let call = Indexer { forced, ..Indexer::of(&[LEN; 20], LEN, 256) };
    let work = call.work(|i, z| if i == 77 { f32::NAN } else { z });
    // The samples and the splitter's keys add about a sixth of a pass.
    assert!(work.read < 20 * 4 * LEN * 5 / 2, "{work:?}");
}
