//! The grid kernel whose blocks prefilter their keys: every distribution and contract, and the fallback.

use super::device::Device;
use super::harness::Tests;
use cluster_topk_abi::policy::{Prefilter, SegmentLines};
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Form, Number, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::gpu::GpuRunner;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("prefilter::every_distribution", |device| {
        for (rows, len) in [(1, 3_000_001), (5, 700_003)] {
            every_distribution::<i8>(device, rows, len);
            every_distribution::<half::bf16>(device, rows, len);
            every_distribution::<f32>(device, rows, len);
            every_distribution::<f64>(device, rows, len);
        }
    });
    tests.add("small::prefilter_falls_back", falls_back);
    // The sanitizers run the tests of the group `sanitized` only.
    tests.add("sanitized::prefilter_falls_back", falls_back);
}

/// Runs a request on the grid backend, and checks that this kernel has served it.
fn by_prefilter<K: TestKey>(device: &Device, request: &Request, keys: &[K]) {
    let runner = GpuRunner::on(device.runner.gpu().clone()).prefiltering();
    run(&runner, request, keys);
    let launched = runner.launched();
    assert!(launched.iter().any(|(kernel, _)| kernel.starts_with("delegates_workspace")), "{launched:?}");
}

fn every_distribution<K: TestKey>(device: &Device, count: usize, len: usize) {
    for (seed, distribution) in (0..).zip(Distribution::ALL) {
        let rng = &mut rng(seed + u64::from(K::BITS));
        let keys = keys::<K>(rng, distribution, count * len);
        for pair in [Pair::NotGuaranteed, Pair::Smaller, Pair::Larger] {
            let request = Request {
                requirement: Requirement::of(pair, pick(rng, &[Order::Unsorted, Order::StableSorted])),
                direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
                form: Form::Rows { count, size: Number::plain(len), pitch: None },
                seed,
                ..Request::single(pick(rng, &[1, 33, 1000, 2048]))
            };
            by_prefilter(device, &request, &keys);
        }
    }
}

/// Rows with two blocks each. In every other row the first block has all of the best keys, in different
/// vectors, so that it sends too few.
fn falls_back(device: &Device) {
    const LEN: usize = 40_000;
    let count = device.multiprocessors() / 2;
    let lines = SegmentLines::rotating(LEN as u32 / 4, 0, 2, Prefilter::LINE);
    let of_first = Vec::from_iter((0..lines.keys).map(|vector| lines.index(vector) as usize));
    let key = |at: usize| {
        let (row, index) = (at / LEN, at % LEN);
        let is_large = index % 4 == 0 && (row % 2 == 1 || of_first.binary_search(&(index / 4)).is_ok());
        (index * 7919 % LEN + if is_large { LEN } else { 0 }) as f32
    };
    let keys: Vec<f32> = (0..count * LEN).map(key).collect();
    let form = Form::Rows { count, size: Number::plain(LEN), pitch: None };
    by_prefilter(device, &Request { form, ..Request::single(500) }, &keys);
}
