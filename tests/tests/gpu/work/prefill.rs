//! How often the prefill kernel reads a row, and what the further passes cost.

use super::counts::Work;
use super::indexer::Indexer;
use cluster_topk::requirement::OutputOrdering::SortedByIndex;
use cluster_topk_abi::plan::{Family, PrefillSize, Variant};
use cluster_topk_tests::generators::misleading_key;
use std::cell::Cell;

const LEN: usize = 8192;
const K: usize = 2048;

type Keys<'k> = &'k dyn Fn(usize, f32) -> f32;

fn work(key: Keys<'_>) -> Work {
    let forced = Variant::of(Family::Prefill(PrefillSize::T128)).next();
    Indexer { forced, ordering: SortedByIndex, ..Indexer::of(&[LEN], LEN, K) }.work(key)
}

/// The samples and the splitter's keys add up to less than a row.
fn passes(work: &Work) -> usize {
    work.read / (4 * LEN)
}

pub(super) fn a_prefill_reads_its_rows_once_or_twice() {
    let sum = Cell::new(0.0);
    let normal = work(&|_, z| z);
    let all: [(&str, usize, Keys<'_>); 10] = [
        ("normal keys", 1, &|_, z| z),
        ("sorted keys", 1, &|i, _| i as f32),
        ("a running sum", 1, &|_, z| sum.replace(sum.get() + z)),
        ("a period of 64", 1, &|i, z| if i % 64 == 37 { z + 10.0 } else { z }),
        ("a few masked keys", 1, &|i, z| if i % 5 == 0 { -1e9 } else { z }),
        ("equal keys", 2, &|_, _| 1.0),
        ("a few values", 2, &|_, z| z.round()),
        ("a plateau", 2, &|_, z| (z - 3.0).max(0.0)),
        ("padding", 2, &|i, z| if i < 64 { z } else { f32::NEG_INFINITY }),
        ("heavy tails", 2, &|_, z| (6.0 * z).exp()),
    ];
    for (name, expected, key) in all {
        let work = work(key);
        assert_eq!(work.steps, ["prefill_32_t128"]);
        assert_eq!(passes(&work), expected, "{name}: {work:?}");
        assert!(work.busiest < 2.0 * normal.busiest, "{name}: {work:?} against {normal:?}");
    }
}

/// The first pass, two that follow a sample, and at most five that divide what is left.
pub(super) fn a_prefill_ends_although_its_samples_mislead() {
    let work = work(&|i, z| misleading_key(i, z.to_bits() as u8));
    assert!((4..=8).contains(&passes(&work)) && work.stages.contains("ties"), "{work:?}");
}
