//! Orders the engine's stream with the streams that own a call's buffers. This implements the rules in
//! [`manual::streams`](crate::manual::streams).
//!
//! A cudarc buffer's *owner* is the stream on which it was allocated, and on which cudarc will free it.
//! cudarc also keeps two *access events* per buffer, for its last reader and its last writer. Those events
//! are not enough: they miss every reader except the last, and cudarc records neither event as long as it
//! knows only the default stream. A call therefore orders the streams itself:
//!
//! 1. Before the kernels, the engine's stream waits for the owner.
//! 2. After the kernels, the owner waits for the engine's stream.
//! 3. The access event is then recorded on the owner, where it covers all earlier calls.

use crate::error::{BufferName, Error};
use crate::gpu::driver::{self, driver_error};
use arrayvec::ArrayVec;
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaEvent, CudaStream, DriverError, SyncOnDrop};
use std::sync::Arc;

/// The maximum number of buffers that any call writes. A selection has the most: keys, indices or values, raw
/// indices, item counts, three outputs about the k-th keys, and the workspace.
pub(crate) const MAX_WRITTEN_BUFFERS: usize = 8;
/// The maximum number of buffers that any call reads. Sampling has the most: the logits and their starts, the
/// ids, a mask and its row map, `k`, the temperature, min-p, top-p, the seed and the position.
pub(crate) const MAX_READ_BUFFERS: usize = 11;

const MAX_BUFFERS: usize = MAX_READ_BUFFERS + MAX_WRITTEN_BUFFERS;

/// Whether a call runs directly or is captured into a graph. This decides what keeps its buffers alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaunchMode {
    /// The call runs directly, and [`StreamOrder`] keeps its buffers alive until its work has finished.
    Eager,
    /// The call is added to a graph, and the caller keeps its buffers alive for as long as the graph may run.
    /// The call waits for no other stream, because a capture does not allow that.
    Captured,
}

/// Orders one call with the streams that own its buffers.
///
/// Add all buffers, call [`wait_for_owners`](Self::wait_for_owners), enqueue the work, and then drop this
/// value. The drop makes all later work on the owners wait for the call.
pub(in crate::gpu) struct StreamOrder<'s> {
    engine_stream: &'s Arc<CudaStream>,
    mode: LaunchMode,
    /// The streams that own buffers of the call, except for the engine's stream.
    owner_streams: ArrayVec<Arc<CudaStream>, MAX_BUFFERS>,
    /// cudarc's access event of each buffer, and the owner on which it will be recorded.
    access_events: ArrayVec<(&'s CudaEvent, Arc<CudaStream>), MAX_BUFFERS>,
    /// The events to record on the engine's stream after the call: one for each cust `Scope` that has
    /// borrowed a buffer of the call.
    completion_events: ArrayVec<&'s CudaEvent, MAX_BUFFERS>,
}

impl<'s> StreamOrder<'s> {
    pub(in crate::gpu) fn new(engine_stream: &'s Arc<CudaStream>, mode: LaunchMode) -> Self {
        Self {
            engine_stream,
            mode,
            owner_streams: ArrayVec::new(),
            access_events: ArrayVec::new(),
            completion_events: ArrayVec::new(),
        }
    }

    /// Returns the engine's stream, which cudarc needs in order to return a buffer's address.
    pub(in crate::gpu) const fn engine_stream(&self) -> &'s Arc<CudaStream> {
        self.engine_stream
    }

    #[cfg(feature = "cust")]
    pub(in crate::gpu) const fn mode(&self) -> LaunchMode {
        self.mode
    }

    /// Registers `owner`, the stream on which a buffer was allocated, or returns an error if the call cannot
    /// use a buffer of that stream. Call this before asking cudarc for the buffer's address.
    pub(in crate::gpu) fn add_owner(
        &mut self,
        owner: &Arc<CudaStream>,
        buffer: BufferName,
    ) -> Result<(), Error> {
        let context = owner.context();
        if context != self.engine_stream.context() {
            return Err(Error::WrongDevice { buffer });
        }
        if driver::is_per_thread(owner) {
            return Err(Error::PerThreadStream { buffer: Some(buffer) });
        }
        match self.mode {
            // cudarc would make the captured stream wait for events from outside the capture.
            LaunchMode::Captured if context.is_managing_stream_synchronization() => {
                Err(Error::TrackedUnderCapture)
            }
            LaunchMode::Captured => Ok(()),
            LaunchMode::Eager => {
                super::default_stream::guard_stream(owner)?;
                // If event tracking is disabled, cudarc leaves it to the user to order the streams, and so do
                // we.
                if owner != self.engine_stream
                    && context.is_event_tracking()
                    && !self.owner_streams.contains(owner)
                {
                    // Waiting for a stream that is being captured would pull the engine's stream into the
                    // capture.
                    if driver::is_capturing(owner)? {
                        return Err(Error::Capturing);
                    }
                    self.owner_streams.push(owner.clone());
                }
                Ok(())
            }
        }
    }

    /// Takes the buffer's access event out of `access`, the guard that cudarc returns with the buffer's
    /// address. The guard would otherwise record the event on the engine's stream. After an eager call, the
    /// event is recorded on `owner` instead, if cudarc synchronises the context's streams.
    pub(in crate::gpu) fn add_access_event(&mut self, mut access: SyncOnDrop<'s>, owner: Arc<CudaStream>) {
        if let SyncOnDrop::Record(event) = &mut access
            && let Some((event, _)) = event.take()
            && self.mode == LaunchMode::Eager
            && owner.context().is_managing_stream_synchronization()
        {
            self.access_events.push((event, owner));
        }
    }

    /// Registers an event that will be recorded on the engine's stream after the call.
    #[cfg(feature = "cust")]
    pub(in crate::gpu) fn add_completion_event(&mut self, event: &'s CudaEvent) {
        if !self.completion_events.iter().any(|known| core::ptr::eq(*known, event)) {
            self.completion_events.push(event);
        }
    }

    /// Makes the engine's stream wait for the owners. Call this after adding the last buffer, and before the
    /// first launch.
    pub(in crate::gpu) fn wait_for_owners(&self) -> Result<(), Error> {
        // If cudarc fails to wait for the last writer of a buffer, it only records the error in the context.
        self.engine_stream.context().check_err().map_err(driver_error("cuStreamWaitEvent"))?;
        for owner in &self.owner_streams {
            self.engine_stream.join(owner).map_err(driver_error("cuStreamWaitEvent"))?;
        }
        // Completion events mean that the call uses buffers of a cust `Scope`. cust may have copied data into
        // them on the default stream since the scope began. A non-blocking stream has to wait for such copies
        // explicitly.
        #[cfg(feature = "cust")]
        if !self.completion_events.is_empty() && !driver::is_blocking(self.engine_stream)? {
            self.engine_stream
                .join(&self.engine_stream.context().default_stream())
                .map_err(driver_error("cuStreamWaitEvent"))?;
        }
        // If a buffer's last writer was part of a capture, then waiting for it has pulled the engine's stream
        // into that capture.
        if !self.access_events.is_empty() && driver::is_capturing(self.engine_stream)? {
            return Err(Error::Capturing);
        }
        Ok(())
    }

    /// Makes the owners wait for the engine's stream, and then records the access and completion events.
    fn record_completion(&self) -> Result<(), DriverError> {
        if !self.owner_streams.is_empty() {
            let call_finished = self.engine_stream.record_event(None)?;
            for owner in &self.owner_streams {
                owner.wait(&call_finished)?;
            }
        }
        for (event, owner) in &self.access_events {
            // Recording the event overwrites the previous access, which may have been on a third stream, so
            // the owner waits for it first. An access from a capture that has ended needs no wait.
            match owner.wait(event) {
                Ok(()) | Err(DriverError(CUresult::CUDA_ERROR_CAPTURED_EVENT)) => event.record(owner)?,
                Err(error) => return Err(error),
            }
        }
        self.completion_events.iter().try_for_each(|event| event.record(self.engine_stream))
    }
}

impl Drop for StreamOrder<'_> {
    fn drop(&mut self) {
        if self.mode == LaunchMode::Eager && self.record_completion().is_err() {
            // The streams could not be ordered by events, so the host waits instead. If that fails too, the
            // context is lost and none of its work is still running.
            let _ = driver::synchronize(self.engine_stream);
        }
    }
}
