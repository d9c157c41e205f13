//! The engines that are kept between calls, and how work gets to one.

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

/// By device and stream, and by whether its launches are dependent. An engine's stream and kernels are never
/// dropped: a CUDA graph may hold them.
static GPU_ENGINES: Mutex<GpuEngineCache> = Mutex::new(BTreeMap::new());
type GpuEngineCache = BTreeMap<(usize, usize, bool), CachedGpu>;

/// An engine, and the same under the limit of its latest call.
struct CachedGpu {
    unlimited: Gpu,
    limited: Option<(LaunchLimits, Arc<Gpu>)>,
}

impl CachedGpu {
    const fn new(unlimited: Gpu) -> Self {
        Self { unlimited, limited: None }
    }

    /// A call that has begun keeps its own, and so the workspace that it has asked for.
    fn with_limits(&mut self, limits: LaunchLimits) -> Arc<Gpu> {
        self.limited.take_if(|(latest, _)| *latest != limits);
        let (_, gpu) =
            self.limited.get_or_insert_with(|| (limits, limits.apply(self.unlimited.clone()).into()));
        gpu.clone()
    }
}

static CPU_ENGINE: Mutex<Option<&'static Cpu>> = Mutex::new(None);

static USES_DEPENDENT_LAUNCH: AtomicBool = AtomicBool::new(false);

#[derive(Clone)]
pub(crate) enum Engine {
    Cpu(&'static Cpu),
    Gpu(Arc<Gpu>),
}

/// Only under the GIL, so that no thread holds the lock when another forks.
fn lock_cpu_engine(_: Python<'_>) -> MutexGuard<'static, Option<&'static Cpu>> {
    CPU_ENGINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Also without the GIL, in a process that uses a GPU. The child of its fork can use none.
fn lock_gpu_engines() -> MutexGuard<'static, GpuEngineCache> {
    GPU_ENGINES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Engine {
    /// The engine for the device and the current stream of a call.
    pub(crate) fn for_call(framework: &Framework<'_>) -> PyResult<Self> {
        let engine = Self::for_stream(framework.py(), framework.device, framework.stream)?;
        match &engine {
            Self::Gpu(gpu) if is_stream_in_other_context(gpu) => Err(to_py_err(Error::NotPrimaryContext)),
            _ => Ok(engine),
        }
    }

    /// `stream` is 0, or the current stream of a framework.
    fn for_stream(py: Python<'_>, device: Device, stream: usize) -> PyResult<Self> {
        match device {
            Device::Cpu => {
                if let Some(cpu) = *lock_cpu_engine(py) {
                    return Ok(Self::Cpu(cpu));
                }
                // Not rayon's global pool, which could not be replaced after a fork. Where no pool can be
                // started, the caller's thread does the work.
                let new = py.detach(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));
                let new = new.map_err(to_py_err)?;
                Ok(Self::Cpu(lock_cpu_engine(py).get_or_insert_with(|| Box::leak(new.into()))))
            }
            Device::Gpu(ordinal) => {
                let limits = LaunchLimits::current()?;
                if let Some(gpu) = cached_gpu(ordinal, stream, limits) {
                    return Ok(Self::Gpu(gpu));
                }
                // Before anything is leaked.
                tuning::get_or_load_table(py)?;
                // SAFETY: it is the default stream, or the framework's current one.
                py.detach(|| unsafe { create_gpu(ordinal, stream, limits) }).map(Self::Gpu).map_err(to_py_err)
            }
        }
    }
}

/// The engine for a stream, for a caller without the GIL. The tuning table must have been read.
///
/// # Safety
///
/// `stream` is 0, or a framework's current stream on that device.
pub(crate) unsafe fn get_or_create_gpu(
    ordinal: usize,
    stream: usize,
    limits: LaunchLimits,
) -> Result<Arc<Gpu>, Error> {
    // SAFETY: the caller's promise.
    let gpu = cached_gpu(ordinal, stream, limits)
        .map_or_else(|| unsafe { create_gpu(ordinal, stream, limits) }, Ok)?;
    if is_stream_in_other_context(&gpu) { Err(Error::NotPrimaryContext) } else { Ok(gpu) }
}

fn cached_gpu(ordinal: usize, stream: usize, limits: LaunchLimits) -> Option<Arc<Gpu>> {
    lock_gpu_engines()
        .get_mut(&(ordinal, stream, USES_DEPENDENT_LAUNCH.load(Ordering::Relaxed)))
        .map(|kept| kept.with_limits(limits))
}

/// # Safety
///
/// As for [`get_or_create_gpu`].
unsafe fn create_gpu(ordinal: usize, stream: usize, limits: LaunchLimits) -> Result<Arc<Gpu>, Error> {
    // SAFETY: the framework's current stream is alive. The engine may outlive it, but is never dropped, and
    // is used only while a framework names this handle as a live stream of this device.
    let gpu =
        with_context_restored(|| unsafe { Gpu::on_raw(ordinal, ptr::with_exposed_provenance_mut(stream)) })?;
    mem::forget(gpu.clone());
    let is_dependent = USES_DEPENDENT_LAUNCH.load(Ordering::Relaxed);
    let gpu = if is_dependent { gpu.with_dependent_launches() } else { gpu };
    // The table is read under the lock, so that `apply_tuning_table` finds the engine if another follows.
    let tuned = || CachedGpu::new(gpu.with_tuning(&tuning::current_table()));
    Ok(lock_gpu_engines().entry((ordinal, stream, is_dependent)).or_insert_with(tuned).with_limits(limits))
}

/// Gives the engines that exist another table. A call that has begun keeps its own, and so the workspace that
/// it has asked for.
pub(crate) fn apply_tuning_table(table: &Table) {
    for kept in lock_gpu_engines().values_mut() {
        *kept = CachedGpu::new(kept.unlimited.clone().with_tuning(table));
    }
}

/// The driver's other handle of the default stream, `CU_STREAM_LEGACY`.
const LEGACY_STREAM_HANDLE: usize = 1;

/// Whether the handle of the engine's stream means another stream to the caller. If the driver fails, it does
/// so again in the call, which reports it.
///
/// The default stream is that of the current context, if that is on the same device. And another handle may
/// have been given to a new stream.
fn is_stream_in_other_context(gpu: &Gpu) -> bool {
    let stream = gpu.stream().cu_stream();
    let primary = gpu.stream().context();
    let mut context = ptr::null_mut();
    let mut device = 0;
    if stream.addr() > LEGACY_STREAM_HANDLE {
        // SAFETY: the framework has just named the stream, and the place is there to be written.
        let answer = unsafe { sys::cuStreamGetCtx(stream, &raw mut context) };
        return answer.result().is_ok() && context != primary.cu_ctx();
    }
    matches!(result::ctx::get_current(), Ok(Some(current)) if current != primary.cu_ctx())
        // SAFETY: the place is there to be written.
        && unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().is_ok()
        && device == primary.cu_device()
}

/// The engine on the default stream of a GPU. All engines of a device share their kernels.
pub(crate) fn default_stream_gpu(py: Python<'_>, ordinal: usize) -> PyResult<Gpu> {
    match Engine::for_stream(py, Device::Gpu(ordinal), 0)? {
        Engine::Gpu(gpu) => Ok(Gpu::clone(&gpu)),
        Engine::Cpu(_) => unreachable!("the device is a GPU"),
    }
}

/// Loads every kernel that a call with keys of this type may need on a GPU. For the CPU it starts the
/// threads.
#[pyfunction]
pub(crate) fn prepare(dtype: Object<'_>, ordinal: Option<Object<'_>>) -> PyResult<()> {
    catch_panic(|| {
        let py = dtype.py();
        let dtype = Argument::new("dtype", dtype).parse_choice(&KeyType::ALL, dtype::name)?;
        let Some(ordinal) = ordinal else { return Engine::for_stream(py, Device::Cpu, 0).map(drop) };
        let gpu = default_stream_gpu(py, Argument::new("device", ordinal).to_usize()?)?;
        // Items are sorted by index as keys of 32 bits.
        let load = || with_type!(dtype, K => gpu.prepare_all::<K>()).and_then(|()| gpu.prepare_all::<u32>());
        py.detach(|| with_context_restored(load)).map_err(to_py_err)
    })
}

/// Says whether later calls use programmatic dependent launch, and returns whether earlier ones did.
#[pyfunction]
pub(crate) fn set_dependent_launches(enabled: Object<'_>) -> PyResult<bool> {
    Ok(USES_DEPENDENT_LAUNCH.swap(Argument::new("enabled", enabled).to_bool()?, Ordering::Relaxed))
}

/// For the child of a fork, which would wait for ever for the parent's threads.
#[pyfunction]
pub(crate) fn forget_threads(py: Python<'_>) {
    *lock_cpu_engine(py) = None;
}

/// Calls a GPU engine, which makes its context current, and restores the caller's: that is the framework's
/// current device. A thread that had none keeps that of the first GPU, as after a kernel of the framework.
/// That of another would change its current device.
pub(crate) fn with_context_restored<T>(call: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    // SAFETY: opens the driver's library, which runs no more than its initialisers.
    static HAS_DRIVER: LazyLock<bool> = LazyLock::new(|| unsafe { sys::is_culib_present() });
    if !*HAS_DRIVER {
        return Err(Error::NoDriver);
    }
    let before = result::ctx::get_current();
    let done = call();
    if let Ok(context) = before
        && result::ctx::get_current() != before
        && (context.is_some() || !is_first_gpu_current())
    {
        // SAFETY: null, or the context that this thread had a moment ago. The call's result matters more than
        // a failure here.
        let _ = unsafe { result::ctx::set_current(context.unwrap_or(ptr::null_mut())) };
    }
    done
}

fn is_first_gpu_current() -> bool {
    let mut device = 0;
    // SAFETY: the place is there to be written.
    unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().is_ok() && result::device::get(0) == Ok(device)
}

/// Whether the engine's stream is being captured into a CUDA graph. If the driver fails, it does so again in
/// the call, which reports it.
pub(crate) fn is_capturing(gpu: &Gpu) -> bool {
    gpu.stream()
        .capture_status()
        .is_ok_and(|status| status != sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE)
}
