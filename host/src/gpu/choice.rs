//! Which kernels serve a request.

use super::driver::{self, Function};
use super::kernel_names::KernelName;
use super::lowering::{DeviceCall, all_is_known};
use super::{Gpu, backend, baseline, cluster, cluster_rows, grid, sort};
use crate::error::Error;
use crate::validate::Extent;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::{ClusterLimits, ClusterPlan, Demand, Loads, choose_kernel};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing, SortedBy};
use cluster_topk_abi::selector::{BASELINE_MAX_SEGMENT_SIZE, Backend, BackendOverride};
use std::sync::Arc;

/// The kernels of a request, as far as they follow from the request and the device alone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice {
    /// The launch that selects.
    pub(super) launch: Selecting,
    /// Why its backend was chosen.
    pub(super) why: &'static str,
    /// The launch that sorts the selected items, if the selecting kernel does not.
    pub(super) order: Option<sort::Launch>,
    /// Bytes of a workspace with which another backend would serve the request, which is expected to be faster.
    pub(super) wanted_workspace: Option<u64>,
}

/// A launch that selects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selecting {
    /// Of the baseline.
    Baseline(baseline::Launch),
    /// Of the cluster backend: the first block selects from the candidates of all.
    ClusterRows(cluster_rows::Launch),
    /// Of another kernel of the cluster backend. It also depends on how many clusters the driver can run at once.
    Cluster { kernel: KernelName, demand: Demand },
    /// Of the grid backend.
    Grid(grid::Launch),
}

impl Choice {
    /// The selecting kernel.
    pub(super) const fn kernel(&self) -> KernelName {
        match self.launch {
            Selecting::Baseline(launch) => launch.kernel,
            Selecting::ClusterRows(launch) => launch.kernel,
            Selecting::Cluster { kernel, .. } => kernel,
            Selecting::Grid(launch) => launch.kernel,
        }
    }

    /// Bytes of device memory that the call needs beside its outputs.
    pub(crate) fn workspace_bytes(&self) -> u64 {
        match self.launch {
            Selecting::Baseline(_) | Selecting::ClusterRows(_) | Selecting::Cluster { .. } => {
                self.order.map_or(0, |order| order.workspace_bytes)
            }
            Selecting::Grid(launch) => self.grid_workspace().saturating_add(launch.plan.workspace.bytes()),
        }
    }

    /// `faster` if the call has the workspace that it needs. Otherwise this choice, which then notes how much is wanted.
    fn or_faster(self, faster: Self, workspace: WorkspaceGiven) -> Self {
        let needed = faster.workspace_bytes();
        match workspace {
            WorkspaceGiven::Bytes(given) if given < needed => Self { wanted_workspace: Some(needed), ..self },
            WorkspaceGiven::AsNeeded | WorkspaceGiven::Bytes(_) => faster,
        }
    }

    /// Where the workspace of the grid kernel starts within that of the call, in bytes: behind that of the order kernel.
    pub(super) fn grid_workspace(&self) -> u64 {
        self.order.map_or(0, |order| order.workspace_bytes).saturating_add(15) & !15
    }
}

/// The workspace that a call may count on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkspaceGiven {
    /// As much as it asks for.
    AsNeeded,
    /// This many bytes.
    Bytes(u64),
}

impl WorkspaceGiven {
    /// What is left of it behind `bytes` bytes.
    pub(super) const fn without(self, bytes: u64) -> Self {
        match self {
            Self::AsNeeded => Self::AsNeeded,
            Self::Bytes(given) => Self::Bytes(given.saturating_sub(bytes)),
        }
    }
}

/// What the choice of kernels depends on, beside the request.
pub(super) struct Planner {
    pub(super) capability: ComputeCapability,
    pub(super) limits: ClusterLimits,
    pub(super) policy: ClusterPolicy,
}

impl Gpu {
    /// Chooses the kernels. Loads nothing and does not call the driver.
    pub(crate) fn choose(
        &self,
        numbers: &DeviceCall,
        extent: Extent,
        forced: BackendOverride,
        workspace: WorkspaceGiven,
    ) -> Result<Choice, Error> {
        let Extent { num_segments, max_size, max_k, .. } = extent;
        let demand = Demand {
            key_width: numbers.key_type.width(),
            max_segment_size: max_size,
            num_segments,
            loads: Loads::of_stride(numbers.element_stride as u64),
            max_k,
            sorts: numbers.contract.is_sorted(),
        };
        let Self { capability, limits, policy, .. } = *self;
        Planner { capability, limits, policy }.choose_for(&demand, all_is_known(numbers), forced, workspace)
    }
}

impl Planner {
    /// `is_known` says whether the host knows all lengths and k.
    pub(super) fn choose_for(
        &self,
        &demand: &Demand,
        is_known: bool,
        forced: BackendOverride,
        workspace: WorkspaceGiven,
    ) -> Result<Choice, Error> {
        let is_automatic = forced == BackendOverride::Automatic;
        match backend::select(self.capability, demand.max_segment_size, forced)? {
            (Backend::Baseline, why) => {
                let launch = self.baseline_launch(&demand, is_known)?;
                let baseline =
                    Choice { launch: Selecting::Baseline(launch), why, order: None, wanted_workspace: None };
                // The network takes 1.5 to 2.8 times the instructions of the other backends, all in one block. If the host
                // knows only upper bounds, the items may be few.
                if !(is_automatic && is_known && launch.sorts_by_network) {
                    return Ok(baseline);
                }
                let why = "more items than the baseline sorts by buckets";
                let faster = if self.capability.cluster_capable() {
                    self.by_clusters(&demand, why).0
                } else {
                    self.by_grid(&demand, why)
                };
                Ok(baseline.or_faster(faster, workspace))
            }
            (Backend::Grid, why) => Ok(self.by_grid(&demand, why)),
            (Backend::Cluster, why) => {
                let (clusters, is_grid_faster) = self.by_clusters(&demand, why);
                if !(is_automatic && is_grid_faster) {
                    return Ok(clusters);
                }
                Ok(clusters
                    .or_faster(self.by_grid(&demand, "expected to be faster than clusters"), workspace))
            }
        }
    }

    /// The launch of the baseline. `is_known` says whether the host knows all lengths and k.
    fn baseline_launch(&self, demand: &Demand, is_known: bool) -> Result<baseline::Launch, Error> {
        // Bulk copies came with clusters.
        let overlaps = self.capability.cluster_capable() && is_known;
        baseline::launch(demand, overlaps, &self.limits).ok_or_else(|| Error::Unsupported {
            reason: format!(
                "the baseline covers {BASELINE_MAX_SEGMENT_SIZE} keys, not {}",
                demand.max_segment_size
            ),
        })
    }

    /// The kernels of the cluster backend, and whether the grid backend is expected to be faster.
    fn by_clusters(&self, demand: &Demand, why: &'static str) -> (Choice, bool) {
        let sizing = self.policy.sizing;
        let (demand, order) = self.with_order(demand, sizing);
        let chosen = choose_kernel(&self.policy, &demand, &self.limits);
        let launch = match cluster_rows::Launch::of(chosen.cluster, &demand) {
            Some(launch) => Selecting::ClusterRows(launch),
            None => {
                let kernel = cluster::kernel(demand.key_width, cluster::Family::planned(sizing));
                Selecting::Cluster { kernel, demand }
            }
        };
        (Choice { launch, why, order, wanted_workspace: None }, chosen.is_grid_faster)
    }

    /// The kernels of the grid backend.
    fn by_grid(&self, demand: &Demand, why: &'static str) -> Choice {
        // As many items as the cluster kernel sorts; the launch is searched for, whatever the caps on clusters.
        let (demand, order) = self.with_order(demand, ClusterSizing::Searched);
        let launch = Selecting::Grid(grid::Launch::of(&self.policy, &demand, &self.limits));
        Choice { launch, why, order, wanted_workspace: None }
    }

    /// Divides a request's demand into that on the selecting kernel, and the launch that sorts the items if that kernel does not.
    fn with_order(&self, demand: &Demand, sizing: ClusterSizing) -> (Demand, Option<sort::Launch>) {
        let items = demand.max_k.min(demand.max_segment_size);
        let by = SortedBy::of(demand.sorts, items, sizing);
        let order = sort::launch(demand.key_width, demand.num_segments, items, by, &self.limits);
        (Demand { sorts: by == SortedBy::SelectingKernel, ..*demand }, order)
    }
}

impl Gpu {
    /// A kernel, loaded on first use. A capture does not allow to load one.
    pub(super) fn function(&self, kernel: KernelName) -> Result<Arc<Function>, Error> {
        match self.modules.ready(kernel, self.dependent_launches) {
            Some(function) => Ok(function),
            None if driver::is_capturing(&self.stream)? => Err(Error::NotPrepared),
            None => self.modules.function(kernel, self.dependent_launches),
        }
    }

    /// The launch that sorts the selected items, with its kernel, if there is one.
    pub(super) fn order_kernel<'c>(
        &self,
        choice: &'c Choice,
    ) -> Result<Option<(&'c sort::Launch, Arc<Function>)>, Error> {
        let order = choice.order.as_ref();
        order.map(|order| Ok((order, self.function(order.kernel)?))).transpose()
    }

    /// The cluster's size and shared memory, and the kernel to launch. The plan is made for `function`, the kernel that keeps chunks
    /// resident. The plan may choose the streaming kernel or the kernel for large k instead; both have the same occupancy. A portable
    /// launch does not call the driver.
    pub(super) fn cluster_plan(
        &self,
        function: Arc<Function>,
        demand: &Demand,
    ) -> Result<(ClusterPlan, KernelName, Arc<Function>), Error> {
        let plan = cluster::plan(&function, &self.policy, demand, &self.limits)?;
        let sizing = self.policy.sizing;
        let kernel = |family| cluster::kernel(demand.key_width, family);
        let (planned, runs) =
            (kernel(cluster::Family::planned(sizing)), kernel(cluster::Family::of(&plan, sizing)));
        let function = if runs == planned { function } else { self.function(runs)? };
        Ok((plan, runs, function))
    }
}
