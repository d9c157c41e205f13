//! Which kernels serve a request.

use super::driver::{self, Function};
use super::kernel_names::KernelName;
use super::lowering::{DeviceCall, all_is_known};
use super::{Gpu, backend, baseline, cluster, cluster_rows, grid, sort};
use crate::error::Error;
use crate::validate::Extent;
use cluster_topk_abi::plan::{ClusterPlan, Demand, Loads, choose_kernel};
use cluster_topk_abi::policy::{ClusterSizing, SortedBy};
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
    /// Bytes of a workspace with which the grid backend would serve the request, which is expected to be faster.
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
        let width = numbers.key_type.width();
        let demand = |sorts| Demand {
            key_width: width,
            max_segment_size: max_size,
            num_segments,
            loads: Loads::of_stride(numbers.element_stride as u64),
            max_k,
            sorts,
        };
        match backend::select(self.capability, max_size, forced)? {
            (Backend::Baseline, why) => {
                // Bulk copies came with clusters.
                let overlaps = self.capability.cluster_capable() && all_is_known(numbers);
                let launch = baseline::launch(&demand(numbers.contract.is_sorted()), overlaps, &self.limits);
                let too_long =
                    || format!("the baseline covers {BASELINE_MAX_SEGMENT_SIZE} keys, not {max_size}");
                let launch = launch.ok_or_else(|| Error::Unsupported { reason: too_long() })?;
                let launch = Selecting::Baseline(launch);
                Ok(Choice { launch, why, order: None, wanted_workspace: None })
            }
            (backend, why) => {
                let (items, sizing) = (max_k.min(max_size), self.policy.sizing);
                let grid = |why| {
                    // As many items as the cluster kernel sorts; the launch is searched for, whatever the caps on clusters.
                    let by = SortedBy::of(numbers.contract.is_sorted(), items, ClusterSizing::Searched);
                    let demand = demand(by == SortedBy::SelectingKernel);
                    let launch = grid::Launch::of(&self.policy, &demand, &self.limits);
                    let order = sort::launch(width, num_segments, items, by, self.limits.multiprocessors);
                    Choice { launch: Selecting::Grid(launch), why, order, wanted_workspace: None }
                };
                if backend == Backend::Grid {
                    return Ok(grid(why));
                }
                let by = SortedBy::of(numbers.contract.is_sorted(), items, sizing);
                let demand = demand(by == SortedBy::SelectingKernel);
                let order = sort::launch(width, num_segments, items, by, self.limits.multiprocessors);
                let chosen = choose_kernel(&self.policy, &demand, &self.limits);
                let mut wanted_workspace = None;
                if forced == BackendOverride::Automatic && chosen.is_grid_faster {
                    let grid = grid("expected to be faster than clusters");
                    let needed = grid.workspace_bytes();
                    match workspace {
                        WorkspaceGiven::Bytes(given) if given < needed => wanted_workspace = Some(needed),
                        WorkspaceGiven::AsNeeded | WorkspaceGiven::Bytes(_) => return Ok(grid),
                    }
                }
                let launch = match cluster_rows::Launch::of(chosen.cluster, &demand) {
                    Some(launch) => Selecting::ClusterRows(launch),
                    None => {
                        let kernel = cluster::kernel(width, cluster::Family::planned(sizing));
                        Selecting::Cluster { kernel, demand }
                    }
                };
                Ok(Choice { launch, why, order, wanted_workspace })
            }
        }
    }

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
