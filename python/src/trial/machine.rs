//! An engine and its memory, so that one text makes the same call on a GPU and on the CPU.

use crate::engine::keeping_context;
use crate::error::raised;
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};
use cluster_topk::env::Cpu;
use cluster_topk::plan::EnginePlan;
use cluster_topk::{Env, Gpu, Plan};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// The error is the library's or the driver's.
pub(super) type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) struct OnGpu(pub(super) Gpu);

impl OnGpu {
    pub(super) fn env(&self) -> Env<Gpu> {
        Env::gpu(self.0.clone())
    }

    pub(super) fn put<T: DeviceRepr>(&self, elements: &[T]) -> Fallible<CudaSlice<T>> {
        Ok(self.0.stream().clone_htod(elements)?)
    }

    pub(super) fn take<T: DeviceRepr>(&self, array: CudaSlice<T>) -> Fallible<Vec<T>> {
        let elements = self.0.stream().clone_dtoh(&array)?;
        self.0.stream().synchronize()?;
        Ok(elements)
    }
}

pub(super) struct OnCpu;

impl OnCpu {
    pub(super) fn env(&self) -> Env<Cpu> {
        Env::cpu()
    }

    pub(super) fn put<T: Clone>(&self, elements: &[T]) -> Fallible<Vec<T>> {
        Ok(elements.to_vec())
    }

    pub(super) fn take<T>(&self, array: Vec<T>) -> Fallible<Vec<T>> {
        Ok(array)
    }
}

/// Evaluates `$body`, which is [`Fallible`], with `$machine` as an [`OnGpu`] if there is a `$gpu`, and else
/// as an [`OnCpu`]. It is a macro, since each engine has methods of its own for a job.
macro_rules! on_machine {
    ($gpu:expr, $machine:ident => $body:expr) => {
        match $gpu {
            Some(gpu) => {
                let $machine = super::machine::OnGpu(gpu);
                $body
            }
            None => {
                let $machine = super::machine::OnCpu;
                $body
            }
        }
    };
}
pub(super) use on_machine;

/// Runs `$job` with a workspace of the size that it asks for, and gives its plan.
macro_rules! run_job {
    ($machine:expr, $env:expr, $job:expr) => {{
        let job = $job;
        let bytes = cluster_topk::Job::workspace_bytes(&job, $env)?;
        let mut workspace = $machine.put(&vec![0u8; bytes.max(1)])?;
        let job = job.workspace(&mut workspace);
        let plan = job.plan($env)?;
        job.run($env)?;
        plan
    }};
}
pub(super) use run_job;

/// Does the `work` without the GIL. Every error becomes a `RuntimeError`: the checks make no wrong calls.
pub(super) fn attempt<T: Send>(
    py: Python<'_>,
    gpu: Option<Gpu>,
    work: impl FnOnce(Option<Gpu>) -> Fallible<T> + Send,
) -> PyResult<T> {
    let done = py.detach(|| if gpu.is_some() { keeping_context(|| Ok(work(gpu))) } else { Ok(work(None)) });
    done.map_err(raised)?.map_err(|error| PyRuntimeError::new_err(error.to_string()))
}

/// What runs by this plan.
pub(super) fn kernels_of(plan: &Plan) -> String {
    let EnginePlan::Gpu(plan) = &plan.engine else { return "the CPU engine".to_owned() };
    let mut kernels = vec![plan.kernel];
    kernels.extend(plan.order.as_ref().map(|sort| sort.kernel));
    kernels.extend(&plan.further_kernels);
    kernels.join(" and ")
}

pub(super) fn elements_of<T: bytemuck::Pod>(bytes: &[u8]) -> Vec<T> {
    bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned).collect()
}
