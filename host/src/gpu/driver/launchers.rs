//! Waiting for the launches that may still use a kernel or counters, before these are released.
//!
//! CUDA does not promise that `cuMemFree` or `cuModuleUnload` waits, and `cuCtxSynchronize` would invalidate
//! any capture in the context. So what launches use knows the engines that have had it, and waits for their
//! streams. A call pays nothing for that.

use super::{locked, relaxed};
use cudarc::driver::sys::{CUevent, CUevent_flags, CUresult, CUstreamCaptureStatus};
use cudarc::driver::{CudaContext, CudaStream, DriverError, result};
use std::sync::{Arc, Mutex};

/// Stands for an engine and all its clones, which share it.
#[derive(Debug)]
pub(in crate::gpu) struct Launcher(Arc<Mutex<Launches>>);

/// The launchers that have had some kernels or counters.
#[derive(Debug)]
pub(in crate::gpu) struct Launchers {
    all: Mutex<Vec<Arc<Mutex<Launches>>>>,
    /// It outlives their events, which are dropped first.
    _context: Arc<CudaContext>,
}

/// Where the launches of a [`Launcher`] are.
#[derive(Debug)]
enum Launches {
    /// It is alive, and so is its stream.
    On(Arc<CudaStream>),
    /// It is gone, and the owner of a raw stream may have destroyed that.
    Before(Event),
    Done,
    /// Its stream was being captured, which allows no wait for the work in front of the capture.
    OutOfReach,
}

/// Not cudarc's, whose methods take the older errors that a context keeps for its user. That one would also
/// hold the handle of an engine's context after the engine is gone. Here the [`Launchers`] keep the context
/// alive, and an engine drops its launcher before its modules, which have such a list.
#[derive(Debug)]
struct Event {
    raw: CUevent,
}

// SAFETY: the handle of an event may be used from any thread; the driver locks.
unsafe impl Send for Event {}

impl Launcher {
    pub(in crate::gpu) fn on(stream: &Arc<CudaStream>) -> Self {
        Self(Arc::new(Mutex::new(Launches::On(stream.clone()))))
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        let mut launches = locked(&self.0);
        if let Launches::On(stream) = &*launches {
            *launches = Launches::so_far(stream);
        }
    }
}

impl Launchers {
    /// For launchers in this context.
    pub(in crate::gpu) fn new(context: &Arc<CudaContext>) -> Self {
        Self { all: Mutex::default(), _context: context.clone() }
    }

    pub(in crate::gpu) fn add(&self, launcher: &Launcher) {
        let mut all = locked(&self.all);
        if !all.iter().any(|known| Arc::ptr_eq(known, &launcher.0)) {
            // A program may make engines for as long as it runs.
            all.retain(|launches| !locked(launches).are_known_to_be_done());
            all.push(launcher.0.clone());
        }
    }

    /// Waits for all that they have launched. False if a capture prevents that: what the launches use must
    /// then never be released.
    #[must_use]
    pub(in crate::gpu) fn wait(&self) -> bool {
        locked(&self.all).iter().all(|launches| locked(launches).wait())
    }
}

impl Launches {
    /// All that the stream has now, in a form that does not need the stream.
    fn so_far(stream: &CudaStream) -> Self {
        let before = result::ctx::get_current();
        let launches = relaxed(|| {
            // SAFETY: the stream holds its context alive.
            let marked = unsafe { result::ctx::set_current(stream.context().cu_ctx()) };
            marked.and_then(|()| Self::marked(stream)).unwrap_or_else(|_| {
                // Without an event the host has to wait. If that fails, too, the context is lost and its work
                // is over.
                let _ = super::wait_for(stream);
                Self::Done
            })
        });
        if let Ok(context) = before {
            // SAFETY: that was current on this thread a moment ago, or is null.
            let _ = unsafe { result::ctx::set_current(context.unwrap_or_default()) };
        }
        launches.unwrap_or(Self::OutOfReach)
    }

    /// The stream's context is current.
    fn marked(stream: &CudaStream) -> Result<Self, DriverError> {
        if is_captured(stream)? {
            return Ok(Self::OutOfReach);
        }
        let raw = result::event::create(CUevent_flags::CU_EVENT_DISABLE_TIMING)?;
        let event = Event { raw };
        // SAFETY: both handles are live, and of one context.
        unsafe { result::event::record(event.raw, stream.cu_stream()) }?;
        // Another thread may have begun a capture meanwhile. To wait for an event of that would invalidate
        // it.
        Ok(if is_captured(stream)? { Self::OutOfReach } else { Self::Before(event) })
    }

    fn wait(&self) -> bool {
        match self {
            Self::On(stream) => Self::so_far(stream).wait(),
            Self::Before(event) => {
                // SAFETY: the handle is the event's own.
                let waited = relaxed(|| unsafe { result::event::synchronize(event.raw) });
                // Any other failure means that the context is lost, and its work is over.
                !matches!(waited, Err(_) | Ok(Err(DriverError(CUresult::CUDA_ERROR_CAPTURED_EVENT))))
            }
            Self::Done => true,
            Self::OutOfReach => false,
        }
    }

    fn are_known_to_be_done(&self) -> bool {
        match self {
            Self::Before(event) => {
                // SAFETY: the handle is the event's own.
                relaxed(|| unsafe { result::event::query(event.raw) }) == Ok(Ok(()))
            }
            Self::Done => true,
            Self::On(_) | Self::OutOfReach => false,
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
fn is_captured(stream: &CudaStream) -> Result<bool, DriverError> {
    // SAFETY: the handle is the stream's own.
    match unsafe { result::stream::is_capturing(stream.cu_stream()) } {
        Err(DriverError(CUresult::CUDA_ERROR_STREAM_CAPTURE_IMPLICIT)) => Ok(true),
        status => Ok(status? != CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE),
    }
}
