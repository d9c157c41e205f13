//! The handlers of the custom call that `cluster_topk/jax.py` registers with XLA's foreign function
//! interface.
//!
//! XLA calls them on threads of its own, and they never take the GIL. So they share no engine with the other
//! functions, whose engines and tuning table the GIL guards. They do share the limit of `cooperation`.
//!
//! | module | subject |
//! | --- | --- |
//! | `engines` | the selection on the CPU and on a GPU |
//! | `gpus` | what is kept of a GPU between calls: its engines, and the calls that are prepared |
//! | `workspace` | the scratch memory that a program reserves for a call |
//! | `call` | the buffers of a call, checked |
//! | `frame` | what XLA passes to a handler, and the services that it offers |
//! | `abi` | XLA's structures |

mod abi;
mod call;
mod engines;
mod frame;
mod gpus;
mod workspace;

pub(crate) use workspace::xla_workspace_bytes;

use crate::error::text_of;
use abi::{Handler, Status, XLA_FFI_CallFrame, XLA_FFI_Error_Code_INTERNAL};
use frame::{Failure, Frame};
use pyo3::prelude::*;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

/// Returns the addresses of the handlers for the CPU and for CUDA.
#[pyfunction]
pub(crate) fn xla_handlers() -> (usize, usize) {
    (on_cpu as Handler as usize, on_cuda as Handler as usize)
}

/// Returns expressions of C with the values that they must have with XLA's header. For a test.
#[pyfunction]
pub(crate) fn xla_layout() -> Vec<(String, usize)> {
    abi::layout()
}

/// # Safety
///
/// XLA calls it, with buffers in the host's memory.
unsafe extern "C" fn on_cpu(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller's promise.
    unsafe { handle(frame, engines::on_cpu) }
}

/// # Safety
///
/// XLA calls it, with buffers in the memory of the stream's device.
unsafe extern "C" fn on_cuda(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller's promise.
    unsafe { handle(frame, engines::on_cuda) }
}

/// Answers XLA's question for metadata, or does the `work`. A panic becomes an error.
///
/// # Safety
///
/// The frame is XLA's, and is as `work` requires.
unsafe fn handle(
    frame: *mut XLA_FFI_CallFrame,
    work: unsafe fn(&Frame<'_>) -> Result<(), Failure>,
) -> Status {
    // SAFETY: XLA keeps the frame until the handler returns.
    let frame = unsafe { &*frame };
    // SAFETY: the caller's promise.
    if unsafe { frame::answer_with_metadata(frame) } {
        return ptr::null_mut();
    }
    // SAFETY: the caller's promise, and XLA has not asked for metadata.
    let frame = unsafe { Frame::new(frame) };
    let checked_work = || {
        frame.check_version()?;
        // SAFETY: the caller's promise.
        unsafe { work(&frame) }
    };
    match catch_unwind(AssertUnwindSafe(checked_work)) {
        Ok(Ok(())) => ptr::null_mut(),
        Ok(Err(failure)) => frame.status_of(failure),
        Err(panic) => frame.status_of(Failure::Own(XLA_FFI_Error_Code_INTERNAL, text_of(&*panic).into())),
    }
}
