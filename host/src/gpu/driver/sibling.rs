//! Creates an engine for another stream of the same context, without querying the device again.

use super::work_tracker::WorkTracker;
use crate::gpu::Gpu;
use core::ffi::c_void;
use std::sync::Arc;

impl Gpu {
    /// Returns a copy of this engine that runs on `stream`, and has no persistent
    /// [`Counters`](super::counters::Counters).
    ///
    /// Unlike [`Gpu::on_raw`], this loads no kernel and does not query the device, so it works during a graph
    /// capture. The Python package needs that, because XLA may already be capturing a stream when the package
    /// first sees it.
    ///
    /// # Safety
    ///
    /// `stream` must belong to the engine's context, and must not be a default stream. It must live as long
    /// as [`Gpu::on_raw`] requires.
    #[doc(hidden)]
    #[must_use]
    pub unsafe fn sibling_on_raw(&self, stream: *mut c_void) -> Self {
        // SAFETY: the caller guarantees that the stream belongs to this context, and outlives its uses.
        let stream = unsafe { self.stream.context().wrap_borrowed_stream(stream.cast()) };
        let work_tracker = Arc::new(WorkTracker::new(&stream));
        self.kernel_cache.users.add(&work_tracker);
        // Launches on two streams may run at once, and so cannot share counters.
        Self { stream, work_tracker, counters: None, ..self.clone() }
    }
}
