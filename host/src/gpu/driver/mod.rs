//! The interface to the CUDA driver: loads and launches the embedded kernels, and orders streams so that
//! buffers stay alive.
//!
//! | modules | subject |
//! | --- | --- |
//! | `probe`, `platform` | query the device and the driver, and decide between cubins and PTX |
//! | `embedded`, `numbering`, `kernel_text` | decompress the embedded code, and extract a kernel's PTX |
//! | `modules`, `function` | load and cache the kernels of a context, and launch them |
//! | `memory`, `stream_order`, `default_stream` | get the addresses of a call's buffers, and keep the buffers alive |
//! | `work_tracker` | waits for running launches before kernels are unloaded or counters are freed |
//! | `counters`, `sibling`, `graph` | persistent counters, an engine for a second stream, and the tuner's CUDA graphs |
//!
//! This file wraps the driver calls for which cudarc has no suitable safe function.
#![allow(unsafe_code, reason = "calls the driver's C interface")]

pub(super) mod counters;
pub(super) mod default_stream;
pub(super) mod embedded;
mod function;
pub(super) mod graph;
#[cfg(test)]
pub(super) mod kernel_catalog;
mod kernel_text;
pub(super) mod memory;
pub(super) mod modules;
mod numbering;
mod platform;
pub(super) mod probe;
mod sibling;
pub(super) mod stream_order;
pub(super) mod work_tracker;

pub(in crate::gpu) use function::Function;

use crate::error::Error;
#[cfg(feature = "cust")]
use cudarc::driver::CudaEvent;
#[cfg(feature = "nccl")]
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaStream, DriverError, result, sys};
use libloading::Library;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Returns whether the driver library can be loaded. Check this first, because cudarc panics without it.
pub(in crate::gpu) fn is_installed() -> bool {
    let mut names = ["libcuda.so.1", "libcuda.so", "nvcuda.dll"].into_iter();
    // SAFETY: loading the driver library runs only its initialisers.
    names.any(|name| unsafe { Library::new(name) }.is_ok())
}

/// Returns the newest CUDA version that the driver supports, such as 11080 for CUDA 11.8.
pub(in crate::gpu) fn version() -> Result<u32, Error> {
    let mut version = 0;
    // SAFETY: `version` is valid for writes.
    unsafe { sys::cuDriverGetVersion(&raw mut version) }
        .result()
        .map_err(driver_error("cuDriverGetVersion"))?;
    Ok(version.unsigned_abs())
}

/// Returns a function that converts an error from the driver function `call` to an [`Error::Driver`].
pub(in crate::gpu) fn driver_error(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| {
        let text = |description: Result<&core::ffi::CStr, DriverError>| match description {
            Ok(text) => text.to_string_lossy().into_owned(),
            Err(_) => format!("{:?}", error.0),
        };
        let code = text(error.error_name());
        let message = text(error.error_string());
        Error::Driver { call, code, message, source: error }
    }
}

/// Enqueues a memset that sets every 32-bit word in the `bytes` bytes at `address` to `word`. `bytes` must be
/// a multiple of 4.
///
/// # Safety
///
/// `stream` must be live, and `address` must be a multiple of 4. The range must be live device memory of the
/// stream's context, which nothing else uses until the memset has completed.
pub(in crate::gpu) unsafe fn memset_words(
    stream: sys::CUstream,
    address: u64,
    bytes: u64,
    word: u32,
) -> Result<(), Error> {
    if bytes == 0 {
        return Ok(());
    }
    // SAFETY: the caller guarantees that the stream and the range are valid.
    unsafe { sys::cuMemsetD32Async(address, word, (bytes / 4) as usize, stream) }
        .result()
        .map_err(driver_error("cuMemsetD32Async"))
}

/// Returns the context that `stream` belongs to. For the default stream, that is the current context.
///
/// # Safety
///
/// `stream` must be null or the handle of a live stream.
pub(in crate::gpu) unsafe fn stream_context(stream: sys::CUstream) -> Result<sys::CUcontext, Error> {
    let mut context = core::ptr::null_mut();
    // SAFETY: the caller guarantees that the handle is valid, and `context` is valid for writes.
    unsafe { sys::cuStreamGetCtx(stream, &raw mut context) }
        .result()
        .map_err(driver_error("cuStreamGetCtx"))?;
    Ok(context)
}

/// The driver's handle of the calling thread's default stream, `CU_STREAM_PER_THREAD`.
const PER_THREAD_STREAM: usize = 2;

/// Returns whether `stream` is the per-thread default stream, whose handle means a different stream on each
/// thread.
pub(in crate::gpu) fn is_per_thread(stream: &CudaStream) -> bool {
    stream.cu_stream() as usize == PER_THREAD_STREAM
}

/// Returns whether `stream` implicitly synchronises with the legacy default stream.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn is_blocking(stream: &CudaStream) -> Result<bool, Error> {
    let mut flags = 0;
    // SAFETY: `stream` keeps its handle valid, and `flags` is valid for writes.
    unsafe { sys::cuStreamGetFlags(stream.cu_stream(), &raw mut flags) }
        .result()
        .map_err(driver_error("cuStreamGetFlags"))?;
    Ok(flags & sys::CUstream_flags::CU_STREAM_NON_BLOCKING as u32 == 0)
}

/// Waits until `stream` has finished all its work. This avoids [`CudaStream::synchronize`], which may return
/// an error from an earlier call without waiting.
pub(in crate::gpu) fn synchronize(stream: &CudaStream) -> Result<(), Error> {
    // SAFETY: `stream` keeps its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }
        .map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: `stream` keeps its handle valid.
    unsafe { result::stream::synchronize(stream.cu_stream()) }.map_err(driver_error("cuStreamSynchronize"))
}

/// Returns whether `stream` has finished all its work.
#[cfg(feature = "nccl")]
pub(in crate::gpu) fn is_idle(stream: &CudaStream) -> Result<bool, Error> {
    // SAFETY: `stream` keeps its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }
        .map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: `stream` keeps its handle valid.
    match unsafe { sys::cuStreamQuery(stream.cu_stream()) } {
        CUresult::CUDA_ERROR_NOT_READY => Ok(false),
        status => status.result().map(|()| true).map_err(driver_error("cuStreamQuery")),
    }
}

/// Calls `f` with this thread in the relaxed stream capture mode.
///
/// In the other modes, a driver call that may wait for the device fails while a graph is being captured, and
/// invalidates that capture. By default this applies even to captures on other threads.
pub(in crate::gpu) fn with_relaxed_capture<T>(f: impl FnOnce() -> T) -> Result<T, Error> {
    let mut mode = sys::CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED;
    // Each call exchanges the thread's capture mode with `mode`.
    let mut swap_mode = || {
        // SAFETY: `mode` is valid for reads and writes.
        unsafe { sys::cuThreadExchangeStreamCaptureMode(&raw mut mode) }
            .result()
            .map_err(driver_error("cuThreadExchangeStreamCaptureMode"))
    };
    swap_mode()?;
    let output = f();
    // Restore the thread's previous mode.
    swap_mode()?;
    Ok(output)
}

/// Waits for the work that `event` has recorded, even if a graph capture has begun since then.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn wait_for_event(event: &CudaEvent) -> Result<(), Error> {
    // SAFETY: `event` keeps its context alive.
    unsafe { result::ctx::set_current(event.context().cu_ctx()) }.map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: `event` keeps its handle valid.
    with_relaxed_capture(|| unsafe { result::event::synchronize(event.cu_event()) })?
        .map_err(driver_error("cuEventSynchronize"))
}

/// Returns whether `stream` is being captured into a graph.
pub(in crate::gpu) fn is_capturing(stream: &CudaStream) -> Result<bool, Error> {
    let status = stream.capture_status().map_err(driver_error("cuStreamIsCapturing"))?;
    Ok(status != sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE)
}

fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
