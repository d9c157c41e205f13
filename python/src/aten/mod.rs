//! Our selection as torch's own kernel of `aten::topk`, which `cluster_topk/integrations/torch.py` registers.
//!
//! torch calls it on any thread, mostly without the GIL, and it never takes that. What it does not serve goes
//! to the overload `topk.values`, which has `out`. So that one must stay torch's.
//!
//! | module | subject |
//! | --- | --- |
//! | `kernel` | the function that torch calls; which calls it hands back, and what it tells the user |
//! | `exception` | how a bad call becomes torch's own exception |
//! | `selection` | a call that is served: its views, its results and its copies |
//! | `unsorted_order` | what torch's order has with `sorted=False`, and ours must have, too |
//! | `copy` | copies that start no threads |
//! | `cpu_engine`, `gpu_engine` | the engine of a call on the CPU, and of one on a GPU |
//! | `tensor` | a reference to a tensor |
//! | `stable_abi` | torch's functions |
//!
//! The last two also serve the module `storage`.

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

/// Locked only under the GIL, so that no thread holds the lock when another forks.
static REGISTRATIONS: Mutex<Vec<KernelRegistration>> = Mutex::new(Vec::new());

/// Makes the kernel that of `aten::topk` for a dispatch key, which is `CPU` or `CUDA`. `extension` is the
/// file of torch's native module. The tuning table must have been read, and the operator's schema checked.
#[pyfunction]
pub(crate) fn aten_register(extension: PathBuf, dispatch_key: CString) -> PyResult<()> {
    let torch = TorchApi::get_or_load(&extension).map_err(PyRuntimeError::new_err)?;
    let registration = torch
        .register_topk_kernel(&dispatch_key, kernel::topk)
        .map_err(|_| PyRuntimeError::new_err("torch has refused the kernel"))?;
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner).push(registration);
    Ok(())
}

/// Gives `aten::topk` the kernels that it had before.
#[pyfunction]
pub(crate) fn aten_unregister() {
    REGISTRATIONS.lock().unwrap_or_else(PoisonError::into_inner).clear();
}

/// Returns how many calls the kernel has served, and how many it has handed back.
#[pyfunction]
pub(crate) fn aten_counts() -> (u64, u64) {
    (kernel::HANDLED_CALLS.load(Ordering::Relaxed), kernel::FALLBACK_CALLS.load(Ordering::Relaxed))
}
