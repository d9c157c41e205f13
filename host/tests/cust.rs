//! Tests calls on the streams and buffers of the crate `cust`. `.ci/run` runs them on the emulated driver.
#![cfg(feature = "cust")]

use cluster_topk::cudarc::driver::CudaContext;
use cluster_topk::cudarc::driver::sys::{self, CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::{Error, Gpu, prelude::*};
use cust::memory::{CopyDestination, DeviceBuffer};
use cust::stream::{Stream, StreamFlags};
use std::assert_matches;
use std::ffi::c_void;
use std::time::Duration;

const LENGTH: u32 = 5000;
const K: usize = 8;

/// An engine on a stream of cust's; cust's context stays for as long as the process.
fn engine() -> Gpu {
    Box::leak(Box::new(cust::quick_init().expect("the device is there")));
    let stream = Stream::new(StreamFlags::NON_BLOCKING, None).expect("a stream can be made");
    Gpu::on_cust(Box::leak(Box::new(stream))).expect("the stream is in the primary context")
}

fn keys() -> DeviceBuffer<u32> {
    DeviceBuffer::from_slice(&(0..LENGTH).collect::<Vec<_>>()).expect("the GPU has room")
}

fn best() -> Vec<u32> {
    (0..LENGTH).rev().take(K).collect()
}

/// The buffers may be freed or read once the scope has ended.
#[test]
fn a_scope_waits_for_its_calls() {
    let gpu = engine();
    let env = Env::gpu(gpu.clone());
    let keys = keys();
    let mut out = DeviceBuffer::from_slice(&[0u32; K]).expect("the GPU has room");
    gpu.cust_scope(|scope| max_keys(&scope.read(&keys), K, &mut scope.write(&mut out)).run(&env))
        .expect("the call is fine");
    drop(keys);
    assert_eq!(out.as_host_vec().expect("the GPU failed"), best());
}

/// An engine on a stream that does not take turns with the default stream, on which cust copies. cust makes
/// no such stream.
fn non_blocking_engine() -> Gpu {
    engine();
    let context = CudaContext::new(0).expect("the device is there");
    Gpu::on(context.new_stream().expect("a stream can be made")).expect("the device is served")
}

/// A scope waits for a call that also has buffers of a scope around it.
#[test]
fn a_scope_within_another_waits_for_its_calls() {
    let gpu = non_blocking_engine();
    let env = Env::gpu(gpu.clone());
    let mut keys = keys();
    let mut out = DeviceBuffer::from_slice(&[0u32; K]).expect("the GPU has room");
    gpu.cust_scope(|outer| {
        let mut out = outer.write(&mut out);
        gpu.cust_scope(|inner| max_keys(&inner.read(&keys), K, &mut out).run(&env))?;
        keys.copy_from(&[0; LENGTH as usize]).expect("the GPU failed");
        Ok(())
    })
    .expect("the call is fine");
    assert_eq!(out.as_host_vec().expect("the GPU failed"), best());
}

/// Keeps the default stream busy for longer than a call takes.
unsafe extern "C" fn delay(_: *mut c_void) {
    std::thread::sleep(Duration::from_millis(100));
}

/// A call comes after what was copied to its buffers in the scope, on the default stream.
#[test]
fn a_call_waits_for_copies_of_its_scope() {
    let gpu = non_blocking_engine();
    let env = Env::gpu(gpu.clone());
    let (source, target) =
        (keys(), DeviceBuffer::from_slice(&[0; LENGTH as usize]).expect("the GPU has room"));
    let mut out = DeviceBuffer::from_slice(&[0u32; K]).expect("the GPU has room");
    gpu.cust_scope(|scope| {
        let (to, from) = (target.as_device_ptr().as_raw(), source.as_device_ptr().as_raw());
        // SAFETY: the function needs no argument.
        let delayed =
            unsafe { sys::cuLaunchHostFunc(core::ptr::null_mut(), Some(delay), core::ptr::null_mut()) };
        assert_eq!(delayed, sys::CUresult::CUDA_SUCCESS);
        // cust's copies from buffer to buffer do not make the host wait, either.
        // SAFETY: both buffers have that length and outlive the scope, which waits for the call and so for
        // the copy before it.
        let copied =
            unsafe { sys::cuMemcpyDtoDAsync_v2(to, from, 4 * LENGTH as usize, core::ptr::null_mut()) };
        assert_eq!(copied, sys::CUresult::CUDA_SUCCESS);
        max_keys(&scope.read(&target), K, &mut scope.write(&mut out)).run(&env)
    })
    .expect("the call is fine");
    assert_eq!(out.as_host_vec().expect("the GPU failed"), best());
}

/// It waits, too, if the stream is being captured by the time it ends.
#[test]
fn a_scope_waits_though_a_capture_begins_in_it() {
    let gpu = engine();
    let env = Env::gpu(gpu.clone());
    let keys = keys();
    let mut out = DeviceBuffer::from_slice(&[0u32; K]).expect("the GPU has room");
    let stream = gpu.stream().clone();
    gpu.cust_scope(|scope| {
        max_keys(&scope.read(&keys), K, &mut scope.write(&mut out)).run(&env)?;
        let mode = CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL;
        stream.begin_capture(mode).expect("a capture can begin");
        Ok(())
    })
    .expect("the call is fine");
    // Freeing waits for nothing that is being captured.
    drop(stream.end_capture(CUgraphInstantiate_flags(0)));
    drop(keys);
    assert_eq!(out.as_host_vec().expect("the GPU failed"), best());
}

/// A failure of the closure is the scope's, after it has waited.
#[test]
fn a_scope_returns_the_error_of_its_calls() {
    let gpu = engine();
    let keys = keys();
    let mut out = DeviceBuffer::from_slice(&[0u32; K - 1]).expect("the GPU has room");
    let answer = gpu.cust_scope(|scope| {
        max_keys(&scope.read(&keys), K, &mut scope.write(&mut out)).run(&Env::gpu(gpu.clone()))
    });
    assert_matches!(answer, Err(Error::BufferTooShort { .. }));
    // SAFETY: the stream is the engine's own.
    let idle = unsafe { sys::cuStreamQuery(gpu.stream().cu_stream()) };
    assert_eq!(idle, sys::CUresult::CUDA_SUCCESS);
}
