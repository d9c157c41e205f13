//! Code shared by *composite jobs*: jobs in device memory that run one or more selections and a few auxiliary
//! kernels, all with one workspace. Sampling, for example, can select the top `k` logits, and then sample
//! from them in a second kernel.

use crate::call::{Call, EnvSpec};
use crate::env::Engine;
use crate::error::Error;
use crate::gpu::{DeviceMemory, Gpu, WholeRowLaunch};
use crate::key::Key;
use crate::plan::{EnginePlan, Plan};
use cluster_topk_abi::plan::KernelName;

/// The selections and kernels of a validated job, for planning it and loading its kernels. The selections
/// must not be run, because their outputs are placeholders.
pub(crate) struct JobPlan<'i, K: Key> {
    pub(crate) spec: EnvSpec,
    /// The selection that the job's public [`Plan`] describes.
    pub(crate) first_selection: Call<'i, 'static, K, DeviceMemory>,
    pub(crate) later_selections: Vec<Call<'i, 'static, K, DeviceMemory>>,
    /// The kernels that run before or after the selections. Unused entries are `None`.
    pub(crate) auxiliary_kernels: [Option<KernelName>; 3],
    /// The final launch, if the job computes log-probabilities.
    pub(crate) log_softmax: Option<WholeRowLaunch>,
    /// The size of the whole job's workspace.
    pub(crate) workspace_bytes: usize,
}

impl<K: Key> JobPlan<'_, K> {
    /// Returns the plan of the first selection, extended with the job's auxiliary and log-softmax kernels,
    /// its widest cluster and its total workspace. The kernels of the later selections are not listed.
    pub(crate) fn into_plan(self, gpu: &Gpu) -> Result<Plan, Error> {
        let mut plan = Engine::plan(gpu, &self.first_selection, &self.spec)?;
        if let EnginePlan::Gpu(gpu_plan) = &mut plan.engine {
            gpu_plan
                .further_kernels
                .extend(self.auxiliary_kernels.iter().flatten().map(|kernel| kernel.entry));
            if let Some(log_softmax) = self.log_softmax {
                log_softmax.add_to_plan(gpu_plan);
            }
            for call in &self.later_selections {
                if let EnginePlan::Gpu(later_plan) = Engine::plan(gpu, call, &self.spec)?.engine {
                    gpu_plan.widest_cluster = gpu_plan.widest_cluster.max(later_plan.widest_cluster);
                }
            }
            gpu_plan.workspace_bytes = self.workspace_bytes as u64;
        }
        Ok(plan)
    }

    /// Loads the job's kernels, including those that a selection falls back to if it gets slightly less
    /// workspace than it needs.
    pub(crate) fn prepare(self, gpu: &Gpu) -> Result<(), Error> {
        for call in [&self.first_selection].into_iter().chain(&self.later_selections) {
            gpu.prepare_with_fallback(call, &self.spec)?;
        }
        let mut kernels =
            self.auxiliary_kernels.into_iter().flatten().chain(self.log_softmax.map(|launch| launch.kernel));
        kernels.try_for_each(|kernel| gpu.prepare_kernel(kernel))
    }
}

/// Generates the public methods of a composite job, and implements [`Job`](crate::Job) with them.
///
/// The arguments are `[generics] Type: workspace lifetime`. The type must have two private methods:
/// `job_plan`, which returns its [`JobPlan`], and the `enqueue` that
/// [`impl_device_job!`](crate::job::impl_device_job) requires.
macro_rules! impl_composite_job {
    ([$($generics:tt)*] $job:ty: $w:lifetime) => {
        impl<$($generics)*> $job {
            fn plan_on(&self, gpu: &Gpu, contract: Contract) -> Result<$crate::Plan, Error> {
                self.job_plan(gpu, contract)?.into_plan(gpu)
            }

            fn workspace_bytes_on(&self, gpu: &Gpu, contract: Contract) -> Result<usize, Error> {
                Ok(self.job_plan(gpu, contract)?.workspace_bytes)
            }

            fn prepare_on(&self, gpu: &Gpu, contract: Contract) -> Result<(), Error> {
                self.job_plan(gpu, contract)?.prepare(gpu)
            }
        }

        $crate::job::impl_device_job! {
            [$($generics)*] $job: $w;

            /// Loads the kernels in advance. See [`Job::prepare`](crate::Job::prepare).
            fn prepare;

            /// Returns the size of the workspace in bytes. See
            /// [`Job::workspace_bytes`](crate::Job::workspace_bytes).
            ///
            /// The workspace holds the job's intermediate results and the scratch memory of its selections.
            fn workspace_bytes;
        }
    };
}
pub(crate) use impl_composite_job;
