//! A minimal CUDA graph, with which the tuner times calls.

use super::driver_error;
use crate::error::Error;
use cudarc::driver::sys::{self, CUevent_flags, CUstream, CUstreamCaptureMode};
use cudarc::driver::{CudaStream, result};

/// An instantiated CUDA graph.
pub(in crate::gpu) struct Graph(sys::CUgraphExec);

impl Graph {
    /// Captures the work that `enqueue` adds to a temporary stream in the current context.
    ///
    /// The engine's own stream is not used, because it may be the default stream, which cannot be captured.
    /// The temporary stream is a raw handle, because a second `CudaStream` would make cudarc start to track
    /// events for all buffers.
    pub(in crate::gpu) fn capture(
        enqueue: impl FnOnce(CUstream) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let stream = result::stream::create(result::stream::StreamKind::NonBlocking)
            .map_err(driver_error("cuStreamCreate"))?;
        // SAFETY: the stream was just created, and nothing else uses it.
        let graph = unsafe { Self::capture_on_stream(stream, enqueue) };
        // SAFETY: this function owns the stream, and does not use it again.
        unsafe { result::stream::destroy(stream) }.map_err(driver_error("cuStreamDestroy"))?;
        graph
    }

    /// Captures the work that `enqueue` adds to `stream`, and instantiates the graph.
    ///
    /// # Safety
    ///
    /// `stream` must be live, and nothing else may use it during the call.
    unsafe fn capture_on_stream(
        stream: CUstream,
        enqueue: impl FnOnce(CUstream) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        // The relaxed capture mode does not restrict what other threads may do during the capture.
        // SAFETY: the caller guarantees that the stream is live and otherwise unused.
        unsafe { result::stream::begin_capture(stream, CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED) }
            .map_err(driver_error("cuStreamBeginCapture"))?;
        let enqueued = enqueue(stream);
        // SAFETY: the stream is live, and this function began its capture.
        let graph =
            unsafe { result::stream::end_capture(stream) }.map_err(driver_error("cuStreamEndCapture"))?;
        let mut instance = core::ptr::null_mut();
        // SAFETY: the capture has just returned `graph`, and `instance` is valid for writes.
        let instantiated = unsafe { sys::cuGraphInstantiateWithFlags(&raw mut instance, graph, 0) }.result();
        // SAFETY: this function owns `graph`, and the instance does not depend on it.
        let destroyed = unsafe { result::graph::destroy(graph) };
        let instance = instantiated.map(|()| Self(instance)).map_err(driver_error("cuGraphInstantiate"));
        enqueued.and(destroyed.map_err(driver_error("cuGraphDestroy"))).and(instance)
    }

    /// Launches the graph on `stream`, waits for it, and returns its duration in microseconds.
    ///
    /// # Safety
    ///
    /// The buffers and kernels that the graph uses must be live, and all other accesses to those buffers must
    /// be ordered with `stream`.
    pub(in crate::gpu) unsafe fn time_launch_us(&self, stream: &CudaStream) -> Result<f64, Error> {
        let record_timestamp = || {
            stream.record_event(Some(CUevent_flags::CU_EVENT_DEFAULT)).map_err(driver_error("cuEventRecord"))
        };
        let start = record_timestamp()?;
        // SAFETY: the caller guarantees that the graph's buffers and kernels are live, and ordered with
        // `stream`.
        unsafe { result::graph::launch(self.0, stream.cu_stream()) }
            .map_err(driver_error("cuGraphLaunch"))?;
        let end = record_timestamp()?;
        let milliseconds = start.elapsed_ms(&end).map_err(driver_error("cuEventElapsedTime"))?;
        Ok(1e3 * f64::from(milliseconds))
    }
}

impl Drop for Graph {
    fn drop(&mut self) {
        // SAFETY: this object owns the handle. The driver keeps the graph alive for a launch that is still
        // running. Errors cannot be returned from here.
        let _ = unsafe { result::graph::exec_destroy(self.0) };
    }
}
