//! Tests sorted output for long segments, where one kernel selects into a workspace and another sorts the
//! items.

use super::contracts::{all, rows};
use super::device::Device;
use super::harness::{Outcome, Tests};
use super::limits::STREAMED;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::plan::EnginePlan;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::policy::MAX_FUSED_SORT_ITEMS;
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::each_key_type;
use cluster_topk_tests::generators::{Distribution, keys, normal, pick, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::Filling;
use cluster_topk_tests::request::{Form, Number, Order, Request, Requirement, Written};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use std::assert_matches;

/// Items that a block of an H200 holds if keys have up to 32 bits. Of wider ones it holds half as many.
const CAPACITY: usize = 16_384;

pub(crate) fn add(tests: &mut Tests) {
    tests
        .add("order::few_items_of_long_segments", |device| {
            for (seed, k) in (0..).zip([1, 2, 64, 1000, 2048]) {
                rows::<f32>(device, seed, 16_385, k, 5, Distribution::Bits, all());
                rows::<u64>(device, seed, 40_000, k, 2, Distribution::Boundary, all());
                rows::<half::bf16>(device, seed + 1, 131_072, k, 2, Distribution::Clustered, all());
            }
        })
        .rehearsed();
    tests
        .add("order::around_what_shared_memory_holds", |device| {
            for (seed, k) in
                (0..).zip([4096, 4097, CAPACITY / 2, CAPACITY / 2 + 1, CAPACITY - 1, CAPACITY, CAPACITY + 1])
            {
                rows::<f32>(device, seed, 20_000, k, 3, Distribution::Bits, all());
                rows::<f64>(device, seed, 20_000, k, 3, Distribution::LastBits, all());
                rows::<u8>(device, seed, 20_000, k, 3, Distribution::Bits, all());
            }
        })
        .rehearsed();
    tests
        .add("order::many_items_of_long_segments", |device| {
            for (seed, k) in (0..).zip([10_000, 100_000, 131_071, 131_072]) {
                rows::<f32>(device, seed, 131_072, k, 2, Distribution::Bits, all());
                rows::<i64>(device, seed, 131_072, k, 2, Distribution::Outliers, all());
                rows::<u16>(device, seed, 131_072, k, 2, Distribution::Bits, all());
            }
            rows::<u32>(device, 9, 3_000_000, 1_000_000, 1, Distribution::Bits, all());
        })
        .rehearsed()
        .lengthy();
    tests
        .add("order::ties_of_every_type", |device| {
            macro_rules! tied {
                ($name:ident, $t:ty) => {
                    for (seed, distribution) in (0..).zip(Distribution::TIES) {
                        let k = [64, 2048, 5000, 20_000][seed as usize % 4];
                        rows::<$t>(device, seed, 30_000, k, 2, distribution, all());
                    }
                };
            }
            each_key_type!(tied);
        })
        .rehearsed()
        .lengthy();
    tests.add_skippable("order::a_k_of_each_segment", ks_of_segments).rehearsed();
    tests.add("order::normal_keys_of_many_segments", many_segments).rehearsed();
    tests
        .add("sanitized::sorted_long_segments", |device| {
            rows::<f32>(device, 3, 20_000, 64, 2, Distribution::Boundary, all());
            rows::<f32>(device, 4, 20_000, 6000, 2, Distribution::Bits, all());
        })
        .long();
    tests
        .add_skippable("sanitized::sorted_through_stages", |device| through_stages::<f32>(device, 20_000))
        .long();
    tests
        .add_skippable("order::through_stages", |device| {
            through_stages::<f32>(device, 300_000)?;
            through_stages::<u64>(device, 100_001)?;
            through_stages::<half::bf16>(device, 500_007)?;
            through_stages::<i8>(device, 1_000_000)
        })
        .rehearsed();
    tests.add_skippable("order::what_a_plan_says", plans);
    tests.add("order::host_buffers", |_| host_buffers()).long();
}

/// Rows of more chunks than stages, which all pass through these, of few and many items, sorted by the
/// cluster and by the order kernel.
fn through_stages<K: TestKey>(device: &'static Device, length: usize) -> Outcome {
    device.has_clusters()?;
    let narrow = ClusterCaps { max_cluster_width: Some(2), max_resident_chunks: Some(1), ..STREAMED };
    let runner = device.runner.on_clusters(narrow);
    for (seed, k) in (0..).zip([2, 100, 2048, length / 4]) {
        let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
        let keys: Vec<K> = keys(&mut rng(seed), distribution, 2 * length);
        for order in [Order::Sorted, Order::StableSorted] {
            let request = Request {
                seed,
                requirement: Requirement::of(PAIRS[seed as usize % 5], order),
                form: Form::Rows { count: 2, size: Number::plain(length), pitch: None },
                ..Request::single(k)
            };
            run(&runner, &request, &keys);
        }
    }
    Ok(())
}

/// Rows that give few and many items in one call, filled or not, by wide clusters and by narrow ones.
fn ks_of_segments(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    fn of<K: TestKey>(device: &Device) {
        let narrow =
            ClusterCaps { max_cluster_width: Some(2), max_resident_chunks: Some(1), ..ClusterCaps::NONE };
        let runners = [device.runner.on_clusters(ClusterCaps::NONE), device.runner.on_clusters(narrow)];
        for seed in 0..10 {
            let rng = &mut rng(seed);
            let (count, length) = (12, 17_000);
            let choices =
                [0, 1, 31, 64, 2048, CAPACITY as i128, CAPACITY as i128 + 1, 16_999, 17_000, 17_005];
            let ks = (0..count).map(|_| pick(rng, &choices)).collect();
            let distribution = Distribution::random(rng);
            let keys: Vec<K> = keys(rng, distribution, count * length);
            let order = if seed % 2 == 0 { Order::StableSorted } else { Order::Sorted };
            let request = Request {
                seed,
                requirement: Requirement::of(PAIRS[seed as usize % 5], order),
                form: Form::Rows { count, size: Number::plain(length), pitch: None },
                k: Number::each(ks, 17_010),
                written: pick(rng, &[Written::Keys, Written::Pairs(12), Written::Pairs(3)]),
                fill: Filling::ALL[seed as usize % 3],
                ..Request::single(0)
            };
            run(&runners[seed as usize / 2 % 2], &request, &keys);
        }
    }
    of::<f32>(device);
    of::<u64>(device);
    of::<half::f16>(device);
    of::<i8>(device);
    Ok(())
}

/// More segments than the device has room for at once, of the distribution that calls have.
fn many_segments(device: &'static Device) {
    let (count, length) = (700, 17_000);
    let keys = normal(5, count * length);
    for (seed, k) in (0..).zip([10, 300, 2048]) {
        let request = Request {
            seed,
            requirement: Requirement::DEFAULT,
            form: Form::Rows { count, size: Number::plain(length), pitch: None },
            ..Request::single(k)
        };
        run(&device.runner, &request, &keys);
    }
}

fn plans(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    let env = Env::gpu(device.runner.gpu().clone().with_variant(Family::ClusterRadix));
    let stream = device.stream();
    let keys = stream.alloc_zeros::<i32>(3 * 50_000).expect("the GPU has room");
    let mut out = stream.alloc_zeros::<i32>(3 * 50_000).expect("the GPU has room");
    let mut order = |length: usize, k: usize| {
        let request = max_keys(Segments::rows(&keys, 3, length), k, &mut out);
        let plan = request.plan(&env).expect("it is served");
        println!("{plan}");
        let gpu = expect_gpu_plan(&plan);
        let bytes = request.workspace_bytes(&env).expect("it is served") as u64;
        assert_eq!(gpu.order.as_ref().map_or(0, |order| order.workspace_bytes), bytes);
        gpu.order.clone()
    };
    let k = MAX_FUSED_SORT_ITEMS as usize + 64;
    let few = order(50_000, k).expect("the cluster kernel does not sort so many");
    assert_eq!((few.kernel, few.blocks), ("sort_block_32", 3));
    assert!(few.in_shared_memory);
    assert!(few.workspace_bytes as usize >= 3 * 4 * k);
    let many = order(50_000, 50_000).expect("more than shared memory holds");
    assert!(!many.in_shared_memory);
    // Several blocks sort a segment, and meet behind the items.
    assert!(many.blocks_per_segment > 1, "{many:?}");
    assert!((0..100_000).contains(&(many.workspace_bytes - 3 * 16 * 50_000)), "{many:?}");
    // The cluster kernel sorts few items itself, and one item is in order anyway.
    assert_eq!(order(16_384, 64), None);
    assert_eq!(order(50_000, 1), None);
    // Without items there is nothing to sort.
    let mut kth = stream.alloc_zeros::<i32>(3).expect("the GPU has room");
    let plan = kth_largest(Segments::rows(&keys, 3, 50_000), 50_000, &mut kth).plan(&env);
    assert_eq!(expect_gpu_plan(&plan.expect("it is served")).order, None);
    Ok(())
}

/// Buffers in host memory: the library brings the workspace itself.
fn host_buffers() {
    let keys = normal(11, 2 * 60_000);
    let env = Env::best_available();
    for k in [50, 9000] {
        let (mut found, mut wanted) = (vec![0u32; 2 * k], vec![0u32; 2 * k]);
        let request = max_indices(Segments::rows(&keys, 2, 60_000), k, &mut found);
        assert_eq!(request.workspace_bytes(&env), Ok(0));
        let plan = request.plan(&env).expect("it is served");
        assert_matches!(plan.engine, EnginePlan::Gpu(_), "{plan}");
        request.run(&env).expect("it is served");
        max_indices(Segments::rows(&keys, 2, 60_000), k, &mut wanted).run(&Env::cpu()).expect("it is served");
        assert!(found == wanted, "k = {k}");
    }
}
