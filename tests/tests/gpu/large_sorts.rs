//! Tests the kernels that sort many items, on inputs that are small enough for the emulated driver.

use super::device::Device;
use super::harness::Tests;
use super::kernels::forcing;
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::generators::{Distribution, deferred_sizes, keys, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::Filling;
use cluster_topk_tests::request::{Form, IndexType, Int, Number, Order, Pair, Request, Requirement, Written};
use cluster_topk_tests::runner::gpu::{GpuRunner, expect_gpu_plan};
use half::bf16;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::a_block_selects_by_sorting", |device| {
        whole_segments::<f32>(device, 0);
        whole_segments::<bf16>(device, 1);
        whole_segments::<u8>(device, 2);
        whole_segments::<i64>(device, 3);
    });
    tests.add("small::more_items_than_a_block_sorts", |device| {
        let on = |multiprocessors| {
            device
                .runner
                .gpu()
                .clone()
                .with_max_multiprocessors(multiprocessors)
                .unwrap()
                .with_variant(Family::SampledCooperative)
        };
        beyond_a_block(&on(3), &keys::<f32>(&mut rng(0), Distribution::Boundary, 18_000), 17_000);
        beyond_a_block(&on(5), &keys::<bf16>(&mut rng(2), Distribution::Boundary, 17_500), 17_000);
        beyond_a_block(&on(1), &keys::<i64>(&mut rng(1), Distribution::Runs, 9000), 8500);
    });
    tests.add("small::sorts_in_two_launches", in_two_launches).long();
    tests.add("small::sorts_whose_sample_misleads", |device| {
        let gpu = device.runner.gpu().clone().with_max_multiprocessors(1).unwrap();
        for gpu in [Family::ClusterRadix, Family::SampledCooperative]
            .map(|family| forcing(&gpu, family))
            .iter()
            .flatten()
        {
            beyond_a_block(gpu, &middle_keys_in_the_sample(gpu), MISLED);
        }
    });
}

/// Each distribution and each tie-break, for lengths that fill the last warp or do not.
fn whole_segments<K: TestKey>(device: &Device, first_seed: u64) {
    let runner = device.runner.with(device.runner.gpu().clone().with_variant(Family::Sort));
    for (seed, distribution) in (first_seed..).zip(Distribution::ALL) {
        let shapes = [(257, 129), (1024, 1024), (700, 699), (1100, 200), (1, 1), (33, 2), (900, 1)];
        let (len, k) = shapes[seed as usize % shapes.len()];
        let orders = [Order::Sorted, Order::StableSorted, Order::Unsorted, Order::StableSorted];
        let order = orders[seed as usize % orders.len()];
        let request = Request {
            seed,
            requirement: Requirement::of(PAIRS[seed as usize % 5], order),
            form: Form::Rows { count: 2, size: Number::plain(len), pitch: None },
            written: Written::ALL[seed as usize % Written::ALL.len()],
            ..Request::single(k)
        };
        run(&runner, &request, &keys::<K>(&mut rng(seed), distribution, 2 * len));
    }
}

/// Two of three segments get two blocks each, and the last one then gets all four.
fn in_two_launches(device: &Device) {
    const LEN: usize = 66_000;
    let gpu = device.runner.gpu().clone().with_max_multiprocessors(4).unwrap();
    let runner = device.runner.with(gpu.with_variant(Family::SampledCooperative));
    let lengths = [300, 7, LEN - 1];
    let padded = Form::Rows { count: 3, size: deferred_sizes(&lengths, LEN), pitch: None };
    let offsets = vec![0, 300, 307, 306 + LEN as i128];
    let ragged = Form::Ragged { offsets, int: Int::I64, max_length: Some(LEN as i64) };
    let (narrow, wide) = (Written::KeysAndIndices(IndexType::U32), Written::Indices(IndexType::I64));
    for (nth, written) in [Written::Pairs(3), narrow, wide].into_iter().enumerate() {
        let form = [&padded, &ragged][nth % 2].clone();
        let mut request =
            Request { requirement: Requirement::DEFAULT, form, written, ..Request::single(LEN - 5) };
        if nth == 2 {
            request.k = deferred_sizes(&[200, 5, LEN - 900], LEN - 5);
            request.row_starts = Some(vec![9, 100, 1]);
            request.fill = Filling::Named;
        }
        run(&runner, &request, &keys::<f32>(&mut rng(nth as u64), Distribution::Runs, 3 * LEN));
    }

    let (stream, env) = (device.stream(), Env::gpu(runner.gpu().clone()));
    let [keys, mut best] = [(); 2].map(|()| stream.alloc_zeros::<f32>(3 * LEN).unwrap());
    let plan = max_keys(Segments::rows(&keys, 3, LEN), LEN - 5, &mut best).plan(&env).unwrap();
    assert_eq!(expect_gpu_plan(&plan).further_kernels, ["sort_grid_32"], "{plan}");
}

/// Compares the stable order of the `k` largest keys with that of the standard library.
fn beyond_a_block<K: TestKey + cluster_topk::cudarc::driver::DeviceRepr>(gpu: &Gpu, keys: &[K], k: usize) {
    let mut expected = Vec::from_iter(0..keys.len() as u32);
    expected.sort_by(|&one, &other| keys[other as usize].key_cmp(keys[one as usize]));

    let env = Env::gpu(gpu.clone()).require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let stream = gpu.stream();
    let keys = stream.clone_htod(keys).expect("the GPU has room");
    let mut best = stream.alloc_zeros::<u32>(k).expect("the GPU has room");
    let bytes = max_indices(&keys, k, &mut best).workspace_bytes(&env).expect("it is served");
    let mut workspace = stream.alloc_zeros::<u8>(bytes).expect("the GPU has room");
    let request = max_indices(&keys, k, &mut best).workspace(&mut workspace);
    let plan = request.plan(&env).expect("it is served");
    assert!(expect_gpu_plan(&plan).order.as_ref().is_some_and(|order| !order.in_shared_memory), "{plan}");
    request.run(&env).expect("it is served");
    assert!(stream.clone_dtoh(&best).expect("the GPU failed") == expected[..k], "{plan}");
}

/// More than twice as many items as a block holds of wide keys.
const MISLED: usize = 18_000;

/// Keys whose sample has only the middle ones, so that the first and the last bucket are both too large for a
/// block. All keys are selected, and the sort samples them in the order in which the selecting kernel hands
/// them over. Cluster radix keeps their order. That of the grid repeats only on the emulated driver.
fn middle_keys_in_the_sample(gpu: &Gpu) -> Vec<i64> {
    let far = |index: usize| (index as i64 + 1_000_000) * if index.is_multiple_of(2) { 1 } else { -1 };
    let mut keys = Vec::from_iter((0..MISLED).map(far));
    let unsorted = Requirement::of(Pair::Smaller, Order::Unsorted);
    let request = Request { requirement: unsorted, ..Request::single(MISLED) };
    let handed_over = run(&GpuRunner::on(gpu.clone()).aligned(), &request, &keys).selected.remove(0);
    // The sample's size depends on the GPU's shared memory.
    for count in [5 << 5, 5 << 6] {
        let stride = MISLED / count;
        for nth in 0..count {
            let within = (u64::from((nth as u32).wrapping_mul(0x9e37_79b9)) * stride as u64) >> 32;
            keys[handed_over[nth * stride + within as usize]] = nth as i64;
        }
    }
    keys
}
