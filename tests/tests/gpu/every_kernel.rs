//! Every plain kernel that selects or sorts, once for each width of keys, on few enough keys that the emulated driver runs them in seconds. Without a GPU
//! this is the test of the PTX that the library ships: the other tests of device code run it compiled for the CPU.

use super::device::{Device, SERVED};
use super::harness::{Outcome, Tests};
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk::kth_largest;
use cluster_topk::prelude::*;
use cluster_topk_abi::by_row;
use cluster_topk_abi::policy::SubwarpTile;
use cluster_topk_device::KERNELS;
use cluster_topk_tests::generators::{Distribution, keys, rng, short_segments};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Form, IndexType, Int, Number, Request, Requirement, Written};
use cluster_topk_tests::runner::gpu::GpuRunner;
use half::f16;
use std::collections::BTreeSet;

/// How the names of the kernels that select or sort begin.
const FAMILIES: [&str; 8] = ["subwarp", "warp", "block", "held", "delegates", "sampled", "radix", "sort"];

pub(crate) fn add(tests: &mut Tests) {
    tests.add_skippable("few::every_kernel", every_kernel);
    // The sanitizers run the tests of the module `quick` only.
    tests.add_skippable("quick::every_family_of_kernels", every_kernel);
    tests.add("few::many_short_segments", |device| {
        many_short_segments::<i8>(device);
        many_short_segments::<f16>(device);
        many_short_segments::<f32>(device);
    });
}

/// So many segments that short ones share warps. The last warp has one.
fn enough_for_subwarps(device: &Device) -> usize {
    SubwarpTile::MIN_SEGMENTS_PER_MULTIPROCESSOR as usize * device.multiprocessors() + 1
}

/// The kernels of subwarps with aligned and other keys, and with random contracts and outputs.
fn many_short_segments<K: TestKey>(device: &Device) {
    for tile in SubwarpTile::ALL {
        for seed in (u64::from(tile.capacity * K::BITS)..).take(20) {
            let case = short_segments::<K>(seed, enough_for_subwarps(device), tile.capacity as usize, 8);
            run(&device.runner, &case.request, &case.keys);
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
    // The first segment of each call is so long that it takes the planned kernel.
    let launched: BTreeSet<&str> = device
        .runner
        .launched()
        .into_iter()
        .map(|(kernel, _)| kernel.trim_end_matches(by_row::SUFFIX))
        .collect();
    let is_one = |entry: &str| FAMILIES.iter().any(|family| entry.starts_with(&format!("{family}_")));
    let missing: Vec<&str> = KERNELS
        .iter()
        .filter(|kernel| !kernel.has_options)
        .map(|kernel| kernel.entry)
        .filter(|entry| is_one(entry) && !launched.contains(entry))
        .collect();
    assert!(missing.is_empty(), "{missing:?} were not launched");
    Ok(())
}

fn of<K: TestKey>(device: &Device) {
    let runner = &device.runner;
    let multiprocessors = device.multiprocessors();
    // The baseline, by the longest segment that there could be. Few segments get more threads each: as long as all blocks run at once, which is
    // at most four on a multiprocessor.
    for tile in [64, 128, 256, 512, 1024, 2048, 4096, 8192, 16_384] {
        select::<K>(runner, (4 * multiprocessors + 1, tile), tile / 9, SERVED);
        if tile >= 2048 {
            select::<K>(runner, (1, tile), 40, Requirement::DEFAULT);
        }
    }
    for tile in SubwarpTile::ALL {
        select::<K>(runner, (enough_for_subwarps(device), tile.capacity as usize), 8, Requirement::DEFAULT);
    }
    // More items of a short segment than a warp selects fast.
    for count in [1, 4 * multiprocessors + 1] {
        select::<K>(runner, (count, 1024), 200, SERVED);
    }
    // More segments of one length than blocks run at once, so that each block selects from one after another.
    for (tile, blocks) in [(8192, 4), (16_384, 2)] {
        let (count, size) = (blocks * multiprocessors + 1, Number::plain(tile - 1));
        let request = Request { form: Form::Rows { count, size, pitch: None }, ..Request::single(20) };
        run(runner, &request, &keys::<K>(&mut rng(9), Distribution::Boundary, count * (tile - 1)));
    }
    let capped = |caps| runner.on_clusters(ClusterCaps { max_cluster_width: Some(2), ..caps });
    // A block whose threads hold more keys than those of the narrowest clusters usually do.
    let one_block = runner.on_clusters(ClusterCaps { max_cluster_width: Some(1), ..ClusterCaps::NONE });
    select::<K>(&one_block, (1, if size_of::<K>() == 8 { 10_000 } else { 20_000 }), 50, SERVED);
    // The opposite, in wide clusters.
    select::<K>(&runner.on_clusters(ClusterCaps::NONE), (1, 12_000), 50, SERVED);
    let through_ring =
        ClusterCaps { streaming: Streaming::Always, max_resident_chunks: Some(2), ..ClusterCaps::NONE };
    for (runner, count, k, requirement) in [
        (&runner.on_clusters(ClusterCaps::NONE), 1, 50, SERVED),
        (&capped(ClusterCaps::NONE), 1, 50, SERVED),
        (&capped(ClusterCaps::NONE), multiprocessors + 1, 50, SERVED),
        (&capped(ClusterCaps { read_once_max_k: 0, ..ClusterCaps::NONE }), 1, 50, SERVED),
        (&capped(through_ring), 1, 50, SERVED),
        (&capped(ClusterCaps::NONE), 1, 15_000, SERVED),
        (&runner.on_clusters(ClusterCaps::PORTABLE), 1, 50, SERVED),
        (&runner.on_grid(true), 1, 50, SERVED),
        (&runner.on_grid(false), 1, 50, SERVED),
        (&runner.prefiltering(), 1, 50, SERVED),
        (&runner.on_grid(true), 2 * multiprocessors, 50, SERVED),
        // More items than the selecting kernel sorts, whichever it is, and more than one block does.
        (&runner.on_clusters(ClusterCaps::NONE), 1, 3000, Requirement::DEFAULT),
        (&runner.on_clusters(ClusterCaps::NONE), multiprocessors + 1, 3000, Requirement::DEFAULT),
        (&capped(ClusterCaps::NONE), 1, 2100, Requirement::DEFAULT),
        (&capped(ClusterCaps::NONE), 1, 5000, Requirement::DEFAULT),
    ] {
        // More bytes than the ring holds at once.
        select::<K>(runner, (count, (80_000 / size_of::<K>()).max(20_000)), k, requirement);
    }
}

/// The kernels that find and count k-th keys have two forms, for short segments and for long ones. Other tests run the short ones.
fn kth_of_a_long_segment(device: &Device) {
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

/// Selects from `count` segments. The first is as long as is allowed, the others are short.
fn select<K: TestKey>(
    runner: &GpuRunner,
    (count, longest): (usize, usize),
    k: usize,
    requirement: Requirement,
) {
    let offsets = (0..=count).map(|end| if end == 0 { 0 } else { longest as i128 + 20 * (end as i128 - 1) });
    let offsets: Vec<i128> = offsets.collect();
    let total = offsets[count] as usize;
    let request = Request {
        seed: longest as u64,
        requirement,
        direction: if count == 1 { Direction::Largest } else { Direction::Smallest },
        written: Written::KeysAndIndices(IndexType::U32),
        form: Form::Ragged { offsets, int: Int::I32, max_length: Some(longest as i64) },
        k: Number::plain(k),
        ..Request::single(0)
    };
    run(runner, &request, &keys::<K>(&mut rng(k as u64), Distribution::Boundary, total));
}
