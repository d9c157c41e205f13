//! Tests the two options that the grid kernel applies itself: selection by magnitude, and writing the k-th
//! key.

use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::plain;
use super::partition::grid;
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, TieBreak};
use cluster_topk::{Gpu, NanOrder, kth_largest};
use cluster_topk_abi::plan::{Family, Variant};
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::generators::{Shape, deferred_sizes, normal};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::Filling;
use cluster_topk_tests::request::{Form, Options, Order, Request, Requirement};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::{bf16, f16};
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::grid_options_of_floats", |device| with_items::<f32>(device.runner.gpu(), 0..7));
    tests
        .add("small::grid_options_of_every_key", |device| {
            let gpu = device.runner.gpu();
            with_items::<f32>(gpu, 7..21);
            with_items::<bf16>(gpu, 21..35);
            with_items::<f16>(gpu, 35..42);
            with_items::<i16>(gpu, 42..49);
            with_items::<i32>(gpu, 49..56);
        })
        .long();
    tests.add("small::grid_options_of_unequal_rows", |device| of_unequal_rows(device.runner.gpu()));
    tests.add("small::grid_options_without_items", |device| the_kth_key_alone(device.runner.gpu()));
}

/// Checks one call per seed that writes items and uses these options. Seeds 0 to 6 force the filter for a
/// small `k` and the partition for a large `k`. The next seven seeds do the reverse, and so on.
pub(crate) fn with_items<K: TestKey>(gpu: &Gpu, seeds: Range<u64>) {
    for seed in seeds {
        let nth = seed as usize;
        let blocks = [2, 1, 2, 3, 2][nth % 5];
        let row = 17_001 * blocks + nth;
        let k = [row / 2, 50, 2000, row, 1, row / 5, 5000][nth % 7];
        let mut case = plain::<K>(seed, Shape { segments: 1, row, k });
        let order = if k <= 2000 && nth % 4 < 3 { Order::StableSorted } else { Order::Unsorted };
        let pairs = PAIRS[nth % PAIRS.len()];
        case.request.requirement = Requirement::of(pairs, order);
        case.request.options = Options {
            by_magnitude: nth % 3 < 2,
            writes_kth_keys: nth % 3 != 1,
            nans: NanOrder::ALL[nth / 2 % 4],
            ..Options::NONE
        };
        let variant =
            Variant::for_family(Family::SampledCooperative).nth((nth / 7 + usize::from(k > 2000)) % 2);
        let kernel = run_case(&grid(gpu, blocks as u32).with_variant(variant.unwrap()), &case);
        assert!(kernel.starts_with("sampled_cooperative_options"), "{kernel}");
    }
}

/// An empty row, one with fewer keys than its `k`, and a full one, each with two blocks.
fn of_unequal_rows(gpu: &Gpu) {
    const ROW: usize = 17_001;
    for (seed, variant) in (0..).zip(Variant::for_family(Family::SampledCooperative)) {
        let mut case = plain::<f32>(seed, Shape { segments: 3, row: ROW, k: 900 });
        case.request = Request {
            requirement: Requirement::of(PAIRS[seed as usize], Order::Unsorted),
            form: Form::Rows { count: 3, size: deferred_sizes(&[0, 699, ROW], ROW), pitch: None },
            k: deferred_sizes(&[5, 700, 800], 900),
            fill: Filling::Named,
            options: Options { by_magnitude: true, writes_kth_keys: true, ..Options::NONE },
            ..case.request
        };
        let kernel = run_case(&grid(gpu, 6).with_variant(variant), &case);
        assert!(kernel.starts_with("sampled_cooperative_options"), "{kernel}");
    }
}

/// Keys that tie by magnitude differ in their signs. The k-th key is the first of those that are selected.
fn the_kth_key_alone(gpu: &Gpu) {
    const LEN: usize = 70_001;
    // No block has room for its ones, so some of these count as better than the candidates.
    let mostly_ones = |normal: f32| if normal.abs() < 2.0 { normal.signum() } else { normal };
    let kinds: [(&dyn Fn(f32) -> f32, usize); 3] =
        [(&mostly_ones, LEN / 2), (&|normal| (8.0 * normal).round(), 700), (&|normal| normal, LEN / 2)];
    let (gpu, stream) = (grid(gpu, 2), gpu.stream());
    for (seed, (key, k)) in (0..).zip(kinds) {
        for tie_break in [TieBreak::PreferSmallerIndex, TieBreak::PreferLargerIndex] {
            let mut keys = Vec::from_iter(normal(seed, LEN).into_iter().map(key));
            let mut best = Vec::from_iter(0..LEN);
            if tie_break == TieBreak::PreferLargerIndex {
                best.reverse();
            }
            best.sort_by(|&one, &other| keys[other].abs().total_cmp(&keys[one].abs()));
            let kth = keys[best[k - 1]].abs();
            let better = best.partition_point(|&index| keys[index].abs() > kth);
            // Only the right one is negative.
            best[better..k].iter().for_each(|&index| keys[index] = kth);
            keys[*best[better..k].iter().min().unwrap()] = -kth;

            let on_device = stream.clone_htod(&keys).unwrap();
            let (mut found, mut count) =
                (stream.alloc_zeros::<f32>(1).unwrap(), stream.alloc_zeros::<u32>(1).unwrap());
            let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
            let env =
                Env::gpu(gpu.clone()).require_contract(Contract { tie_break, ..Contract::DEFAULT }).unwrap();
            let request = kth_largest(&on_device, k, &mut found)
                .by_magnitude()
                .better_counts(&mut count)
                .workspace(&mut workspace);
            let plan = request.plan(&env).unwrap();
            assert!(expect_gpu_plan(&plan).further_kernels.is_empty(), "{plan}");
            request.run(&env).unwrap();
            let found = (stream.clone_dtoh(&found).unwrap()[0], stream.clone_dtoh(&count).unwrap()[0]);
            assert_eq!(found, (-kth, better as u32), "{seed}, {tie_break:?}");
        }
    }
}
