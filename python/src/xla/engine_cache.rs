//! The GPU state that is kept between calls: an engine for each of XLA's streams, and the record of calls
//! whose kernels are loaded.

use super::call::CallSignature;
use super::workspace::MAX_SM_COUNT;
use cluster_topk::cudarc::driver::{DriverError, result, sys};
use cluster_topk::{Error, Gpu};
use std::collections::{BTreeMap, HashSet};
use std::ffi::c_void;
use std::ptr;
use std::sync::{Mutex, PoisonError};

/// The cache of each CUDA context, by the context's address. Nothing is ever dropped, because XLA does not
/// report when it destroys a stream or a graph.
static CONTEXTS: Mutex<BTreeMap<usize, ContextCache>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct ContextCache {
    /// The engine of each stream, by the stream's handle. The engines share their loaded kernels.
    engines: BTreeMap<usize, Gpu>,
    /// The calls whose kernels have been loaded in this context.
    prepared_calls: HashSet<CallSignature>,
}

/// One of XLA's CUDA streams, and the context that it belongs to.
pub(super) struct XlaStream {
    handle: *mut c_void,
    context: sys::CUcontext,
}

impl XlaStream {
    /// Looks up the context of the stream `handle`.
    ///
    /// # Safety
    ///
    /// `handle` must be a stream that XLA has created. It must stay alive while the result, or an engine
    /// obtained from it, is in use.
    pub(super) unsafe fn from_handle(handle: *mut c_void) -> Result<Self, Error> {
        let mut context = ptr::null_mut();
        // SAFETY: the caller guarantees that the stream is alive, and `context` is a valid output location.
        unsafe { sys::cuStreamGetCtx(handle.cast(), &raw mut context) }
            .result()
            .map_err(driver_error("cuStreamGetCtx"))?;
        Ok(Self { handle, context })
    }

    /// Calls `prepare`, unless it has already succeeded for `signature` in this context. That saves repeated
    /// work, because XLA initialises every call before every execution, even if it then only launches a
    /// graph.
    pub(super) fn prepare_once(
        &self,
        signature: CallSignature,
        prepare: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !self.with_context_cache(|cache| cache.prepared_calls.contains(&signature)) {
            prepare()?;
            self.with_context_cache(|cache| cache.prepared_calls.insert(signature));
        }
        Ok(())
    }

    /// Returns the engine on this stream, and creates it if necessary. Creating the first engine of a context
    /// makes that context current.
    pub(super) fn engine(&self) -> Result<Gpu, Error> {
        if let Some(gpu) = self.with_context_cache(|cache| self.cached_or_sibling_engine(&mut cache.engines))
        {
            return Ok(gpu);
        }
        let first = self.create_first_engine()?;
        Ok(self.with_context_cache(|cache| cache.engines.entry(self.handle.addr()).or_insert(first).clone()))
    }

    /// Calls `action` with the cache of this stream's context. One lock covers all GPUs, so `action` must not
    /// load a kernel or wait for a device.
    fn with_context_cache<T>(&self, action: impl FnOnce(&mut ContextCache) -> T) -> T {
        let mut contexts = CONTEXTS.lock().unwrap_or_else(PoisonError::into_inner);
        action(contexts.entry(self.context.addr()).or_default())
    }

    /// Returns this stream's engine, or derives one from the engine of another stream in the same context.
    /// Returns `None` if the context has no engine yet. Deriving works during a graph capture, which matters
    /// because XLA captures on streams that it has not used before.
    fn cached_or_sibling_engine(&self, engines: &mut BTreeMap<usize, Gpu>) -> Option<Gpu> {
        if let Some(gpu) = engines.get(&self.handle.addr()) {
            return Some(gpu.clone());
        }
        // SAFETY: the stream belongs to the same context as `engines`. The new engine may outlive the stream,
        // but it is never dropped, and is used only when XLA passes this handle as a live stream of this
        // context.
        let gpu = unsafe { engines.values().next()?.sibling_on_raw(self.handle) };
        engines.insert(self.handle.addr(), gpu.clone());
        Some(gpu)
    }

    /// Creates the first engine of a context, which probes the device by loading a kernel. The device ordinal
    /// comes from the stream's context, because XLA may number the devices differently from the driver.
    fn create_first_engine(&self) -> Result<Gpu, Error> {
        // SAFETY: the stream is alive, so its context is too.
        unsafe { result::ctx::set_current(self.context) }.map_err(driver_error("cuCtxSetCurrent"))?;
        let mut device = 0;
        // SAFETY: `device` is a valid output location.
        unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().map_err(driver_error("cuCtxGetDevice"))?;
        // SAFETY: the stream is alive. The engine may outlive it, but is used only when XLA passes this
        // handle as a live stream of this context.
        unsafe { Gpu::on_raw(device as usize, self.handle) }?.with_max_multiprocessors(MAX_SM_COUNT)
    }
}

/// Returns a function that converts a failure of the driver function `call` to the library's error.
fn driver_error(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |source| {
        let message = source.error_string().map(|text| text.to_string_lossy().into()).unwrap_or_default();
        Error::Driver { call, code: format!("{:?}", source.0), message, source }
    }
}
