//! The order between the engine's stream and the streams that own a call's buffers:
//! [`manual::streams`](crate::manual::streams) states the rules, this file keeps them.
//!
//! cudarc frees a buffer in the order of the stream that it was allocated on, its *owner*, and keeps one
//! event for the last reader and one for the last writer. The events miss all readers but the last, and
//! cudarc records none while it counts only the default stream. So a call orders the streams itself: before
//! the kernels the engine's stream waits for the owner, and after them the owner waits for the engine's
//! stream. Then cudarc's event is recorded on the owner, where it covers all earlier calls.

use crate::error::{BufferName, Error};
use crate::gpu::driver::{self, driver_error};
use arrayvec::ArrayVec;
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaEvent, CudaStream, DriverError, SyncOnDrop};
use std::sync::Arc;

/// Buffers that a call can write: three outputs of items, their counts, three of k-th keys, and the
/// workspace.
pub(crate) const MAX_WRITTEN_BUFFERS: usize = 8;
/// Buffers that a call can read: keys; `k`; a mask and its row map; values, or offsets of indices, a page
/// table and its row map; and two that delimit the segments.
pub(crate) const MAX_READ_BUFFERS: usize = 9;

/// Buffers that a call can have: what [`lower`](crate::gpu::lower::lower) checks against each other.
const MAX_BUFFERS: usize = MAX_READ_BUFFERS + MAX_WRITTEN_BUFFERS;

/// Who keeps the buffers alive until the call's work is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaunchMode {
    /// The order of streams, which this file makes.
    Eager,
    /// The caller, for as long as a graph holds the call. Nothing is waited for, which a capture would not
    /// allow.
    Captured,
}

/// The streams that a call is ordered with. Dropped once the work is enqueued, which orders what follows on
/// them after it.
pub(in crate::gpu) struct StreamOrder<'s> {
    engine_stream: &'s Arc<CudaStream>,
    mode: LaunchMode,
    /// Streams other than the engine's that own buffers of the call.
    owner_streams: ArrayVec<Arc<CudaStream>, MAX_BUFFERS>,
    /// cudarc's event of each buffer, to be recorded on the buffer's owner.
    access_events: ArrayVec<(&'s CudaEvent, Arc<CudaStream>), MAX_BUFFERS>,
    /// To be recorded on the engine's stream: one of each scope that lends buffers to the call.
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

    /// The stream on which the address of a buffer is to be asked for.
    pub(in crate::gpu) const fn engine_stream(&self) -> &'s Arc<CudaStream> {
        self.engine_stream
    }

    #[cfg(feature = "cust")]
    pub(in crate::gpu) const fn mode(&self) -> LaunchMode {
        self.mode
    }

    /// Notes the owner of a buffer, before its address is asked for.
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
            // cudarc would have the capture wait for events that are none of its own.
            LaunchMode::Captured if context.is_managing_stream_synchronization() => {
                Err(Error::TrackedUnderCapture)
            }
            LaunchMode::Captured => Ok(()),
            LaunchMode::Eager => {
                super::default_stream::guard_stream(owner)?;
                // Without event tracking the order among streams is the user's, by cudarc's own rule.
                if owner != self.engine_stream
                    && context.is_event_tracking()
                    && !self.owner_streams.contains(owner)
                {
                    // Who waits for a stream that is being captured becomes part of the capture.
                    if driver::is_capturing(owner)? {
                        return Err(Error::Capturing);
                    }
                    self.owner_streams.push(owner.clone());
                }
                Ok(())
            }
        }
    }

    /// Keeps the event that cudarc returns beside a buffer's address, and would record on the engine's stream
    /// otherwise.
    pub(in crate::gpu) fn add_access_event(&mut self, mut access: SyncOnDrop<'s>, owner: Arc<CudaStream>) {
        if let SyncOnDrop::Record(event) = &mut access
            && let Some((event, _)) = event.take()
            && self.mode == LaunchMode::Eager
            && owner.context().is_managing_stream_synchronization()
        {
            self.access_events.push((event, owner));
        }
    }

    /// Has an event recorded after the call.
    #[cfg(feature = "cust")]
    pub(in crate::gpu) fn add_completion_event(&mut self, done: &'s CudaEvent) {
        if !self.completion_events.iter().any(|known| core::ptr::eq(*known, done)) {
            self.completion_events.push(done);
        }
    }

    /// Has the engine's stream wait for the owners. Called when every buffer is known, before the first
    /// launch.
    pub(in crate::gpu) fn wait_for_owners(&self) -> Result<(), Error> {
        // If cudarc fails to wait for the last writer of a buffer, it only records the error in the context.
        self.engine_stream.context().check_err().map_err(driver_error("cuStreamWaitEvent"))?;
        for owner in &self.owner_streams {
            self.engine_stream.join(owner).map_err(driver_error("cuStreamWaitEvent"))?;
        }
        // cust may have copied to the lent buffers since their scope began, on the default stream. Blocking
        // streams, such as cust's own, wait for that in any case.
        #[cfg(feature = "cust")]
        if !self.completion_events.is_empty() && !driver::is_blocking(self.engine_stream)? {
            self.engine_stream
                .join(&self.engine_stream.context().default_stream())
                .map_err(driver_error("cuStreamWaitEvent"))?;
        }
        // The last writer may have been part of a capture, which the engine's stream is part of, too, since
        // it waited.
        if !self.access_events.is_empty() && driver::is_capturing(self.engine_stream)? {
            return Err(Error::Capturing);
        }
        Ok(())
    }

    /// Has the owners wait for the engine's stream, then records the events.
    fn record_completion(&self) -> Result<(), DriverError> {
        if !self.owner_streams.is_empty() {
            let done = self.engine_stream.record_event(None)?;
            for owner in &self.owner_streams {
                owner.wait(&done)?;
            }
        }
        for (event, owner) in &self.access_events {
            // The last access may be one of a third stream, which the new record replaces. If it was part of
            // a capture that has ended, there is nothing to wait for.
            match owner.wait(event) {
                Ok(()) | Err(DriverError(CUresult::CUDA_ERROR_CAPTURED_EVENT)) => event.record(owner)?,
                Err(error) => return Err(error),
            }
        }
        self.completion_events.iter().try_for_each(|done| done.record(self.engine_stream))
    }
}

impl Drop for StreamOrder<'_> {
    fn drop(&mut self) {
        if self.mode == LaunchMode::Eager && self.record_completion().is_err() {
            // Without events the host has to wait. If that fails, too, the context is lost and its work is
            // over.
            let _ = driver::synchronize(self.engine_stream);
        }
    }
}
