//! Runs the selection of a custom call, on the CPU or on a GPU.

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

/// The contract of `lax.top_k`: items are sorted best first, and equal keys are ordered by ascending index.
pub(super) const LAX_TOP_K_CONTRACT: Contract =
    Contract { ordering: OutputOrdering::StableSorted, ..Contract::DEFAULT };

/// The engine for all calls on the CPU, with one thread per core. If no thread pool can be started, it runs
/// on XLA's calling thread.
static CPU_ENGINE: LazyLock<Result<Cpu, Error>> =
    LazyLock::new(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));

fn unexpected_stage(frame: &CallFrame<'_>) -> HandlerError {
    let text = format!("the handler does not serve the stage {} of an execution", frame.raw().stage);
    HandlerError::Message(XLA_FFI_Error_Code_INVALID_ARGUMENT, text)
}

/// Runs a call on the CPU. It selects along the last axis, or along the one before it if `COLUMNS` is true.
///
/// # Safety
///
/// The frame's buffers must be in host memory.
pub(super) unsafe fn handle_cpu_call<const COLUMNS: bool>(frame: &CallFrame<'_>) -> Result<(), HandlerError> {
    if frame.raw().stage != XLA_FFI_ExecutionStage_EXECUTE {
        return Err(unexpected_stage(frame));
    }
    let call = CustomCall::from_frame(frame, COLUMNS)?;
    call.check_addresses()?;
    let env = Env::new(CPU_ENGINE.clone()?).require_contract(LAX_TOP_K_CONTRACT)?;
    // SAFETY: the caller guarantees that the buffers are in host memory, and `check_addresses` has shown them
    // to be aligned and disjoint. XLA does not touch them until the handler returns, and `K` is the call's
    // key type.
    Ok(with_type!(call.key_type(), K => unsafe { call.to_request::<K, HostMemory>() }.run(&env))?)
}

/// What the handler does with a GPU call in one of XLA's execution stages.
#[derive(Clone, Copy)]
enum GpuStage {
    LoadKernels,
    Enqueue,
}

/// Loads the kernels when XLA initialises a program, and enqueues them when XLA executes the program or
/// records it in a graph. The call selects along the last axis, or along the one before it if `COLUMNS` is
/// true.
///
/// Kernels must be loaded in advance, because loading may synchronise the device. In the middle of a
/// multi-GPU program, that could deadlock with a collective that waits for this GPU. During a graph capture,
/// CUDA forbids it.
///
/// # Safety
///
/// The frame's buffers must be on the device of the frame's stream.
pub(super) unsafe fn handle_cuda_call<const COLUMNS: bool>(
    frame: &CallFrame<'_>,
) -> Result<(), HandlerError> {
    #[allow(non_upper_case_globals, reason = "the names of the header")]
    let stage = match frame.raw().stage {
        XLA_FFI_ExecutionStage_INITIALIZE => GpuStage::LoadKernels,
        XLA_FFI_ExecutionStage_EXECUTE => GpuStage::Enqueue,
        _ => return Err(unexpected_stage(frame)),
    };
    let call = CustomCall::from_frame(frame, COLUMNS)?;
    let handle = frame.stream()?;
    Ok(with_context_restored(|| {
        // SAFETY: XLA has just returned this stream, and keeps it alive until the handler returns.
        let stream = unsafe { XlaStream::from_handle(handle) }?;
        let limits = LaunchLimits::current()?;
        let run_stage = || {
            // The cached engine has no launch limits, so that a change of the limits takes effect in the next
            // call.
            let gpu = limits.apply(stream.engine()?);
            // SAFETY: the caller guarantees that the buffers are on the stream's device. The engine is on
            // that stream, `engine_cache` never drops it, and `K` is the call's key type.
            with_type!(call.key_type(), K => unsafe { run_gpu_stage::<K>(stage, &call, gpu) })
        };
        match stage {
            GpuStage::LoadKernels => stream.prepare_once(call.signature(limits), run_stage),
            GpuStage::Enqueue => run_stage(),
        }
    })?)
}

/// Loads or enqueues the kernels of a call.
///
/// # Safety
///
/// `gpu` must be an engine on the call's stream that is never dropped. The call's buffers must be on that
/// engine's device, and `K` must be the call's key type.
unsafe fn run_gpu_stage<K: Key>(stage: GpuStage, call: &CustomCall, gpu: Gpu) -> Result<(), Error> {
    let env = Env::gpu(gpu).require_contract(LAX_TOP_K_CONTRACT)?;
    // SAFETY: the caller guarantees that the buffers are on the engine's device, and that `K` is the key
    // type. XLA writes and frees its buffers in the order of the stream. The GPU engine rejects unaligned or
    // overlapping buffers before it accesses them.
    let mut request = unsafe { call.to_request::<K, DeviceMemory>() };
    if let Some(workspace) = call.workspace() {
        // SAFETY: the workspace is one of the call's results, so it is on the engine's device, and XLA
        // reserves it for this call in the order of the stream.
        request = request.workspace(unsafe { DeviceMemory::borrow_output::<u8>(workspace) });
    }
    match stage {
        GpuStage::LoadKernels => request.prepare(&env),
        // SAFETY: the caller guarantees that the engine is never dropped. XLA launches the graph only when
        // the call's buffers are at the captured addresses, and orders the launch with their other uses as it
        // would the call.
        GpuStage::Enqueue if is_capturing(env.engine()) => unsafe { request.capture(&env) },
        GpuStage::Enqueue => request.run(&env),
    }
}
