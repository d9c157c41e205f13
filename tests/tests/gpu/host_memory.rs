//! Tests GPU calls on host memory, for which `best_available` copies the buffers to the device and back.

use super::device::untracked;
use super::harness::Tests;
use cluster_topk::cudarc::driver::CudaContext;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::env::{BackendOverride, BestAvailable};
use cluster_topk::plan::EnginePlan;
use cluster_topk::prelude::*;
use cluster_topk::{BufferName, Error, Gpu};
use std::assert_matches;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("host_memory::values_end_with_the_last_segment", |_| last_segment());
    tests.add("host_memory::as_on_the_cpu", |_| as_on_the_cpu());
    tests.add("host_memory::a_call_under_capture_is_refused", |_| refused_under_capture());
    tests.add("host_memory::prepare_loads_the_kernels", |_| prepared());
    tests.add("host_memory::workspace_bytes_loads_nothing", |_| workspace());
}

/// An engine in a context of its own, which has loaded no kernel yet.
fn new_engine() -> Gpu {
    let context = CudaContext::new_non_primary(0, 0).expect("a second context can be made");
    Gpu::on(untracked(&context)).expect("the device is there")
}

/// What `call` returns while the engine's stream is being captured, which must leave the capture valid.
#[track_caller]
fn under_capture<T>(gpu: &Gpu, call: impl FnOnce() -> T) -> T {
    let mode = CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL;
    gpu.stream().begin_capture(mode).expect("a capture can begin");
    let given = call();
    let graph = gpu.stream().end_capture(CUgraphInstantiate_flags(0));
    assert!(graph.is_ok(), "the capture was invalidated");
    given
}

/// A graph would keep neither the copies of the buffers nor the caller's memory.
fn refused_under_capture() {
    let gpu = new_engine();
    let env = Env::new(BestAvailable::with(Ok(gpu.clone())));
    let mut best = [0u32; 2];
    let given = under_capture(&gpu, || max_keys(&[3u32, 1, 2], 2, &mut best).run(&env));
    assert_eq!((given, best), (Err(Error::Capturing), [0; 2]));
}

/// A capture cannot load kernels, so that it shows whether they are loaded.
fn prepared() {
    let gpu = new_engine();
    let env = Env::new(BestAvailable::with(Ok(gpu.clone())));
    let keys = gpu.stream().clone_htod(&[3u32, 1, 2]).expect("the GPU has room");
    let mut best = gpu.stream().alloc_zeros::<u32>(2).expect("the GPU has room");
    max_keys(&[3u32, 1, 2], 2, &mut [0; 2]).prepare(&env).expect("it is served");
    let on_device = Env::gpu(gpu.clone());
    let given = under_capture(&gpu, || max_keys(&keys, 2, &mut best).prepare(&on_device));
    assert_eq!(given, Ok(()));
}

/// The answer needs no kernel, not even for the cluster backend, whose plan does. Errors are those of the
/// call.
fn workspace() {
    let gpu = new_engine();
    let env = Env::new(BestAvailable::with(Ok(gpu.clone()))).backend(BackendOverride::ForceCluster);
    let keys = [3u32, 1, 2];
    let given = under_capture(&gpu, || max_keys(&keys, 2, &mut [0; 2]).workspace_bytes(&env));
    assert_eq!(given, Ok(0));
    let short = max_keys(&keys, 2, &mut [0; 1]).workspace_bytes(&env);
    assert_eq!(short, Err(Error::BufferTooShort { buffer: BufferName::KeysOut, required: 2, given: 1 }));
}

/// Nothing reads the last key, so that it needs no value.
fn last_segment() {
    let keys: [f32; 12] = [5.0, 1.0, 9.0, 2.0, 8.0, 3.0, 7.0, 4.0, 6.0, 0.0, 2.5, 99.0];
    let values: [u16; 11] = core::array::from_fn(|i| 100 + i as u16);
    let (mut best, mut theirs) = ([0.0; 3], [0u16; 3]);
    let env = Env::best_available();
    let request = max_pairs(Segments::ragged(&keys, &[0i32, 11]), &values, 3, &mut best, &mut theirs);
    let plan = request.plan(&env).expect("it is served");
    assert_matches!(plan.engine, EnginePlan::Gpu(_), "{plan}");
    request.run(&env).expect("what can be planned can be run");
    assert_eq!((best, theirs), ([9.0, 8.0, 7.0], [102, 104, 106]));
}

/// Both engines, with slots of short segments that a call leaves as they are.
fn as_on_the_cpu() {
    let keys: Vec<i16> = (0..1000).map(|i| (i * 7919 % 313) as i16).collect();
    let (ks, offsets) = ([3u8, 0, 9, 9, 1], [0i64, 7, 7, 300, 310, 900]);
    for smallest in [false, true] {
        let request = |env: &Env<BestAvailable>, cpu: bool| {
            let (mut best, mut places) = ([-7i16; 5 * 9], [-7i32; 5 * 9]);
            let segments = Segments::ragged(&keys, &offsets);
            let k = DeferredSequence::new(&ks).bounds(0..=9);
            let request = if smallest {
                min_keys_and_indices(segments, k, &mut best, &mut places)
            } else {
                max_keys_and_indices(segments, k, &mut best, &mut places)
            };
            let done = if cpu { request.run(&Env::cpu()) } else { request.run(env) };
            done.expect("the call is fine");
            (best, places)
        };
        let env = Env::best_available();
        assert_eq!(request(&env, false), request(&env, true));
    }
}
