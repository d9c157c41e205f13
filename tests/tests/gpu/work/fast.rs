//! Tests which rows the serving kernel finishes on its fast path, by looking at the stages that it enters.

use super::call::{Call, logits};
use super::counts::{Work, counted, counting, stream};
use super::hard_keys::Keys;
use super::indexer::Indexer;
use crate::kernels::divided;
use cluster_topk::args::DeferredSequence;
use cluster_topk::env::Env;
use cluster_topk::requirement::OutputOrdering::{SortedByIndex, StableSorted, Unsorted};
use cluster_topk::requirement::{Contract, Determinism, TieBreak};
use cluster_topk::{Gpu, NanOrder, Segments, max_keys_and_indices};
use cluster_topk_abi::plan::ServingBlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, Variant};
use half::{bf16, f16};

/// A block for each row, a cluster of two, and a divided launch.
fn launches() -> [Option<Variant>; 3] {
    [
        Variant::for_family(Family::Serving(T512)).next(),
        Variant::for_family(Family::ServingCluster(T512)).next(),
        Some(divided(Family::Serving(T1024))),
    ]
}

/// Whether it has begun the path for long rows, and whether the general one.
fn paths(work: &Work) -> [bool; 2] {
    ["long", "general"].map(|stage| work.stages.contains(stage))
}

/// Decodes and prefills, of short rows and with a long one among them.
pub(super) fn usual_calls_take_the_fast_path() {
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
pub(super) fn structured_keys_stay_on_the_fast_path() {
    const LEN: usize = 65_536;
    let all = [
        "ascending keys",
        "descending keys",
        "a running sum",
        "a period of 64",
        "a period of 520",
        "a period of 1,024",
        "the front of 4,096",
        "a narrow window",
        "equal outliers",
        "coarse scores",
    ];
    for forced in launches() {
        for name in all {
            let call = Indexer { forced, ordering: SortedByIndex, ..Indexer::of(&[LEN], LEN, 2048) };
            let work = call.work(Keys::named(name).in_row(LEN));
            assert_eq!(paths(&work), [true, false], "{name}, {forced:?}: {work:?}");
            assert!(name != "coarse scores" || work.stages.contains("narrow"), "{forced:?}: {work:?}");
        }
    }
}

/// What Python's `topk`, torch's tensors and the sampler ask for, at an odd pitch in a slice of a buffer.
pub(super) fn usual_forms_take_the_fast_path() {
    let stream = &stream();
    for forced in launches() {
        let gpu = forced.into_iter().fold(counting(stream), Gpu::with_variant);
        for (len, k, ordering) in [
            (5001, 50, StableSorted),
            (39_001, 50, StableSorted),
            (5001, 1500, StableSorted),
            (39_001, 1500, StableSorted),
            (39_001, 1500, Unsorted),
        ] {
            let buffer = logits(stream, 2 * len + 1);
            let keys = buffer.slice(1..);
            let lengths = stream.clone_htod(&[len as i64, 40]).unwrap();
            let (mut values, mut indices) =
                (stream.alloc_zeros::<f32>(2 * k).unwrap(), stream.alloc_zeros::<i64>(2 * k).unwrap());
            let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
            let contract = Contract {
                determinism: Determinism::GpuToGpu,
                tie_break: TieBreak::PreferSmallerIndex,
                ordering,
            };
            let env = Env::gpu(gpu.clone()).require_contract(contract).unwrap();
            let rows = Segments::rows(&keys, 2, DeferredSequence::new(&lengths).bounds(0..=len));
            let request = max_keys_and_indices(rows, k, &mut values, &mut indices)
                .nan_order(NanOrder::Largest)
                .skip_negative_infinity()
                .workspace(&mut workspace);
            let work = counted(stream, &buffer, || request.run(&env).unwrap());

            let case = format!("{forced:?}, {k} of {len}, {ordering:?}: {work:?}");
            assert_eq!(paths(&work), [len > 16_384, false], "{case}");
            assert_eq!(work.stages.contains("sort"), ordering == StableSorted, "{case}");
            let mut values = stream.clone_dtoh(&values).unwrap()[..k].to_vec();
            if ordering == Unsorted {
                values.sort_by(|one, other| other.total_cmp(one));
            }
            let mut expected = stream.clone_dtoh(&keys).unwrap()[..len].to_vec();
            expected.sort_by(|one, other| other.total_cmp(one));
            assert_eq!(values, expected[..k], "{case}");
        }
    }
}

/// Each is read once, besides the keys among which ties are looked for, and the samples. Each block of a
/// split row may take two.
pub(super) fn fast_path_takes_long_plateaus() {
    const LEN: usize = 1 << 17;
    let all = ["a mask", "a ReLU", "padding behind 1,000 keys", "one key", "four keys"];
    for forced in launches() {
        for (name, (k, ordering)) in
            all.into_iter().flat_map(|one| [(one, (2048, SortedByIndex)), (one, (50, Unsorted))])
        {
            let call = Indexer { forced, ordering, ..Indexer::of(&[LEN], LEN, k) };
            let work = call.work(Keys::named(name).in_row(LEN));
            // For a second sample each thread loads four keys, even if that repeats the last one.
            let sixteenths = if work.stages.contains("recount") { 25 } else { 24 };
            let is_read_once = work.read <= 4 * LEN * sixteenths / 16;
            assert!(paths(&work) == [true, false] && is_read_once, "{name}, {forced:?}, k {k}: {work:?}");
        }
    }
}

/// NaNs show in the sample. The row is then read once, and what the rings hold once more.
pub(super) fn hopeless_rows_are_left_before_they_are_read() {
    const LEN: usize = 1 << 18;
    for forced in &launches()[..2] {
        let call = Call {
            length: Some(LEN),
            options: &["nans"],
            forced: forced.map(|one| (one.family, 2)),
            ..Call::plain(1, LEN, 2048)
        };
        let work = call.work(&stream(), |i, z| if i % 16 == 0 { f32::NAN } else { z });
        assert!(paths(&work) == [true, true] && work.read < 4 * LEN * 3 / 2, "{forced:?}: {work:?}");
    }
}
