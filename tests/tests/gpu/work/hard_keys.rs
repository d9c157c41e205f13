//! Keys that mislead a sample, beside normal ones.

use super::call::Call;
use super::counts::stream;
use super::indexer::Indexer;
use crate::kernels::divided;
use crate::split_rows::{SHAPE, TROUBLES};
use cluster_topk::requirement::OutputOrdering::{SortedByIndex, StableSorted};
use cluster_topk_abi::plan::BlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode, Variant};
use cluster_topk_abi::scrambled;
use std::cell::Cell;

/// One row sets the time of a call, so a few rows stand for a batch, on as many multiprocessors as they would
/// have there.
pub(super) fn no_keys_are_slow() {
    let stream = &stream();
    let of_batch = |family, rows, multiprocessors| Call {
        forced: Some((family, multiprocessors)),
        ..Call::plain(rows, 131_072, 2048)
    };
    let general = |call| Call { mode: ServingMode::General, ..call };
    for (call, most, most_on_plateaus) in [
        // A ramp takes a second pass, and so do ties.
        (general(of_batch(Family::ServingCluster(T512), 1, 132)), 1.65, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 132), 1.6, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 2), 1.6, 1.7),
        // One block that streams. Some periods mislead its first sample, and it samples again to find a
        // bound among ties.
        (Call { pitch: 32_768, ..of_batch(Family::Serving(T1024), 1, 132) }, 2.0, 1.85),
        (of_batch(Family::Serving(T1024), 1, 1), 2.2, 1.6),
        // It takes a second attempt.
        (of_batch(Family::SampledCluster, 3, 7), 1.7, 1.7),
    ] {
        let (len, mut sum) = (call.pitch, 0.0);
        type Keys<'k> = &'k mut dyn FnMut(usize, f32) -> f32;
        let all: [(&str, Keys<'_>); 13] = [
            ("a running sum", &mut |_, z| {
                sum += z;
                sum
            }),
            ("a period of 64", &mut |i, z| if i % 64 == 37 { z + 10.0 } else { z }),
            ("a period of 520", &mut |i, z| if i % 520 < 8 { z + 10.0 } else { z }),
            ("a period of 1,024", &mut |i, z| if i % 1024 >= 1000 { z + 6.0 } else { z }),
            ("the front of 4,096", &mut |i, z| if i % 4096 < 32 { z + 6.0 } else { z }),
            ("the end of 4,096", &mut |i, z| if i % 4096 >= 4000 { z + 6.0 } else { z }),
            ("a period of 100", &mut |i, z| if i % 100 == 37 { z + 10.0 } else { z }),
            ("a ramp", &mut |i, z| z + 20.0 * i as f32 / len as f32),
            ("a window", &mut |i, z| if (40_000..43_000).contains(&i) { z + 8.0 } else { z }),
            ("one key", &mut |_, _| 1.0),
            ("zeros", &mut |_, z| if z > 3.0 { z - 3.0 } else { 0.0 }),
            ("−∞", &mut |i, z| if i < 1000 { z } else { f32::NEG_INFINITY }),
            ("coarse scores", &mut |_, z| half::bf16::from_f32(z + 40.0).to_f32()),
        ];
        let normal = call.of_normal_keys(stream);
        let on_general_path = normal.stages.contains("long").then(|| general(call).of_normal_keys(stream));
        for (nth, (name, key)) in all.into_iter().enumerate() {
            let (work, most) = (
                call.work(stream, key),
                match nth {
                    0..9 => most,
                    9..12 => most_on_plateaus,
                    _ => 2.0,
                },
            );
            // Keys that leave a long row to the general path are measured by that path.
            let has_left = work.stages.contains("general");
            let normal = on_general_path.as_ref().filter(|_| has_left).unwrap_or(&normal);
            assert!(work.busiest <= most * normal.busiest, "{name}: {work:?}, {normal:?}");
        }
    }
}

/// Bounds the instructions of the busiest block against those for normal keys, whichever path the keys take.
/// The scores that models often have get the tightest bound, and a few NaNs `most_with_nans`.
fn no_keys_are_a_cliff(forced: Variant, len: usize, k: usize, most_with_nans: f64) {
    let (sum, level) = (Cell::new(0.0), Cell::new(0.0));
    let place = |index: usize| index as f32 / len as f32;
    type Keys<'k> = &'k dyn Fn(usize, f32) -> f32;
    let common: [(&str, Keys<'_>); 7] = [
        ("probabilities", &|_, z| (3.0 * z - 4.5).exp() / len as f32),
        ("one +∞", &|i, z| if i == len / 3 { f32::INFINITY } else { z }),
        ("a ReLU", &|_, z| if z > 3.0 { z - 3.0 } else { 0.0 }),
        ("a mask", &|_, z| if z > 3.0 { z } else { f32::NEG_INFINITY }),
        ("padding", &|i, z| if i < len / 1024 { z } else { f32::NEG_INFINITY }),
        ("one key", &|_, _| 1.0),
        ("whole numbers", &|_, z| z.round()),
    ];
    let with_nans: [(&str, Keys<'_>); 2] = [
        ("one NaN", &|i, z| if i == len / 3 { f32::NAN } else { z }),
        ("NaNs", &|i, z| if i % 4099 == 1000 { f32::NAN } else { z }),
    ];
    let others: [(&str, Keys<'_>); 14] = [
        ("ascending keys", &|i, _| place(i)),
        ("descending keys", &|i, _| -place(i)),
        ("a running sum", &|_, z| sum.replace(sum.get() + z)),
        ("any bits but the sign", &|i, z| f32::from_bits(scrambled(z.to_bits() ^ i as u32) >> 1)),
        ("four keys", &|_, z| (z.to_bits() >> 3 & 3) as f32),
        ("close keys", &|_, z| 1.0 + z / 1024.0),
        ("runs with a common level", &|i, z| {
            level.set(if i % 256 == 0 { z } else { level.get() });
            level.get() + 0.1 * z
        }),
        ("a period of 64", &|i, z| if i % 64 == 37 { z + 10.0 } else { z }),
        ("a period of 520", &|i, z| if i % 520 < 8 { z + 10.0 } else { z }),
        ("a period of 1,024", &|i, z| if i % 1024 >= 1000 { z + 6.0 } else { z }),
        ("a period of 4,096", &|i, z| if i % 4096 < 32 { z + 6.0 } else { z }),
        ("a ramp", &|i, z| z + 8.0 * place(i)),
        ("a window", &|i, z| if 16 * i / len == 8 { z + 6.0 } else { z }),
        ("peaked logits", &|_, z| z * z),
    ];
    let mut cliffs = Vec::new();
    for ordering in [StableSorted, SortedByIndex] {
        let lengths = [len];
        let call = Indexer { forced: Some(forced), ordering, ..Indexer::of(&lengths, len, k) };
        let normal = call.work(|_, z| z);
        for (all, most) in [(&common[..], 1.9), (&others, 2.2), (&with_nans, most_with_nans)] {
            for (name, key) in all {
                let work = call.work(key);
                let factor = work.busiest / normal.busiest;
                if factor > most {
                    cliffs.push(format!("{name}, {ordering:?}: {factor:.2}, by {:?}", work.stages));
                }
            }
        }
    }
    assert!(cliffs.is_empty(), "{cliffs:#?}");
}

pub(super) fn no_keys_are_a_cliff_for_a_block() {
    no_keys_are_a_cliff(Variant::of(Family::Serving(T512)).next().unwrap(), 1 << 16, 1024, 3.0);
}

/// Its registers hold the shorter row.
pub(super) fn no_keys_are_a_cliff_for_a_cluster() {
    let forced = Variant::of(Family::ServingCluster(T512)).next().unwrap();
    // A NaN sends all keys of a short row through the general path, too.
    for (len, most_with_nans) in [(1 << 14, 4.0), (1 << 17, 3.0)] {
        no_keys_are_a_cliff(forced, len, 1024, most_with_nans);
    }
}

/// The row has 32 blocks, so that it shows if it is left to one of them.
pub(super) fn no_keys_are_a_cliff_for_a_divided_launch() {
    no_keys_are_a_cliff(divided(Family::Serving(T1024)), 1 << 20, 1024, 3.0);
}

pub(super) fn rows_in_trouble_are_rescued() {
    for (name, key) in TROUBLES {
        let call = Indexer {
            forced: Some(divided(Family::Serving(T256))),
            ..Indexer::of(&[SHAPE.row], SHAPE.row, SHAPE.k)
        };
        let work = call.work(key);
        // A block reads a quarter of the row, at most twice. Only a bound that is too tight defeats that.
        let is_rescued = work.most_read < 4 * SHAPE.row || name == "good keys only in the sample";
        assert!(work.stages.contains("rescue") && is_rescued, "{name}: {work:?}");
    }
}
