//! An engine for a further stream of a context, made of one that has probed the device already.

use super::work_tracker::WorkTracker;
use crate::gpu::Gpu;
use core::ffi::c_void;
use std::sync::Arc;

impl Gpu {
    /// The same engine on another stream, without its counters. Unlike [`Gpu::on_raw`] it loads nothing and
    /// asks the device nothing. For the Python package, to which XLA first shows a stream while it captures
    /// it.
    ///
    /// # Safety
    ///
    /// `stream` lies in the engine's context, is no default stream, and lives as [`Gpu::on_raw`] requires.
    #[doc(hidden)]
    #[must_use]
    pub unsafe fn sibling_on_raw(&self, stream: *mut c_void) -> Self {
        // SAFETY: the caller's promise.
        let stream = unsafe { self.stream.context().wrap_borrowed_stream(stream.cast()) };
        let work_tracker = Arc::new(WorkTracker::new(&stream));
        self.kernel_cache.users.add(&work_tracker);
        // Launches on two streams may run at once, and so cannot share counters.
        Self { stream, work_tracker, counters: None, ..self.clone() }
    }
}
