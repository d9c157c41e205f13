//! Jobs in device memory that consist of selections and small kernels of their own, and share one workspace.

use crate::call::{Call, EnvSpec};
use crate::env::Engine;
use crate::error::Error;
use crate::gpu::{DeviceMemory, Gpu, WholeRowLaunch};
use crate::key::Key;
use crate::plan::{EnginePlan, Plan};
use cluster_topk_abi::plan::KernelName;

/// The parts of a checked job, without any memory.
pub(crate) struct JobPlan<'i, K: Key> {
    pub(crate) spec: EnvSpec,
    pub(crate) first_selection: Call<'i, 'static, K, DeviceMemory>,
    pub(crate) later_selections: Vec<Call<'i, 'static, K, DeviceMemory>>,
    pub(crate) auxiliary_kernels: [Option<KernelName>; 3],
    /// The last launch of a job that computes log-probabilities.
    pub(crate) log_softmax: Option<WholeRowLaunch>,
    pub(crate) workspace_bytes: usize,
}

impl<K: Key> JobPlan<'_, K> {
    pub(crate) fn into_plan(self, gpu: &Gpu) -> Result<Plan, Error> {
        let mut plan = Engine::plan(gpu, &self.first_selection, &self.spec)?;
        if let EnginePlan::Gpu(of_gpu) = &mut plan.engine {
            of_gpu.further_kernels.extend(self.auxiliary_kernels.iter().flatten().map(|kernel| kernel.entry));
            if let Some(log_softmax) = self.log_softmax {
                log_softmax.add_to_plan(of_gpu);
            }
            for call in &self.later_selections {
                if let EnginePlan::Gpu(later) = Engine::plan(gpu, call, &self.spec)?.engine {
                    of_gpu.widest_cluster = of_gpu.widest_cluster.max(later.widest_cluster);
                }
            }
            of_gpu.workspace_bytes = self.workspace_bytes as u64;
        }
        Ok(plan)
    }

    /// Loads the kernels, also those that a selection takes if it gets less workspace than it asks for.
    pub(crate) fn prepare(self, gpu: &Gpu) -> Result<(), Error> {
        for call in [&self.first_selection].into_iter().chain(&self.later_selections) {
            gpu.prepare_with_fallback(call, &self.spec)?;
        }
        let mut kernels =
            self.auxiliary_kernels.into_iter().flatten().chain(self.log_softmax.map(|launch| launch.kernel));
        kernels.try_for_each(|kernel| gpu.prepare_kernel(kernel))
    }
}

/// Gives a type the methods of a [`Job`](crate::Job), from its `outline` and its `enqueue`. The type stands
/// twice: the trait names the lifetime of the workspace.
macro_rules! impl_composite_job {
    ([$($generics:tt)*] $job:ty; [$($with_workspace:tt)*] $named:ty: $w:lifetime) => {
        #[allow(clippy::missing_errors_doc, reason = "those of `Job`")]
        impl<$($generics)*> $job {
            /// Describes what `run` would do, and why. See [`Job::plan`](crate::Job::plan).
            pub fn plan<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<$crate::plan::Plan, Error> {
                self.job_plan(&env.engine, env.contract)?.into_plan(&env.engine)
            }

            /// Returns the size of the workspace in bytes. See
            /// [`Job::workspace_bytes`](crate::Job::workspace_bytes).
            ///
            /// The workspace holds the job's intermediate results and the scratch memory of its selections.
            pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
                Ok(self.job_plan(&env.engine, env.contract)?.workspace_bytes)
            }

            /// Loads the kernels in advance. See [`Job::prepare`](crate::Job::prepare).
            pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                self.job_plan(&env.engine, env.contract)?.prepare(&env.engine)
            }

            /// Enqueues the work on the stream of `env`. See [`Job::run`](crate::Job::run).
            ///
            /// It returns the same errors as on host memory, as far as the host can detect them. No output is
            /// written in that case.
            pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                // SAFETY: nothing is captured.
                unsafe { self.enqueue(&env.engine, env.contract, LaunchMode::Eager) }
            }

            /// Records the call into the CUDA graph that is being captured. See
            /// [`Job::capture`](crate::Job::capture).
            ///
            /// # Safety
            ///
            /// The same conditions apply as for [`Request::capture`](crate::Request::capture).
            pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
                // SAFETY: the caller's promise.
                unsafe { self.enqueue(&env.engine, env.contract, LaunchMode::Captured) }
            }
        }

        $crate::job::impl_job!(
            [$($with_workspace)*, R, A, D, B] $named: $w, DeviceMemory, Env<Gpu, R, A, D, B>,
            workspace_bytes, prepare, capture
        );
    };
}
pub(crate) use impl_composite_job;
