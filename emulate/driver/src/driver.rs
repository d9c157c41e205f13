//! The driver's global state, and its management of device memory.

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
pub(crate) type DriverResult<T = ()> = Result<T, CUresult>;

/// Returns the amount of memory that the device reports, in bytes.
pub(crate) fn total_bytes() -> usize {
    (setting("EMULATED_GIB", 1) as usize) << 30
}

/// Returns the integer in the environment variable `name`, or `default` if it is unset or invalid.
pub(crate) fn setting(name: &str, default: u32) -> u32 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Aborts the process with a message. This is called where the program would hang on a real GPU.
pub(crate) fn hang(why: &str) -> ! {
    eprintln!("emulated driver: the program hangs: {why}");
    std::process::abort()
}

/// A live allocation of device memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allocation {
    pub(crate) context: usize,
    /// In bytes.
    len: usize,
    pub(crate) buffer: Buffer,
}

/// All state of the driver. Most tables are indexed by handles, which are never reused.
#[derive(Debug, Default)]
pub(crate) struct Driver {
    pub(crate) memory: Memory,
    /// The live allocations, by start address.
    pub(crate) buffers: BTreeMap<u64, Allocation>,
    /// The length of each allocation of pinned host memory, by start address.
    pub(crate) pinned: BTreeMap<usize, usize>,
    /// The primary context of each device, once it has been created.
    pub(crate) primary: HashMap<i32, usize>,
    /// The device of each context.
    pub(crate) devices: HashMap<usize, i32>,
    /// For each NCCL communicator that waits for a failed rank, the stream that it blocks.
    pub(crate) stalled: HashMap<usize, usize>,
    pub(crate) streams: HashMap<usize, Stream>,
    /// The per-thread default streams, by context and thread.
    pub(crate) per_thread: HashMap<(usize, ThreadId), usize>,
    pub(crate) events: HashMap<usize, Event>,
    /// The simulated time in microseconds, which only graph launches advance. See [`crate::times`].
    pub(crate) clock: f64,
    /// The value of `clock` when each event was last recorded.
    pub(crate) event_times: HashMap<usize, f64>,
    /// How often each graph has been launched.
    pub(crate) replays: HashMap<usize, usize>,
    pub(crate) modules: HashMap<usize, Image>,
    pub(crate) functions: HashMap<usize, Function>,
    pub(crate) captures: HashMap<usize, Capture>,
    pub(crate) graphs: HashMap<usize, Arc<[Op]>>,
    /// The references to each user object that the program itself holds.
    pub(crate) user_objects: HashMap<usize, Vec<Arc<UserObject>>>,
    /// The number of kernel launches so far. It seeds each launch's thread schedule.
    pub(crate) launches: u64,
    pub(crate) tries: Tries,
    /// The first error of any enqueued work. As in CUDA, later calls return it too.
    pub(crate) sticky_error: Option<CUresult>,
    handles: usize,
}

thread_local! {
    /// The calling thread's current context, or 0 if it has none.
    pub(crate) static CONTEXT: Cell<usize> = const { Cell::new(0) };
}

impl Driver {
    pub(crate) fn lock() -> MutexGuard<'static, Self> {
        static DRIVER: OnceLock<Mutex<Driver>> = OnceLock::new();
        DRIVER.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an unused handle. Small numbers are skipped, because CUDA uses them for the default streams.
    pub(crate) const fn new_handle(&mut self) -> usize {
        self.handles += 16;
        self.handles + 0x1000
    }

    /// Returns whether `handle` is a context. A context shares its handle with its default stream.
    pub(crate) fn is_context(&self, handle: usize) -> bool {
        self.streams.get(&handle).is_some_and(|stream| stream.context == handle)
    }

    pub(crate) fn current_context() -> DriverResult<usize> {
        match CONTEXT.get() {
            0 => Err(CUresult::CUDA_ERROR_INVALID_CONTEXT),
            context => Ok(context),
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.buffers.values().map(|allocation| allocation.len).sum()
    }

    /// Allocates device memory and returns its address. The memory is filled with 0xCD unless it is large, so
    /// that a program which relies on zeros fails.
    pub(crate) fn allocate(&mut self, len: usize) -> DriverResult<u64> {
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

    /// Prepares for a call that frees memory or unloads a module: checks that no capture forbids the call,
    /// and waits for all work unless `EMULATED_RELEASES_WAIT` is 0.
    pub(crate) fn before_release(&mut self) -> DriverResult {
        self.check_sync_allowed()?;
        if setting("EMULATED_RELEASES_WAIT", 1) == 0 { Ok(()) } else { self.finish_all(None) }
    }

    pub(crate) fn free(&mut self, address: u64) -> DriverResult {
        let freed = self.buffers.remove(&address).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        self.memory.free(freed.buffer);
        Ok(())
    }

    /// Returns the allocation that contains `address`, together with its start address.
    pub(crate) fn buffer_at(&self, address: u64) -> DriverResult<(u64, Allocation)> {
        let found = self.buffers.range(..=address).next_back();
        let found = found.filter(|(base, allocation)| address - *base < allocation.len as u64);
        found.map(|(&base, &allocation)| (base, allocation)).ok_or(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)
    }

    /// Returns the `len` bytes at `address`. Fails unless they are all in one allocation.
    pub(crate) fn bytes(&mut self, address: u64, len: usize) -> DriverResult<&mut [u8]> {
        if len == 0 {
            return Ok(&mut []);
        }
        let (base, Allocation { buffer, .. }) = self.buffer_at(address)?;
        let from = (address - base) as usize;
        let bytes = self.memory.bytes_mut(buffer).get_mut(from..from + len);
        bytes.ok_or(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)
    }

    /// Returns whether a host address is in pinned memory.
    pub(crate) fn is_pinned(&self, address: usize) -> bool {
        self.pinned.range(..=address).next_back().is_some_and(|(base, len)| address - base < *len)
    }

    /// Records `error` as the sticky error, unless there already is one, and discards all pending work.
    pub(crate) fn set_sticky_error(&mut self, error: CUresult) {
        self.sticky_error.get_or_insert(error);
        self.streams.values_mut().for_each(Stream::abandon);
    }

    pub(crate) fn check_sticky_error(&self) -> DriverResult {
        self.sticky_error.map_or(Ok(()), Err)
    }
}
