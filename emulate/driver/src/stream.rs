//! Streams and events, and when work is done: see the crate's documentation.

use crate::driver::{CONTEXT, Driver, Refused, hang, setting};
use crate::launch::Launch;
use core::ffi::c_void;
use cudarc::driver::sys::{CUresult, CUstream};
use std::collections::VecDeque;
use std::sync::Arc;

/// An address of the program's memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostAddress(pub(crate) usize);

/// A function of the program, with its argument.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Callback(pub(crate) unsafe extern "C" fn(*mut c_void), pub(crate) HostAddress);

/// The destructor of a user object, which runs when this is dropped.
#[derive(Debug)]
pub(crate) struct UserObject(pub(crate) Callback);

impl Drop for UserObject {
    /// On another thread, as CUDA has it, unless a setting says otherwise. The driver stays
    /// locked, so a destructor that calls it hangs.
    fn drop(&mut self) {
        let Callback(destructor, argument) = self.0;
        // SAFETY: what the program asked for, once.
        let call = move || unsafe { destructor(argument.0 as *mut c_void) };
        if setting("EMULATED_CALLS_BACK_IN_PLACE", 0) != 0 {
            return call();
        }
        std::thread::spawn(call).join().expect("a destructor does not unwind");
    }
}

/// Work on a stream.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// Bytes that were copied when the call was made.
    Write {
        to: u64,
        bytes: Arc<[u8]>,
    },
    /// Bytes of pinned memory, which are read when their turn comes.
    WritePinned {
        to: u64,
        from: HostAddress,
        len: usize,
    },
    /// To pinned memory.
    Read {
        from: u64,
        to: HostAddress,
        len: usize,
    },
    /// From device to device.
    Copy {
        from: u64,
        to: u64,
        len: usize,
    },
    /// The pattern, so many times.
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
    /// No work: a graph's reference, which its instances and their launches share with its other parts.
    Hold(#[allow(dead_code, reason = "it is there to be dropped")] Arc<UserObject>),
}

impl Op {
    /// Whether it runs as late as possible: only when something waits for it. Everything else runs as early
    /// as possible.
    const fn is_slow(&self) -> bool {
        matches!(self, Self::Launch(_) | Self::Call(_) | Self::Graph(_))
    }
}

/// A place in a stream: what was enqueued up to there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) stream: usize,
    pub(crate) count: u64,
}

/// What an event stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    NotRecorded,
    At(Point),
    /// Recorded in a capture.
    Captured(usize),
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) context: usize,
    /// Whether it and the default stream wait for each other.
    pub(crate) blocking: bool,
    /// The capture that it is part of.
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

    pub(crate) fn abandon(&mut self) {
        self.done = self.enqueued();
        self.queue.clear();
    }
}

/// The driver's handle of the calling thread's default stream.
const PER_THREAD: usize = 2;

impl Driver {
    /// The stream that a handle means.
    pub(crate) fn stream(&mut self, handle: CUstream) -> Refused<usize> {
        let context = CONTEXT.get();
        let key = match handle as usize {
            0 | 1 => context,
            PER_THREAD => {
                let of = (context, std::thread::current().id());
                match self.per_thread.get(&of) {
                    Some(&key) => key,
                    None => {
                        let key = self.handle();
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

    /// The end of what a stream was given so far.
    pub(crate) fn end(&self, stream: usize) -> Point {
        Point { stream, count: self.streams.get(&stream).map_or(0, Stream::enqueued) }
    }

    pub(crate) fn is_stalled(&self, stream: usize) -> bool {
        self.stalled.values().any(|&stalled| stalled == stream)
    }

    pub(crate) fn is_done(&self, point: Point) -> bool {
        // A stream that is gone has been waited for.
        self.streams.get(&point.stream).is_none_or(|stream| stream.done >= point.count)
    }

    /// Gives a stream work, or adds it to the graph that the stream is captured into.
    pub(crate) fn enqueue(&mut self, stream: usize, op: Op) -> Refused {
        self.check()?;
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
            others.map(|(&other, _)| self.end(other)).collect()
        } else if blocking {
            vec![self.end(context)]
        } else {
            return;
        };
        let before: Vec<Point> =
            before.into_iter().filter(|point| point.stream != stream && !self.is_done(*point)).collect();
        if let Some(found) = self.streams.get_mut(&stream) {
            found.queue.extend(before.into_iter().map(Op::Wait));
        }
    }

    /// Does everything that is quick and has nothing to wait for.
    fn advance(&mut self) -> Refused {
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

    /// Does the next thing on a stream, and what that waits for.
    fn step(&mut self, key: usize) -> Refused {
        let Some(op) = self.streams.get(&key).and_then(|stream| stream.queue.front().cloned()) else {
            return Ok(());
        };
        match op {
            Op::Wait(point) => self.reach(point)?,
            op => {
                if let Err(error) = self.perform(&op) {
                    self.lose(error);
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
    fn reach(&mut self, point: Point) -> Refused {
        while !self.is_done(point) {
            self.step(point.stream)?;
        }
        Ok(())
    }

    /// Waits until a stream has come to a point.
    pub(crate) fn finish(&mut self, point: Point) -> Refused {
        self.check()?;
        if self.is_stalled(point.stream) {
            hang("it waits for a stream that waits for another rank");
        }
        self.reach(point)?;
        self.advance()
    }

    /// Waits for everything that a context, or the device, was given.
    pub(crate) fn finish_all(&mut self, context: Option<usize>) -> Refused {
        let of = |stream: &Stream| context.is_none_or(|context| stream.context == context);
        let all: Vec<usize> = self.streams.iter().filter(|(_, s)| of(s)).map(|(&key, _)| key).collect();
        all.into_iter().try_for_each(|stream| self.finish(self.end(stream)))
    }

    fn perform(&mut self, op: &Op) -> Refused {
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
            // SAFETY: what the program asked for; such a function calls nothing of the driver.
            Op::Call(Callback(function, argument)) => unsafe { function(argument.0 as *mut c_void) },
            Op::Graph(ops) => ops.iter().try_for_each(|op| self.perform(op))?,
            // Within a graph: its work is done in the order in which it was captured.
            Op::Wait(_) | Op::Hold(_) => {}
        }
        Ok(())
    }
}
