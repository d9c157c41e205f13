//! Keys that mislead a sample, beside normal ones.

use self::Kind::{Coarse, Other, Pattern, Plateau};
use super::call::Call;
use super::counts::stream;
use super::indexer::Indexer;
use crate::kernels::divided;
use crate::split_rows::{SHAPE, TROUBLES};
use cluster_topk::requirement::OutputOrdering::{SortedByIndex, StableSorted};
use cluster_topk_abi::plan::BlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode, Variant};
use cluster_topk_abi::scrambled;
use half::bf16;
use std::cell::Cell;

/// What a key is made of.
#[derive(Clone, Copy)]
struct At {
    index: usize,
    len: usize,
    /// A standard normal number, and the sum of those so far.
    z: f32,
    sum: f32,
    /// A standard normal number that 256 adjacent keys share.
    level: f32,
}

impl At {
    /// From 0 to 1.
    fn place(self) -> f32 {
        self.index as f32 / self.len as f32
    }

    fn raised(self, by: f32, is_raised: bool) -> f32 {
        if is_raised { self.z + by } else { self.z }
    }

    const fn masked_unless(self, is_allowed: bool) -> f32 {
        if is_allowed { self.z } else { f32::NEG_INFINITY }
    }
}

type Key = fn(At) -> f32;

/// The key of each index and standard normal number, in rows of `len` keys.
fn row_of(key: Key, len: usize) -> impl Fn(usize, f32) -> f32 {
    let (sum, level) = (Cell::new(0.0), Cell::new(0.0));
    move |index, z| {
        sum.set(sum.get() + z);
        if index % 256 == 0 {
            level.set(z);
        }
        key(At { index, len, z, sum: sum.get(), level: level.get() })
    }
}

/// Which bound of [`no_keys_are_slow`] holds for a distribution.
#[derive(Clone, Copy)]
enum Kind {
    Pattern,
    Plateau,
    Coarse,
    /// That test leaves it out.
    Other,
}

/// The launches of [`no_keys_are_a_cliff`], in the order of their bounds.
#[derive(Clone, Copy)]
enum Launch {
    Block,
    ClusterWithShortRow,
    ClusterWithLongRow,
    Divided,
}

/// Each distribution, with the most instructions of the busiest block in each [`Launch`], as a multiple of
/// those for normal keys.
#[rustfmt::skip]
const HARD_KEYS: &[(&str, Kind, [f64; 4], Key)] = &[
    ("probabilities", Other, [1.2, 1.5, 1.2, 1.6], |at| (3.0 * at.z - 4.5).exp() / at.len as f32),
    ("one +∞", Other, [1.4, 1.7, 1.4, 1.4], |at| if at.index == at.len / 3 { f32::INFINITY } else { at.z }),
    ("one NaN", Other, [2.5, 4.0, 2.7, 2.6], |at| if at.index == at.len / 3 { f32::NAN } else { at.z }),
    ("NaNs", Other, [2.5, 4.0, 2.5, 2.8], |at| if at.index % 4099 == 1000 { f32::NAN } else { at.z }),
    ("any bits but the sign", Other, [1.1, 2.2, 1.3, 1.5], |at| f32::from_bits(scrambled(at.z.to_bits() ^ at.index as u32) >> 1)),
    ("peaked logits", Other, [1.1, 1.1, 1.0, 1.1], |at| at.z * at.z),
    ("close keys", Other, [1.1, 1.1, 1.1, 1.1], |at| 1.0 + at.z / 1024.0),
    ("coarse scores", Coarse, [1.6, 2.1, 1.7, 1.6], |at| bf16::from_f32(at.z + 40.0).to_f32()),
    ("whole numbers", Other, [1.7, 1.9, 1.9, 1.8], |at| at.z.round()),
    ("four keys", Other, [1.0, 1.6, 1.1, 1.3], |at| (at.z.to_bits() >> 3 & 3) as f32),
    ("one key", Plateau, [1.0, 1.6, 1.0, 1.3], |_| 1.0),
    ("a ReLU", Plateau, [1.1, 1.8, 1.3, 1.2], |at| if at.z > 3.0 { at.z - 3.0 } else { 0.0 }),
    ("a mask", Other, [1.1, 1.8, 1.3, 1.3], |at| at.masked_unless(at.z > 3.0)),
    ("padding", Other, [1.1, 1.8, 1.2, 1.4], |at| at.masked_unless(at.index < at.len / 1024)),
    ("padding behind 1,000 keys", Plateau, [1.2, 1.9, 1.3, 1.5], |at| at.masked_unless(at.index < 1000)),
    ("ascending keys", Other, [1.0, 1.1, 1.1, 1.4], |at| at.place()),
    ("descending keys", Other, [1.1, 1.6, 1.4, 1.6], |at| -at.place()),
    ("a running sum", Pattern, [1.0, 1.2, 1.0, 1.4], |at| at.sum),
    ("runs with a common level", Other, [1.0, 1.1, 1.1, 1.4], |at| at.level + 0.1 * at.z),
    ("a ramp", Other, [1.0, 1.2, 1.1, 1.4], |at| at.z + 8.0 * at.place()),
    ("a steep ramp", Pattern, [1.0, 1.2, 1.1, 1.4], |at| at.z + 20.0 * at.place()),
    ("a window", Other, [1.0, 1.1, 1.0, 1.4], |at| at.raised(6.0, 16 * at.index / at.len == 8)),
    ("a narrow window", Pattern, [1.1, 1.2, 1.2, 1.5], |at| at.raised(8.0, at.index.abs_diff(at.len / 3) < 1500)),
    ("a period of 64", Pattern, [1.4, 1.2, 1.5, 1.2], |at| at.raised(10.0, at.index % 64 == 37)),
    ("a period of 100", Pattern, [1.1, 1.1, 1.1, 1.1], |at| at.raised(10.0, at.index % 100 == 37)),
    ("a period of 520", Pattern, [1.4, 1.1, 1.5, 1.4], |at| at.raised(10.0, at.index % 520 < 8)),
    ("a period of 1,024", Pattern, [1.3, 1.1, 1.2, 1.4], |at| at.raised(6.0, at.index % 1024 >= 1000)),
    ("the front of 4,096", Pattern, [1.2, 1.1, 1.3, 1.3], |at| at.raised(6.0, at.index % 4096 < 32)),
    ("the end of 4,096", Pattern, [1.0, 1.1, 1.1, 1.4], |at| at.raised(6.0, at.index % 4096 >= 4000)),
];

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
        let normal = call.of_normal_keys(stream);
        let on_general_path = normal.stages.contains("long").then(|| general(call).of_normal_keys(stream));
        for &(name, kind, _, key) in HARD_KEYS {
            let most = match kind {
                Pattern => most,
                Plateau => most_on_plateaus,
                Coarse => 2.0,
                Other => continue,
            };
            let work = call.work(stream, row_of(key, call.pitch));
            // Keys that leave a long row to the general path are measured by that path.
            let has_left = work.stages.contains("general");
            let normal = on_general_path.as_ref().filter(|_| has_left).unwrap_or(&normal);
            assert!(work.busiest <= most * normal.busiest, "{name}: {work:?}, {normal:?}");
        }
    }
}

/// Bounds the instructions of the busiest block against those for normal keys, whichever path the keys take.
fn no_keys_are_a_cliff(launch: Launch, forced: Variant, len: usize) {
    let mut cliffs = Vec::new();
    for ordering in [StableSorted, SortedByIndex] {
        let lengths = [len];
        let call = Indexer { forced: Some(forced), ordering, ..Indexer::of(&lengths, len, 1024) };
        let normal = call.work(|_, z| z);
        for &(name, _, bounds, key) in HARD_KEYS {
            let work = call.work(row_of(key, len));
            let factor = work.busiest / normal.busiest;
            if factor > bounds[launch as usize] {
                cliffs.push(format!("{name}, {ordering:?}: {factor:.2}, by {:?}", work.stages));
            }
        }
    }
    assert!(cliffs.is_empty(), "{cliffs:#?}");
}

pub(super) fn no_keys_are_a_cliff_for_a_block() {
    no_keys_are_a_cliff(Launch::Block, Variant::of(Family::Serving(T512)).next().unwrap(), 1 << 16);
}

/// Its registers hold the shorter row.
pub(super) fn no_keys_are_a_cliff_for_a_cluster() {
    let forced = Variant::of(Family::ServingCluster(T512)).next().unwrap();
    no_keys_are_a_cliff(Launch::ClusterWithShortRow, forced, 1 << 14);
    no_keys_are_a_cliff(Launch::ClusterWithLongRow, forced, 1 << 17);
}

/// The row has 32 blocks, so that it shows if it is left to one of them.
pub(super) fn no_keys_are_a_cliff_for_a_divided_launch() {
    no_keys_are_a_cliff(Launch::Divided, divided(Family::Serving(T1024)), 1 << 20);
}

/// A single key takes few instructions but a request of its own to the cache, so the other tests do not show
/// what such a sample costs.
pub(super) fn a_sample_of_single_keys_is_sparse() {
    const LEN: usize = 1 << 20;
    let call = Indexer { forced: Some(divided(Family::Serving(T1024))), ..Indexer::of(&[LEN], LEN, 1024) };
    let normal = call.work(|_, z| z);
    let sorted = call.work(|index, _| -(index as f32));
    assert!(sorted.stages.contains("recount") && !sorted.stages.contains("general"), "{sorted:?}");
    // The first sample has eight keys for each thread, and the second four.
    let single_keys = (sorted.most_read - normal.most_read) / size_of::<f32>();
    assert!(single_keys <= 4 * 1024, "{single_keys}: {sorted:?}, {normal:?}");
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
