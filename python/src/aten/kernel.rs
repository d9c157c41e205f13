//! The entry point that torch calls, and the fallback for calls that the library does not handle.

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

/// The kernel for `aten::topk`, in torch's [boxed calling convention](super::stable_abi::BoxedKernelFn). C++
/// exceptions unwind through this function, so it must have nothing to drop when it throws. See
/// [`exception`](super::exception).
///
/// # Safety
///
/// `stack` must hold the five arguments of `aten::topk`, as torch's dispatcher passes them. The input tensor
/// must be on the CPU or on a CUDA device. No Rust frame between this function and torch may have anything to
/// drop, or catch an unwind.
pub(super) unsafe extern "C-unwind" fn topk(stack: *mut u64, _: u64, _: u64) {
    // SAFETY: the caller guarantees that `stack` holds the arguments of `aten::topk`.
    if let Some(failed_call) = unsafe { handle_call(stack) } {
        // SAFETY: `failed_call` is the most recent one on this thread, and this frame has nothing to drop.
        unsafe { failed_call.throw() }
    }
}

/// Replaces the arguments on the stack with the results. If the call fails, returns it for [`topk`] to throw.
///
/// This function is never inlined, so that its destructors and its `catch_unwind` stay out of the frame of
/// [`topk`].
///
/// # Safety
///
/// The conditions of [`topk`] apply.
#[inline(never)]
unsafe fn handle_call(stack: *mut u64) -> Option<FailedCall> {
    let torch = TorchApi::get().expect("torch's functions are loaded before the kernel is registered");
    // SAFETY: the caller guarantees that the stack holds five arguments.
    let stack = unsafe { &mut *stack.cast::<[u64; 5]>() };
    let [x, k, dim, largest, sorted] = *stack;
    // SAFETY: the first argument is a tensor, and a boxed kernel owns its arguments.
    let x = unsafe { Tensor::from_stack_entry(torch, x) };
    // Only the lowest byte of a boolean's stack entry is defined.
    let mut arguments =
        AtenTopkArgs { k: k as i64, dim: dim as i64, largest: largest as u8 != 0, sorted: sorted as u8 != 0 };

    let results = match catch_unwind(AssertUnwindSafe(|| select(&x, arguments))) {
        Ok(Ok(results)) => {
            HANDLED_CALLS.fetch_add(1, Ordering::Relaxed);
            Ok(results)
        }
        failure => {
            FALLBACK_CALLS.fetch_add(1, Ordering::Relaxed);
            // Whether every call with these arguments falls back, rather than only this one.
            let always_falls_back = match failure {
                // Skip the fallback, in which older versions of torch would log the exception with a
                // backtrace.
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
                // The only remaining case is `TorchFailed`.
                Ok(_) => false,
                Err(panic) => {
                    warn_of_failure(torch, panic_message(&*panic));
                    false
                }
            };
            // Unless this call always falls back, the library may handle it next time, and on a GPU will then
            // sort the results. Sort them now too: activation checkpointing runs a call twice and needs the
            // same order both times.
            arguments.sorted |= !always_falls_back;
            fall_back_to_torch(&x, arguments)
        }
    };
    let Ok(results) = results else { return Some(FailedCall::with_placeholder_keys(&x, arguments)) };
    stack[..2].copy_from_slice(&results.map(Tensor::into_stack_entry));
    None
}

/// Runs the call with torch's own kernel for the overload `topk.values`, which resizes the empty outputs that
/// it is given.
fn fall_back_to_torch(
    x: &Tensor,
    AtenTopkArgs { k, dim, largest, sorted }: AtenTopkArgs,
) -> Result<[Tensor; 2], TorchError> {
    let (torch, device) = (x.torch, x.device()?);
    // Each output starts with the shape `[0]` and the stride 1.
    let empty = |dtype| Tensor::empty(torch, (&[0], &[1]), dtype, device);
    // Keep our own references to the results, because some versions of torch clear the stack before they read
    // them.
    let results = [empty(x.dtype()?)?, empty(torch.dtype_code(KeyType::I64))?];
    let tensors = [x.clone_reference()?, results[0].clone_reference()?, results[1].clone_reference()?];
    let [x, values, indices] = tensors.map(Tensor::into_stack_entry);
    let mut stack = [x, k as u64, dim as u64, largest.into(), sorted.into(), values, indices];
    let functions = &torch.functions;
    // SAFETY: this only reads a thread-local flag.
    let was_enabled = unsafe { (functions.is_grad_enabled)() };
    // Disable gradients, because autograd rejects `out` arguments if the input requires a gradient. Autograd
    // has usually excluded itself from this call already, but not if the input was created in inference mode.
    // SAFETY: this only writes a thread-local flag.
    unsafe { (functions.set_grad_enabled)(false) };
    // SAFETY: the stack holds the arguments of `topk.values`. torch takes ownership of the references, even
    // if it fails.
    let status = unsafe {
        (functions.call_dispatcher)(
            c"aten::topk".as_ptr(),
            c"values".as_ptr(),
            stack.as_mut_ptr(),
            STABLE_ABI_VERSION,
        )
    };
    // SAFETY: this only writes a thread-local flag.
    unsafe { (functions.set_grad_enabled)(was_enabled) };
    status.into_result()?;
    for &reference in &stack[..2] {
        // SAFETY: the call has succeeded, so the first two entries are references to its results, which the
        // caller owns.
        drop(unsafe { Tensor::from_stack_entry(torch, reference) });
    }
    Ok(results)
}

/// Handles an error from the library. Disables the GPU if the error shows that it is unusable. Warns about
/// the first disabled GPU and the first other error, except for errors that are expected in normal use, such
/// as a lack of memory or a shape beyond the library's limits. Returns whether every call with the same
/// arguments will fall back to torch, rather than only this one.
fn handle_library_error(x: &Tensor, error: &Error) -> bool {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let torch = x.torch;
    if let Ok(device) = x.device()
        && device.device_type != torch.cpu_device_type
        && gpu_engine::disable_gpu_if_unusable(device.index, error)
    {
        warn_once(torch, &HAS_WARNED, &format!("torch.topk stays torch's on GPU {}: {error}", device.index));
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
        // SAFETY: all strings are NUL-terminated. torch keeps only `SOURCE_LOCATION`, which is static.
        unsafe { (torch.functions.warn)(SOURCE_LOCATION, SOURCE_LOCATION, 0, text.as_ptr()) }
    }
}
