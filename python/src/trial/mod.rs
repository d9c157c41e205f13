//! The native side of `python -m cluster_topk`. A *trial* runs one test case on a GPU or on the CPU, and
//! returns its results for the command to compare. Trials need no framework, because their arrays are `bytes`
//! and lists.
//!
//! The parameter `ordinal` of a trial selects the GPU, and `None` selects the CPU. The functions in this file
//! are not trials, but describe the library and the GPU to the command.
//!
//! | module | subject |
//! | --- | --- |
//! | `selection` | a selection, optionally with a forced kernel family |
//! | `indexer` | the selection for sparse attention that inference servers make |
//! | `jobs` | sampling, filtering, log-probabilities and routing |
//! | `rows` | merging, sparsifying and mask packing |
//! | `backend` | making the same call on a GPU and on the CPU |

mod backend;
pub(crate) mod indexer;
pub(crate) mod jobs;
pub(crate) mod rows;
pub(crate) mod selection;

use crate::engine::default_stream_gpu;
use crate::error::catch_panic;
use cluster_topk::cudarc::driver::sys;
use cluster_topk::plan::KernelCode;
use cluster_topk_abi::plan::Family;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// Returns the names of all kernel families.
#[pyfunction]
pub(crate) fn families() -> Vec<&'static str> {
    Family::ALL.iter().map(|family| family.description().name).collect()
}

/// Describes a GPU: its name, its compute capability, the driver's CUDA version, and which device code it
/// runs.
#[pyfunction]
pub(crate) fn describe(py: Python<'_>, ordinal: usize) -> PyResult<String> {
    catch_panic(|| {
        let gpu = default_stream_gpu(py, ordinal)?;
        let name =
            gpu.stream().context().name().map_err(|error| PyRuntimeError::new_err(error.to_string()))?;
        let mut version = 0;
        // The status can be ignored, because the same call has succeeded when the engine was created.
        // SAFETY: `version` is a valid output location.
        unsafe { sys::cuDriverGetVersion(&raw mut version) };
        let capability = gpu.compute_capability();
        let code = gpu.kernel_code();
        // The driver encodes its version as 1000 × major + 10 × minor.
        let major = version / 1000;
        let minor = version % 1000 / 10;
        Ok(format!(
            "{name}, compute capability {capability}, driver for CUDA {major}.{minor}; it runs {code}"
        ))
    })
}

/// Returns whether the driver has to compile the kernels from PTX for this GPU.
#[pyfunction]
pub(crate) fn falls_back_to_ptx(py: Python<'_>, ordinal: usize) -> PyResult<bool> {
    catch_panic(|| Ok(matches!(default_stream_gpu(py, ordinal)?.kernel_code(), KernelCode::Ptx(_))))
}

/// Returns the number of SMs of a GPU.
#[pyfunction]
pub(crate) fn multiprocessors(py: Python<'_>, ordinal: usize) -> PyResult<i32> {
    catch_panic(|| {
        let attribute = sys::CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT;
        let count = default_stream_gpu(py, ordinal)?.stream().context().attribute(attribute);
        count.map_err(|error| PyRuntimeError::new_err(error.to_string()))
    })
}
