//! The library's errors as exceptions.

use cluster_topk::Error;
use pyo3::exceptions::{PyMemoryError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// `ValueError` if the arguments are at fault, `MemoryError` without memory, else `RuntimeError`. Advice that
/// names Rust functions is replaced.
pub(crate) fn raised(error: Error) -> PyErr {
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
        | Error::PitchTooSmall { .. }
        | Error::TooManySegments { .. }
        | Error::Unaligned { .. }
        | Error::Overlap { .. } => PyValueError::new_err(error.to_string()),
        Error::OutOfMemory { .. } => PyMemoryError::new_err(error.to_string()),
        Error::NotPrimaryContext => PyRuntimeError::new_err(
            "the current stream belongs to another context than the primary one of the arrays' device, such \
             as a green context: use a stream of the primary context",
        ),
        Error::NotPrepared => PyRuntimeError::new_err(
            "the stream is being captured and these kernels are not loaded yet: make the same call once \
             before the capture, or call `prepare`",
        ),
        Error::PerThreadStream { .. } => PyRuntimeError::new_err(
            "the current stream is the per-thread default stream, which is another stream on each thread: \
             create a stream",
        ),
        Error::NoDriver => PyRuntimeError::new_err("no CUDA driver was found on this machine"),
        _ => PyRuntimeError::new_err(error.to_string()),
    }
}

/// Runs the body of a function. PyO3 would turn a panic into a `BaseException`, which `except Exception` does
/// not catch.
pub(crate) fn without_panic<T>(body: impl FnOnce() -> PyResult<T>) -> PyResult<T> {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|panic| {
        Err(PyRuntimeError::new_err(format!("cluster_topk has failed: {}", text_of(&*panic))))
    })
}

/// The message of a panic that was caught.
pub(crate) fn text_of(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied()).unwrap_or("a panic")
}
