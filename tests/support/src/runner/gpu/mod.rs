//! The runner for the GPU engine. It copies each buffer to the device and back, surrounded by guard bytes.

mod buffer;
mod call;
mod requirements;

use super::{Inputs, Outputs, Runner};
use crate::key::TestKey;
use crate::layout::Layout;
use crate::request::{Options, Request};
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::env::{BackendOverride, Env};
use cluster_topk::gpu::{ClusterCaps, PlannerOverride};
use cluster_topk::plan::{EnginePlan, GpuPlan, Plan};
use cluster_topk::requirement::{NotGuaranteed, Unsorted, Unspecified};
use cluster_topk::{Error, Gpu};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

pub(crate) use call::call;

/// The weakest requirement, which every backend of the GPU engine supports.
pub type Served = (NotGuaranteed, Unspecified, Unsorted);

/// The environment variable that marks a process as a [rehearsal](is_rehearsal).
pub const REHEARSAL_VARIABLE: &str = "CLUSTER_TOPK_REHEARSAL";

/// Returns whether this process *rehearses* a test that is too large to emulate. In a rehearsal, the GPU
/// engine plans and launches as usual, but the emulated driver runs no kernel, and the CPU engine writes the
/// results.
#[must_use]
pub fn is_rehearsal() -> bool {
    std::env::var_os(REHEARSAL_VARIABLE).is_some()
}

/// Returns the GPU-specific part of a plan.
///
/// # Panics
///
/// Panics if the plan is for another engine.
#[must_use]
pub fn expect_gpu_plan(plan: &Plan) -> &GpuPlan {
    match &plan.engine {
        EnginePlan::Gpu(gpu) => gpu,
        _ => panic!("the GPU engine plans for itself: {plan}"),
    }
}

/// A summary of the plan of a call.
#[derive(Clone, Copy, Debug)]
pub struct Planned {
    /// The name of the selection kernel.
    pub kernel: &'static str,
    /// The plan's description of the threads that work on one segment.
    pub worker: &'static str,
    /// The size of the workspace that the call asked for.
    pub workspace_bytes: u64,
}

/// A hook that runs before a call, and makes its keys change while the kernels run. It receives the
/// allocation that holds the keys, and the size of a key in bytes.
pub type ChangeKeys = fn(&CudaSlice<u8>, usize);

/// Runs requests on a GPU, under any requirement.
///
/// It panics on a driver error, because such an error makes the context unusable.
#[derive(Debug)]
pub struct GpuRunner {
    gpu: Gpu,
    env: Env<Gpu, Served>,
    backend: BackendOverride,
    caps: ClusterCaps,
    /// The kernels that were launched so far, each with its cluster width; shared with the runners made from
    /// this one.
    launched: Arc<Mutex<BTreeSet<(&'static str, u32)>>>,
    last_call: Mutex<Option<Planned>>,
    /// Whether each buffer starts its allocation. Otherwise the request's seed says where it starts.
    is_aligned: bool,
    change_keys: Option<ChangeKeys>,
}

impl GpuRunner {
    /// Returns a runner that uses `gpu` and its stream. `gpu` must have no cluster caps.
    #[must_use]
    pub fn on(gpu: Gpu) -> Self {
        let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
        let (backend, caps) = (BackendOverride::Automatic, ClusterCaps::NONE);
        Self {
            gpu,
            env,
            backend,
            caps,
            launched: Arc::default(),
            last_call: Mutex::default(),
            is_aligned: false,
            change_keys: None,
        }
    }

    /// Makes the runner put each buffer at the start of its allocation, as servers do. Some kernel paths run
    /// only for aligned buffers.
    #[must_use]
    pub fn aligned(self) -> Self {
        Self { is_aligned: true, ..self }
    }

    /// Makes the runner call `change` before each call, so that the keys change while the kernels run.
    #[must_use]
    pub fn with_changing_keys(self, change: ChangeKeys) -> Self {
        Self { change_keys: Some(change), ..self.aligned() }
    }

    /// Returns a runner on `gpu` that shares this runner's record of [launched](Self::launched) kernels.
    #[must_use]
    pub fn with(&self, gpu: Gpu) -> Self {
        self.forcing(gpu, BackendOverride::Automatic)
    }

    /// Returns a runner on the same stream that forces the baseline backend.
    #[must_use]
    pub fn on_baseline(&self) -> Self {
        self.forcing(self.gpu.clone(), BackendOverride::ForceBaseline)
    }

    /// A runner on `gpu` that forces a backend, and notes its kernels with those of this one.
    fn forcing(&self, gpu: Gpu, backend: BackendOverride) -> Self {
        let runner = Self::on(gpu);
        Self { env: runner.env.backend(backend), backend, launched: self.launched.clone(), ..runner }
    }

    /// Returns a runner on the same stream that forces the cluster backend, with the given caps.
    ///
    /// # Panics
    ///
    /// Panics if the caps are invalid.
    #[must_use]
    pub fn on_clusters(&self, caps: ClusterCaps) -> Self {
        let gpu = self.gpu.clone().with_cluster_caps(caps).expect("the caps are usable");
        Self { caps, ..self.forcing(gpu, BackendOverride::ForceCluster) }
    }

    /// Returns a runner like this one that forces the variant `name` for every call that the variant
    /// supports.
    #[must_use]
    pub fn with_variant(&self, name: impl Into<PlannerOverride>) -> Self {
        Self { caps: self.caps, ..self.forcing(self.gpu.clone().with_variant(name), self.backend) }
    }

    /// Returns a runner on the same stream that forces the grid backend.
    #[must_use]
    pub fn on_grid(&self) -> Self {
        self.forcing(self.gpu.clone(), BackendOverride::ForceGrid)
    }

    /// Returns a runner on the same stream that treats the device as having compute capability 8.0.
    #[must_use]
    pub fn as_of_sm_80(&self) -> Self {
        self.with(self.gpu.clone().with_max_compute_capability(8, 0))
    }

    /// Returns a runner on the same stream whose kernels may start before the previous kernel has finished.
    #[must_use]
    pub fn with_dependent_launches(&self) -> Self {
        self.with(self.gpu.clone().with_dependent_launches())
    }

    /// Returns the engine.
    #[must_use]
    pub const fn gpu(&self) -> &Gpu {
        &self.gpu
    }

    /// Returns the environment that requests run in.
    #[must_use]
    pub const fn env(&self) -> &Env<Gpu, Served> {
        &self.env
    }

    /// Returns the name and cluster width of each kernel that this runner, or one that shares its record, has
    /// launched.
    #[must_use]
    pub fn launched(&self) -> BTreeSet<(&'static str, u32)> {
        self.launched.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a summary of this runner's most recent call.
    #[must_use]
    pub fn last_call(&self) -> Option<Planned> {
        *self.last_call.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The elements in front of a buffer: one of `leads`, or none.
    const fn lead(&self, leads: &[usize], seed: u64) -> usize {
        if self.is_aligned { 0 } else { leads[seed as usize % leads.len()] }
    }

    /// Compares plan and call, and notes the kernel, unless there was nothing to launch it for.
    fn settle(
        &self,
        request: &Request,
        plan: Result<Plan, Error>,
        workspace_bytes: u64,
        called: Result<(), Error>,
    ) -> Result<(), Error> {
        let plan = match plan {
            Ok(plan) => plan,
            Err(error) => {
                assert_eq!(Err(error), called, "the plan and the call disagree");
                return called;
            }
        };
        let gpu = expect_gpu_plan(&plan);
        match (self.backend, &gpu.cluster) {
            (BackendOverride::Automatic, _) => {}
            (BackendOverride::ForceBaseline, None) => assert_eq!(gpu.grid, None, "{plan}"),
            // The serving kernel stands in for options that the grid lacks, perhaps behind a launch of warps.
            (BackendOverride::ForceGrid, None)
                if [gpu.kernel]
                    .iter()
                    .chain(&gpu.further_kernels)
                    .any(|kernel| kernel.starts_with("serving"))
                    && gpu.grid.is_none() => {}
            (BackendOverride::ForceGrid, None) => {
                let grid = gpu.grid.as_ref().expect("the plan says how the grid backend works");
                assert_eq!(
                    u64::from(gpu.blocks),
                    u64::from(grid.blocks_per_segment) * plan.num_segments.max(1),
                    "{plan}"
                );
                assert!(
                    grid.blocks_per_segment == 1
                        || gpu.blocks == grid.blocks_per_segment * grid.segments_at_once,
                    "{plan}"
                );
            }
            (BackendOverride::ForceCluster, Some(cluster)) => {
                assert!(gpu.cluster_width <= self.caps.max_cluster_width.unwrap_or(16), "{plan}");
                assert!(
                    cluster.resident_chunks <= self.caps.max_resident_chunks.unwrap_or(u32::MAX),
                    "{plan}"
                );
                assert_eq!(
                    cluster.resident_chunks + cluster.reread_chunks,
                    cluster.chunks_per_block,
                    "{plan}"
                );
                assert_eq!(u64::from(gpu.blocks), plan.num_segments * u64::from(gpu.cluster_width), "{plan}");
            }
            (forced, _) => panic!("{forced:?} was not heeded: {plan}"),
        }
        let may_split = gpu.worker.contains("divided")
            || gpu.kernel.ends_with("_by_length")
            || gpu.kernel.starts_with("columns");
        let of_split_rows = if may_split { gpu.workspace_bytes } else { 0 };
        let of_order = gpu.order.as_ref().map_or(of_split_rows, |order| order.workspace_bytes);
        let planned = gpu.grid.as_ref().map_or(of_order, |grid| grid.workspace_bytes);
        // Options and a copy of the keys take further room, which no part of the plan states.
        let is_copied = gpu.further_kernels.iter().any(|kernel| kernel.ends_with("_transpose"));
        assert!(
            planned == workspace_bytes || request.options != Options::NONE || is_copied,
            "{workspace_bytes}: {plan}"
        );
        let last_call = Planned { kernel: gpu.kernel, worker: gpu.worker, workspace_bytes };
        *self.last_call.lock().unwrap_or_else(PoisonError::into_inner) = Some(last_call);
        if called.is_ok() && plan.num_segments > 0 && plan.max_k > 0 && plan.max_segment_size > 0 {
            let mut launched = self.launched.lock().unwrap_or_else(PoisonError::into_inner);
            launched.insert((gpu.kernel, gpu.cluster_width));
            launched.extend(gpu.order.as_ref().map(|order| (order.kernel, 1)));
        }
        called
    }
}

impl Runner for GpuRunner {
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error> {
        K::call_gpu(self, request, inputs, out)?;
        if !is_rehearsal() {
            return Ok(());
        }
        // Only a GPU takes a mask that is shorter than a segment.
        let mut request = request.clone();
        let longest =
            Layout::of(&request, inputs.keys.len()).segments.iter().map(|segment| segment.len).max();
        if let Some(mask) = &mut request.options.mask {
            mask.widen(longest.unwrap_or(0).div_ceil(32));
        }
        K::call_cpu(&Env::cpu(), &request, inputs, out)
    }
}
