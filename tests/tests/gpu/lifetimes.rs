//! Tests when a buffer or an engine may be freed or overwritten. Each test keeps the engine's stream busy
//! before the call, so that any operation that fails to wait for the call happens visibly too early.

use super::emulated;
use super::harness::Tests;
use super::slow::slow;
use crate::kernels::divided;
use cluster_topk::cudarc::driver::sys::{self, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice, CudaStream, result};
use cluster_topk::env::BestAvailable;
use cluster_topk::gpu::Counters;
use cluster_topk::prelude::*;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::plan::ServingBlockSize::T512;
use std::sync::Arc;
use std::time::Duration;

/// Long against everything that a test does on the host.
const BUSY: Duration = Duration::from_millis(200);
/// Keys of the segment: several MiB, so that a freed buffer's memory is the next one's. The emulated driver
/// has no need of that.
fn length() -> usize {
    if emulated::is_used() { 1 << 14 } else { 1 << 21 }
}

const K: usize = 16;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("lifetimes::keys_that_two_streams_read_are_overwritten", |_| two_readers(false));
    tests.add("lifetimes::keys_that_two_streams_read_are_dropped", |_| two_readers(true));
    tests.add("lifetimes::keys_that_another_stream_still_copies", |_| read_before_the_call());
    tests.add("lifetimes::the_engine_and_its_stream_are_dropped", |_| engine_dropped());
    tests.add("lifetimes::an_engine_is_dropped_during_a_capture", |_| dropped_during_a_capture());
    tests.add("lifetimes::buffers_of_another_context_object", |_| two_context_objects());
    tests.add("lifetimes::a_call_under_capture_is_refused", |_| under_capture());
    tests.add("lifetimes::the_stream_of_a_buffer_is_being_captured", |_| home_under_capture());
    tests.add("lifetimes::the_per_thread_default_stream_is_refused", |_| per_thread());
    tests.add("lifetimes::a_call_that_does_not_fit_has_waited", |_| staged());
    tests.add("lifetimes::keys_written_in_a_graph", |_| written_in_a_graph(true));
    tests.add("lifetimes::keys_written_in_a_capture", |_| written_in_a_graph(false));
    let hasty = &[("EMULATED_RELEASES_WAIT", "0")];
    tests.add_on_emulated("lifetimes::counters_outlast_their_launches", hasty, counters_dropped);
    tests.add_on_emulated("lifetimes::kernels_outlast_their_launches", hasty, kernels_dropped);
}

fn context() -> Arc<CudaContext> {
    CudaContext::new(0).expect("the device is there")
}

fn stream(context: &Arc<CudaContext>) -> Arc<CudaStream> {
    context.new_stream().expect("a stream can be made")
}

fn engine(stream: &Arc<CudaStream>) -> Env<Gpu> {
    Env::gpu(Gpu::on(stream.clone()).expect("the device is there"))
}

/// Keys that ascend, so that the best are the last.
fn ascending() -> Vec<u32> {
    (0..length() as u32).collect()
}

fn descending() -> Vec<u32> {
    (0..length() as u32).rev().collect()
}

/// Loads what the calls need, so that no load waits for the device later.
fn prepare(env: &Env<Gpu>, keys: &CudaSlice<u32>, out: &mut CudaSlice<u32>) {
    max_indices(keys, K, out).prepare(env).expect("the call can be prepared");
}

/// Checks indices of the best of [`ascending`] keys, read on the stream that owns them.
#[track_caller]
fn check(out: &CudaSlice<u32>) {
    let indices = out.stream().clone_dtoh(out).expect("the GPU failed");
    out.stream().synchronize().expect("the GPU failed");
    let wanted: Vec<u32> = (0..length() as u32).rev().take(K).collect();
    assert_eq!(indices, wanted);
}

fn two_readers(drops: bool) {
    let context = context();
    let [home, late, early] = [0; 3].map(|_| stream(&context));
    let mut keys = home.clone_htod(&ascending()).expect("the GPU has room");
    let mut outs = [0; 2].map(|_| home.alloc_zeros::<u32>(K).expect("the GPU has room"));
    let garbage = descending();
    let engines = [&late, &early].map(engine);
    prepare(&engines[0], &keys, &mut outs[0]);
    context.synchronize().expect("the GPU failed");

    slow(&late, BUSY);
    for (env, out) in engines.iter().zip(&mut outs) {
        max_indices(&keys, K, out).run(env).expect("the call is fine");
    }
    let next = if drops {
        drop(keys);
        home.clone_htod(&garbage).expect("the GPU has room")
    } else {
        home.memcpy_htod(&garbage, &mut keys).expect("the GPU failed");
        keys
    };
    context.synchronize().expect("the GPU failed");
    outs.iter().for_each(check);
    drop(next);
}

/// cudarc keeps one event for the last reader. A call is another reader, and the first one is still waited
/// for.
fn read_before_the_call() {
    let context = context();
    let [home, other] = [0; 2].map(|_| stream(&context));
    let keys = home.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = home.alloc_zeros::<u32>(K).expect("the GPU has room");
    let garbage = descending();
    let env = engine(&home);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");

    slow(&other, BUSY);
    let copy = other.clone_dtod(&keys).expect("the GPU has room");
    max_indices(&keys, K, &mut out).run(&env).expect("the call is fine");
    drop(keys);
    let next = home.clone_htod(&garbage).expect("the GPU has room");
    home.synchronize().expect("the GPU failed");
    assert!(other.clone_dtoh(&copy).expect("the GPU failed") == ascending(), "the keys were freed too early");
    check(&out);
    drop(next);
}

fn engine_dropped() {
    let context = context();
    let home = context.default_stream();
    let only = stream(&context);
    let keys = home.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = home.alloc_zeros::<u32>(K).expect("the GPU has room");
    let garbage = descending();
    let env = engine(&only);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");
    // Unloading the kernels would wait for them. The default stream is none that cudarc counts.
    let other = engine(&home);

    slow(&only, BUSY);
    max_indices(&keys, K, &mut out).run(&env).expect("the call is fine");
    drop((env, only));
    drop(keys);
    let next = home.clone_htod(&garbage).expect("the GPU has room");
    check(&out);
    drop((next, other));
}

/// An engine that is dropped while some stream is being captured leaves the capture valid.
fn dropped_during_a_capture() {
    // Of its own, so that nobody else keeps the kernels loaded.
    let context = CudaContext::new_non_primary(0, 0).expect("a second context can be made");
    let [busy, captured] = [0; 2].map(|_| stream(&context));
    let keys = busy.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = busy.alloc_zeros::<u32>(K).expect("the GPU has room");
    let env = engine(&busy);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");

    slow(&busy, BUSY);
    max_indices(&keys, K, &mut out).run(&env).expect("the call is fine");
    captured.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_GLOBAL).expect("a capture can begin");
    drop(env);
    let graph = captured.end_capture(sys::CUgraphInstantiate_flags(0));
    assert!(graph.is_ok(), "the capture was spoilt");
    check(&out);
}

/// When the last holder of counters is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dropped {
    WithTheirEngine,
    AfterTheirEngine,
    BeforeAClone,
    InACaptureOfTheirStream,
}

/// The emulated driver starts the launch only when something waits, and it fails on memory that is freed.
fn counters_dropped() {
    const LENGTH: usize = 40_000;
    let context = context();
    // It keeps the kernels loaded.
    let other = engine(&stream(&context));
    for when in [
        Dropped::WithTheirEngine,
        Dropped::AfterTheirEngine,
        Dropped::BeforeAClone,
        Dropped::InACaptureOfTheirStream,
    ] {
        let stream = stream(&context);
        let keys = stream.clone_htod(&Vec::from_iter((0..LENGTH).map(|key| key as f32))).unwrap();
        let mut out = stream.alloc_zeros::<u32>(K).unwrap();
        let plain = Gpu::on(stream.clone()).unwrap().with_variant(divided(Family::Serving(T512)));
        let counters = Counters::new(&plain).unwrap();
        // SAFETY: there is only one call.
        let gpu = unsafe { plain.clone().with_counters(&counters) }.unwrap();
        let env = Env::gpu(gpu).require((NotGuaranteed, Unspecified, Unsorted));
        let request = max_indices(&keys, K, &mut out);
        let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap()).unwrap();
        request.workspace(&mut workspace).run(&env).unwrap();
        match when {
            Dropped::WithTheirEngine => drop((counters, plain, env)),
            Dropped::AfterTheirEngine => drop((plain, env, counters)),
            Dropped::BeforeAClone => drop((env, counters)),
            Dropped::InACaptureOfTheirStream => {
                begin(&stream);
                drop((counters, plain, env));
                assert!(
                    stream.end_capture(sys::CUgraphInstantiate_flags(0)).is_ok(),
                    "the capture was spoilt"
                );
            }
        }
        let mut indices = stream.clone_dtoh(&out).unwrap_or_else(|error| panic!("{when:?}: {error}"));
        indices.sort_unstable();
        assert_eq!(indices, Vec::from_iter((LENGTH - K) as u32..LENGTH as u32), "{when:?}");
    }
    drop(other);
}

/// The engine that is dropped last is not the one that has launched.
fn kernels_dropped() {
    let context = context();
    let [busy, idle] = [0; 2].map(|_| stream(&context));
    let keys = busy.clone_htod(&ascending()).unwrap();
    let mut out = busy.alloc_zeros::<u32>(K).unwrap();
    let engines = [&busy, &idle].map(engine);
    max_indices(&keys, K, &mut out).run(&engines[0]).unwrap();
    drop(engines);
    // SAFETY: the stream is live.
    let state = unsafe { sys::cuStreamQuery(busy.cu_stream()) };
    assert_eq!(state, sys::CUresult::CUDA_SUCCESS, "the kernel was unloaded before it had run");
    check(&out);
}

fn two_context_objects() {
    let [ours, theirs] = [context(), context()];
    let home = theirs.default_stream();
    let mut keys = home.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = home.alloc_zeros::<u32>(K).expect("the GPU has room");
    let garbage = descending();
    let stream = stream(&ours);
    let env = engine(&stream);
    prepare(&env, &keys, &mut out);
    ours.synchronize().expect("the GPU failed");

    slow(&stream, BUSY);
    max_indices(&keys, K, &mut out).run(&env).expect("the call is fine");
    home.memcpy_htod(&garbage, &mut keys).expect("the GPU failed");
    check(&out);

    // The other way around: the call waits for what the buffer's own stream still has to do.
    slow(&home, BUSY);
    home.memcpy_htod(&ascending(), &mut keys).expect("the GPU failed");
    max_indices(&keys, K, &mut out).run(&env).expect("the call is fine");
    check(&out);
}

fn begin(stream: &CudaStream) {
    let mode = CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL;
    stream.begin_capture(mode).expect("a capture can begin");
}

/// Ends a capture, valid or not.
fn end(stream: &Arc<CudaStream>) {
    drop(stream.end_capture(sys::CUgraphInstantiate_flags(0)));
}

/// A graph would keep neither the buffers nor the kernels.
fn under_capture() {
    let context = context();
    let stream = context.default_stream();
    let keys = stream.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = stream.alloc_zeros::<u32>(K).expect("the GPU has room");
    // Borrowed from the driver's point of view: cudarc does not count it, so it tracks no events.
    // SAFETY: the stream lives until the end of the process.
    let uncounted = unsafe {
        let raw =
            result::stream::create(result::stream::StreamKind::NonBlocking).expect("a stream can be made");
        context.wrap_borrowed_stream(raw)
    };
    let env = engine(&uncounted);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");
    begin(&uncounted);
    let given = max_indices(&keys, K, &mut out).run(&env);
    end(&uncounted);
    assert!(given.is_err(), "a call was captured, and nothing keeps its buffers alive");
}

/// Waiting for a stream that is being captured would draw the engine's stream into the capture.
fn home_under_capture() {
    let context = context();
    let [home, other] = [0; 2].map(|_| stream(&context));
    let keys = home.clone_htod(&ascending()).expect("the GPU has room");
    let mut out = other.alloc_zeros::<u32>(K).expect("the GPU has room");
    let env = engine(&other);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");
    begin(&home);
    let given = max_indices(&keys, K, &mut out).run(&env);
    let still = other.capture_status();
    end(&home);
    assert!(given.is_err(), "the call was ordered behind a capture");
    assert_eq!(still, Ok(sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE));
}

fn per_thread() {
    let context = context();
    let own = context.per_thread_stream();
    assert!(Gpu::on(own.clone()).is_err(), "each thread would have a stream of its own");
    let keys = own.clone_htod(&[3u32, 1, 2]).expect("the GPU has room");
    let stream = stream(&context);
    let mut out = stream.alloc_zeros::<u32>(1).expect("the GPU has room");
    let given = max_indices(&keys, 1, &mut out).run(&engine(&stream));
    assert!(given.is_err(), "nobody knows which stream frees the keys");
}

/// The CPU engine serves what does not fit the device's memory. The copies to the device must have ended when
/// the call returns, since host buffers are the caller's again.
fn staged() {
    const ROWS: usize = 1 << 8;
    const ROW: usize = 1 << 13;
    let context = context();
    let stream = context.default_stream();
    // SAFETY: every key is written below, before it is read.
    let mut keys = unsafe { context.alloc_pinned::<u32>(ROWS * ROW) }.expect("the host has room");
    keys.as_mut_slice().expect("nothing uses the keys").fill(7);
    let env = Env::new(BestAvailable::detect()).require((NotGuaranteed, Unspecified, Unsorted));
    let mut out = vec![0u32; 1 << 28];
    let keys = keys.as_slice().expect("nothing uses the keys");
    // All but a little of the device's memory.
    let (free, _) = context.mem_get_info().expect("the GPU failed");
    let taken = stream.alloc_zeros::<u8>(free - (512 << 20)).expect("the GPU has room");
    stream.synchronize().expect("the GPU failed");

    slow(&stream, BUSY);
    let given = max_indices(Segments::rows(keys, ROWS, ROW), 1 << 20, &mut out).without_fill().run(&env);
    // SAFETY: the stream is the context's own.
    let idle = unsafe { sys::cuStreamQuery(stream.cu_stream()) };
    drop(taken);
    stream.synchronize().expect("the GPU failed");
    assert_eq!(given, Ok(()));
    assert_eq!(idle, sys::CUresult::CUDA_SUCCESS, "the copies were still under way");
    for row in out.chunks_mut(1 << 20) {
        let (indices, rest) = row.split_at_mut(ROW);
        indices.sort_unstable();
        assert!(indices.iter().copied().eq(0..ROW as u32) && rest.iter().all(|&index| index == 0));
    }
}

/// The keys' last writer belongs to a graph, so that cudarc cannot wait for it, and only notes that in the
/// context. With the capture still under way, whoever waits becomes part of it.
fn written_in_a_graph(has_ended: bool) {
    let context = context();
    let [home, other, captured] = [0; 3].map(|_| stream(&context));
    // SAFETY: no call reads the keys: each is refused.
    let mut keys = unsafe { home.alloc::<u32>(length()) }.expect("the GPU has room");
    let mut out = other.alloc_zeros::<u32>(K).expect("the GPU has room");
    let env = engine(&other);
    prepare(&env, &keys, &mut out);
    context.synchronize().expect("the GPU failed");
    begin(&captured);
    captured.memset_zeros(&mut keys).expect("it can be captured");
    if has_ended {
        end(&captured);
    }
    let given = max_indices(&keys, K, &mut out).run(&env);
    if !has_ended {
        end(&captured);
    }
    let _taken = context.check_err();
    match given {
        Err(Error::Driver { .. }) if has_ended => {}
        Err(error) if !has_ended => drop(error),
        other => panic!("the call went ahead unordered: {other:?}"),
    }
}
