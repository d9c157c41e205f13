//! The selection of a custom call, on the CPU and on a GPU.

use super::abi::*;
use super::call::Call;
use super::frame::{Failure, Frame};
use super::gpus::Stream;
use crate::buffer::Addressed;
use crate::dtype::with_type;
use crate::engine::{is_capturing, keeping_context};
use crate::limits::Limits;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::HostMemory;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Env, Error, Gpu, Key};
use std::sync::LazyLock;

/// That of `lax.top_k`: the best come first, and of equal keys those with the smaller indices.
pub(super) const CONTRACT: Contract =
    Contract { ordering: OutputOrdering::StableSorted, ..Contract::DEFAULT };

/// Where no pool can be started, XLA's thread does the work.
static CPU: LazyLock<Result<Cpu, Error>> =
    LazyLock::new(|| Cpu::with_threads(0).or_else(|_| Cpu::with_threads(1)));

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

/// What a stage of an execution does with a call on a GPU.
#[derive(Clone, Copy)]
enum Work {
    Load,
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
pub(super) unsafe fn on_cuda(frame: &Frame<'_>) -> Result<(), Failure> {
    #[allow(non_upper_case_globals, reason = "the names of the header")]
    let work = match frame.raw().stage {
        XLA_FFI_ExecutionStage_INITIALIZE => Work::Load,
        XLA_FFI_ExecutionStage_EXECUTE => Work::Enqueue,
        _ => return Err(unexpected_stage(frame)),
    };
    let call = Call::of(frame)?;
    let handle = frame.stream()?;
    Ok(keeping_context(|| {
        // SAFETY: XLA has just named the stream, and keeps it until the handler returns.
        let stream = unsafe { Stream::of(handle) }?;
        let limits = Limits::current()?;
        let do_it = || {
            let gpu = limits.apply(stream.engine()?);
            // SAFETY: the caller's promise; `gpus` keeps the engine, and the buffer has chosen the type.
            with_type!(call.key_type(), K => unsafe { on_gpu::<K>(work, &call, gpu) })
        };
        match work {
            Work::Load => stream.prepare_once(call.shape(limits), do_it),
            Work::Enqueue => do_it(),
        }
    })?)
}

/// # Safety
///
/// As for [`on_cuda`]; the engine is on the frame's stream and is never dropped, and the keys are `K`s.
unsafe fn on_gpu<K: Key>(work: Work, call: &Call, gpu: Gpu) -> Result<(), Error> {
    let env = Env::gpu(gpu).require_contract(CONTRACT)?;
    // SAFETY: the caller's promise. XLA writes and frees its buffers in the order of the stream.
    let mut request = unsafe { call.request::<K, DeviceMemory>() };
    if let Some(workspace) = call.workspace() {
        // SAFETY: as above: it is one of the results.
        request = request.workspace(unsafe { DeviceMemory::written::<u8>(workspace) });
    }
    match work {
        Work::Load => request.prepare(&env),
        // SAFETY: the engine stays. XLA launches the graph only in executions that have the call's buffers at
        // these addresses, and orders it with their other uses as it would the call.
        Work::Enqueue if is_capturing(env.engine()) => unsafe { request.capture(&env) },
        Work::Enqueue => request.run(&env),
    }
}
