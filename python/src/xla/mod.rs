//! The handlers for the custom call that `cluster_topk/jax.py` registers with XLA's foreign function
//! interface.
//!
//! XLA calls the handlers on its own threads, and they never take the GIL. They therefore have their own
//! engines, and do not use the tuning table, which is loaded under the GIL. They do obey the process-wide
//! [`limits`](crate::limits).
//!
//! | module | subject |
//! | --- | --- |
//! | `handlers` | running the selection on the CPU or on a GPU |
//! | `engine_cache` | the GPU engines, and the record of calls whose kernels are loaded |
//! | `workspace` | the size of the workspace that a compiled program reserves for a call |
//! | `call` | parsing and checking the buffers of a call |
//! | `frame` | XLA's call frame, which also gives access to errors and to the stream |
//! | `abi` | the declarations from XLA's C header |

mod abi;
mod call;
mod engine_cache;
mod frame;
mod handlers;
mod workspace;

pub(crate) use workspace::{MAX_SM_COUNT, xla_column_workspace_bytes, xla_workspace_bytes};

use crate::error::panic_message;
use abi::{Handler, Status, XLA_FFI_CallFrame, XLA_FFI_Error_Code_INTERNAL};
use frame::{CallFrame, HandlerError};
use pyo3::prelude::*;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;

/// Returns the addresses of the two handlers, for the CPU and for CUDA in that order. The handlers select
/// along the last axis, or along the one before it if `for_columns` is true.
#[pyfunction]
#[pyo3(signature = (*, for_columns = false))]
pub(crate) fn xla_handlers(for_columns: bool) -> [usize; 2] {
    let handlers: [Handler; 2] = if for_columns {
        [cpu_handler::<true>, cuda_handler::<true>]
    } else {
        [cpu_handler::<false>, cuda_handler::<false>]
    };
    handlers.map(|handler| handler as usize)
}

/// Returns pairs of a C expression and its expected value, which a test checks against XLA's header.
#[pyfunction]
pub(crate) fn xla_layout() -> Vec<(String, usize)> {
    abi::layout()
}

/// The entry point that XLA calls for the CPU. `COLUMNS` is the `for_columns` of [`xla_handlers`].
///
/// # Safety
///
/// `frame` must be a live call frame from XLA, whose buffers are in host memory.
unsafe extern "C" fn cpu_handler<const COLUMNS: bool>(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller guarantees a live frame with buffers in host memory, as `handle_cpu_call` requires.
    unsafe { dispatch_frame(frame, handlers::handle_cpu_call::<COLUMNS>) }
}

/// The entry point that XLA calls for CUDA. `COLUMNS` is the `for_columns` of [`xla_handlers`].
///
/// # Safety
///
/// `frame` must be a live call frame from XLA, whose buffers are on the device of the frame's stream.
unsafe extern "C" fn cuda_handler<const COLUMNS: bool>(frame: *mut XLA_FFI_CallFrame) -> Status {
    // SAFETY: the caller guarantees a live frame with buffers on its stream's device, as `handle_cuda_call`
    // requires.
    unsafe { dispatch_frame(frame, handlers::handle_cuda_call::<COLUMNS>) }
}

/// Answers a metadata query, or else calls `handle_call`. A panic in `handle_call` becomes an XLA error.
///
/// # Safety
///
/// `frame` must be a live call frame from XLA, and must meet the safety conditions of `handle_call`.
unsafe fn dispatch_frame(
    frame: *mut XLA_FFI_CallFrame,
    handle_call: unsafe fn(&CallFrame<'_>) -> Result<(), HandlerError>,
) -> Status {
    // SAFETY: XLA keeps the frame alive until the handler returns.
    let frame = unsafe { &*frame };
    // SAFETY: the caller guarantees that the frame comes from XLA.
    if unsafe { frame::try_answer_metadata_query(frame) } {
        return ptr::null_mut();
    }
    // SAFETY: the frame comes from XLA, and is not a metadata query, which would have returned above.
    let frame = unsafe { CallFrame::new(frame) };
    let check_and_handle = || {
        frame.check_version()?;
        // SAFETY: the caller guarantees that the frame meets the conditions of `handle_call`.
        unsafe { handle_call(&frame) }
    };
    match catch_unwind(AssertUnwindSafe(check_and_handle)) {
        Ok(Ok(())) => ptr::null_mut(),
        Ok(Err(error)) => frame.error_status(error),
        Err(panic) => frame
            .error_status(HandlerError::Message(XLA_FFI_Error_Code_INTERNAL, panic_message(&*panic).into())),
    }
}
