//! Calls in a CUDA graph of the library's own, to time them.

use super::driver_error;
use crate::error::Error;
use cudarc::driver::sys::{self, CUevent_flags, CUstream, CUstreamCaptureMode};
use cudarc::driver::{CudaStream, result};

/// A graph that can be launched.
pub(in crate::gpu) struct Graph(sys::CUgraphExec);

impl Graph {
    /// Captures what `enqueue` gives to a stream in the current context. The engine's stream may be one that
    /// cannot be captured, and a new one of cudarc's would make it track the events of all buffers.
    pub(in crate::gpu) fn capture(
        enqueue: impl FnOnce(CUstream) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let stream = result::stream::create(result::stream::StreamKind::NonBlocking)
            .map_err(driver_error("cuStreamCreate"))?;
        // SAFETY: the stream is this function's own, and nothing else uses it.
        let graph = unsafe { Self::capture_on_stream(stream, enqueue) };
        // SAFETY: as above.
        unsafe { result::stream::destroy(stream) }.map_err(driver_error("cuStreamDestroy"))?;
        graph
    }

    /// # Safety
    ///
    /// The stream is live, and nothing else uses it.
    unsafe fn capture_on_stream(
        stream: CUstream,
        enqueue: impl FnOnce(CUstream) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        // SAFETY: the caller's promise. This mode forbids other threads nothing.
        unsafe { result::stream::begin_capture(stream, CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED) }
            .map_err(driver_error("cuStreamBeginCapture"))?;
        let enqueued = enqueue(stream);
        // SAFETY: as above.
        let graph =
            unsafe { result::stream::end_capture(stream) }.map_err(driver_error("cuStreamEndCapture"))?;
        let mut instance = core::ptr::null_mut();
        // SAFETY: the capture has given the graph, and the place is there to be written.
        let instantiated = unsafe { sys::cuGraphInstantiateWithFlags(&raw mut instance, graph, 0) }.result();
        // SAFETY: an instance does not need its graph.
        let destroyed = unsafe { result::graph::destroy(graph) };
        let instance = instantiated.map(|()| Self(instance)).map_err(driver_error("cuGraphInstantiate"));
        enqueued.and(destroyed.map_err(driver_error("cuGraphDestroy"))).and(instance)
    }

    /// Launches it, waits for it, and returns its microseconds.
    ///
    /// # Safety
    ///
    /// The buffers and kernels of its work are live, and ordered with `stream`.
    pub(in crate::gpu) unsafe fn time_launch_us(&self, stream: &CudaStream) -> Result<f64, Error> {
        let now = || {
            stream.record_event(Some(CUevent_flags::CU_EVENT_DEFAULT)).map_err(driver_error("cuEventRecord"))
        };
        let start = now()?;
        // SAFETY: the caller's promise.
        unsafe { result::graph::launch(self.0, stream.cu_stream()) }
            .map_err(driver_error("cuGraphLaunch"))?;
        Ok(1e3 * f64::from(start.elapsed_ms(&now()?).map_err(driver_error("cuEventElapsedTime"))?))
    }
}

impl Drop for Graph {
    fn drop(&mut self) {
        // SAFETY: the handle is this object's own. A launch that is under way keeps what it needs. Errors
        // cannot be returned from here.
        let _ = unsafe { result::graph::exec_destroy(self.0) };
    }
}
