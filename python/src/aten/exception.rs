//! Reports a failed call with torch's own exception, so that its class and message are the same as without
//! our kernel.
//!
//! The stable interface catches every exception, and can itself throw only a `RuntimeError`. We therefore
//! *replay* the call by calling torch's own kernel directly, and let its exception unwind through our stack
//! frames.
//!
//! **Those frames must have nothing to drop, and must catch nothing.** A released wheel has its own unwinder,
//! which cannot read the state of the unwinder that C++ throws with. A frame that needs no cleanup is safe,
//! because unwinding simply skips it.
//!
//! The input tensor must therefore be released before the replay. The replay gets a *placeholder* instead: a
//! tensor with the same shape, dtype and device, but with strides of 0, so that it takes almost no memory.

use super::selection::AtenTopkArgs;
use super::stable_abi::{NativeTopkFn, SOURCE_LOCATION, TensorHandle, TensorPair, TorchApi, TorchError};
use super::tensor::Tensor;
use crate::array::Dims;
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// Owns the most recent placeholder, because no stack frame may own it during the replay.
    static PLACEHOLDER_KEYS: Cell<Option<Tensor>> = const { Cell::new(None) };
}

/// A call that torch's kernel would reject, or in which it has failed.
#[derive(Clone, Copy)]
pub(super) struct FailedCall {
    torch: &'static TorchApi,
    arguments: AtenTopkArgs,
    /// torch's kernel and the placeholder to call it with, if the call can be replayed.
    replay: Option<(NativeTopkFn, TensorHandle)>,
    /// The error message, if this crate has detected the error itself.
    message: Option<&'static CStr>,
}

impl FailedCall {
    /// Prepares to replay the call with a placeholder for `x`. If torch's kernel was not found or the
    /// placeholder cannot be allocated, there is no replay.
    pub(super) fn with_placeholder_keys(x: &Tensor, arguments: AtenTopkArgs) -> Self {
        let torch = x.torch;
        let prepare_replay = || {
            let (shape, device) = (x.shape()?, x.device()?);
            // Entry 0 is the CPU kernel, and entry 1 the CUDA kernel.
            let kernel = torch.native_topk_kernels[usize::from(device.device_type != torch.cpu_device_type)]
                .ok_or(TorchError)?;
            let strides = Dims::<i64>::from_elem(0, shape.len());
            let placeholder = Tensor::empty(torch, (shape, &strides), x.dtype()?, device)?;
            let handle = placeholder.handle();
            PLACEHOLDER_KEYS.try_with(|owner| owner.set(Some(placeholder))).map_err(|_| TorchError)?;
            Ok::<_, TorchError>((kernel, handle))
        };
        Self { torch, arguments, replay: prepare_replay().ok(), message: None }
    }

    /// Describes a call whose input's storage has been freed or is too small. The call is not replayed,
    /// because torch's kernel does not always check the storage.
    pub(super) const fn for_missing_storage(torch: &'static TorchApi, arguments: AtenTopkArgs) -> Self {
        let text = c"topk: the tensor has elements, but its storage has been freed or is too small for them";
        Self { torch, arguments, replay: None, message: Some(text) }
    }

    /// Throws a C++ exception, so it never returns. The exception is torch's own if the replay throws one,
    /// and otherwise a `RuntimeError`.
    ///
    /// # Safety
    ///
    /// `self` must be the most recent `FailedCall` of this thread. No Rust frame between this function and
    /// torch may have anything to drop, or catch an unwind.
    pub(super) unsafe fn throw(self) {
        let Self { torch, arguments: AtenTopkArgs { k, dim, largest, sorted }, replay, message } = self;
        if let Some((kernel, placeholder)) = replay {
            // SAFETY: `self` is the most recent failed call, so `PLACEHOLDER_KEYS` still owns the
            // placeholder. A handle is a pointer to an `at::Tensor`, which is how C++ passes the reference.
            let results = unsafe { kernel(placeholder, k, dim, largest, sorted) };
            // SAFETY: the kernel has just returned these tensors, so this function owns them.
            unsafe { release_results(torch, results) };
        }
        // There was no replay, or the replay has not thrown, so throw a `RuntimeError` instead.
        let text = match (message, torch.last_error) {
            (Some(text), _) => text.as_ptr(),
            // SAFETY: the function has no arguments, and returns a string that stays alive in thread-local
            // storage.
            (None, Some(last_error)) => unsafe { last_error() },
            (None, None) => c"".as_ptr(),
        };
        // SAFETY: `text` is a NUL-terminated string, so it has at least one byte.
        let has_text = unsafe { *text } != 0;
        let default_text =
            c"topk has failed: its k or dim is out of range, or torch has logged the cause".as_ptr();
        // `check` throws because its condition is false. The 0 is a line number.
        // SAFETY: all strings are NUL-terminated. torch keeps only `SOURCE_LOCATION`, which is static.
        unsafe {
            (torch.functions.check)(
                false,
                SOURCE_LOCATION,
                SOURCE_LOCATION,
                0,
                if has_text { text } else { default_text },
            )
        }
    }
}

/// Releases both tensors by assigning an undefined tensor to them, after which their C++ destructors need not
/// run.
///
/// This function is never inlined, so that the destructor of `undefined` stays out of the frame that throws.
///
/// # Safety
///
/// The pair must hold two tensors that the caller owns.
#[inline(never)]
unsafe fn release_results(torch: &'static TorchApi, TensorPair(mut references): TensorPair) {
    let Ok(undefined) = Tensor::undefined(torch) else { return };
    for reference in &mut references[..2] {
        // SAFETY: an `at::Tensor` is a single pointer that may be moved in memory, so the address of
        // `reference` is a valid handle.
        let _ = unsafe { (torch.functions.assign)(undefined.handle(), reference.as_mut_ptr().cast()) };
    }
}
