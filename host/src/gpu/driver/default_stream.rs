//! Has cudarc free the buffers of a default stream on their own device.
//!
//! The handle of the default stream is null, and stands for that of whichever context is current on the
//! thread. `CudaSlice::drop` makes its context current only if its `CudaContext` object counts a further
//! stream. Otherwise it frees on another device, out of order with the kernels that use the buffer, or fails
//! on a thread without a context. So the object is made to count a stream for as long as it lives.
#![allow(unsafe_code, reason = "cudarc has no function for this")]

use crate::error::Error;
use crate::gpu::driver::{self, driver_error};
use cudarc::driver::{CudaContext, CudaStream, result};
use std::sync::Arc;

/// For the default stream of an object that has just been made. Waits for nothing.
pub(in crate::gpu) fn guard_new_context(context: &Arc<CudaContext>) -> Result<(), Error> {
    // With tracking, cudarc's first stream waits for the whole device.
    // SAFETY: nobody else has the object yet, so no buffer is made meanwhile.
    unsafe { context.disable_event_tracking() };
    let counted = context.new_stream();
    // SAFETY: as above.
    unsafe { context.enable_event_tracking() };
    destroy_keeping_count(counted.map_err(driver_error("cuStreamCreate"))?)
}

/// For any stream, of an object that may be in use. Without event tracking cudarc never makes the context
/// current, so nothing can be done.
pub(in crate::gpu) fn guard_stream(stream: &CudaStream) -> Result<(), Error> {
    let context = stream.context();
    if !stream.cu_stream().is_null() || context.is_in_multi_stream_mode() || !context.is_event_tracking() {
        return Ok(());
    }
    let counted = stream.fork().map_err(driver_error("cuStreamCreate"))?;
    // cudarc records events from now on. Later streams could not wait for the work so far, which has none.
    driver::synchronize(stream)?;
    destroy_keeping_count(counted)
}

/// Destroys a stream that has just been made, without cudarc's noticing.
fn destroy_keeping_count(stream: Arc<CudaStream>) -> Result<(), Error> {
    let Some(stream) = Arc::into_inner(stream).map(core::mem::ManuallyDrop::new) else { return Ok(()) };
    // SAFETY: the stream is never dropped, so this is the only copy of its `Arc` that is.
    let _context = unsafe { core::ptr::read(stream.context()) };
    // SAFETY: the handle is the stream's own, and is not used again.
    unsafe { result::stream::destroy(stream.cu_stream()) }.map_err(driver_error("cuStreamDestroy"))
}
