//! What is kept of a GPU between calls: an engine for each of XLA's streams, and the calls that are prepared.

use super::call::CallSignature;
use super::workspace::MAX_SM_COUNT;
use cluster_topk::cudarc::driver::{DriverError, result, sys};
use cluster_topk::{Error, Gpu};
use std::collections::{BTreeMap, HashSet};
use std::ffi::c_void;
use std::ptr;
use std::sync::{Mutex, PoisonError};

/// By context. Nothing is ever dropped, since XLA does not say when it destroys a stream or a graph.
static CONTEXTS: Mutex<BTreeMap<usize, ContextCache>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct ContextCache {
    /// By stream. They share their kernels.
    engines: BTreeMap<usize, Gpu>,
    prepared_calls: HashSet<CallSignature>,
}

/// A live stream of XLA.
pub(super) struct XlaStream {
    handle: *mut c_void,
    context: sys::CUcontext,
}

impl XlaStream {
    /// # Safety
    ///
    /// XLA has created the stream, and keeps it for as long as the result, or an engine from it, is used.
    pub(super) unsafe fn from_handle(handle: *mut c_void) -> Result<Self, Error> {
        let mut context = ptr::null_mut();
        // SAFETY: the caller's promise, and the place is there to be written.
        unsafe { sys::cuStreamGetCtx(handle.cast(), &raw mut context) }
            .result()
            .map_err(driver_error("cuStreamGetCtx"))?;
        Ok(Self { handle, context })
    }

    /// Calls `prepare`, unless that has succeeded for this shape in this context. XLA initialises every call
    /// before every execution, even if it then only launches a graph.
    pub(super) fn prepare_once(
        &self,
        shape: CallSignature,
        prepare: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !self.with_context_cache(|kept| kept.prepared_calls.contains(&shape)) {
            prepare()?;
            self.with_context_cache(|kept| kept.prepared_calls.insert(shape));
        }
        Ok(())
    }

    /// The engine on the stream, whose context may be current afterwards.
    pub(super) fn engine(&self) -> Result<Gpu, Error> {
        if let Some(gpu) = self.with_context_cache(|kept| self.cached_or_sibling_engine(&mut kept.engines)) {
            return Ok(gpu);
        }
        let first = self.create_first_engine()?;
        Ok(self.with_context_cache(|kept| kept.engines.entry(self.handle.addr()).or_insert(first).clone()))
    }

    /// `use_it` holds the lock of all GPUs, so it must not load a kernel or wait for a device.
    fn with_context_cache<T>(&self, use_it: impl FnOnce(&mut ContextCache) -> T) -> T {
        let mut contexts = CONTEXTS.lock().unwrap_or_else(PoisonError::into_inner);
        use_it(contexts.entry(self.context.addr()).or_default())
    }

    /// Its own, or a new one that is made of another stream's. XLA records on a stream that it has
    /// initialised nothing on.
    fn cached_or_sibling_engine(&self, engines: &mut BTreeMap<usize, Gpu>) -> Option<Gpu> {
        if let Some(gpu) = engines.get(&self.handle.addr()) {
            return Some(gpu.clone());
        }
        // SAFETY: the stream lies in the context of these engines. The new one may outlive it, but is never
        // dropped, and is used only while XLA names this handle as a live stream of this context.
        let gpu = unsafe { engines.values().next()?.sibling_on_raw(self.handle) };
        engines.insert(self.handle.addr(), gpu.clone());
        Some(gpu)
    }

    /// Probes the device, which loads a kernel. The device is that of the stream, since XLA may number its
    /// devices otherwise than the driver does.
    fn create_first_engine(&self) -> Result<Gpu, Error> {
        // SAFETY: the stream keeps its context alive.
        unsafe { result::ctx::set_current(self.context) }.map_err(driver_error("cuCtxSetCurrent"))?;
        let mut device = 0;
        // SAFETY: the place is there to be written.
        unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().map_err(driver_error("cuCtxGetDevice"))?;
        // SAFETY: the engine may outlive the stream, but is used only while XLA names this handle as a live
        // stream of this context.
        unsafe { Gpu::on_raw(device as usize, self.handle) }?.with_max_multiprocessors(MAX_SM_COUNT)
    }
}

/// A driver's answer as the library's error.
fn driver_error(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |source| {
        let message = source.error_string().map(|text| text.to_string_lossy().into()).unwrap_or_default();
        Error::Driver { call, code: format!("{:?}", source.0), message, source }
    }
}
