//! Every plain kernel that selects or sorts, once for each width of keys, on few enough keys that the
//! emulated driver runs them in seconds.

use super::device::{Device, SERVED};
use super::harness::{Outcome, Tests};
use super::kernels::{KernelForm, Reached, THROUGH_RING, beyond_the_ring, divided_if_any, reached};
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::kth_largest;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::{Family, TILES};
use cluster_topk_abi::policy::Subwarps;
use cluster_topk_device::KERNELS;
use cluster_topk_tests::generators::{Distribution, keys, rng, short_segments};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{
    Direction, Form, IndexType, Number, Order, Pair, Request, Requirement, Written,
};
use cluster_topk_tests::runner::gpu::GpuRunner;
use half::f16;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    tests.add_skippable("small::every_kernel", every_kernel);
    // The sanitizers run the tests of the group `sanitized` only.
    tests.add_skippable("sanitized::every_kernel", every_kernel);
    tests.add_on_emulated(
        "every_kernel::on_132_multiprocessors",
        &[("EMULATED_MULTIPROCESSORS", "132")],
        || every_kernel(Device::get().unwrap()).unwrap(),
    );
    tests.add("small::many_short_segments", |device| {
        many_short_segments::<i8>(device);
        many_short_segments::<f16>(device);
        many_short_segments::<f32>(device);
    });
}

/// So many segments that short ones share warps. The last warp has one.
fn enough_for_subwarps(device: &Device) -> usize {
    Subwarps::MIN_SEGMENTS_PER_MULTIPROCESSOR as usize * device.multiprocessors() + 1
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

fn every_kernel(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    of::<u8>(device);
    of::<f16>(device);
    of::<f32>(device);
    of::<u64>(device);
    kth_of_a_long_segment(device);
    let launched: BTreeSet<&str> = device.runner.launched().into_iter().map(|(kernel, _)| kernel).collect();
    let missing: Vec<&str> = KERNELS
        .iter()
        .filter(|kernel| kernel.selects_or_sorts)
        // The tests of options run these.
        .filter(|kernel| !kernel.module.contains("_options") && !kernel.entry.ends_with("_by_length"))
        .map(|kernel| kernel.entry)
        .filter(|entry| !launched.contains(entry))
        .collect();
    assert!(missing.is_empty(), "{missing:?} were not launched");
    Ok(())
}

fn of<K: TestKey>(device: &Device) {
    let runner = &device.runner;
    for &family in Family::ALL {
        let forced = runner.with(runner.gpu().clone().with_variant(family));
        for Reached { row, k, .. } in reached::<K>(family, KernelForm::Plain) {
            select::<K>(&forced, (1, row), k, SERVED);
            select::<K>(&forced, (1, row), k, Requirement::DEFAULT);
        }
        for Reached { row, k, .. } in reached::<K>(family, KernelForm::Ascending) {
            let ascending = Requirement::of(Pair::Smaller, Order::SortedByIndex);
            select::<K>(&forced, (1, row), k, ascending);
            if let Some(divided) = divided_if_any(family) {
                // Only a row that no block holds can be split.
                let dividing = forced.with(forced.gpu().clone().with_variant(divided));
                select::<K>(&dividing, (1, 30_000), k, SERVED);
                select::<K>(&dividing, (1, 30_000), k, ascending);
            }
        }
    }
    let capped = |caps| runner.on_clusters(ClusterCaps { max_cluster_width: Some(2), ..caps });
    for (runner, count, k, requirement) in [
        (&capped(ClusterCaps { read_once_max_k: 0, ..ClusterCaps::NONE }), 1, 50, SERVED),
        (&capped(THROUGH_RING), 1, 50, SERVED),
        (&capped(ClusterCaps::NONE), 1, 15_000, SERVED),
        (&runner.on_clusters(ClusterCaps::PORTABLE), 1, 50, SERVED),
        // More items than the selecting kernel sorts, whichever it is, and more than one block does.
        (&runner.on_clusters(ClusterCaps::NONE), 1, 3000, Requirement::DEFAULT),
        (&runner.on_clusters(ClusterCaps::NONE), 3, 3000, Requirement::DEFAULT),
        (&capped(ClusterCaps::NONE), 1, 2100, Requirement::DEFAULT),
        (&capped(ClusterCaps::NONE), 1, 16_500, Requirement::DEFAULT),
    ] {
        select::<K>(runner, (count, beyond_the_ring::<K>()), k, requirement);
    }
}

/// The kernels that find and count k-th keys have two forms, for short segments and for long ones. Other
/// tests run the short ones.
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
        direction: if requirement == SERVED { Direction::Largest } else { Direction::Smallest },
        written: Written::KeysAndIndices(IndexType::U32),
        form: Form::Rows { count, size: Number::plain(len), pitch: None },
        k: Number::plain(k),
        ..Request::single(0)
    };
    run(runner, &request, &keys::<K>(&mut rng(k as u64), Distribution::Boundary, count * len));
}
