//! Runs every selection and sort kernel, except the forms for options, once per key width. The inputs are small enough for
//! the emulated driver to finish in seconds.

use super::column_kernel::every_list_length;
use super::device::{Device, WEAKEST_REQUIREMENT};
use super::harness::Tests;
use super::kernels::{
    KernelForm, Reached, THROUGH_RING, beyond_the_ring, divided_if_any, forcing, kernels_of, reached,
};
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk::kth_largest;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::{Family, ServingBlockSize, TILES};
use cluster_topk_abi::policy::SubwarpPolicy;
use cluster_topk_tests::generators::{Distribution, keys, rng, short_segments};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{
    Direction, Form, IndexType, Int, Number, Order, Pair, Request, Requirement, Written,
};
use cluster_topk_tests::runner::gpu::GpuRunner;
use half::f16;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::every_kernel", every_kernel);
    // The sanitizers run the tests of the group `sanitized` only.
    tests.add("sanitized::every_kernel", every_kernel).long();
    tests
        .add_on_emulated(
            "every_kernel::on_132_multiprocessors",
            &[("EMULATED_MULTIPROCESSORS", "132")],
            || every_kernel(Device::get().unwrap()),
        )
        .long();
    tests
        .add("small::many_short_segments", |device| {
            many_short_segments::<i8>(device);
            many_short_segments::<f16>(device);
            many_short_segments::<f32>(device);
        })
        .long();
}

/// So many segments that short ones share warps. The last warp has one.
fn enough_for_subwarps(device: &Device) -> usize {
    SubwarpPolicy::MIN_SEGMENTS_PER_SM as usize * device.multiprocessors() + 1
}

/// The kernels of subwarps with aligned and other keys, and with random contracts and outputs.
fn many_short_segments<K: TestKey>(device: &Device) {
    let runner = device.runner.with(device.runner.gpu().clone().with_variant(Family::Subwarp));
    for tile in TILES.iter().filter(|tile| tile.family == Family::Subwarp) {
        for seed in (u64::from(tile.capacity() * K::BITS)..).take(20) {
            let case = short_segments::<K>(seed, enough_for_subwarps(device), tile.capacity() as usize, 8);
            run(&runner, &case.request, &case.keys);
        }
    }
}

fn every_kernel(device: &'static Device) {
    // The shared runner also knows what other tests have launched.
    let runner = &GpuRunner::on(device.runner.gpu().clone());
    of::<u8>(device, runner);
    of::<f16>(device, runner);
    of::<f32>(device, runner);
    of::<u64>(device, runner);
    warps_by_length::<f16>(runner);
    warps_by_length::<f32>(runner);
    kth_of_a_long_segment(device);
    let launched: BTreeSet<&str> = runner.launched().into_iter().map(|(kernel, _)| kernel).collect();
    let missing: Vec<&str> = kernels_of(runner.gpu())
        .filter(|kernel| kernel.selects_or_sorts || kernel.is_columns)
        // The tests of options run these.
        .filter(|kernel| !kernel.module.contains("_options"))
        .map(|kernel| kernel.entry)
        .filter(|entry| !entry.ends_with("_portable") || device.has_portable_clusters().is_ok())
        .filter(|entry| !launched.contains(entry))
        .collect();
    assert!(missing.is_empty(), "{missing:?} were not launched");
}

fn of<K: TestKey>(device: &Device, runner: &GpuRunner) {
    for &family in Family::ALL {
        let Some(forced) = forcing(runner.gpu(), family).map(|gpu| runner.with(gpu)) else { continue };
        for Reached { row, k, .. } in reached::<K>(family, KernelForm::Plain) {
            select::<K>(&forced, (1, row), k, WEAKEST_REQUIREMENT);
            select::<K>(&forced, (1, row), k, Requirement::DEFAULT);
        }
        for Reached { row, k, .. } in reached::<K>(family, KernelForm::Ascending) {
            let ascending = Requirement::of(Pair::Smaller, Order::SortedByIndex);
            select::<K>(&forced, (1, row), k, ascending);
            if let Some(divided) = divided_if_any(family) {
                // Only a row that no block holds can be split.
                let dividing = forced.with(forced.gpu().clone().with_variant(divided));
                select::<K>(&dividing, (1, 30_000), k, WEAKEST_REQUIREMENT);
                select::<K>(&dividing, (1, 30_000), k, ascending);
            }
        }
    }
    every_list_length::<K>(runner);
    let row = beyond_the_ring::<K>();
    let radix = |caps| runner.on_clusters(caps).with_variant(Family::ClusterRadix);
    let narrow = |caps| radix(ClusterCaps { max_cluster_width: Some(2), ..caps });
    let selecting = if device.has_clusters().is_ok() {
        let resident = ClusterCaps { streaming: Streaming::Never, ..ClusterCaps::NONE };
        select::<K>(&narrow(resident), (1, row), 50, WEAKEST_REQUIREMENT);
        select::<K>(&narrow(THROUGH_RING), (1, row), 50, WEAKEST_REQUIREMENT);
        select::<K>(&narrow(ClusterCaps::NONE), (1, row), 15_000, WEAKEST_REQUIREMENT);
        if device.has_portable_clusters().is_ok() {
            select::<K>(&radix(ClusterCaps::PORTABLE), (1, row), 50, WEAKEST_REQUIREMENT);
        }
        narrow(ClusterCaps::NONE)
    } else {
        runner.with_variant(Family::SampledCooperative)
    };
    // More items than the selecting kernel sorts, and in the end more than one block does.
    for (count, k) in [(1, 2100), (1, 3000), (3, 3000), (1, 5000), (1, 16_500)] {
        select::<K>(&selecting, (count, row), k, Requirement::DEFAULT);
    }
    // The blocks of a small grid have large shares.
    let two_blocks = selecting.gpu().clone().with_max_cooperative_multiprocessors(2);
    select::<K>(&selecting.with(two_blocks), (1, row), 16_500, Requirement::DEFAULT);
}

/// Warps go before the serving kernel if each multiprocessor has many segments, and most of them are short.
fn warps_by_length<K: TestKey>(runner: &GpuRunner) {
    let gpu = runner.gpu().clone().with_max_multiprocessors(1).unwrap();
    let runner = runner.with(gpu.with_variant(Family::Serving(ServingBlockSize::T256)));
    let mut offsets = vec![0];
    for (nth, len) in [0, 1, 30, 64, 65, 200, 256, 257, 700, 1024, 1025].into_iter().enumerate() {
        offsets.push(offsets[nth] + len);
    }
    let keys = keys::<K>(&mut rng(0), Distribution::Boundary, offsets[offsets.len() - 1] as usize);
    let form = Form::Ragged { offsets, int: Int::U32, max_length: None };
    for requirement in [WEAKEST_REQUIREMENT, Requirement::DEFAULT] {
        run(&runner, &Request { requirement, form: form.clone(), ..Request::single(40) }, &keys);
    }
}

/// Tests the long-segment form of the kernels that find the k-th key and count the better keys and ties.
/// Other tests cover their short-segment form.
pub(crate) fn kth_of_a_long_segment(device: &Device) {
    let keys: Vec<u32> = (0..5000u32).map(|i| i.wrapping_mul(0x9E37_79B9) >> 22).collect();
    let (mut kth, mut better, mut ties) = ([0], [0], [0]);
    let request = kth_largest(&keys, 70, &mut kth).better_counts(&mut better).tie_counts(&mut ties);
    request.run(&Env::cpu()).expect("it is in order");

    let stream = device.stream();
    let keys_in = stream.clone_htod(&keys).expect("the GPU has room");
    let [mut kth_out, mut better_out, mut ties_out] =
        [(); 3].map(|()| stream.alloc_zeros::<u32>(1).expect("the GPU has room"));
    let request =
        kth_largest(&keys_in, 70, &mut kth_out).better_counts(&mut better_out).tie_counts(&mut ties_out);
    let env = Env::gpu(device.runner.gpu().clone());
    let bytes = request.workspace_bytes(&env).expect("it is served");
    let mut workspace = stream.alloc_zeros::<u8>(bytes.max(1)).expect("the GPU has room");
    request.workspace(&mut workspace).run(&env).expect("it is in order");
    let read = |buffer| stream.clone_dtoh(buffer).expect("the GPU works");
    assert_eq!([read(&kth_out), read(&better_out), read(&ties_out)], [kth, better, ties].map(Vec::from));
}

/// Selects from `count` rows of `len` keys.
fn select<K: TestKey>(runner: &GpuRunner, (count, len): (usize, usize), k: usize, requirement: Requirement) {
    let request = Request {
        seed: len as u64,
        requirement,
        direction: if requirement == WEAKEST_REQUIREMENT { Direction::Largest } else { Direction::Smallest },
        written: Written::KeysAndIndices(IndexType::U32),
        form: Form::Rows { count, size: Number::plain(len), pitch: None },
        k: Number::plain(k),
        ..Request::single(0)
    };
    run(runner, &request, &keys::<K>(&mut rng(k as u64), Distribution::Boundary, count * len));
}
