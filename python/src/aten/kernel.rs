//! The function that torch calls, and what becomes of a call that the library does not serve.

use super::exception::FailedCall;
use super::gpu_engine;
use super::selection::{AtenTopkArgs, FallbackReason, select};
use super::stable_abi::{SOURCE_LOCATION, STABLE_ABI_VERSION, TorchApi, TorchError};
use super::tensor::Tensor;
use crate::error::panic_message;
use crate::messages::{RowLabels, error_message};
use cluster_topk::{Error, KeyType};
use std::ffi::CString;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub(super) static HANDLED_CALLS: AtomicU64 = AtomicU64::new(0);
pub(super) static FALLBACK_CALLS: AtomicU64 = AtomicU64::new(0);

/// The kernel. An exception passes through this frame; `exception` says what that forbids.
///
/// # Safety
///
/// torch calls it for `aten::topk`, with a tensor on the CPU or a CUDA device.
pub(super) unsafe extern "C-unwind" fn topk(stack: *mut u64, _: u64, _: u64) {
    // SAFETY: the caller's promise.
    if let Some(bad_call) = unsafe { handle_call(stack) } {
        // SAFETY: it has just been made, and this frame has nothing to drop.
        unsafe { bad_call.throw() }
    }
}

/// Replaces the arguments on the stack by the results, or returns the call if there are none.
///
/// # Safety
///
/// As for [`topk`].
#[inline(never)]
unsafe fn handle_call(stack: *mut u64) -> Option<FailedCall> {
    let torch = TorchApi::get().expect("it is looked up before the kernel is registered");
    // SAFETY: the schema has these five arguments.
    let stack = unsafe { &mut *stack.cast::<[u64; 5]>() };
    let [x, k, dim, largest, sorted] = *stack;
    // SAFETY: a kernel owns its arguments.
    let x = unsafe { Tensor::from_stack_entry(torch, x) };
    // Only the first byte of a flag is defined.
    let mut arguments =
        AtenTopkArgs { k: k as i64, dim: dim as i64, largest: largest as u8 != 0, sorted: sorted as u8 != 0 };

    let results = match catch_unwind(AssertUnwindSafe(|| select(&x, arguments))) {
        Ok(Ok(results)) => {
            HANDLED_CALLS.fetch_add(1, Ordering::Relaxed);
            Ok(results)
        }
        not_served => {
            FALLBACK_CALLS.fetch_add(1, Ordering::Relaxed);
            let stays_torchs = match not_served {
                // Older versions would also log the exception, with its frames.
                Ok(Err(FallbackReason::InvalidArguments)) => {
                    return Some(FailedCall::with_placeholder_keys(&x, arguments));
                }
                Ok(Err(FallbackReason::StorageTooSmall)) => {
                    return Some(FailedCall::for_missing_storage(torch, arguments));
                }
                Ok(Err(
                    FallbackReason::UnsupportedDtype
                    | FallbackReason::GpuDisabled
                    | FallbackReason::TorchIsFaster,
                )) => true,
                Ok(Err(FallbackReason::LibraryFailed(error))) => handle_library_error(&x, &error),
                Ok(_) => false,
                Err(panic) => {
                    warn_of_failure(torch, panic_message(&*panic));
                    false
                }
            };
            // The library may serve such a call the next time, and then sorts it. A checkpoint runs a call
            // twice, and needs the same order both times.
            arguments.sorted |= !stays_torchs;
            fall_back_to_torch(&x, arguments)
        }
    };
    let Ok(results) = results else { return Some(FailedCall::with_placeholder_keys(&x, arguments)) };
    stack[..2].copy_from_slice(&results.map(Tensor::into_stack_entry));
    None
}

/// The results of torch's kernel of `topk.values`, which sizes the tensors that it is given.
fn fall_back_to_torch(
    x: &Tensor,
    AtenTopkArgs { k, dim, largest, sorted }: AtenTopkArgs,
) -> Result<[Tensor; 2], TorchError> {
    let (torch, place) = (x.torch, x.device()?);
    let empty = |dtype| Tensor::empty(torch, (&[0], &[1]), dtype, place);
    // The stack must not have the only references: some versions clear it before they read the results.
    let results = [empty(x.dtype()?)?, empty(torch.dtype_code(KeyType::I64))?];
    let tensors = [x.clone_reference()?, results[0].clone_reference()?, results[1].clone_reference()?];
    let [x, values, indices] = tensors.map(Tensor::into_stack_entry);
    let mut stack = [x, k as u64, dim as u64, largest.into(), sorted.into(), values, indices];
    let functions = &torch.functions;
    // SAFETY: it reads a flag of the thread.
    let was_enabled = unsafe { (functions.is_grad_enabled)() };
    // Autograd refuses `out` beside keys that require a gradient. It has not excluded itself from this call
    // if these were made in inference mode.
    // SAFETY: it writes that flag.
    unsafe { (functions.set_grad_enabled)(false) };
    // SAFETY: the stack has the arguments of that overload. torch takes the references, even if it fails.
    let status = unsafe {
        (functions.call_dispatcher)(
            c"aten::topk".as_ptr(),
            c"values".as_ptr(),
            stack.as_mut_ptr(),
            STABLE_ABI_VERSION,
        )
    };
    // SAFETY: as above.
    unsafe { (functions.set_grad_enabled)(was_enabled) };
    status.into_result()?;
    for &reference in &stack[..2] {
        // SAFETY: the call has left references to its two results there, for the caller.
        drop(unsafe { Tensor::from_stack_entry(torch, reference) });
    }
    Ok(results)
}

/// Warns of an error of the library, unless it is to be expected of some calls. Returns whether such a
/// call is left to torch for good.
fn handle_library_error(x: &Tensor, error: &Error) -> bool {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let torch = x.torch;
    if let Ok(place) = x.device()
        && place.device_type != torch.cpu_device_type
        && gpu_engine::disable_gpu_if_unusable(place.index, error)
    {
        warn_once(torch, &HAS_WARNED, &format!("torch.topk stays torch's on GPU {}: {error}", place.index));
        return true;
    }
    match error {
        Error::OutOfBounds { .. } | Error::BadBounds { .. } | Error::TooManySegments { .. } => return true,
        Error::NotPrepared | Error::OutOfMemory { .. } => {}
        _ => warn_of_failure(torch, &error_message(error, RowLabels::default())),
    }
    false
}

fn warn_of_failure(torch: &TorchApi, cause: &str) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    warn_once(torch, &HAS_WARNED, &format!("a call of torch.topk is left to torch: {cause}"));
}

fn warn_once(torch: &TorchApi, has_warned: &AtomicBool, text: &str) {
    if !has_warned.swap(true, Ordering::Relaxed) {
        let text = CString::new(format!("cluster_topk: {text}")).unwrap_or_default();
        // SAFETY: the texts end with a zero. torch keeps only the static ones.
        unsafe { (torch.functions.warn)(SOURCE_LOCATION, SOURCE_LOCATION, 0, text.as_ptr()) }
    }
}
