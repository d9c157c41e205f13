//! The kernels, and the driver calls for which cudarc has no suitable safe function.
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

/// Whether the driver library is there. cudarc's own calls panic where it is not.
pub(in crate::gpu) fn is_installed() -> bool {
    let mut names = ["libcuda.so.1", "libcuda.so", "nvcuda.dll"].into_iter();
    // SAFETY: opens the driver's library, which runs no more than its initialisers.
    names.any(|name| unsafe { Library::new(name) }.is_ok())
}

/// The newest CUDA that the driver supports: 11080 for 11.8.
pub(in crate::gpu) fn version() -> Result<u32, Error> {
    let mut version = 0;
    // SAFETY: the place is there to be written.
    unsafe { sys::cuDriverGetVersion(&raw mut version) }
        .result()
        .map_err(driver_error("cuDriverGetVersion"))?;
    Ok(version.unsigned_abs())
}

/// Turns a driver's answer into the library's error.
pub(in crate::gpu) fn driver_error(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| {
        let text = |answer: Result<&core::ffi::CStr, DriverError>| match answer {
            Ok(text) => text.to_string_lossy().into_owned(),
            Err(_) => format!("{:?}", error.0),
        };
        let code = text(error.error_name());
        let message = text(error.error_string());
        Error::Driver { call, code, message, source: error }
    }
}

/// Enqueues the setting of all words of 32 bits in `bytes` bytes, a multiple of 4, at a device address.
///
/// # Safety
///
/// The stream is live. They are live device memory of its context, which nobody else uses until the stream
/// has done it; the address is a multiple of 4.
pub(in crate::gpu) unsafe fn memset_words(
    stream: sys::CUstream,
    address: u64,
    bytes: u64,
    word: u32,
) -> Result<(), Error> {
    if bytes == 0 {
        return Ok(());
    }
    // SAFETY: the caller's promise.
    unsafe { sys::cuMemsetD32Async(address, word, (bytes / 4) as usize, stream) }
        .result()
        .map_err(driver_error("cuMemsetD32Async"))
}

/// The context that a stream lies in; for the default stream, the one that is current.
///
/// # Safety
///
/// The handle is null or that of a live stream.
pub(in crate::gpu) unsafe fn stream_context(stream: sys::CUstream) -> Result<sys::CUcontext, Error> {
    let mut context = core::ptr::null_mut();
    // SAFETY: the caller's promise, and the place is there to be written.
    unsafe { sys::cuStreamGetCtx(stream, &raw mut context) }
        .result()
        .map_err(driver_error("cuStreamGetCtx"))?;
    Ok(context)
}

/// The driver's handle of the calling thread's default stream, `CU_STREAM_PER_THREAD`.
const PER_THREAD_STREAM: usize = 2;

/// Whether the handle stands for another stream on each thread.
pub(in crate::gpu) fn is_per_thread(stream: &CudaStream) -> bool {
    stream.cu_stream() as usize == PER_THREAD_STREAM
}

/// Whether the stream takes turns with the legacy default stream.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn is_blocking(stream: &CudaStream) -> Result<bool, Error> {
    let mut flags = 0;
    // SAFETY: the handle is the stream's own, and the place is there to be written.
    unsafe { sys::cuStreamGetFlags(stream.cu_stream(), &raw mut flags) }
        .result()
        .map_err(driver_error("cuStreamGetFlags"))?;
    Ok(flags & sys::CUstream_flags::CU_STREAM_NON_BLOCKING as u32 == 0)
}

/// Waits until the stream has done all its work. Not by cudarc's method, which may report an older error
/// instead of waiting.
pub(in crate::gpu) fn synchronize(stream: &CudaStream) -> Result<(), Error> {
    // SAFETY: the stream holds its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }
        .map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the stream's own.
    unsafe { result::stream::synchronize(stream.cu_stream()) }.map_err(driver_error("cuStreamSynchronize"))
}

/// Whether the stream has done all its work.
#[cfg(feature = "nccl")]
pub(in crate::gpu) fn is_idle(stream: &CudaStream) -> Result<bool, Error> {
    // SAFETY: the stream holds its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }
        .map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the stream's own.
    match unsafe { sys::cuStreamQuery(stream.cu_stream()) } {
        CUresult::CUDA_ERROR_NOT_READY => Ok(false),
        answer => answer.result().map(|()| true).map_err(driver_error("cuStreamQuery")),
    }
}

/// Calls `f` while captures do not forbid this thread to wait for the device.
pub(in crate::gpu) fn with_relaxed_capture<T>(f: impl FnOnce() -> T) -> Result<T, Error> {
    let mut mode = sys::CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED;
    let mut exchange = || {
        // SAFETY: the place is there to be read and written.
        unsafe { sys::cuThreadExchangeStreamCaptureMode(&raw mut mode) }
            .result()
            .map_err(driver_error("cuThreadExchangeStreamCaptureMode"))
    };
    exchange()?;
    let done = f();
    // The thread gets back the mode that it had.
    exchange()?;
    Ok(done)
}

/// Waits until the work recorded in an event is done, even if a stream has been captured since.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn wait_for_event(event: &CudaEvent) -> Result<(), Error> {
    // SAFETY: the event holds its context alive.
    unsafe { result::ctx::set_current(event.context().cu_ctx()) }.map_err(driver_error("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the event's own.
    with_relaxed_capture(|| unsafe { result::event::synchronize(event.cu_event()) })?
        .map_err(driver_error("cuEventSynchronize"))
}

/// Whether the stream is being captured into a graph.
pub(in crate::gpu) fn is_capturing(stream: &CudaStream) -> Result<bool, Error> {
    let status = stream.capture_status().map_err(driver_error("cuStreamIsCapturing"))?;
    Ok(status != sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE)
}

fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
