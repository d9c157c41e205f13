//! A replacement for torch's kernel of `aten::topk`, which `cluster_topk/integrations/torch.py` registers.
//!
//! torch calls the kernel on any thread, usually without the GIL, and the kernel never acquires the GIL.
//! Calls that the library does not handle fall back to `topk.values`, the overload with `out` arguments. That
//! overload must therefore keep torch's own kernel.
//!
//! | module | subject |
//! | --- | --- |
//! | `kernel` | the entry point that torch calls, the fallback to torch, and warnings |
//! | `exception` | raising torch's own exception for a failed call |
//! | `selection` | running a call with the library, including its allocations and copies |
//! | `unsorted_order` | matching the order that torch gives with `sorted=False` |
//! | `copy` | copying tensors without starting threads |
//! | `cpu_engine`, `gpu_engine` | the engine for a call on the CPU or on a GPU |
//! | `tensor` | an owned reference to a torch tensor |
//! | `stable_abi` | the functions of torch's C interface |
//!
//! The module [`storage`](crate::storage) also uses `tensor` and `stable_abi`.

mod copy;
mod cpu_engine;
mod exception;
mod gpu_engine;
mod kernel;
mod selection;
pub(crate) mod stable_abi;
pub(crate) mod tensor;
mod unsorted_order;

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use stable_abi::{KernelRegistration, TorchApi};
use std::ffi::CString;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

/// The active registrations. The mutex is locked only under the GIL, so that no thread holds it when another
/// thread forks.
static REGISTRATIONS: Mutex<Vec<KernelRegistration>> = Mutex::new(Vec::new());

/// Registers the kernel for `aten::topk` under `dispatch_key`, which is `CPU` or `CUDA`. `extension` is the
/// path of torch's native module. The caller must already have loaded the tuning table and checked the
/// operator's schema.
#[pyfunction]
pub(crate) fn aten_register(extension: PathBuf, dispatch_key: CString) -> PyResult<()> {
    let torch = TorchApi::get_or_load(&extension).map_err(PyRuntimeError::new_err)?;
    let registration = torch
        .register_topk_kernel(&dispatch_key, kernel::topk)
        .map_err(|_| PyRuntimeError::new_err("torch has refused the kernel"))?;
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner).push(registration);
    Ok(())
}

/// Restores the previous kernels of `aten::topk`.
#[pyfunction]
pub(crate) fn aten_unregister() {
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner).clear();
}

/// Returns the number of calls that the library has handled, and the number that have fallen back to torch or
/// were invalid.
#[pyfunction]
pub(crate) fn aten_counts() -> (u64, u64) {
    (kernel::HANDLED_CALLS.load(Ordering::Relaxed), kernel::FALLBACK_CALLS.load(Ordering::Relaxed))
}
