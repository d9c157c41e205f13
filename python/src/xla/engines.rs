//! The selection of a custom call, on the CPU and on a GPU.

use super::abi::*;
use super::call::Call;
use super::frame::{Failure, Frame};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::engine::keeping_context;
use cluster_topk::cudarc::driver::{DriverError, result, sys};
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::HostMemory;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Env, Error, Gpu, Key, KeyType};
use cluster_topk_abi::policy::Workspace;
use std::collections::BTreeMap;
use std::ffi::c_void;
use std::ptr;
use std::sync::{LazyLock, Mutex, PoisonError};

/// That of `lax.top_k`: the best come first, and of equal keys those with the smaller indices.
const CONTRACT: Contract = Contract { ordering: OutputOrdering::StableSorted, ..Contract::DEFAULT };

const _: () = assert!(Workspace::ALIGN <= 16, "XLA's allocator refuses a larger alignment");

/// Where no pool can be started, XLA's thread does the work.
static CPU: LazyLock<Result<Cpu, Error>> =
    LazyLock::new(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));

/// By context and stream. None is ever dropped, since XLA does not say when it destroys a stream.
static GPUS: Mutex<BTreeMap<(usize, usize), Gpu>> = Mutex::new(BTreeMap::new());

fn unexpected_stage(frame: &Frame<'_>) -> Failure {
    let text = format!("the handler does not serve the stage {} of an execution", frame.raw().stage);
    Failure::Own(XLA_FFI_Error_Code_INVALID_ARGUMENT, text)
}

/// # Safety
///
/// The frame's buffers lie in the host's memory.
pub(super) unsafe fn on_cpu(frame: &Frame<'_>) -> Result<(), Failure> {
    if frame.raw().stage != XLA_FFI_ExecutionStage_EXECUTE {
        return Err(unexpected_stage(frame));
    }
    let call = Call::of(frame)?;
    call.check_addresses()?;
    let env = Env::new(CPU.clone()?).require_contract(CONTRACT)?;
    // SAFETY: the caller's promise, and the checks above. XLA leaves the buffers alone until the handler
    // returns.
    Ok(with_type!(call.key_type(), K => unsafe { call.request::<K, HostMemory>() }.run(&env))?)
}

/// Loads the kernels when XLA initialises a program, and enqueues them when it executes it.
///
/// To load a kernel may wait for the device. In the middle of a program on several GPUs that could be a wait
/// for a collective, whose other half the wait holds up.
///
/// # Safety
///
/// The frame's buffers lie in the memory of its stream's device.
pub(super) unsafe fn on_cuda(frame: &Frame<'_>) -> Result<(), Failure> {
    let call = Call::of(frame)?;
    let stream = frame.stream()?;
    // SAFETY: XLA has just named the stream.
    let gpu = keeping_context(|| unsafe { gpu_on(stream) })?;
    let env = Env::gpu(gpu).require_contract(CONTRACT)?;
    // SAFETY: the caller's promise, and the buffer has chosen the type.
    with_type!(call.key_type(), K => unsafe { load_or_enqueue::<K>(frame, &call, &env) })
}

/// # Safety
///
/// As for [`on_cuda`]; the engine is on the frame's stream, and the keys are `K`s.
unsafe fn load_or_enqueue<K: Key>(frame: &Frame<'_>, call: &Call, env: &Env<Gpu>) -> Result<(), Failure> {
    // SAFETY: the caller's promise. XLA writes and frees its buffers in the order of the stream.
    let request = unsafe { call.request::<K, DeviceMemory>() };
    let len = request.workspace_bytes(env)?;
    let with_workspace = |address| {
        if len == 0 {
            return request;
        }
        // SAFETY: XLA lends it in the order of the stream, or it is not accessed.
        request.workspace(unsafe { DeviceMemory::written::<u8>(Buffer { address, len, dtype: KeyType::U8 }) })
    };
    let stage = frame.raw().stage;
    if stage == XLA_FFI_ExecutionStage_INITIALIZE {
        // The kernels depend on the size of the workspace, and not on its address.
        Ok(keeping_context(|| with_workspace(0).prepare(env))?)
    } else if stage == XLA_FFI_ExecutionStage_EXECUTE {
        let enqueue = |address| keeping_context(|| with_workspace(address).run(env));
        frame.with_device_memory(len, Workspace::ALIGN as usize, enqueue)
    } else {
        Err(unexpected_stage(frame))
    }
}

/// The engine on a stream, whose context may be current afterwards. The device is that of the stream, since
/// XLA may number its devices otherwise than the driver does.
///
/// # Safety
///
/// The stream is alive.
unsafe fn gpu_on(stream: *mut c_void) -> Result<Gpu, Error> {
    let gpus = || GPUS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut context = ptr::null_mut();
    // SAFETY: the caller's promise, and the place is there to be written.
    unsafe { sys::cuStreamGetCtx(stream.cast(), &raw mut context) }
        .result()
        .map_err(failed("cuStreamGetCtx"))?;
    let place = (context.addr(), stream.addr());
    if let Some(gpu) = gpus().get(&place) {
        return Ok(gpu.clone());
    }
    // SAFETY: the stream keeps its context alive.
    unsafe { result::ctx::set_current(context) }.map_err(failed("cuCtxSetCurrent"))?;
    let mut device = 0;
    // SAFETY: the place is there to be written.
    unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().map_err(failed("cuCtxGetDevice"))?;
    // Without the lock, since it loads a kernel.
    // SAFETY: the engine may outlive the stream, but is used only while XLA names this handle as a live
    // stream of this context.
    let gpu = unsafe { Gpu::on_raw(device as usize, stream) }?;
    Ok(gpus().entry(place).or_insert(gpu).clone())
}

/// A driver's answer as the library's error.
fn failed(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |source| {
        let message = source.error_string().map(|text| text.to_string_lossy().into()).unwrap_or_default();
        Error::Driver { call, code: format!("{:?}", source.0), message, source }
    }
}
