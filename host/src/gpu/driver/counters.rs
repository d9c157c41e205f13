//! Persistent counters through which the thread blocks that share a row coordinate. The user can allocate
//! them to save a memset per call. See [`Counters`].

use super::work_tracker::ResourceUsers;
use super::{driver_error, memset_words, with_relaxed_capture};
use crate::error::{BufferName, Error};
use crate::gpu::Gpu;
use cluster_topk_abi::params::ServingPlan;
use cudarc::driver::{CudaContext, result};
use std::sync::Arc;

const COUNTER_BYTES: u64 = ServingPlan::counter_bytes(Counters::MAX_SPLIT_ROWS);

/// Persistent counters that save a memset before each divided launch.
///
/// A *divided* launch assigns thread blocks to rows according to the row lengths. It normally keeps its
/// counters in the workspace, and has to clear them with a memset before every call. An engine
/// [with these counters](Gpu::with_counters) skips that memset.
///
/// The counters take 8 KiB of device memory, which clones share. They are zeroed once, and every call leaves
/// them ready for the next call, even if the lengths change while it runs.
///
/// # Lifetime
///
/// You may create and drop counters while any thread is capturing a CUDA graph, without invalidating the
/// capture. Dropping the last clone waits for the streams of all engines that have used the counters. If a
/// capture on one of those streams prevents that wait, the memory is leaked.
///
/// A graph does not keep the counters alive. Keep the engine with which it was captured, which holds a clone,
/// until the last launch of the graph has completed.
#[derive(Clone, Debug)]
pub struct Counters(Arc<CounterAllocation>);

/// The device memory that all clones of a [`Counters`] share.
#[derive(Debug)]
struct CounterAllocation {
    address: u64,
    context: Arc<CudaContext>,
    /// The engines that have been given these counters. Their work must finish before the memory is freed.
    users: ResourceUsers,
}

impl Counters {
    /// The maximum number of rows that a divided launch splits among several blocks. Each such row takes at
    /// least two blocks.
    pub(in crate::gpu) const MAX_SPLIT_ROWS: u64 = ServingPlan::MAX_DIVIDED_BLOCKS as u64 / 2;

    /// Allocates counters for engines in the same context as `gpu`. This does not wait for the engine's
    /// stream.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Driver`] if the memory cannot be allocated or cleared.
    pub fn new(gpu: &Gpu) -> Result<Self, Error> {
        gpu.make_current()?;
        // Outside the relaxed capture mode, allocating the counters and waiting for their memset would fail
        // during a graph capture, and invalidate it.
        with_relaxed_capture(|| Self::allocate_zeroed(gpu))?
    }

    fn allocate_zeroed(gpu: &Gpu) -> Result<Self, Error> {
        // SAFETY: the memory is zeroed before anything reads it.
        let address =
            unsafe { result::malloc_sync(COUNTER_BYTES as usize) }.map_err(driver_error("cuMemAlloc"))?;
        let context = gpu.stream.context().clone();
        let users = ResourceUsers::new(&context);
        let counters = Self(Arc::new(CounterAllocation { address, context, users }));
        // Clear the counters on a temporary stream, to avoid waiting for the engine's stream.
        let stream = result::stream::create(result::stream::StreamKind::NonBlocking)
            .map_err(driver_error("cuStreamCreate"))?;
        // SAFETY: the stream was just created, and no launch can use the counters yet.
        let zeroed = unsafe { counters.clear(stream) };
        // SAFETY: the stream is still live.
        let waited =
            unsafe { result::stream::synchronize(stream) }.map_err(driver_error("cuStreamSynchronize"));
        // SAFETY: this function owns the stream, and does not use it again.
        let destroyed = unsafe { result::stream::destroy(stream) }.map_err(driver_error("cuStreamDestroy"));
        zeroed.and(waited).and(destroyed).map(|()| counters)
    }

    pub(in crate::gpu) fn address(&self) -> u64 {
        self.0.address
    }

    /// Enqueues a memset that zeroes the counters.
    ///
    /// # Safety
    ///
    /// `stream` must be a live stream of the counters' context, and must be ordered with every launch that
    /// uses the counters.
    pub(in crate::gpu) unsafe fn clear(&self, stream: cudarc::driver::sys::CUstream) -> Result<(), Error> {
        // SAFETY: the range is exactly the allocation, and the caller guarantees that no launch uses it
        // meanwhile.
        unsafe { memset_words(stream, self.0.address, COUNTER_BYTES, 0) }
    }
}

impl Gpu {
    /// Makes the engine's divided launches use these [`Counters`], which saves a memset per call.
    ///
    /// # Safety
    ///
    /// Two calls that use the same counters must never run at the same time. Calls on a single stream meet
    /// this condition, but graphs that are launched concurrently do not.
    ///
    /// # Errors
    ///
    /// Returns [`Error::WrongDevice`] if the counters were created in a different context.
    pub unsafe fn with_counters(self, counters: &Counters) -> Result<Self, Error> {
        if counters.0.context.cu_ctx() != self.stream.context().cu_ctx() {
            return Err(Error::WrongDevice { buffer: BufferName::Workspace });
        }
        counters.0.users.add(&self.work_tracker);
        Ok(Self { counters: Some(counters.clone()), ..self })
    }
}

impl Drop for CounterAllocation {
    fn drop(&mut self) {
        // If a step fails, the memory is leaked, because `drop` cannot return an error.
        if self.context.bind_to_thread().is_ok() && self.users.wait_for_all() {
            // SAFETY: this object owns the memory. Only the engines in `users` have launched kernels with it,
            // and that work has finished. For graphs, the caller of `capture` guarantees that their launches
            // have finished too.
            let _ = with_relaxed_capture(|| unsafe { result::free_sync(self.address) });
        }
    }
}
