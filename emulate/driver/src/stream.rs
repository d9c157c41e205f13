//! Streams and events. Kernels run as late as possible and copies as early as possible, which exposes missing
//! synchronisation. The [crate's documentation](crate) explains how.

use crate::driver::{CONTEXT, Driver, DriverResult, hang, setting};
use crate::launch::Launch;
use core::ffi::c_void;
use cudarc::driver::sys::{CUresult, CUstream};
use std::collections::VecDeque;
use std::sync::Arc;

/// An address in the program's host memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostAddress(pub(crate) usize);

/// A host function that the program has registered, with its argument.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Callback(pub(crate) unsafe extern "C" fn(*mut c_void), pub(crate) HostAddress);

/// A CUDA user object. Dropping it runs its destructor.
#[derive(Debug)]
pub(crate) struct UserObject(pub(crate) Callback);

impl Drop for UserObject {
    /// Runs the destructor on another thread, as CUDA does, unless `EMULATED_CALLS_BACK_IN_PLACE` is set. The
    /// driver stays locked meanwhile, so a destructor that calls the driver hangs.
    fn drop(&mut self) {
        let Callback(destructor, argument) = self.0;
        // SAFETY: the program registered this destructor with this argument, and it is called only once.
        let call = move || unsafe { destructor(argument.0 as *mut c_void) };
        if setting("EMULATED_CALLS_BACK_IN_PLACE", 0) != 0 {
            return call();
        }
        std::thread::spawn(call).join().expect("a destructor does not unwind");
    }
}

/// An operation in a stream or a graph.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// A copy from pageable host memory, whose bytes were saved when the copy was enqueued.
    Write {
        to: u64,
        bytes: Arc<[u8]>,
    },
    /// A copy from pinned host memory, which is read when the copy runs.
    WritePinned {
        to: u64,
        from: HostAddress,
        len: usize,
    },
    /// A copy from the device to the host.
    Read {
        from: u64,
        to: HostAddress,
        len: usize,
    },
    /// A copy within device memory.
    Copy {
        from: u64,
        to: u64,
        len: usize,
    },
    /// A fill that writes `pattern` `count` times.
    Fill {
        to: u64,
        pattern: Arc<[u8]>,
        count: usize,
    },
    Free(u64),
    /// Waits until another stream has completed its work up to a point.
    Wait(Point),
    Launch(Launch),
    Call(Callback),
    Graph(Arc<[Op]>),
    /// Does nothing, but holds a graph's reference to a user object. Executable graphs and their pending
    /// launches share the graph's operations, and so keep the object alive too.
    Hold(#[allow(dead_code, reason = "it is there to be dropped")] Arc<UserObject>),
}

impl Op {
    /// Returns whether the operation runs only when something waits for it. All other operations run as early
    /// as possible.
    const fn is_slow(&self) -> bool {
        matches!(self, Self::Launch(_) | Self::Call(_) | Self::Graph(_))
    }
}

/// A position in a stream, which is reached when the stream's first `count` operations are done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) stream: usize,
    pub(crate) count: u64,
}

/// The state of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    NotRecorded,
    At(Point),
    /// The event was recorded during the capture with this handle.
    Captured(usize),
}

/// A queue of operations that have not run yet.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) context: usize,
    /// Whether this stream synchronises with the default stream.
    pub(crate) blocking: bool,
    /// The handle of the capture that this stream is part of.
    pub(crate) capture: Option<usize>,
    queue: VecDeque<Op>,
    done: u64,
}

impl Stream {
    pub(crate) fn new(context: usize, blocking: bool) -> Self {
        Self { context, blocking, capture: None, queue: VecDeque::new(), done: 0 }
    }

    fn enqueued(&self) -> u64 {
        self.done + self.queue.len() as u64
    }

    /// Discards the pending operations, and counts them as done.
    pub(crate) fn abandon(&mut self) {
        self.done = self.enqueued();
        self.queue.clear();
    }
}

/// `CU_STREAM_PER_THREAD`: the handle that means the calling thread's default stream.
const PER_THREAD: usize = 2;

impl Driver {
    /// Resolves a stream handle, which may mean a default stream, to a key of `self.streams`.
    pub(crate) fn stream(&mut self, handle: CUstream) -> DriverResult<usize> {
        let context = CONTEXT.get();
        let key = match handle as usize {
            0 | 1 => context,
            PER_THREAD => {
                let of = (context, std::thread::current().id());
                match self.per_thread.get(&of) {
                    Some(&key) => key,
                    None => {
                        let key = self.new_handle();
                        self.streams.insert(key, Stream::new(context, true));
                        self.per_thread.insert(of, key);
                        key
                    }
                }
            }
            handle => handle,
        };
        if self.streams.contains_key(&key) { Ok(key) } else { Err(CUresult::CUDA_ERROR_INVALID_HANDLE) }
    }

    /// Returns the point after the last operation that was enqueued on `stream`.
    pub(crate) fn stream_end(&self, stream: usize) -> Point {
        Point { stream, count: self.streams.get(&stream).map_or(0, Stream::enqueued) }
    }

    /// Returns whether `stream` is blocked by an NCCL call that waits for a failed rank.
    pub(crate) fn is_stalled(&self, stream: usize) -> bool {
        self.stalled.values().any(|&stalled| stalled == stream)
    }

    pub(crate) fn is_done(&self, point: Point) -> bool {
        // A stream is removed only after its work has finished.
        self.streams.get(&point.stream).is_none_or(|stream| stream.done >= point.count)
    }

    /// Enqueues `op` on `stream`, or adds it to the graph if the stream is being captured.
    pub(crate) fn enqueue(&mut self, stream: usize, op: Op) -> DriverResult {
        self.check_sticky_error()?;
        let Some(found) = self.streams.get(&stream) else { return Err(CUresult::CUDA_ERROR_INVALID_HANDLE) };
        if let Some(capture) = found.capture {
            return self.capture_op(capture, op);
        }
        self.follow_default(stream);
        if let Some(found) = self.streams.get_mut(&stream) {
            found.queue.push_back(op);
        }
        self.advance()
    }

    /// Enqueues the waits by which the default stream and the blocking streams of a context synchronise with
    /// each other.
    fn follow_default(&mut self, stream: usize) {
        let Some(found) = self.streams.get(&stream) else { return };
        let (context, blocking) = (found.context, found.blocking);
        let before: Vec<Point> = if stream == context {
            let others = self.streams.iter().filter(|(_, other)| other.context == context && other.blocking);
            others.map(|(&other, _)| self.stream_end(other)).collect()
        } else if blocking {
            vec![self.stream_end(context)]
        } else {
            return;
        };
        let before: Vec<Point> =
            before.into_iter().filter(|point| point.stream != stream && !self.is_done(*point)).collect();
        if let Some(found) = self.streams.get_mut(&stream) {
            found.queue.extend(before.into_iter().map(Op::Wait));
        }
    }

    /// Runs all operations that are ready, except those that are [slow](Op::is_slow).
    fn advance(&mut self) -> DriverResult {
        loop {
            let ready = self.streams.iter().find_map(|(&key, stream)| {
                let ready = match stream.queue.front()? {
                    Op::Wait(point) => self.is_done(*point),
                    op => !op.is_slow(),
                };
                ready.then_some(key)
            });
            let Some(key) = ready else { return Ok(()) };
            self.step(key)?;
        }
    }

    /// Runs the next operation of stream `key`, and all work that this operation waits for.
    fn step(&mut self, key: usize) -> DriverResult {
        let Some(op) = self.streams.get(&key).and_then(|stream| stream.queue.front().cloned()) else {
            return Ok(());
        };
        match op {
            Op::Wait(point) => self.reach(point)?,
            op => {
                if let Err(error) = self.perform(&op) {
                    self.set_sticky_error(error);
                    return Err(error);
                }
            }
        }
        if let Some(stream) = self.streams.get_mut(&key)
            && stream.queue.pop_front().is_some()
        {
            stream.done += 1;
        }
        Ok(())
    }

    /// Runs the work of a stream up to a point, and all work that it waits for.
    fn reach(&mut self, point: Point) -> DriverResult {
        while !self.is_done(point) {
            self.step(point.stream)?;
        }
        Ok(())
    }

    /// Runs all work that is needed to reach `point`. Aborts if NCCL has stalled the stream.
    pub(crate) fn finish(&mut self, point: Point) -> DriverResult {
        self.check_sticky_error()?;
        if self.is_stalled(point.stream) {
            hang("it waits for a stream that waits for another rank");
        }
        self.reach(point)?;
        self.advance()
    }

    /// Runs all pending work of `context`, or of all contexts if it is `None`.
    pub(crate) fn finish_all(&mut self, context: Option<usize>) -> DriverResult {
        let of = |stream: &Stream| context.is_none_or(|context| stream.context == context);
        let all: Vec<usize> = self.streams.iter().filter(|(_, s)| of(s)).map(|(&key, _)| key).collect();
        all.into_iter().try_for_each(|stream| self.finish(self.stream_end(stream)))
    }

    fn perform(&mut self, op: &Op) -> DriverResult {
        match op {
            Op::Write { to, bytes } => self.bytes(*to, bytes.len())?.copy_from_slice(bytes),
            Op::WritePinned { to, from, len } => {
                // SAFETY: the program keeps pinned memory, and does not write it, until the copy is done.
                let from = unsafe { core::slice::from_raw_parts(from.0 as *const u8, *len) };
                self.bytes(*to, *len)?.copy_from_slice(from);
            }
            Op::Read { from, to, len } => {
                // SAFETY: the program keeps pinned memory, and does not use it, until the copy is done.
                let to = unsafe { core::slice::from_raw_parts_mut(to.0 as *mut u8, *len) };
                to.copy_from_slice(self.bytes(*from, *len)?);
            }
            Op::Copy { from, to, len } => {
                let bytes = self.bytes(*from, *len)?.to_vec();
                self.bytes(*to, *len)?.copy_from_slice(&bytes);
            }
            Op::Fill { .. } | Op::Launch(_) if setting("EMULATED_RUNS_KERNELS", 1) == 0 => {}
            Op::Fill { to, pattern, count } => {
                let bytes = self.bytes(*to, pattern.len() * count)?;
                match pattern[..] {
                    // A large buffer in one go.
                    [byte] => bytes.fill(byte),
                    _ => {
                        bytes.chunks_exact_mut(pattern.len()).for_each(|chunk| chunk.copy_from_slice(pattern))
                    }
                }
            }
            Op::Free(address) => self.free(*address)?,
            Op::Launch(launch) => self.run(launch)?,
            // SAFETY: the program registered this function with this argument, and CUDA forbids it to call
            // the driver.
            Op::Call(Callback(function, argument)) => unsafe { function(argument.0 as *mut c_void) },
            Op::Graph(ops) => ops.iter().try_for_each(|op| self.perform(op))?,
            // Within a graph: its work is done in the order in which it was captured.
            Op::Wait(_) | Op::Hold(_) => {}
        }
        Ok(())
    }
}
