//! The CPU and GPU engines, which are cached between calls, and helpers for the thread's CUDA context.
//!
//! There is one CPU engine, and a GPU engine for each stream that a framework has used, with and without
//! programmatic dependent launch. A call gets its engine from [`Engine::for_call`], and wraps its GPU work in
//! [`with_context_restored`].

use crate::argument::{Argument, Object};
use crate::array::Device;
use crate::dtype::{self, with_type};
use crate::error::{catch_panic, to_py_err};
use crate::framework::Framework;
use crate::limits::LaunchLimits;
use crate::tuning;
use cluster_topk::cudarc::driver::{result, sys};
use cluster_topk::env::Cpu;
use cluster_topk::tuning::Table;
use cluster_topk::{Error, Gpu, KeyType};
use pyo3::prelude::*;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::{mem, ptr};

/// The cached GPU engines. Their streams and kernels are never dropped, because a CUDA graph may still use
/// them.
static GPU_ENGINES: Mutex<GpuEngineCache> = Mutex::new(BTreeMap::new());
/// Maps `(device ordinal, stream handle, uses dependent launch)` to an engine.
type GpuEngineCache = BTreeMap<(usize, usize, bool), CachedGpu>;

/// A GPU engine, together with a copy that is restricted to the [`LaunchLimits`] of the most recent call.
struct CachedGpu {
    unlimited: Gpu,
    limited: Option<(LaunchLimits, Arc<Gpu>)>,
}

impl CachedGpu {
    const fn new(unlimited: Gpu) -> Self {
        Self { unlimited, limited: None }
    }

    /// Returns the engine restricted to `limits`. Calls in progress keep their own `Arc`, so a change of the
    /// limits cannot invalidate the workspace size that they have computed.
    fn with_limits(&mut self, limits: LaunchLimits) -> Arc<Gpu> {
        self.limited.take_if(|(cached_limits, _)| *cached_limits != limits);
        let (_, gpu) =
            self.limited.get_or_insert_with(|| (limits, limits.apply(self.unlimited.clone()).into()));
        gpu.clone()
    }
}

/// The CPU engine, which is created on first use. It is leaked, so that [`forget_threads`] can discard it
/// without dropping its thread pool.
static CPU_ENGINE: Mutex<Option<&'static Cpu>> = Mutex::new(None);

/// Whether GPU calls use programmatic dependent launch. See [`set_dependent_launches`].
static USES_DEPENDENT_LAUNCH: AtomicBool = AtomicBool::new(false);

#[derive(Clone)]
pub(crate) enum Engine {
    Cpu(&'static Cpu),
    Gpu(Arc<Gpu>),
}

/// Locks [`CPU_ENGINE`]. It requires the GIL, so that no thread holds the lock when another thread forks.
fn lock_cpu_engine(_: Python<'_>) -> MutexGuard<'static, Option<&'static Cpu>> {
    CPU_ENGINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks [`GPU_ENGINES`], which does not require the GIL. A fork could leave the lock held in the child, but
/// the child of a process that uses CUDA cannot use a GPU anyway.
fn lock_gpu_engines() -> MutexGuard<'static, GpuEngineCache> {
    GPU_ENGINES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Engine {
    /// Returns the engine for a call's device and current stream. Raises an error if the stream is not in the
    /// GPU's primary context.
    pub(crate) fn for_call(framework: &Framework<'_>) -> PyResult<Self> {
        let engine = Self::for_stream(framework.py(), framework.device, framework.stream)?;
        match &engine {
            Self::Gpu(gpu) if is_stream_in_other_context(gpu) => Err(to_py_err(Error::NotPrimaryContext)),
            _ => Ok(engine),
        }
    }

    /// Returns the cached engine, or creates it. `stream` must be 0 or a framework's current stream on
    /// `device`.
    fn for_stream(py: Python<'_>, device: Device, stream: usize) -> PyResult<Self> {
        match device {
            Device::Cpu => {
                if let Some(cpu) = *lock_cpu_engine(py) {
                    return Ok(Self::Cpu(cpu));
                }
                // Create a private thread pool, because rayon's global pool cannot be replaced after a fork.
                // The count 0 means one thread per core. If no pool can be started, use only the calling
                // thread.
                let cpu = py.detach(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));
                let cpu = cpu.map_err(to_py_err)?;
                Ok(Self::Cpu(lock_cpu_engine(py).get_or_insert_with(|| Box::leak(cpu.into()))))
            }
            Device::Gpu(ordinal) => {
                let limits = LaunchLimits::current()?;
                if let Some(gpu) = cached_gpu(ordinal, stream, limits) {
                    return Ok(Self::Gpu(gpu));
                }
                // Load the tuning table first, so that an invalid table raises its error before `create_gpu`
                // leaks an engine.
                tuning::get_or_load_table(py)?;
                // SAFETY: every caller passes either 0 or the framework's current stream on this device.
                py.detach(|| unsafe { create_gpu(ordinal, stream, limits) }).map(Self::Gpu).map_err(to_py_err)
            }
        }
    }
}

/// Returns the GPU engine for a stream, without needing the GIL. The tuning table must already be loaded.
///
/// # Safety
///
/// `stream` must be 0 or a framework's current stream on the device `ordinal`.
pub(crate) unsafe fn get_or_create_gpu(
    ordinal: usize,
    stream: usize,
    limits: LaunchLimits,
) -> Result<Arc<Gpu>, Error> {
    let gpu = match cached_gpu(ordinal, stream, limits) {
        Some(gpu) => gpu,
        // SAFETY: the caller guarantees that `stream` is 0 or a framework's current stream on this device.
        None => unsafe { create_gpu(ordinal, stream, limits) }?,
    };
    if is_stream_in_other_context(&gpu) { Err(Error::NotPrimaryContext) } else { Ok(gpu) }
}

fn cached_gpu(ordinal: usize, stream: usize, limits: LaunchLimits) -> Option<Arc<Gpu>> {
    lock_gpu_engines()
        .get_mut(&(ordinal, stream, USES_DEPENDENT_LAUNCH.load(Ordering::Relaxed)))
        .map(|cached| cached.with_limits(limits))
}

/// Creates a GPU engine for a stream, and adds it to the cache.
///
/// # Safety
///
/// `stream` must be 0 or a framework's current stream on the device `ordinal`.
unsafe fn create_gpu(ordinal: usize, stream: usize, limits: LaunchLimits) -> Result<Arc<Gpu>, Error> {
    // SAFETY: the caller guarantees that the stream is alive. The engine may outlive the stream, but it is
    // never dropped, and is used only when a framework reports this handle as its current stream on this
    // device.
    let gpu =
        with_context_restored(|| unsafe { Gpu::on_raw(ordinal, ptr::with_exposed_provenance_mut(stream)) })?;
    // Leak a clone, so that the engine's stream and kernels are never dropped.
    mem::forget(gpu.clone());
    let is_dependent = USES_DEPENDENT_LAUNCH.load(Ordering::Relaxed);
    let gpu = if is_dependent { gpu.with_dependent_launches() } else { gpu };
    // Read the tuning table while the cache is locked. If the table changes afterwards, `apply_tuning_table`
    // will find this engine in the cache and update it.
    let tuned = || CachedGpu::new(gpu.with_tuning(&tuning::current_table()));
    Ok(lock_gpu_engines().entry((ordinal, stream, is_dependent)).or_insert_with(tuned).with_limits(limits))
}

/// Makes all cached GPU engines use `table`. Calls in progress keep their previous engine, so the workspace
/// size that they have computed stays valid.
pub(crate) fn apply_tuning_table(table: &Table) {
    for cached in lock_gpu_engines().values_mut() {
        *cached = CachedGpu::new(cached.unlimited.clone().with_tuning(table));
    }
}

/// The value of `CU_STREAM_LEGACY`. Like the handle 0, it stands for the default stream.
const LEGACY_STREAM_HANDLE: usize = 1;

/// Returns whether the engine's stream handle currently refers to a stream outside the device's primary
/// context.
///
/// That can happen in two ways. The default stream belongs to the thread's current context, which may be
/// another context on the same device. Any other handle may have been reused for a new stream since the
/// engine was cached.
///
/// If the driver fails, this returns false. The call itself will then fail too, and report the error.
fn is_stream_in_other_context(gpu: &Gpu) -> bool {
    let stream = gpu.stream().cu_stream();
    let primary = gpu.stream().context();
    let mut context = ptr::null_mut();
    let mut device = 0;
    if stream.addr() > LEGACY_STREAM_HANDLE {
        // SAFETY: the framework has just reported the stream as current, so it is alive. `context` is a valid
        // output location.
        let status = unsafe { sys::cuStreamGetCtx(stream, &raw mut context) };
        return status.result().is_ok() && context != primary.cu_ctx();
    }
    // The default stream: check whether another context of the same device is current.
    matches!(result::ctx::get_current(), Ok(Some(current)) if current != primary.cu_ctx())
        // SAFETY: `device` is a valid output location.
        && unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().is_ok()
        && device == primary.cu_device()
}

/// Returns the engine on a GPU's default stream. All engines of a device share their loaded kernels.
pub(crate) fn default_stream_gpu(py: Python<'_>, ordinal: usize) -> PyResult<Gpu> {
    match Engine::for_stream(py, Device::Gpu(ordinal), 0)? {
        Engine::Gpu(gpu) => Ok(Gpu::clone(&gpu)),
        Engine::Cpu(_) => unreachable!("the device is a GPU"),
    }
}

/// Loads every kernel that a call with keys of this `dtype` may need on the GPU `ordinal`. If `ordinal` is
/// `None`, starts the CPU engine's threads instead.
#[pyfunction]
pub(crate) fn prepare(dtype: Object<'_>, ordinal: Option<Object<'_>>) -> PyResult<()> {
    catch_panic(|| {
        let py = dtype.py();
        let dtype = Argument::new("dtype", dtype).parse_choice(&KeyType::ALL, dtype::name)?;
        let Some(ordinal) = ordinal else { return Engine::for_stream(py, Device::Cpu, 0).map(drop) };
        let gpu = default_stream_gpu(py, Argument::new("device", ordinal).to_usize()?)?;
        // Ordering the items by index uses the kernels for `u32` keys.
        let load = || with_type!(dtype, K => gpu.prepare_all::<K>()).and_then(|()| gpu.prepare_all::<u32>());
        py.detach(|| with_context_restored(load)).map_err(to_py_err)
    })
}

/// Sets whether later calls use programmatic dependent launch, and returns the previous setting.
#[pyfunction]
pub(crate) fn set_dependent_launches(enabled: Object<'_>) -> PyResult<bool> {
    Ok(USES_DEPENDENT_LAUNCH.swap(Argument::new("enabled", enabled).to_bool()?, Ordering::Relaxed))
}

/// Discards the CPU engine in the child of a fork, which would otherwise wait for ever for the parent's
/// threads.
#[pyfunction]
pub(crate) fn forget_threads(py: Python<'_>) {
    *lock_cpu_engine(py) = None;
}

/// Runs `call`, and then restores the thread's CUDA context. A GPU engine makes its own context current,
/// which would change the framework's current device. Returns [`Error::NoDriver`] without running `call` if
/// the CUDA driver cannot be loaded.
///
/// If the thread had no context before, and `call` makes GPU 0's context current, that context stays current,
/// as it would after one of the framework's own kernels. The context of any other GPU is unbound from the
/// thread, because a thread without a context defaults to GPU 0.
pub(crate) fn with_context_restored<T>(call: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    // SAFETY: this only opens the driver's shared library, which runs nothing but that library's
    // initialisers.
    static HAS_DRIVER: LazyLock<bool> = LazyLock::new(|| unsafe { sys::is_culib_present() });
    if !*HAS_DRIVER {
        return Err(Error::NoDriver);
    }
    let previous_context = result::ctx::get_current();
    let outcome = call();
    if let Ok(context) = previous_context
        && result::ctx::get_current() != previous_context
        && (context.is_some() || !is_first_gpu_current())
    {
        // Ignore a failure, because the result of `call` is more important.
        // SAFETY: the context is null, or was current on this thread just before `call`.
        let _ = unsafe { result::ctx::set_current(context.unwrap_or(ptr::null_mut())) };
    }
    outcome
}

fn is_first_gpu_current() -> bool {
    let mut device = 0;
    // SAFETY: `device` is a valid output location.
    unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().is_ok() && result::device::get(0) == Ok(device)
}

/// Returns whether the engine's stream is being captured into a CUDA graph. If the driver fails, this returns
/// false. The call itself will then fail too, and report the error.
pub(crate) fn is_capturing(gpu: &Gpu) -> bool {
    gpu.stream()
        .capture_status()
        .is_ok_and(|status| status != sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE)
}
