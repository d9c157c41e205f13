//! A bad call as torch's own exception, with its class and its words.
//!
//! The stable interface catches every exception, and can throw only a `RuntimeError`. So torch's own kernel
//! is called once more, directly, and its exception passes through our frames.
//!
//! **These frames must have nothing to drop, and must catch nothing.** A released wheel has its own unwinder,
//! which cannot read the state of the one that C++ throws with. A frame without such work is only stepped
//! over. So the keys are released first, and the call gets a stand-in for them, which takes almost no memory.

use super::selection::AtenTopkArgs;
use super::stable_abi::{NativeTopkFn, SOURCE_LOCATION, TensorHandle, TensorPair, TorchApi, TorchError};
use super::tensor::Tensor;
use crate::array::Dims;
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// The owner of the last stand-in, which no frame can be.
    static PLACEHOLDER_KEYS: Cell<Option<Tensor>> = const { Cell::new(None) };
}

/// A call that torch's kernel refuses, or has failed in.
#[derive(Clone, Copy)]
pub(super) struct FailedCall {
    torch: &'static TorchApi,
    arguments: AtenTopkArgs,
    replay: Option<(NativeTopkFn, TensorHandle)>,
    /// The words, if we have found the fault ourselves.
    message: Option<&'static CStr>,
}

impl FailedCall {
    /// The same call with the shape, the dtype and the device of `x`, and one element for all places.
    pub(super) fn with_placeholder_keys(x: &Tensor, arguments: AtenTopkArgs) -> Self {
        let torch = x.torch;
        let again = || {
            let (shape, place) = (x.shape()?, x.device()?);
            let kernel = torch.native_topk_kernels[usize::from(place.device_type != torch.cpu_device_type)]
                .ok_or(TorchError)?;
            let strides = Dims::<i64>::from_elem(0, shape.len());
            let stand_in = Tensor::empty(torch, (shape, &strides), x.dtype()?, place)?;
            let handle = stand_in.handle();
            PLACEHOLDER_KEYS.try_with(|owner| owner.set(Some(stand_in))).map_err(|_| TorchError)?;
            Ok::<_, TorchError>((kernel, handle))
        };
        Self { torch, arguments, replay: again().ok(), message: None }
    }

    /// A call whose keys lack their memory. torch's kernel does not always check that, so it is not asked.
    pub(super) const fn for_missing_storage(torch: &'static TorchApi, arguments: AtenTopkArgs) -> Self {
        let cause = c"topk: the tensor has elements, but its storage has been freed or is too small for them";
        Self { torch, arguments, replay: None, message: Some(cause) }
    }

    /// Throws, and so never returns.
    ///
    /// # Safety
    ///
    /// It is the thread's last `FailedCall`, and the frames up to torch's are as the module requires.
    pub(super) unsafe fn throw(self) {
        let Self { torch, arguments: AtenTopkArgs { k, dim, largest, sorted }, replay, message } = self;
        if let Some((kernel, stand_in)) = replay {
            // SAFETY: the thread keeps the stand-in, and a handle is the address of an `at::Tensor`.
            let results = unsafe { kernel(stand_in, k, dim, largest, sorted) };
            // SAFETY: the kernel has just returned them.
            unsafe { release_results(torch, results) };
        }
        // The failure has not recurred, or torch lacks the kernel's symbol.
        let cause = match (message, torch.last_error) {
            (Some(cause), _) => cause.as_ptr(),
            // SAFETY: it takes nothing, and returns a text that the thread keeps.
            (None, Some(last_error)) => unsafe { last_error() },
            (None, None) => c"".as_ptr(),
        };
        // SAFETY: a text has at least its final zero.
        let is_known = unsafe { *cause } != 0;
        let unknown =
            c"topk has failed: its k or dim is out of range, or torch has logged the cause".as_ptr();
        // SAFETY: the texts end with a zero. torch keeps only the static ones.
        unsafe {
            (torch.functions.check)(
                false,
                SOURCE_LOCATION,
                SOURCE_LOCATION,
                0,
                if is_known { cause } else { unknown },
            )
        }
    }
}

/// Makes both references undefined, which leaves their destructors nothing to do.
///
/// # Safety
///
/// The caller owns them.
#[inline(never)]
unsafe fn release_results(torch: &'static TorchApi, TensorPair(mut references): TensorPair) {
    let Ok(undefined) = Tensor::undefined(torch) else { return };
    for reference in &mut references[..2] {
        // SAFETY: an `at::Tensor` is one pointer, which may be moved. So its address is a handle.
        let _ = unsafe { (torch.functions.assign)(undefined.handle(), reference.as_mut_ptr().cast()) };
    }
}
