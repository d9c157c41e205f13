//! A common interface to an engine and its memory, so that the same code can make a call on a GPU and on the
//! CPU.

use crate::engine::with_context_restored;
use crate::error::to_py_err;
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};
use cluster_topk::env::Cpu;
use cluster_topk::plan::EnginePlan;
use cluster_topk::{Env, Gpu, Plan};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// A result whose error comes from the library or from the CUDA driver.
pub(super) type BackendResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) struct GpuBackend(pub(super) Gpu);

impl GpuBackend {
    pub(super) fn env(&self) -> Env<Gpu> {
        Env::gpu(self.0.clone())
    }

    pub(super) fn upload<T: DeviceRepr>(&self, elements: &[T]) -> BackendResult<CudaSlice<T>> {
        Ok(self.0.stream().clone_htod(elements)?)
    }

    pub(super) fn download<T: DeviceRepr>(&self, array: CudaSlice<T>) -> BackendResult<Vec<T>> {
        let elements = self.0.stream().clone_dtoh(&array)?;
        self.0.stream().synchronize()?;
        Ok(elements)
    }
}

pub(super) struct CpuBackend;

impl CpuBackend {
    pub(super) fn env(&self) -> Env<Cpu> {
        Env::cpu()
    }

    pub(super) fn upload<T: Clone>(&self, elements: &[T]) -> BackendResult<Vec<T>> {
        Ok(elements.to_vec())
    }

    pub(super) fn download<T>(&self, array: Vec<T>) -> BackendResult<Vec<T>> {
        Ok(array)
    }
}

/// Evaluates `$body`, which yields a [`BackendResult`], with `$backend` bound to a [`GpuBackend`] if `$gpu`
/// is `Some`, and otherwise to a [`CpuBackend`]. It cannot be a generic function, because the library's jobs
/// have separate methods for each engine.
macro_rules! with_backend {
    ($gpu:expr, $backend:ident => $body:expr) => {
        match $gpu {
            Some(gpu) => {
                let $backend = super::backend::GpuBackend(gpu);
                $body
            }
            None => {
                let $backend = super::backend::CpuBackend;
                $body
            }
        }
    };
}
pub(super) use with_backend;

/// Runs `$job` with a workspace of the size that it needs, and evaluates to its plan.
macro_rules! run_with_workspace {
    ($backend:expr, $env:expr, $job:expr) => {{
        let job = $job;
        let bytes = cluster_topk::Job::workspace_bytes(&job, $env)?;
        // Allocate at least one byte, so that the driver is never asked for an empty allocation.
        let mut workspace = $backend.upload(&vec![0u8; bytes.max(1)])?;
        let job = job.workspace(&mut workspace);
        let plan = job.plan($env)?;
        job.run($env)?;
        plan
    }};
}
pub(super) use run_with_workspace;

/// Runs `work` with the GIL released. Every error from `work` becomes a `RuntimeError`, because the trials
/// never pass invalid arguments.
pub(super) fn run_without_gil<T: Send>(
    py: Python<'_>,
    gpu: Option<Gpu>,
    work: impl FnOnce(Option<Gpu>) -> BackendResult<T> + Send,
) -> PyResult<T> {
    let result =
        py.detach(|| if gpu.is_some() { with_context_restored(|| Ok(work(gpu))) } else { Ok(work(None)) });
    result.map_err(to_py_err)?.map_err(|error| PyRuntimeError::new_err(error.to_string()))
}

/// Returns the names of the kernels in `plan`, or says that it runs on the CPU engine.
pub(super) fn describe_kernels(plan: &Plan) -> String {
    let EnginePlan::Gpu(plan) = &plan.engine else { return "the CPU engine".to_owned() };
    let mut kernels = vec![plan.kernel];
    kernels.extend(plan.order.as_ref().map(|sort| sort.kernel));
    kernels.extend(&plan.further_kernels);
    kernels.join(" and ")
}

pub(super) fn elements_from_bytes<T: bytemuck::Pod>(bytes: &[u8]) -> Vec<T> {
    bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned).collect()
}
