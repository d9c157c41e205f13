//! The selection of a custom call, on the CPU and on a GPU.

use super::abi::*;
use super::call::CustomCall;
use super::engine_cache::XlaStream;
use super::frame::{CallFrame, HandlerError};
use crate::buffer::BorrowableMemory;
use crate::dtype::with_type;
use crate::engine::{is_capturing, with_context_restored};
use crate::limits::LaunchLimits;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::HostMemory;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Env, Error, Gpu, Key};
use std::sync::LazyLock;

/// That of `lax.top_k`: the best come first, and of equal keys those with the smaller indices.
pub(super) const LAX_TOP_K_CONTRACT: Contract =
    Contract { ordering: OutputOrdering::StableSorted, ..Contract::DEFAULT };

/// Where no pool can be started, XLA's thread does the work.
static CPU_ENGINE: LazyLock<Result<Cpu, Error>> =
    LazyLock::new(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));

fn unexpected_stage(frame: &CallFrame<'_>) -> HandlerError {
    let text = format!("the handler does not serve the stage {} of an execution", frame.raw().stage);
    HandlerError::Message(XLA_FFI_Error_Code_INVALID_ARGUMENT, text)
}

/// # Safety
///
/// The frame's buffers lie in the host's memory.
pub(super) unsafe fn handle_cpu_call(frame: &CallFrame<'_>) -> Result<(), HandlerError> {
    if frame.raw().stage != XLA_FFI_ExecutionStage_EXECUTE {
        return Err(unexpected_stage(frame));
    }
    let call = CustomCall::from_frame(frame)?;
    call.check_addresses()?;
    let env = Env::new(CPU_ENGINE.clone()?).require_contract(LAX_TOP_K_CONTRACT)?;
    // SAFETY: the caller's promise, and the checks above. XLA leaves the buffers alone until the handler
    // returns.
    Ok(with_type!(call.key_type(), K => unsafe { call.to_request::<K, HostMemory>() }.run(&env))?)
}

/// What a stage of an execution does with a call on a GPU.
#[derive(Clone, Copy)]
enum GpuStage {
    LoadKernels,
    Enqueue,
}

/// Loads the kernels when XLA initialises a program, and enqueues them when it executes or records it.
///
/// To load a kernel may wait for the device. In the middle of a program on several GPUs that could be a wait
/// for a collective, whose other half the wait holds up. And while XLA records, CUDA allows no such wait.
///
/// # Safety
///
/// The frame's buffers lie in the memory of its stream's device.
pub(super) unsafe fn handle_cuda_call(frame: &CallFrame<'_>) -> Result<(), HandlerError> {
    #[allow(non_upper_case_globals, reason = "the names of the header")]
    let work = match frame.raw().stage {
        XLA_FFI_ExecutionStage_INITIALIZE => GpuStage::LoadKernels,
        XLA_FFI_ExecutionStage_EXECUTE => GpuStage::Enqueue,
        _ => return Err(unexpected_stage(frame)),
    };
    let call = CustomCall::from_frame(frame)?;
    let handle = frame.stream()?;
    Ok(with_context_restored(|| {
        // SAFETY: XLA has just named the stream, and keeps it until the handler returns.
        let stream = unsafe { XlaStream::from_handle(handle) }?;
        let limits = LaunchLimits::current()?;
        let do_it = || {
            let gpu = limits.apply(stream.engine()?);
            // SAFETY: the caller's promise; `engine_cache` keeps the engine, and the buffer has chosen the type.
            with_type!(call.key_type(), K => unsafe { run_gpu_stage::<K>(work, &call, gpu) })
        };
        match work {
            GpuStage::LoadKernels => stream.prepare_once(call.signature(limits), do_it),
            GpuStage::Enqueue => do_it(),
        }
    })?)
}

/// # Safety
///
/// As for [`handle_cuda_call`]; the engine is on the frame's stream and is never dropped, and the keys are `K`s.
unsafe fn run_gpu_stage<K: Key>(work: GpuStage, call: &CustomCall, gpu: Gpu) -> Result<(), Error> {
    let env = Env::gpu(gpu).require_contract(LAX_TOP_K_CONTRACT)?;
    // SAFETY: the caller's promise. XLA writes and frees its buffers in the order of the stream.
    let mut request = unsafe { call.to_request::<K, DeviceMemory>() };
    if let Some(workspace) = call.workspace() {
        // SAFETY: as above: it is one of the results.
        request = request.workspace(unsafe { DeviceMemory::borrow_output::<u8>(workspace) });
    }
    match work {
        GpuStage::LoadKernels => request.prepare(&env),
        // SAFETY: the engine stays. XLA launches the graph only in executions that have the call's buffers at
        // these addresses, and orders it with their other uses as it would the call.
        GpuStage::Enqueue if is_capturing(env.engine()) => unsafe { request.capture(&env) },
        GpuStage::Enqueue => request.run(&env),
    }
}
