//! Builds cases for the column kernel, and checks them against the oracle.

use crate::eligible::run_case_on;
use cluster_topk::{Gpu, NanOrder};
use cluster_topk_tests::generators::{Case, Distribution, keys, pick, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{
    Direction, Filling, Form, Mask, Number, Options, Order, Pair, Request, Requirement,
};
use cluster_topk_tests::runner::gpu::{GpuRunner, Planned};
use rand::RngExt;

pub(super) const PAIRS: [Pair; 5] =
    [Pair::NotGuaranteed, Pair::RunToRun, Pair::GpuToGpu, Pair::Smaller, Pair::Larger];
pub(super) const ORDERS: [Order; 4] =
    [Order::Unsorted, Order::Sorted, Order::StableSorted, Order::SortedByIndex];
pub(super) const DIRECTIONS: [Direction; 2] = [Direction::Largest, Direction::Smallest];

/// Which threads work on one segment. Each value runs different code of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    OneThread,
    SeveralThreads,
    SeveralBlocks,
}

impl Sharing {
    pub(super) const ALL: [Self; 3] = [Self::OneThread, Self::SeveralThreads, Self::SeveralBlocks];

    /// Returns a small shape whose columns are shared in this way [on one SM](on_one_sm), for a `k` of up to 4.
    /// The columns end within a batch of keys, and the last block has idle threads.
    pub(super) const fn shape(self) -> [usize; 3] {
        match self {
            Self::OneThread => [2, 11, 261],
            Self::SeveralThreads => [3, 150, 5],
            Self::SeveralBlocks => [1, 5601, 3],
        }
    }

    /// Returns how a plan describes this kind of sharing.
    const fn worker(self) -> &'static str {
        match self {
            Self::OneThread => "a thread",
            Self::SeveralThreads => "several threads",
            Self::SeveralBlocks => "threads of several blocks",
        }
    }
}

/// Returns an engine that plans for a single SM. Its plans are the same on every GPU, and few keys are enough
/// to fill it.
pub(super) fn on_one_sm(gpu: &Gpu) -> Gpu {
    gpu.clone().with_max_multiprocessors(1).unwrap()
}

/// Returns a case with the library's defaults that selects along the middle axis. The seed chooses the
/// distribution of the keys.
pub(super) fn along_axis<K: TestKey>(seed: u64, [outer, length, inner]: [usize; 3], k: usize) -> Case<K> {
    with_form(seed, Form::Axis { outer, length, inner }, outer * length * inner, k)
}

/// Returns a case with the library's defaults and a key buffer of `elements` elements. The seed chooses the
/// distribution of the keys.
pub(super) fn with_form<K: TestKey>(seed: u64, form: Form, elements: usize, k: usize) -> Case<K> {
    let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
    let keys = keys(&mut rng(seed), distribution, elements);
    Case { request: Request { seed, form, ..Request::single(k) }, keys }
}

/// Returns a bitmask with `rows` rows for segments of `len` keys. In turn, a row allows about half of the keys,
/// about two keys, all keys, and none.
pub(super) fn mask_with_rows(seed: u64, rows: usize, len: usize) -> Mask {
    let (rng, pitch) = (&mut rng(seed), len.div_ceil(32));
    let mut words = vec![0; rows * pitch];
    for (row, words) in (seed..).zip(words.chunks_mut(pitch)) {
        match row % 4 {
            0 => words.fill_with(|| rng.random()),
            1 => {
                [(); 2].map(|()| rng.random_range(0..len)).iter().for_each(|i| words[i / 32] |= 1 << (i % 32))
            }
            2 => words.fill(u32::MAX),
            _ => {}
        }
    }
    Mask { pitch: Some(pitch), row_map: None, words }
}

/// Returns a `k` in device memory for each of `count` segments, which goes through all values up to `max_k`.
pub(super) fn k_per_segment(count: usize, max_k: usize) -> Number {
    let ks = (0..count).map(|segment| (max_k - segment % (max_k + 1)) as i128);
    Number::each(ks.collect(), max_k as i64)
}

/// Gives a case a random contract, and random values for all options that the column kernel supports. A case
/// that has a mask keeps it.
pub(super) fn with_random_options<K: TestKey>(mut case: Case<K>) -> Case<K> {
    let max_len = case.layout().lengths().into_iter().max().unwrap_or(0).max(1);
    let request = &mut case.request;
    let (rng, count, max_k) = (&mut rng(!request.seed), request.form.count(), request.k.upper());
    request.requirement = Requirement::of(pick(rng, &PAIRS), pick(rng, &ORDERS));
    request.direction = pick(rng, &DIRECTIONS);
    request.fill = Filling::random(rng);
    request.output_pitch = pick(rng, &[None, Some(max_k + 3)]);
    if rng.random_bool(0.3) {
        request.k = k_per_segment(count, max_k);
    }
    let mask = rng.random_bool(0.4).then(|| mask_with_rows(request.seed, count, max_len));
    request.options = Options {
        nans: pick(rng, &NanOrder::ALL),
        by_magnitude: rng.random_bool(0.3),
        mask: request.options.mask.take().or(mask),
        ..Options::NONE
    };
    case
}

/// Checks a case, and asserts that it ran on the smallest column kernel that holds its items.
#[track_caller]
pub(super) fn check<K: TestKey>(runner: GpuRunner, case: &Case<K>) -> Planned {
    let planned = run_case_on(runner, case);
    let Request { form, k, .. } = &case.request;
    let max_len = match form {
        Form::Axis { length, .. } => *length,
        Form::Rows { size, .. } => size.upper(),
        _ => usize::MAX,
    };
    let expected = format!("columns_{}_k{}", K::BITS, k.upper().min(max_len).next_power_of_two());
    assert_eq!(planned.kernel, expected, "{:?}", case.request);
    planned
}

/// Checks a case [on one SM](on_one_sm), and asserts how its segments were shared.
#[track_caller]
pub(super) fn check_shared<K: TestKey>(runner: &GpuRunner, sharing: Sharing, case: &Case<K>) {
    let planned = check(runner.with(on_one_sm(runner.gpu())), case);
    assert_eq!(planned.worker, sharing.worker(), "{:?}", case.request);
    assert_eq!(planned.workspace_bytes > 0, sharing == Sharing::SeveralBlocks, "{:?}", case.request);
}
