//! The counters of divided launches, if the caller keeps them.

use super::launchers::Launchers;
use super::{failed, relaxed, set_words};
use crate::error::{BufferName, Error};
use crate::gpu::Gpu;
use cluster_topk_abi::params::ServingPlan;
use cudarc::driver::{CudaContext, result};
use std::sync::Arc;

const BYTES: u64 = ServingPlan::counter_bytes(Counters::SLABS);

/// 8 KiB of device memory that is zeroed once, and that every call leaves ready for the next, even one whose
/// lengths change while it runs.
///
/// A launch that divides rows by their lengths counts its blocks in the workspace, so a fill of that runs in
/// front of it. An engine [with these counters](Gpu::with_counters) needs no fill. Clones share the memory.
///
/// They may be made and dropped while any thread captures a graph, and the capture stays valid. The drop of
/// the last clone waits for the streams of the engines that have had them. If a capture of such a stream
/// prevents that, the memory is never freed. A graph does not keep them alive: keep the engine that it was
/// captured with, which holds a clone, until its last launch has completed.
#[derive(Clone, Debug)]
pub struct Counters(Arc<Allocation>);

#[derive(Debug)]
struct Allocation {
    address: u64,
    context: Arc<CudaContext>,
    launchers: Launchers,
}

impl Counters {
    /// The most rows that a launch splits.
    pub(in crate::gpu) const SLABS: u64 = ServingPlan::MAX_BLOCKS as u64 / 2;

    /// New ones, for the engines in the context of `gpu`. It does not wait for the engine's stream.
    ///
    /// # Errors
    ///
    /// [`Error::Driver`].
    pub fn new(gpu: &Gpu) -> Result<Self, Error> {
        gpu.make_current()?;
        // In another mode the allocation and the wait would fail, and invalidate the captures that are under
        // way.
        relaxed(|| Self::zeroed(gpu))?
    }

    fn zeroed(gpu: &Gpu) -> Result<Self, Error> {
        // SAFETY: the memory is zeroed before anything reads it.
        let address = unsafe { result::malloc_sync(BYTES as usize) }.map_err(failed("cuMemAlloc"))?;
        let context = gpu.stream.context().clone();
        let launchers = Launchers::new(&context);
        let counters = Self(Arc::new(Allocation { address, context, launchers }));
        let stream = result::stream::create(result::stream::StreamKind::NonBlocking)
            .map_err(failed("cuStreamCreate"))?;
        // SAFETY: the stream and the memory are this function's own, here and below.
        let zeroed = unsafe { counters.clear(stream) };
        // SAFETY: as above.
        let waited = unsafe { result::stream::synchronize(stream) }.map_err(failed("cuStreamSynchronize"));
        // SAFETY: as above, and this is the stream's last use.
        let destroyed = unsafe { result::stream::destroy(stream) }.map_err(failed("cuStreamDestroy"));
        zeroed.and(waited).and(destroyed).map(|()| counters)
    }

    pub(in crate::gpu) fn address(&self) -> u64 {
        self.0.address
    }

    /// # Safety
    ///
    /// The stream is live, and ordered with every launch that uses the counters.
    pub(in crate::gpu) unsafe fn clear(&self, stream: cudarc::driver::sys::CUstream) -> Result<(), Error> {
        // SAFETY: the caller's promise; that is the whole allocation.
        unsafe { set_words(stream, self.0.address, BYTES, 0) }
    }
}

impl Gpu {
    /// The same engine, whose divided launches use these [`Counters`] in place of a fill.
    ///
    /// # Safety
    ///
    /// No two calls with the same counters run at once. That holds for the calls of one stream, but not for
    /// graphs that are launched side by side.
    ///
    /// # Errors
    ///
    /// [`Error::WrongDevice`] if they were made in another context.
    pub unsafe fn with_counters(self, counters: &Counters) -> Result<Self, Error> {
        if counters.0.context.cu_ctx() != self.stream.context().cu_ctx() {
            return Err(Error::WrongDevice { buffer: BufferName::Workspace });
        }
        counters.0.launchers.add(&self.launcher);
        Ok(Self { counters: Some(counters.clone()), ..self })
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        // Errors cannot be returned from here.
        if self.context.bind_to_thread().is_ok() && self.launchers.wait() {
            // SAFETY: the memory is this object's own. Only engines that had it have launched with it, and
            // their streams have done that work. Of graphs the caller of `capture` promises the same.
            let _ = relaxed(|| unsafe { result::free_sync(self.address) });
        }
    }
}
