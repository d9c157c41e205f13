//! What `python -m cluster_topk` asks. It needs no framework: buffers are bytes and lists.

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

#[pyfunction]
pub(crate) fn families() -> Vec<&'static str> {
    Family::ALL.iter().map(|family| family.description().name).collect()
}

/// The name of a GPU, its compute capability, the CUDA of its driver, and the code that it runs.
#[pyfunction]
pub(crate) fn describe(py: Python<'_>, ordinal: usize) -> PyResult<String> {
    catch_panic(|| {
        let gpu = default_stream_gpu(py, ordinal)?;
        let name =
            gpu.stream().context().name().map_err(|error| PyRuntimeError::new_err(error.to_string()))?;
        let mut version = 0;
        // SAFETY: the place is there to be written. The engine has made the same call.
        unsafe { sys::cuDriverGetVersion(&raw mut version) };
        let capability = gpu.compute_capability();
        let code = gpu.kernel_code();
        let major = version / 1000;
        let minor = version % 1000 / 10;
        Ok(format!(
            "{name}, compute capability {capability}, driver for CUDA {major}.{minor}; it runs {code}"
        ))
    })
}

/// Whether the driver compiles the kernels for a GPU.
#[pyfunction]
pub(crate) fn falls_back_to_ptx(py: Python<'_>, ordinal: usize) -> PyResult<bool> {
    catch_panic(|| Ok(matches!(default_stream_gpu(py, ordinal)?.kernel_code(), KernelCode::Ptx(_))))
}

#[pyfunction]
pub(crate) fn multiprocessors(py: Python<'_>, ordinal: usize) -> PyResult<i32> {
    catch_panic(|| {
        let attribute = sys::CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT;
        let count = default_stream_gpu(py, ordinal)?.stream().context().attribute(attribute);
        count.map_err(|error| PyRuntimeError::new_err(error.to_string()))
    })
}
