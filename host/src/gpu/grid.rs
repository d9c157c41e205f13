//! A launch of the grid backend: which kernel, how many blocks, and the workspace through which they exchange results.

use super::driver::LaunchShape;
use super::kernel_names::{KernelName, kernel_for};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{GridParams, GridStep, KernelParams};
use cluster_topk_abi::plan::{ClusterLimits, Demand, GridMethod, GridPlan, choose_grid};
use cluster_topk_abi::policy::ClusterPolicy;

/// The kernel and its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Launch {
    pub(crate) kernel: KernelName,
    pub(crate) plan: GridPlan,
}

impl Launch {
    /// The launch for a demand.
    pub(super) fn of(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> Self {
        let (plan, _) = choose_grid(policy, demand, limits);
        Self { kernel: kernel(demand.key_width, &plan), plan }
    }

    /// Bytes at the front of the workspace that must be zero before the first launch.
    pub(super) const fn zeroed_bytes(&self) -> u64 {
        match self.plan.method {
            GridMethod::Sample => self.plan.workspace.zeroed_bytes(),
            GridMethod::Registers | GridMethod::Prefilter => 0,
        }
    }

    /// Whether the blocks of a step wait for each other, so that all must run at once.
    pub(super) const fn is_cooperative(&self, step: GridStep) -> bool {
        match self.plan.method {
            GridMethod::Sample => self.plan.members > 1,
            GridMethod::Registers => false,
            GridMethod::Prefilter => matches!(step, GridStep::Select),
        }
    }

    /// Its shape.
    pub(super) const fn shape(&self) -> LaunchShape {
        LaunchShape {
            blocks: self.plan.groups * self.plan.members,
            threads: self.plan.policy.threads,
            shared_bytes: self.plan.dynamic_smem_bytes,
            cluster_width: 1,
        }
    }

    /// The parameters of a call whose workspace lies at the device address `workspace`.
    pub(super) const fn params(&self, call: KernelParams, workspace: u64) -> GridParams {
        let GridPlan { groups, members, block_keys: candidates, listed, .. } = self.plan;
        let call = KernelParams { order_items: listed, ..call };
        GridParams { call, workspace, groups, members, candidates, step: GridStep::Gather }
    }

    /// The launch that follows the one with `params`, if there is one: it selects from the candidates of all blocks.
    pub(super) fn second(&self, params: GridParams) -> Option<(LaunchShape, GridParams)> {
        let shape = match self.plan.method {
            GridMethod::Sample => return None,
            GridMethod::Registers => LaunchShape { blocks: self.plan.groups, ..self.shape() },
            GridMethod::Prefilter => self.shape(),
        };
        Some((shape, GridParams { step: GridStep::Select, ..params }))
    }
}

/// The kernel of a plan for keys of this width.
const fn kernel(width: KeyWidth, plan: &GridPlan) -> KernelName {
    match plan.method {
        GridMethod::Sample if plan.policy.is_batch() => kernel_for!(width, "batch", "batch"),
        GridMethod::Sample => kernel_for!(width, "grid", "grid"),
        GridMethod::Registers => kernel_for!(width, "grid-tile", "grid_tile"),
        GridMethod::Prefilter => kernel_for!(width, "grid-prefilter", "grid_prefilter"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::built::{KERNELS, Kernel};
    use cluster_topk_abi::key_order::{Direction, KeyType};
    use cluster_topk_abi::plan::Loads;
    use cluster_topk_abi::policy::CostModel;
    use cluster_topk_abi::requirement::Contract;

    const CALL: KernelParams = KernelParams::empty(KeyType::F32, Direction::Largest, Contract::WEAKEST);

    /// Every launch names a kernel that is built, fits the GPU with the least shared memory, and is resident at once.
    #[test]
    fn launches_fit_the_kernels() {
        let limits = |smem_per_block_optin_bytes, multiprocessors| ClusterLimits {
            smem_per_block_optin_bytes,
            max_cluster_width: 1,
            multiprocessors,
            cooperative: true,
            costs: CostModel::H200,
        };
        let holds_nothing = &ClusterPolicy { read_once_max_k: 0, ..ClusterPolicy::DEFAULT };
        let policies = [&ClusterPolicy::DEFAULT, holds_nothing];
        for (width, policy) in KeyWidth::ALL.iter().flat_map(|width| policies.map(|policy| (*width, policy)))
        {
            for (num_segments, max_segment_size) in
                [(1, 16_385), (1, 1 << 30), (3, 1 << 20), (40, 1 << 20), (5000, 20_000)]
            {
                for (max_k, sorts) in [(1, true), (2048, true), (100_000, false), (i32::MAX as u64, false)] {
                    for (smem, multiprocessors) in [(99 << 10, 20), (227 << 10, 132)] {
                        let loads = Loads::Bulk;
                        let demand =
                            Demand { key_width: width, max_segment_size, num_segments, loads, max_k, sorts };
                        let launch = Launch::of(policy, &demand, &limits(smem, multiprocessors));
                        let kernel = launch.kernel.built();
                        assert!(!kernel.needs_cluster);
                        let shape = launch.shape();
                        assert_eq!(kernel.max_threads, shape.threads);
                        let blocks = launch.plan.policy.blocks_per_multiprocessor();
                        assert!(launch.plan.method != GridMethod::Sample || kernel.min_blocks == blocks);
                        let resident = launch.plan.members == 1 || shape.blocks <= multiprocessors;
                        assert!(shape.blocks > 0 && resident, "{demand:?} {launch:?}");
                        assert!(shape.shared_bytes <= smem, "{demand:?} {launch:?}");
                        assert!(launch.plan.block_keys >= launch.plan.sorted.max(shape.threads));
                        let params = launch.params(CALL, 1 << 20);
                        assert_eq!(u64::from(params.call.order_items), if max_k <= 2048 { max_k } else { 0 });
                        let second = launch.second(params).map(|(shape, _)| u64::from(shape.blocks));
                        let expected = match launch.plan.method {
                            GridMethod::Sample => None,
                            GridMethod::Registers => Some(num_segments),
                            GridMethod::Prefilter => Some(shape.blocks.into()),
                        };
                        assert_eq!(second, expected);
                        assert_eq!(params.groups * params.members, shape.blocks);
                    }
                }
            }
        }
        let of_grid =
            |kernel: &&Kernel| ["grid_", "batch_"].iter().any(|family| kernel.entry.starts_with(family));
        assert_eq!(KERNELS.iter().filter(of_grid).count(), 16);
    }
}
