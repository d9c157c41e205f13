//! A launch of the cluster backend: which kernel, how wide, with how much shared memory.
//!
//! [`plan_cluster`] searches for the cluster's size. The search takes nanoseconds once the driver has answered, and [`Function`] caches the
//! answers by launch shape; so it runs for every call, and no cache grows with the number of different calls.

use super::driver::{Function, LaunchShape};
use super::kernel_names::{KernelName, kernel_for};
use crate::error::Error;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::plan::{ClusterLimits, ClusterPlan, Demand, NoPlan, plan_cluster};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};

/// The kernels of the backend; there is one of each family for each key width. Each serves every contract and form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// Chunks stay in shared memory; those that do not fit are loaded from global memory in each sweep.
    Resident,
    /// Chunks stream through a shared-memory ring, which is faster if many are read more than once. Adjacent keys only.
    Streaming,
    /// [`Streaming`](Self::Streaming), with the search for large k.
    LargeK,
    /// [`Resident`](Self::Resident), with the cluster width compiled in.
    Portable,
}

impl Family {
    /// The family that a launch is planned for, before the plan chooses between the others.
    pub(super) const fn planned(sizing: ClusterSizing) -> Self {
        match sizing {
            ClusterSizing::Searched => Self::Resident,
            ClusterSizing::Portable => Self::Portable,
        }
    }

    /// The family that a plan runs.
    pub(super) const fn of(plan: &ClusterPlan, sizing: ClusterSizing) -> Self {
        if plan.large_k {
            Self::LargeK
        } else if plan.streams {
            Self::Streaming
        } else {
            Self::planned(sizing)
        }
    }
}

/// The kernel for keys of this width.
pub(super) const fn kernel(width: KeyWidth, family: Family) -> KernelName {
    match family {
        Family::Resident => kernel_for!(width, "cluster", "cluster"),
        Family::Streaming => kernel_for!(width, "stream", "stream"),
        Family::LargeK => kernel_for!(width, "large", "large"),
        Family::Portable => kernel_for!(width, "portable", "portable"),
    }
}

/// Plans a launch of `function`.
pub(super) fn plan(
    function: &Function,
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &ClusterLimits,
) -> Result<ClusterPlan, Error> {
    let mut failed = None;
    let plan = plan_cluster(policy, demand, limits, |shape| {
        let shape = LaunchShape {
            blocks: shape.cluster_width,
            threads: policy.threads_per_block,
            shared_bytes: shape.dynamic_smem_bytes,
            cluster_width: shape.cluster_width,
        };
        function.max_active_clusters(shape).unwrap_or_else(|error| {
            failed.get_or_insert(error);
            0
        })
    });
    match failed {
        Some(error) => Err(error),
        None => plan.map_err(refused),
    }
}

fn refused(reason: NoPlan) -> Error {
    match reason {
        NoPlan::TooManySegments { given, limit, cluster_width } => {
            Error::TooManySegments { given: given.into(), limit, cluster_width }
        }
        other => Error::Unsupported { reason: other.to_string() },
    }
}

/// The shape of a planned launch over `num_segments` segments.
pub(super) fn shape(plan: &ClusterPlan, policy: &ClusterPolicy, num_segments: u64) -> LaunchShape {
    let cluster_width = plan.shape.cluster_width;
    LaunchShape {
        // The search checked that it fits 32 bits.
        blocks: (num_segments * u64::from(cluster_width)) as u32,
        threads: policy.threads_per_block,
        shared_bytes: plan.shape.dynamic_smem_bytes,
        cluster_width: match policy.sizing {
            ClusterSizing::Searched => cluster_width,
            // It is compiled into the kernel.
            ClusterSizing::Portable => 1,
        },
    }
}

/// The items of a segment that the cluster kernel itself sorts.
pub(super) fn sorted_items(demand: &Demand) -> u32 {
    if demand.sorts { demand.max_k.min(demand.max_segment_size) as u32 } else { 0 }
}

/// Sets the parameters that follow from the plan.
pub(super) fn set_params(
    params: &mut KernelParams,
    plan: &ClusterPlan,
    policy: &ClusterPolicy,
    demand: &Demand,
) {
    params.stages = plan.stages;
    params.single_block_max_seg_size = policy.single_block_max_seg_size;
    params.min_chunks_per_block = policy.min_chunks_per_block;
    params.order_items = sorted_items(demand);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::built::KERNELS;
    use cluster_topk_abi::plan::Loads;
    use cluster_topk_abi::policy as abi;
    use cluster_topk_abi::policy::CostModel;

    /// Every entry names a kernel that is built as it is launched.
    #[test]
    fn entries_fit_the_kernels() {
        // The width is the launch's, or the kernel's.
        let portable = abi::ClusterShape::PORTABLE.cluster_width;
        for (family, fixed) in [
            (Family::Resident, None),
            (Family::Streaming, None),
            (Family::LargeK, None),
            (Family::Portable, Some(portable)),
        ] {
            for width in KeyWidth::ALL {
                let kernel = kernel(width, family).built();
                assert_eq!(kernel.max_threads, ClusterPolicy::DEFAULT.threads_per_block);
                assert_eq!(kernel.min_blocks, ClusterPolicy::DEFAULT.min_blocks_per_sm);
                assert!(kernel.needs_cluster);
                assert_eq!(kernel.cluster_width, fixed);
            }
        }
        let of_clusters = |kernel: &str| {
            ["cluster_", "stream_", "large_", "portable_"].iter().any(|family| kernel.starts_with(family))
        };
        let kernels = KERNELS.iter().filter(|kernel| of_clusters(&kernel.entry));
        assert_eq!(kernels.count(), 4 * KeyWidth::ALL.len());
    }

    /// 8 blocks to a segment that the launch does not ask for, and no more shared memory than anyone may have.
    #[test]
    fn a_portable_launch_is_an_ordinary_one() {
        let policy = ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT };
        let limits = ClusterLimits {
            smem_per_block_optin_bytes: 0,
            max_cluster_width: 0,
            multiprocessors: 1,
            cooperative: true,
            costs: CostModel::H200,
        };
        for key_width in KeyWidth::ALL {
            let demand = Demand {
                key_width,
                max_segment_size: i32::MAX as u64,
                num_segments: (1 << 28) - 1,
                loads: Loads::Bulk,
                max_k: 64,
                sorts: false,
            };
            let plan = plan_cluster(&policy, &demand, &limits, |_| unreachable!("nobody is asked")).unwrap();
            let launch = shape(&plan, &policy, demand.num_segments);
            assert_eq!((launch.cluster_width, launch.blocks), (1, i32::MAX as u32 - 7));
            assert!(launch.shared_bytes <= 48 << 10, "{launch:?}");
        }
    }

    #[test]
    fn a_plan_becomes_a_launch() {
        let policy = ClusterPolicy { min_chunks_per_block: 2, ..ClusterPolicy::DEFAULT };
        let demand = Demand {
            key_width: KeyWidth::W32,
            max_segment_size: 131_072,
            num_segments: (1 << 27) - 1,
            loads: Loads::Bulk,
            max_k: 64,
            sorts: false,
        };
        let limits = ClusterLimits::H200;
        let plan = plan_cluster(&policy, &demand, &limits, |shape| shape.cluster_width * shape.cluster_width)
            .unwrap();
        let LaunchShape { blocks, threads, shared_bytes, cluster_width } =
            shape(&plan, &policy, demand.num_segments);
        assert_eq!((cluster_width, threads), (16, 512));
        assert_eq!(u64::from(blocks), 16 * demand.num_segments);
        assert_eq!(shared_bytes, plan.shape.dynamic_smem_bytes);

        use cluster_topk_abi::key_order::{Direction, KeyType};
        use cluster_topk_abi::requirement::Contract;
        let mut params = KernelParams::empty(KeyType::F32, Direction::Largest, Contract::WEAKEST);
        set_params(&mut params, &plan, &policy, &demand);
        // 32 chunks over 16 blocks; three chunks are one block's, since two are needed to join.
        assert_eq!(params.stages, 3);
        assert_eq!((params.single_block_max_seg_size, params.min_chunks_per_block), (8192, 2));
    }

    #[test]
    fn refusals_are_typed() {
        let many = NoPlan::TooManySegments { given: 9, limit: 8, cluster_width: 4 };
        assert_eq!(refused(many), Error::TooManySegments { given: 9, limit: 8, cluster_width: 4 });
        assert!(matches!(refused(NoPlan::NothingLaunchable), Error::Unsupported { .. }));
    }

    #[test]
    fn a_row_has_no_more_items_than_its_segment_keys() {
        let demand = |max_segment_size, max_k, sorts| Demand {
            key_width: KeyWidth::W32,
            max_segment_size,
            num_segments: 1,
            loads: Loads::Bulk,
            max_k,
            sorts,
        };
        for (demand, items) in
            [(demand(100, 7, true), 7), (demand(5, 7, true), 5), (demand(100, 7, false), 0)]
        {
            assert_eq!(sorted_items(&demand), items, "{demand:?}");
        }
    }
}
