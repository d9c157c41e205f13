//! The handlers of the custom call that `cluster_topk/jax.py` registers with XLA's foreign function
//! interface.
//!
//! XLA calls them on threads of its own, and they never take the GIL. So they share no engine with the other
//! functions, whose engines and tuning table the GIL guards. They do share the limit of `cooperation`.
//!
//! | module | subject |
//! | --- | --- |
//! | `handlers` | the selection on the CPU and on a GPU |
//! | `engine_cache` | what is kept of a GPU between calls: its engines, and the calls that are prepared |
//! | `workspace` | the scratch memory that a program reserves for a call |
//! | `call` | the buffers of a call, checked |
//! | `frame` | what XLA passes to a handler, and the services that it offers |
//! | `abi` | XLA's structures |

mod abi;
mod call;
mod engine_cache;
mod frame;
mod handlers;
mod workspace;

pub(crate) use workspace::xla_workspace_bytes;

use crate::error::panic_message;
use abi::{Handler, Status, XLA_FFI_CallFrame, XLA_FFI_Error_Code_INTERNAL};
use frame::{CallFrame, HandlerError};
use pyo3::prelude::*;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

/// Returns the addresses of the handlers for the CPU and for CUDA.
#[pyfunction]
pub(crate) fn xla_handlers() -> (usize, usize) {
    (cpu_handler as Handler as usize, cuda_handler as Handler as usize)
}

/// Returns expressions of C with the values that they must have with XLA's header. For a test.
#[pyfunction]
pub(crate) fn xla_layout() -> Vec<(String, usize)> {
    abi::layout()
}

/// # Safety
///
/// XLA calls it, with buffers in the host's memory.
unsafe extern "C" fn cpu_handler(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller's promise.
    unsafe { dispatch_frame(frame, handlers::handle_cpu_call) }
}

/// # Safety
///
/// XLA calls it, with buffers in the memory of the stream's device.
unsafe extern "C" fn cuda_handler(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller's promise.
    unsafe { dispatch_frame(frame, handlers::handle_cuda_call) }
}

/// Answers XLA's question for metadata, or does the `work`. A panic becomes an error.
///
/// # Safety
///
/// The frame is XLA's, and is as `work` requires.
unsafe fn dispatch_frame(
    frame: *mut XLA_FFI_CallFrame,
    work: unsafe fn(&CallFrame<'_>) -> Result<(), HandlerError>,
) -> Status {
    // SAFETY: XLA keeps the frame until the handler returns.
    let frame = unsafe { &*frame };
    // SAFETY: the caller's promise.
    if unsafe { frame::try_answer_metadata_query(frame) } {
        return ptr::null_mut();
    }
    // SAFETY: the caller's promise, and XLA has not asked for metadata.
    let frame = unsafe { CallFrame::new(frame) };
    let checked_work = || {
        frame.check_version()?;
        // SAFETY: the caller's promise.
        unsafe { work(&frame) }
    };
    match catch_unwind(AssertUnwindSafe(checked_work)) {
        Ok(Ok(())) => ptr::null_mut(),
        Ok(Err(failure)) => frame.error_status(failure),
        Err(panic) => frame
            .error_status(HandlerError::Message(XLA_FFI_Error_Code_INTERNAL, panic_message(&*panic).into())),
    }
}
