//! The device's state.

use crate::capture::Capture;
use crate::image::Image;
use crate::launch::Function;
use crate::mutation::Tries;
use crate::stream::{Event, Op, Stream, UserObject};
use cluster_topk_emulate::{Buffer, Memory, Use};
use cudarc::driver::sys::CUresult;
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::ThreadId;

/// The result of a driver call: a value, or CUDA's error code.
pub(crate) type Refused<T = ()> = Result<T, CUresult>;

/// Memory that the device claims to have, in bytes.
pub(crate) fn total_bytes() -> usize {
    (setting("EMULATED_GIB", 1) as usize) << 30
}

/// The number in an environment variable, or a default.
pub(crate) fn setting(name: &str, usual: u32) -> u32 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(usual)
}

/// Ends a program that would wait for ever on a GPU.
pub(crate) fn hang(why: &str) -> ! {
    eprintln!("emulated driver: the program hangs: {why}");
    std::process::abort()
}

/// A buffer in use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allocation {
    pub(crate) context: usize,
    /// In bytes.
    len: usize,
    pub(crate) buffer: Buffer,
}

/// Everything that the driver keeps. Handles are numbers that are never used twice.
#[derive(Debug, Default)]
pub(crate) struct Driver {
    pub(crate) memory: Memory,
    /// Buffers in use, by address.
    pub(crate) buffers: BTreeMap<u64, Allocation>,
    /// Host memory that copies use while the program goes on, by address, with its length.
    pub(crate) pinned: BTreeMap<usize, usize>,
    /// The primary context of each device that has one yet.
    pub(crate) primary: HashMap<i32, usize>,
    /// The device of each context.
    pub(crate) devices: HashMap<usize, i32>,
    /// Streams that wait for another rank, by the communicator that they wait in.
    pub(crate) stalled: HashMap<usize, usize>,
    pub(crate) streams: HashMap<usize, Stream>,
    /// The default streams of threads, by context.
    pub(crate) per_thread: HashMap<(usize, ThreadId), usize>,
    pub(crate) events: HashMap<usize, Event>,
    /// The microseconds that launches of graphs have taken, and what they were when each event was recorded.
    pub(crate) clock: f64,
    pub(crate) recorded: HashMap<usize, f64>,
    /// How often each graph has been launched.
    pub(crate) replays: HashMap<usize, usize>,
    pub(crate) modules: HashMap<usize, Image>,
    pub(crate) functions: HashMap<usize, Function>,
    pub(crate) captures: HashMap<usize, Capture>,
    pub(crate) graphs: HashMap<usize, Arc<[Op]>>,
    /// The program's own references to each user object.
    pub(crate) user_objects: HashMap<usize, Vec<Arc<UserObject>>>,
    /// Launches so far: each runs under a schedule of its own.
    pub(crate) launches: u64,
    pub(crate) tries: Tries,
    /// The first error of enqueued work. Later calls return it.
    pub(crate) lost: Option<CUresult>,
    handles: usize,
}

thread_local! {
    /// The thread's context.
    pub(crate) static CONTEXT: Cell<usize> = const { Cell::new(0) };
}

impl Driver {
    pub(crate) fn lock() -> MutexGuard<'static, Self> {
        static DRIVER: OnceLock<Mutex<Driver>> = OnceLock::new();
        DRIVER.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A handle that no other object has. The first few numbers mean default streams.
    pub(crate) const fn handle(&mut self) -> usize {
        self.handles += 16;
        self.handles + 0x1000
    }

    /// Whether a handle is a context's: that of its default stream, too.
    pub(crate) fn is_context(&self, handle: usize) -> bool {
        self.streams.get(&handle).is_some_and(|stream| stream.context == handle)
    }

    pub(crate) fn current_context() -> Refused<usize> {
        match CONTEXT.get() {
            0 => Err(CUresult::CUDA_ERROR_INVALID_CONTEXT),
            context => Ok(context),
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.buffers.values().map(|allocation| allocation.len).sum()
    }

    /// Allocates memory. Its contents are undefined for the program, and 0xCD unless the buffer is large.
    pub(crate) fn allocate(&mut self, len: usize) -> Refused<u64> {
        if len == 0 {
            return Err(CUresult::CUDA_ERROR_INVALID_VALUE);
        }
        if len > total_bytes() - self.used_bytes() {
            return Err(CUresult::CUDA_ERROR_OUT_OF_MEMORY);
        }
        // Large buffers are left to the operating system, which provides their pages when they are used.
        let bytes = if len < 1 << 24 { vec![0xCD; len] } else { vec![0; len] };
        let buffer = self.memory.allocate(&format!("device memory of {len} bytes"), Use::Device, bytes);
        let address = self.memory.address(buffer);
        self.buffers.insert(address, Allocation { context: CONTEXT.get(), len, buffer });
        Ok(address)
    }

    /// Begins a call that frees memory or unloads a module.
    pub(crate) fn before_release(&mut self) -> Refused {
        self.may_wait()?;
        if setting("EMULATED_RELEASES_WAIT", 1) == 0 { Ok(()) } else { self.finish_all(None) }
    }

    pub(crate) fn free(&mut self, address: u64) -> Refused {
        let freed = self.buffers.remove(&address).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        self.memory.free(freed.buffer);
        Ok(())
    }

    /// The buffer that holds an address, and where it begins.
    pub(crate) fn buffer_at(&self, address: u64) -> Refused<(u64, Allocation)> {
        let found = self.buffers.range(..=address).next_back();
        let found = found.filter(|(base, allocation)| address - *base < allocation.len as u64);
        found.map(|(&base, &allocation)| (base, allocation)).ok_or(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)
    }

    /// The bytes at an address, if they all lie in one buffer.
    pub(crate) fn bytes(&mut self, address: u64, len: usize) -> Refused<&mut [u8]> {
        if len == 0 {
            return Ok(&mut []);
        }
        let (base, Allocation { buffer, .. }) = self.buffer_at(address)?;
        let from = (address - base) as usize;
        let bytes = self.memory.bytes_mut(buffer).get_mut(from..from + len);
        bytes.ok_or(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)
    }

    /// Whether host memory is pinned.
    pub(crate) fn is_pinned(&self, address: usize) -> bool {
        self.pinned.range(..=address).next_back().is_some_and(|(base, len)| address - base < *len)
    }

    /// The device is lost by `error`; all its work is over.
    pub(crate) fn lose(&mut self, error: CUresult) {
        self.lost.get_or_insert(error);
        self.streams.values_mut().for_each(Stream::abandon);
    }

    pub(crate) fn check(&self) -> Refused {
        self.lost.map_or(Ok(()), Err)
    }
}
