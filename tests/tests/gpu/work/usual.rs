//! Which rows the usual paths of the serving kernel decide, by the stages that it begins.

use super::counts::Work;
use super::indexer::Indexer;
use crate::kernels::divided;
use cluster_topk::requirement::OutputOrdering::{SortedByIndex, Unsorted};
use cluster_topk_abi::plan::BlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, Variant};
use half::{bf16, f16};
use std::cell::Cell;

/// A block for each row, a cluster of two, and a divided launch.
fn launches() -> [Option<Variant>; 3] {
    [
        Variant::of(Family::Serving(T512)).next(),
        Variant::of(Family::ServingCluster(T512)).next(),
        Some(divided(Family::Serving(T1024))),
    ]
}

/// Whether it has begun the path for long rows, and whether the general one.
fn paths(work: &Work) -> [bool; 2] {
    ["long", "general"].map(|stage| work.stages.contains(stage))
}

/// Decodes and prefills, of short rows and with a long one among them.
pub(super) fn usual_calls_take_a_usual_path() {
    for forced in launches() {
        for (start, ordering) in [(None, Unsorted), (Some(3), Unsorted), (Some(69), SortedByIndex)] {
            for (lengths, is_long) in [([5000, 100, 8000], false), ([5000, 100, 39_001], true)] {
                let call = Indexer { forced, start, ordering, ..Indexer::of(&lengths, 40_000, 1024) };
                let work = match start {
                    None => call.work(|_, score| bf16::from_f32(score)),
                    Some(3) => call.work(|_, score| f16::from_f32(score)),
                    Some(_) => call.work(|_, score| score),
                };
                assert_eq!(paths(&work), [is_long, false], "{forced:?}, {start:?}: {work:?}");
            }
        }
    }
}

/// Some mislead the sample, and the last two crowd the splitter.
pub(super) fn structured_keys_stay_on_the_usual_path() {
    const LEN: usize = 65_536;
    let sum = Cell::new(0.0);
    type Keys<'k> = &'k dyn Fn(usize, f32) -> f32;
    let all: [(&str, Keys<'_>); 10] = [
        ("sorted keys", &|i, _| i as f32),
        ("reversed keys", &|i, _| -(i as f32)),
        ("a running sum", &|_, z| sum.replace(sum.get() + z)),
        ("a period of 64", &|i, z| if i % 64 == 37 { z + 10.0 } else { z }),
        ("a period of 520", &|i, z| if i % 520 < 8 { z + 10.0 } else { z }),
        ("a period of 1,024", &|i, z| if i % 1024 >= 1000 { z + 6.0 } else { z }),
        ("a period of 4,096", &|i, z| if i % 4096 < 32 { z + 6.0 } else { z }),
        ("a window", &|i, z| if (40_000..43_000).contains(&i) { z + 8.0 } else { z }),
        ("outliers", &|i, z| if i % 200 == 0 { 60.0 } else { z }),
        ("coarse scores", &|_, z| bf16::from_f32(z + 40.0).to_f32()),
    ];
    for forced in launches() {
        for (name, key) in all {
            let work =
                Indexer { forced, ordering: SortedByIndex, ..Indexer::of(&[LEN], LEN, 2048) }.work(key);
            assert_eq!(paths(&work), [true, false], "{name}, {forced:?}: {work:?}");
            assert!(name != "coarse scores" || work.stages.contains("narrow"), "{forced:?}: {work:?}");
        }
    }
}

/// A plateau shows in the sample. The row is then read once, and what the rings hold once more.
pub(super) fn hopeless_rows_are_left_before_they_are_read() {
    const LEN: usize = 1 << 18;
    for forced in &launches()[..2] {
        let call = Indexer { forced: *forced, ..Indexer::of(&[LEN], LEN, 2048) };
        let work = call.work(|_, z| if z > 3.0 { z } else { 0.0 });
        assert!(paths(&work) == [true, true] && work.read < 4 * LEN * 3 / 2, "{forced:?}: {work:?}");
    }
}
