//! Converts the library's errors, and panics, to Python exceptions.

use crate::messages::{RowLabels, error_message};
use cluster_topk::Error;
use pyo3::exceptions::{PyMemoryError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Converts an error from a call that has no per-row arguments for the message to point to.
pub(crate) fn to_py_err(error: Error) -> PyErr {
    to_py_err_with_rows(&error, RowLabels::default())
}

/// Converts an error to `ValueError` for invalid arguments, to `MemoryError` for a failed allocation, and
/// otherwise to `RuntimeError`. The message uses `rows` to name the offending row.
pub(crate) fn to_py_err_with_rows(error: &Error, rows: RowLabels<'_>) -> PyErr {
    let text = error_message(error, rows);
    match error {
        Error::BufferTooShort { .. }
        | Error::OutOfBounds { .. }
        | Error::OffsetsNotMonotone { .. }
        | Error::OffsetOutOfRange { .. }
        | Error::WindowOutOfRange { .. }
        | Error::IllegalContract { .. }
        | Error::BadBounds { .. }
        | Error::BadParameter { .. }
        | Error::UnequalGroups { .. }
        | Error::MixedIds { .. }
        | Error::PitchTooSmall { .. }
        | Error::TooManySegments { .. }
        | Error::Unaligned { .. }
        | Error::Overlap { .. } => PyValueError::new_err(text),
        Error::OutOfMemory { .. } => PyMemoryError::new_err(text),
        _ => PyRuntimeError::new_err(text),
    }
}

/// Runs `body`, and converts a panic to `RuntimeError`. PyO3 would raise a `BaseException` instead, which
/// `except Exception` does not catch.
pub(crate) fn catch_panic<T>(body: impl FnOnce() -> PyResult<T>) -> PyResult<T> {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        Err(PyRuntimeError::new_err(format!("cluster_topk has failed: {}", panic_message(&*panic))))
    })
}

/// Returns the message of a caught panic, or "a panic" if its payload is not a string.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied()).unwrap_or("a panic")
}
