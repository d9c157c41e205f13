//! Waits for the launches that may still use a shared *resource* before it is released. The resources are
//! loaded kernels and [`Counters`](super::counters::Counters).
//!
//! CUDA does not guarantee that `cuMemFree` or `cuModuleUnload` waits for running kernels, and
//! `cuCtxSynchronize` would invalidate any graph capture in the context. Each resource therefore keeps a list
//! of the engines that have used it, and waits only for their streams. This adds no cost to a call.

use super::{lock_ignoring_poison, with_relaxed_capture};
use cudarc::driver::sys::{CUevent, CUevent_flags, CUresult, CUstreamCaptureStatus};
use cudarc::driver::{CudaContext, CudaStream, DriverError, result};
use std::sync::{Arc, Mutex};

/// Tracks the work that an engine and its clones have enqueued. They all share one tracker, so it is dropped
/// with the last clone.
#[derive(Debug)]
pub(in crate::gpu) struct WorkTracker(Arc<Mutex<PendingWork>>);

/// The pending work of every engine that has used a resource.
#[derive(Debug)]
pub(in crate::gpu) struct ResourceUsers {
    pending_work: Mutex<Vec<Arc<Mutex<PendingWork>>>>,
    /// Keeps the context alive for the events in `pending_work`. It is the last field, so it is dropped after
    /// them.
    _context: Arc<CudaContext>,
}

/// How to wait for the work of one engine.
#[derive(Debug)]
enum PendingWork {
    /// The engine is alive, so its stream is too, and may get more work.
    OnStream(Arc<CudaStream>),
    /// All work that the engine has enqueued precedes this event. A dropped engine is tracked in this way,
    /// because the library that created a raw stream may destroy the stream after that.
    BeforeEvent(Event),
    /// The work has finished.
    Done,
    /// The work cannot be waited for, because the stream was being captured when an event had to be recorded,
    /// or because the thread's capture mode could not be changed.
    Unwaitable,
}

/// An owned CUDA event.
///
/// cudarc's event type is unsuitable for two reasons. Its methods consume earlier errors that the context has
/// stored for the user, and it would hold on to the engine's `CudaContext` after the engine is dropped.
///
/// This type relies on [`ResourceUsers`] to keep the context alive. An engine drops its [`WorkTracker`]
/// before its kernel cache, so the cache's `ResourceUsers` always exists when the event is created.
#[derive(Debug)]
struct Event {
    raw: CUevent,
}

// SAFETY: the driver is thread-safe, so an event handle may be used from any thread.
unsafe impl Send for Event {}

impl WorkTracker {
    pub(in crate::gpu) fn new(stream: &Arc<CudaStream>) -> Self {
        Self(Arc::new(Mutex::new(PendingWork::OnStream(stream.clone()))))
    }
}

impl Drop for WorkTracker {
    fn drop(&mut self) {
        let mut work = lock_ignoring_poison(&self.0);
        if let PendingWork::OnStream(stream) = &*work {
            *work = PendingWork::snapshot(stream);
        }
    }
}

impl ResourceUsers {
    /// Returns an empty list for a resource in `context`.
    pub(in crate::gpu) fn new(context: &Arc<CudaContext>) -> Self {
        Self { pending_work: Mutex::default(), _context: context.clone() }
    }

    /// Adds an engine to the list, unless it is already there.
    pub(in crate::gpu) fn add(&self, tracker: &WorkTracker) {
        let mut pending_work = lock_ignoring_poison(&self.pending_work);
        if !pending_work.iter().any(|known| Arc::ptr_eq(known, &tracker.0)) {
            // Remove finished entries, so that the list stays short in a program that keeps creating engines.
            pending_work.retain(|work| !lock_ignoring_poison(work).is_known_complete());
            pending_work.push(tracker.0.clone());
        }
    }

    /// Waits for all work that the engines have enqueued. Returns `false` if some of the work cannot be
    /// waited for, usually because of a graph capture. The resource must then be leaked.
    #[must_use]
    pub(in crate::gpu) fn wait_for_all(&self) -> bool {
        lock_ignoring_poison(&self.pending_work).iter().all(|work| lock_ignoring_poison(work).wait())
    }
}

impl PendingWork {
    /// Returns a way to wait for the work that is now on `stream`, without using the stream again. The
    /// thread's current context is preserved.
    fn snapshot(stream: &CudaStream) -> Self {
        let previous_context = result::ctx::get_current();
        let work = with_relaxed_capture(|| {
            // SAFETY: `stream` keeps its context alive.
            let made_current = unsafe { result::ctx::set_current(stream.context().cu_ctx()) };
            made_current.and_then(|()| Self::record_event(stream)).unwrap_or_else(|_| {
                // No event could be recorded, so the host waits now. If that fails too, the context is lost
                // and none of its work is still running.
                let _ = super::synchronize(stream);
                Self::Done
            })
        });
        if let Ok(context) = previous_context {
            // SAFETY: the context is null, or was current on this thread a moment ago.
            let _ = unsafe { result::ctx::set_current(context.unwrap_or_default()) };
        }
        work.unwrap_or(Self::Unwaitable)
    }

    /// Records an event on `stream`, unless the stream is being captured. Its context must be current.
    fn record_event(stream: &CudaStream) -> Result<Self, DriverError> {
        if is_capturing_or_implicit(stream)? {
            return Ok(Self::Unwaitable);
        }
        let raw = result::event::create(CUevent_flags::CU_EVENT_DISABLE_TIMING)?;
        let event = Event { raw };
        // SAFETY: both handles are live, and belong to the same context.
        unsafe { result::event::record(event.raw, stream.cu_stream()) }?;
        // Another thread may have just begun a capture, which would then include the event. Waiting for such
        // an event would invalidate the capture.
        Ok(if is_capturing_or_implicit(stream)? { Self::Unwaitable } else { Self::BeforeEvent(event) })
    }

    /// Waits for the work. Returns `false` if that is not possible, usually because of a graph capture.
    fn wait(&self) -> bool {
        match self {
            Self::OnStream(stream) => Self::snapshot(stream).wait(),
            Self::BeforeEvent(event) => {
                // SAFETY: `event` keeps its handle valid.
                let waited = with_relaxed_capture(|| unsafe { result::event::synchronize(event.raw) });
                // The wait was prevented if the capture mode could not be changed, or if the event is part of
                // a capture. Any other error means that the context is lost, so none of its work is still
                // running.
                !matches!(waited, Err(_) | Ok(Err(DriverError(CUresult::CUDA_ERROR_CAPTURED_EVENT))))
            }
            Self::Done => true,
            Self::Unwaitable => false,
        }
    }

    /// Returns whether the engine is gone and its work has finished. This does not wait.
    fn is_known_complete(&self) -> bool {
        match self {
            Self::BeforeEvent(event) => {
                // SAFETY: `event` keeps its handle valid.
                with_relaxed_capture(|| unsafe { result::event::query(event.raw) }) == Ok(Ok(()))
            }
            Self::Done => true,
            Self::OnStream(_) | Self::Unwaitable => false,
        }
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: this object owns the handle. Errors cannot be returned from here.
        let _ = unsafe { result::event::destroy(self.raw) };
    }
}

/// Returns whether `stream` is being captured. The legacy default stream also counts as captured while any
/// stream that implicitly synchronises with it is being captured.
fn is_capturing_or_implicit(stream: &CudaStream) -> Result<bool, DriverError> {
    // SAFETY: `stream` keeps its handle valid.
    match unsafe { result::stream::is_capturing(stream.cu_stream()) } {
        Err(DriverError(CUresult::CUDA_ERROR_STREAM_CAPTURE_IMPLICIT)) => Ok(true),
        status => Ok(status? != CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE),
    }
}
