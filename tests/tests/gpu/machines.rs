//! Tests unusual machines: two devices, an old driver, a driver without a PTX compiler, a small partition of
//! a GPU, and a GPU that is shared with another kernel.

use super::harness::Tests;
use cluster_topk::cudarc::driver::{CudaContext, CudaStream};
use cluster_topk::env::{BackendOverride, BestAvailable};
use cluster_topk::gpu::PlannerOverride;
use cluster_topk::plan::EnginePlan;
use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, Error, Gpu};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use std::assert_matches;
use std::sync::Arc;
use std::thread;

pub(crate) fn add(tests: &mut Tests) {
    tests.add_on_emulated("machines::two_devices", &[("EMULATED_DEVICES", "2")], two_devices);
    let version =
        |version, capability| [("EMULATED_DRIVER_VERSION", version), ("EMULATED_CAPABILITY", capability)];
    tests.add_on_emulated("machines::driver_without_extended_launches", &version("11070", "80"), || {
        refused(Error::DriverTooOld { found: 11_070, required: 11_080 }, "CUDA 11.8");
    });
    tests.add_on_emulated("machines::driver_without_ptx_8", &version("11080", "90"), || {
        refused(Error::DriverTooOld { found: 11_080, required: 12_000 }, "CUDA 12.0");
    });
    tests.add_on_emulated("machines::oldest_driver", &version("11080", "80"), || {
        select(Gpu::new(0).unwrap(), 100, 3);
    });
    tests.add_on_emulated("machines::no_compiler", &[("EMULATED_JIT_FAILS", ".version")], || {
        refused(Error::Jit { code: "CUDA_ERROR_JIT_COMPILER_NOT_FOUND".into() }, "cannot compile");
    });
    tests.add_on_emulated(
        "machines::compiler_fails_for_one_kernel",
        &[("EMULATED_JIT_FAILS", "network_32(")],
        || {
            let network = Gpu::new(0).unwrap().with_variant(Family::Network);
            on_the_cpu(&Env::new(BestAvailable::with(Ok(network))), "cannot compile");
            select(Gpu::new(0).unwrap(), 1000, 3);
        },
    );
    let settings = [("EMULATED_JIT_FAILS", "warp_32x2(")];
    tests.add_on_emulated("machines::compiler_fails_for_a_neighbour", &settings, || {
        let gpu = Gpu::new(0).unwrap().with_variant(Family::Warp);
        let keys = gpu.stream().clone_htod(&keys(40)).unwrap();
        let mut best = gpu.stream().alloc_zeros::<u32>(1).unwrap();
        let refused = max_keys(&keys, 1, &mut best).run(&Env::gpu(gpu.clone()));
        assert_matches!(refused, Err(Error::Jit { .. }));
        // Another kernel of the same module.
        select(gpu, 100, 3);
    });
    for width in ["1", "2", "4"] {
        let name = format!("machines::clusters_of_at_most_{width}");
        tests.add_on_emulated(&name, &[("EMULATED_CLUSTER_WIDTH", width)], narrow_clusters);
    }
    for capability in ["80", "90"] {
        let free = |free| [("EMULATED_CAPABILITY", capability), ("EMULATED_FREE_MULTIPROCESSORS", free)];
        let name = format!("machines::three_free_multiprocessors_of_sm_{capability}");
        tests.add_on_emulated(&name, &free("3"), three_free_multiprocessors);
        let name = format!("machines::no_cooperative_launch_on_sm_{capability}");
        tests.add_on_emulated(&name, &free("1"), no_cooperative_launch);
    }
}

/// Distinct keys in no order.
fn keys(length: u32) -> Vec<u32> {
    (0..length).map(|i| i.wrapping_mul(2_654_435_761)).collect()
}

fn select(gpu: Gpu, length: u32, k: usize) -> (u32, u32) {
    select_by(BackendOverride::Automatic, gpu, length, k)
}

/// Checks a sorted selection from one segment. Returns the blocks of its launch, and those of a cluster.
fn select_by(backend: BackendOverride, gpu: Gpu, length: u32, k: usize) -> (u32, u32) {
    let (stream, env, mut keys) = (gpu.stream().clone(), Env::gpu(gpu).backend(backend), keys(length));
    let (on_device, mut best) = (stream.clone_htod(&keys).unwrap(), stream.alloc_zeros::<u32>(k).unwrap());
    let request = max_keys(&on_device, k, &mut best);
    let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap().max(1)).unwrap();
    let request = request.workspace(&mut workspace);
    let plan = request.plan(&env).unwrap();
    request.run(&env).unwrap_or_else(|error| panic!("{error}\n{plan}"));
    keys.sort_unstable_by(|a, b| b.cmp(a));
    assert!(stream.clone_dtoh(&best).unwrap() == keys[..k], "{plan}");
    (expect_gpu_plan(&plan).blocks, expect_gpu_plan(&plan).cluster_width)
}

/// The keys of a call on device 0 are dropped while device 1 is current, or none.
fn two_devices() {
    let default = || CudaContext::new(0).unwrap().default_stream();
    let own = |gpu: Gpu| (gpu.stream().clone(), gpu);
    let engines: [&dyn Fn() -> (Arc<CudaStream>, Gpu); 4] = [
        &|| own(Gpu::new(0).unwrap()),
        // SAFETY: null is always a stream.
        &|| own(unsafe { Gpu::on_raw(0, core::ptr::null_mut()) }.unwrap()),
        &|| own(Gpu::on(default()).unwrap()),
        &|| (default(), Gpu::new(0).unwrap()),
    ];
    // It keeps the kernels loaded, whose unloading would wait for them.
    let _first = Gpu::new(0).unwrap();
    for (engine, elsewhere) in engines.into_iter().flat_map(|engine| [(engine, false), (engine, true)]) {
        let (owner, gpu) = engine();
        let (keys, mut best) = (owner.clone_htod(&[3, 9, 4]).unwrap(), owner.alloc_zeros::<i32>(1).unwrap());
        max_keys(&keys, 1, &mut best).run(&Env::gpu(gpu)).unwrap();
        let other = Gpu::new(1).unwrap();
        if elsewhere {
            thread::spawn(move || drop(keys)).join().unwrap();
        } else {
            other.stream().synchronize().unwrap();
            drop(keys);
        }
        assert_eq!(owner.clone_dtoh(&best), Ok(vec![9]));
        select(other, 10, 2);
        let context = Arc::downgrade(owner.context());
        drop((owner, best));
        assert_eq!(context.strong_count(), 0, "the context is leaked");
    }
}

fn on_the_cpu(env: &Env<BestAvailable>, why: &str) {
    let mut best = [0];
    let request = max_keys(&[3, 9, 4], 1, &mut best);
    let plan = request.plan(env).unwrap();
    assert_matches!(plan.engine, EnginePlan::Cpu(_), "{plan}");
    assert!(plan.reason.contains(why), "{plan}");
    request.run(env).unwrap();
    assert_eq!(best, [9]);
}

fn refused(error: Error, why: &str) {
    assert_eq!(Gpu::new(0).err(), Some(error.clone()));
    assert_eq!(Gpu::on(CudaContext::new(0).unwrap().new_stream().unwrap()).err(), Some(error));
    on_the_cpu(&Env::best_available(), why);
}

/// Filtered keys, and chunks in shared memory.
fn narrow_clusters() {
    let most: u32 = std::env::var("EMULATED_CLUSTER_WIDTH").unwrap().parse().unwrap();
    for (length, k) in [(20_000, 8), (300_000, 8), (40_000, 5000)] {
        let width_on = |gpu| select_by(BackendOverride::ForceCluster, gpu, length, k).1;
        let gpu = Gpu::new(0).unwrap();
        let [planned, widest] = [gpu.clone(), gpu.with_variant(PlannerOverride::Width(most))].map(width_on);
        assert!(planned <= most && widest == most, "{planned} and {widest} blocks for {length} keys");
    }
}

fn three_free_multiprocessors() {
    let none = Gpu::new(0).unwrap().with_max_multiprocessors(0);
    assert_matches!(none, Err(Error::OutOfBounds { argument: ArgumentName::Multiprocessors, .. }));
    let gpu = Gpu::new(0).unwrap().with_max_multiprocessors(3).unwrap();
    select(gpu.clone(), 20_000, 8);
    assert_eq!(select_by(BackendOverride::ForceGrid, gpu, 60_000, 5000), (3, 1));
}

fn no_cooperative_launch() {
    let gpu = Gpu::new(0).unwrap().without_cooperative_launches();
    assert_eq!(select_by(BackendOverride::ForceGrid, gpu, 60_000, 5000), (1, 1));
}
