//! Stream capture: records a stream's work in a graph, and rejects the calls that CUDA forbids during a
//! capture.

use crate::driver::{Driver, DriverResult};
use crate::stream::{Event, Op};
use cudarc::driver::sys::{CUresult, CUstreamCaptureMode as Mode};
use std::cell::Cell;
use std::thread::{self, ThreadId};

/// A stream capture in progress.
#[derive(Debug)]
pub(crate) struct Capture {
    /// The stream on which the capture began.
    pub(crate) origin: usize,
    /// The thread that began the capture.
    thread: ThreadId,
    mode: Mode,
    /// Set when the program makes a call that the capture forbids.
    invalidated: bool,
    ops: Vec<Op>,
}

thread_local! {
    /// This thread's capture mode, set by `cuThreadExchangeStreamCaptureMode`. It decides which captures
    /// forbid this thread to make calls that may synchronise the device.
    pub(crate) static MODE: Cell<Mode> = const { Cell::new(Mode::CU_STREAM_CAPTURE_MODE_GLOBAL) };
}

impl Driver {
    pub(crate) fn begin_capture(&mut self, stream: usize, mode: Mode) -> DriverResult {
        let capture = self.new_handle();
        let Some(found) = self.streams.get_mut(&stream) else {
            return Err(CUresult::CUDA_ERROR_INVALID_HANDLE);
        };
        // The default stream cannot be captured.
        if stream == found.context {
            return Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED);
        }
        if found.capture.is_some() {
            return Err(CUresult::CUDA_ERROR_ILLEGAL_STATE);
        }
        found.capture = Some(capture);
        let (thread, invalidated, ops) = (thread::current().id(), false, Vec::new());
        self.captures.insert(capture, Capture { origin: stream, thread, mode, invalidated, ops });
        Ok(())
    }

    pub(crate) fn capture_op(&mut self, capture: usize, op: Op) -> DriverResult {
        match self.captures.get_mut(&capture) {
            Some(capture) if !capture.invalidated => {
                capture.ops.push(op);
                Ok(())
            }
            _ => Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_INVALIDATED),
        }
    }

    /// Ends the capture that began on `stream`, and returns the new graph's handle, which equals the
    /// capture's.
    pub(crate) fn end_capture(&mut self, stream: usize) -> DriverResult<usize> {
        let capture = self.streams.get(&stream).and_then(|stream| stream.capture);
        let capture = capture.ok_or(CUresult::CUDA_ERROR_ILLEGAL_STATE)?;
        if self.captures.get(&capture).is_some_and(|capture| capture.origin != stream) {
            return Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_UNMATCHED);
        }
        for stream in self.streams.values_mut().filter(|stream| stream.capture == Some(capture)) {
            stream.capture = None;
        }
        match self.captures.remove(&capture) {
            Some(ended) if !ended.invalidated => {
                self.graphs.insert(capture, ended.ops.into());
                Ok(capture)
            }
            _ => Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_INVALIDATED),
        }
    }

    /// Returns whether the capture of `stream` is still valid, or `None` if the stream is not being captured.
    pub(crate) fn capture_validity(&self, stream: usize) -> Option<bool> {
        let capture = self.streams.get(&stream)?.capture?;
        Some(self.captures.get(&capture).is_some_and(|capture| !capture.invalidated))
    }

    /// Checks that the program may wait for `stream`. If the stream is being captured, this fails and
    /// invalidates the capture.
    pub(crate) fn check_not_capturing(&mut self, stream: usize) -> DriverResult {
        let Some(capture) = self.streams.get(&stream).and_then(|stream| stream.capture) else {
            return Ok(());
        };
        if let Some(capture) = self.captures.get_mut(&capture) {
            capture.invalidated = true;
        }
        Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED)
    }

    /// Checks that this thread may make a call that can synchronise the whole device. If any captures forbid
    /// that, this fails and invalidates them.
    pub(crate) fn check_sync_allowed(&mut self) -> DriverResult {
        let thread = thread::current().id();
        let heeds = |capture: &Capture| match (MODE.get(), capture.mode) {
            (Mode::CU_STREAM_CAPTURE_MODE_RELAXED, _) | (_, Mode::CU_STREAM_CAPTURE_MODE_RELAXED) => false,
            (Mode::CU_STREAM_CAPTURE_MODE_GLOBAL, Mode::CU_STREAM_CAPTURE_MODE_GLOBAL) => true,
            _ => capture.thread == thread,
        };
        let mut invalidated = false;
        for capture in self.captures.values_mut().filter(|capture| heeds(capture)) {
            (capture.invalidated, invalidated) = (true, true);
        }
        if invalidated { Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED) } else { Ok(()) }
    }

    /// Makes `stream` wait for `event`. If the event was recorded in a capture, the stream joins that
    /// capture.
    pub(crate) fn wait_event(&mut self, stream: usize, event: Event) -> DriverResult {
        let own = self.streams.get(&stream).and_then(|stream| stream.capture);
        match (event, own) {
            (Event::NotRecorded, _) => Ok(()),
            (Event::At(point), None) => self.enqueue(stream, Op::Wait(point)),
            // A graph cannot wait for work outside the graph.
            (Event::At(_), Some(capture)) => {
                if let Some(capture) = self.captures.get_mut(&capture) {
                    capture.invalidated = true;
                }
                Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_ISOLATION)
            }
            (Event::Captured(capture), _) if !self.captures.contains_key(&capture) => {
                Err(CUresult::CUDA_ERROR_CAPTURED_EVENT)
            }
            (Event::Captured(capture), None) => {
                if let Some(stream) = self.streams.get_mut(&stream) {
                    stream.capture = Some(capture);
                }
                Ok(())
            }
            (Event::Captured(capture), Some(own)) if capture == own => Ok(()),
            (Event::Captured(_), Some(_)) => Err(CUresult::CUDA_ERROR_STREAM_CAPTURE_MERGE),
        }
    }
}
