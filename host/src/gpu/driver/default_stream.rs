//! Works around cudarc freeing a buffer of the default stream in the wrong context.
//!
//! The default stream's handle is null, which means the default stream of whichever context is current on the
//! thread. `CudaSlice::drop` makes the buffer's context current only if its `CudaContext` is in *multi-stream
//! mode*, that is, if cudarc has counted another stream in it. Otherwise the free may go to another device's
//! stream, where it does not wait for the kernels that use the buffer. On a thread without a context, it
//! fails.
//!
//! The functions here put a `CudaContext` into multi-stream mode permanently. They create a stream, and
//! destroy it without decrementing cudarc's count.
#![allow(unsafe_code, reason = "cudarc has no function for this")]

use crate::error::Error;
use crate::gpu::driver::{self, driver_error};
use cudarc::driver::{CudaContext, CudaStream, result};
use std::sync::Arc;

/// Puts a newly created `context`, which nothing else uses yet, into multi-stream mode, in which cudarc frees
/// buffers in the right context. This does not wait for the device.
pub(in crate::gpu) fn guard_new_context(context: &Arc<CudaContext>) -> Result<(), Error> {
    // With event tracking enabled, creating the first stream would wait for the whole device.
    // SAFETY: nothing else has the context yet, so no buffer is created while tracking is disabled.
    unsafe { context.disable_event_tracking() };
    let extra_stream = context.new_stream();
    // SAFETY: no buffer was created while tracking was disabled.
    unsafe { context.enable_event_tracking() };
    destroy_keeping_count(extra_stream.map_err(driver_error("cuStreamCreate"))?)
}

/// Puts the context of `stream` into multi-stream mode if `stream` is the default stream. The context may
/// already be in use. If the mode changes, this waits for the work on `stream`.
///
/// If event tracking is disabled, cudarc never makes the context current for a free, so this does nothing.
pub(in crate::gpu) fn guard_stream(stream: &CudaStream) -> Result<(), Error> {
    let context = stream.context();
    if !stream.cu_stream().is_null() || context.is_in_multi_stream_mode() || !context.is_event_tracking() {
        return Ok(());
    }
    let extra_stream = stream.fork().map_err(driver_error("cuStreamCreate"))?;
    // cudarc records events only from now on. The earlier work has no events for other streams to wait for,
    // so it has to finish first.
    driver::synchronize(stream)?;
    destroy_keeping_count(extra_stream)
}

/// Destroys a newly created stream without running cudarc's destructor, so that cudarc still counts it.
fn destroy_keeping_count(stream: Arc<CudaStream>) -> Result<(), Error> {
    let Some(stream) = Arc::into_inner(stream).map(core::mem::ManuallyDrop::new) else { return Ok(()) };
    // SAFETY: the stream is never dropped, so its `Arc<CudaContext>` is released only once, through this
    // copy.
    let _context = unsafe { core::ptr::read(stream.context()) };
    // SAFETY: the stream owns the handle, which is not used again.
    unsafe { result::stream::destroy(stream.cu_stream()) }.map_err(driver_error("cuStreamDestroy"))
}
