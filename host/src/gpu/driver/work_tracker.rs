//! Waiting for the launches that may still use a kernel or counters, before these are released.
//!
//! CUDA does not promise that `cuMemFree` or `cuModuleUnload` waits, and `cuCtxSynchronize` would invalidate
//! any capture in the context. So what launches use knows the engines that have had it, and waits for their
//! streams. A call pays nothing for that.

use super::{lock_ignoring_poison, with_relaxed_capture};
use cudarc::driver::sys::{CUevent, CUevent_flags, CUresult, CUstreamCaptureStatus};
use cudarc::driver::{CudaContext, CudaStream, DriverError, result};
use std::sync::{Arc, Mutex};

/// Stands for an engine and all its clones, which share it.
#[derive(Debug)]
pub(in crate::gpu) struct WorkTracker(Arc<Mutex<PendingWork>>);

/// The launchers that have had some kernels or counters.
#[derive(Debug)]
pub(in crate::gpu) struct ResourceUsers {
    pending_work: Mutex<Vec<Arc<Mutex<PendingWork>>>>,
    /// It outlives their events, which are dropped first.
    _context: Arc<CudaContext>,
}

/// Where the launches of a [`WorkTracker`] are.
#[derive(Debug)]
enum PendingWork {
    /// It is alive, and so is its stream.
    OnStream(Arc<CudaStream>),
    /// It is gone, and the owner of a raw stream may have destroyed that.
    BeforeEvent(Event),
    Done,
    /// Its stream was being captured, which allows no wait for the work in front of the capture.
    Unwaitable,
}

/// Not cudarc's, whose methods take the older errors that a context keeps for its user. That one would also
/// hold the handle of an engine's context after the engine is gone. Here the [`ResourceUsers`] keep the context
/// alive, and an engine drops its launcher before its modules, which have such a list.
#[derive(Debug)]
struct Event {
    raw: CUevent,
}

// SAFETY: the handle of an event may be used from any thread; the driver locks.
unsafe impl Send for Event {}

impl WorkTracker {
    pub(in crate::gpu) fn new(stream: &Arc<CudaStream>) -> Self {
        Self(Arc::new(Mutex::new(PendingWork::OnStream(stream.clone()))))
    }
}

impl Drop for WorkTracker {
    fn drop(&mut self) {
        let mut launches = lock_ignoring_poison(&self.0);
        if let PendingWork::OnStream(stream) = &*launches {
            *launches = PendingWork::snapshot(stream);
        }
    }
}

impl ResourceUsers {
    /// For launchers in this context.
    pub(in crate::gpu) fn new(context: &Arc<CudaContext>) -> Self {
        Self { pending_work: Mutex::default(), _context: context.clone() }
    }

    pub(in crate::gpu) fn add(&self, launcher: &WorkTracker) {
        let mut all = lock_ignoring_poison(&self.pending_work);
        if !all.iter().any(|known| Arc::ptr_eq(known, &launcher.0)) {
            // A program may make engines for as long as it runs.
            all.retain(|launches| !lock_ignoring_poison(launches).is_known_complete());
            all.push(launcher.0.clone());
        }
    }

    /// Waits for all that they have launched. False if a capture prevents that: what the launches use must
    /// then never be released.
    #[must_use]
    pub(in crate::gpu) fn wait_for_all(&self) -> bool {
        lock_ignoring_poison(&self.pending_work).iter().all(|launches| lock_ignoring_poison(launches).wait())
    }
}

impl PendingWork {
    /// All that the stream has now, in a form that does not need the stream.
    fn snapshot(stream: &CudaStream) -> Self {
        let before = result::ctx::get_current();
        let launches = with_relaxed_capture(|| {
            // SAFETY: the stream holds its context alive.
            let marked = unsafe { result::ctx::set_current(stream.context().cu_ctx()) };
            marked.and_then(|()| Self::record_event(stream)).unwrap_or_else(|_| {
                // Without an event the host has to wait. If that fails, too, the context is lost and its work
                // is over.
                let _ = super::synchronize(stream);
                Self::Done
            })
        });
        if let Ok(context) = before {
            // SAFETY: that was current on this thread a moment ago, or is null.
            let _ = unsafe { result::ctx::set_current(context.unwrap_or_default()) };
        }
        launches.unwrap_or(Self::Unwaitable)
    }

    /// The stream's context is current.
    fn record_event(stream: &CudaStream) -> Result<Self, DriverError> {
        if is_capturing_or_implicit(stream)? {
            return Ok(Self::Unwaitable);
        }
        let raw = result::event::create(CUevent_flags::CU_EVENT_DISABLE_TIMING)?;
        let event = Event { raw };
        // SAFETY: both handles are live, and of one context.
        unsafe { result::event::record(event.raw, stream.cu_stream()) }?;
        // Another thread may have begun a capture meanwhile. To wait for an event of that would invalidate
        // it.
        Ok(if is_capturing_or_implicit(stream)? { Self::Unwaitable } else { Self::BeforeEvent(event) })
    }

    fn wait(&self) -> bool {
        match self {
            Self::OnStream(stream) => Self::snapshot(stream).wait(),
            Self::BeforeEvent(event) => {
                // SAFETY: the handle is the event's own.
                let waited = with_relaxed_capture(|| unsafe { result::event::synchronize(event.raw) });
                // Any other failure means that the context is lost, and its work is over.
                !matches!(waited, Err(_) | Ok(Err(DriverError(CUresult::CUDA_ERROR_CAPTURED_EVENT))))
            }
            Self::Done => true,
            Self::Unwaitable => false,
        }
    }

    fn is_known_complete(&self) -> bool {
        match self {
            Self::BeforeEvent(event) => {
                // SAFETY: the handle is the event's own.
                with_relaxed_capture(|| unsafe { result::event::query(event.raw) }) == Ok(Ok(()))
            }
            Self::Done => true,
            Self::OnStream(_) | Self::Unwaitable => false,
        }
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: the handle is this object's own. Errors cannot be returned from here.
        let _ = unsafe { result::event::destroy(self.raw) };
    }
}

/// The default stream counts as captured while any stream that takes turns with it is.
fn is_capturing_or_implicit(stream: &CudaStream) -> Result<bool, DriverError> {
    // SAFETY: the handle is the stream's own.
    match unsafe { result::stream::is_capturing(stream.cu_stream()) } {
        Err(DriverError(CUresult::CUDA_ERROR_STREAM_CAPTURE_IMPLICIT)) => Ok(true),
        status => Ok(status? != CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE),
    }
}
