//! Limits what hard keys cost in the kernels that estimate a bound from a sample.

use super::call::Call;
use super::cliffs::Cliffs;
use super::counts::stream;
use super::hard_keys::Keys;
use super::indexer::Indexer;
use crate::kernels::divided;
use crate::split_rows::{RECOVERY_INPUTS, SHAPE};
use cluster_topk::requirement::OutputOrdering::{self, SortedByIndex, StableSorted, Unsorted};
use cluster_topk_abi::plan::ServingBlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode, Variant};

fn of_width(family: Family, width: u32) -> Variant {
    Variant::for_family(family).find(|variant| variant.width == width).expect("the family has that width")
}

/// One row sets the time of a call, so it stands for a batch.
fn of_indexer(cliffs: &mut Cliffs, variant: Variant, [len, k]: [usize; 2], orderings: &[OutputOrdering]) {
    for &ordering in orderings {
        let lengths = [len];
        let call = Indexer { forced: Some(variant), ordering, ..Indexer::of(&lengths, len, k) };
        let name = format!("{variant}, {k} of {len}, {ordering:?}");
        cliffs.count(&name, Keys::NORMAL, |keys| call.work(keys.in_row(len)));
    }
}

fn of_plain_call(cliffs: &mut Cliffs, variant: Variant, mode: ServingMode) {
    let (stream, call) = (&stream(), Call { variant: Some(variant), mode, ..Call::plain(1, 1 << 17, 2048) });
    let name = format!("{variant}, {} of {}, {mode:?}", call.k, call.pitch);
    cliffs.count(&name, Keys::NORMAL, |keys| call.work(stream, keys.in_row(call.pitch)));
}

pub(super) fn no_keys_are_a_cliff_for_a_block() {
    let mut cliffs = Cliffs::of("block", 2.5);
    of_indexer(
        &mut cliffs,
        of_width(Family::Serving(T512), 1),
        [1 << 16, 1024],
        &[StableSorted, SortedByIndex],
    );
    for len in [1 << 15, 1 << 17] {
        of_indexer(&mut cliffs, of_width(Family::Serving(T1024), 1), [len, 2048], &[Unsorted]);
    }
    cliffs.judge();
}

pub(super) fn no_keys_are_a_cliff_for_a_cluster() {
    let (mut cliffs, family) = (Cliffs::of("cluster", 5.0), Family::ServingCluster(T512));
    // Its registers hold the shorter row.
    for len in [1 << 14, 1 << 17] {
        of_indexer(&mut cliffs, of_width(family, 2), [len, 1024], &[StableSorted, SortedByIndex]);
    }
    for mode in [ServingMode::Default, ServingMode::GeneralPath] {
        of_plain_call(&mut cliffs, of_width(family, 16), mode);
    }
    cliffs.judge();
}

/// The row has 32 blocks, so that it shows if it is left to one of them.
pub(super) fn no_keys_are_a_cliff_for_a_divided_launch() {
    let mut cliffs = Cliffs::of("divided launch", 2.8);
    of_indexer(&mut cliffs, divided(Family::Serving(T1024)), [1 << 20, 1024], &[StableSorted, SortedByIndex]);
    cliffs.judge();
}

pub(super) fn no_keys_are_a_cliff_for_a_sampled_cluster() {
    let mut cliffs = Cliffs::of("sampled cluster", 2.0);
    of_plain_call(&mut cliffs, of_width(Family::SampledCluster, 2), ServingMode::Default);
    cliffs.judge();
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
    for (name, key) in RECOVERY_INPUTS {
        let call = Indexer {
            forced: Some(divided(Family::Serving(T512))),
            ..Indexer::of(&[SHAPE.row], SHAPE.row, SHAPE.k)
        };
        let work = call.work(key);
        // A block reads a quarter of the row, at most twice. Only a bound that is too tight defeats that.
        let is_rescued = work.most_read < 4 * SHAPE.row || name == "good keys only in the sample";
        assert!(work.stages.contains("rescue") && is_rescued, "{name}: {work:?}");
    }
}
