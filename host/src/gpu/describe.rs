//! The plan of the kernels that select, as a user sees it.

use super::choice::{Choice, Selecting};
use super::driver::LaunchShape;
use super::{Gpu, baseline, cluster, cluster_rows, grid, sort};
use crate::call::Spec;
use crate::error::Error;
use crate::key::{Direction, Key};
use crate::plan::{Backend, ClusterPlan, EnginePlan, GpuPlan, GridPlan, OrderPlan, Plan};
use crate::validate::Extent;
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::plan::Demand;
use cluster_topk_abi::policy::OrderPolicy;

impl Gpu {
    /// The plan of a call that consists of the kernels of `choice`.
    pub(super) fn describe_selection<K: Key>(
        &self,
        direction: Direction,
        extent: Extent,
        choice: &Choice,
        spec: &Spec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let engine = match &choice.launch {
            Selecting::Baseline(launch) => self.describe_baseline(choice, launch),
            Selecting::Grid(launch) => self.describe_grid(choice, launch),
            Selecting::ClusterRows(launch) => self.describe_cluster_rows::<K>(choice, launch),
            Selecting::Cluster { demand, .. } => self.describe_cluster(choice, demand)?,
        };
        Ok(Plan {
            contract: spec.contract,
            direction,
            key_type: K::TYPE,
            num_segments: extent.num_segments,
            max_segment_size: extent.max_size,
            max_length_assumed: false,
            max_k: extent.max_k,
            output_pitch: extent.output_pitch,
            engine: EnginePlan::Gpu(engine),
            reason: reason.into(),
        })
    }

    /// What the plans of all backends have in common.
    fn describe_launch(
        &self,
        choice: &Choice,
        backend: Backend,
        worker: &'static str,
        shape: LaunchShape,
    ) -> GpuPlan {
        GpuPlan {
            compute_capability: self.capability,
            backend,
            why: choice.why,
            worker,
            kernel: choice.kernel().entry,
            keys_per_worker: 0,
            blocks: shape.blocks,
            threads_per_block: shape.threads,
            cluster_width: shape.cluster_width,
            shared_bytes_per_block: shape.shared_bytes,
            cluster: None,
            grid: None,
            order: choice.order.as_ref().map(order_plan),
            further_kernels: Vec::new(),
            workspace_bytes: choice.workspace_bytes(),
            wanted_workspace: choice.wanted_workspace,
        }
    }

    fn describe_baseline(&self, choice: &Choice, launch: &baseline::Launch) -> GpuPlan {
        GpuPlan {
            keys_per_worker: launch.tile,
            ..self.describe_launch(choice, Backend::Baseline, launch.worker, launch.shape)
        }
    }

    fn describe_grid(&self, choice: &Choice, launch: &grid::Launch) -> GpuPlan {
        let worker = "a group of thread blocks per segment";
        GpuPlan {
            keys_per_worker: u64::from(launch.plan.members) * u64::from(launch.plan.block_keys),
            grid: Some(GridPlan {
                blocks_per_segment: launch.plan.members,
                segments_at_once: launch
                    .plan
                    .groups
                    .min(self.limits.multiprocessors * launch.plan.policy.blocks_per_multiprocessor()),
                method: launch.plan.method,
                sorted_items: launch.plan.sorted,
                workspace_bytes: choice.workspace_bytes(),
            }),
            ..self.describe_launch(choice, Backend::Grid, worker, launch.shape())
        }
    }

    fn describe_cluster_rows<K: Key>(&self, choice: &Choice, launch: &cluster_rows::Launch) -> GpuPlan {
        GpuPlan {
            keys_per_worker: launch.keys(),
            #[allow(deprecated, reason = "programs may read `why`")]
            cluster: Some(ClusterPlan {
                why: choice.why,
                width_reason: launch.reason,
                waves: launch.waves(),
                chunk_bytes: launch.block_keys.saturating_mul(size_of::<K>() as u32),
                chunks_per_block: 1,
                resident_chunks: 1,
                reread_chunks: 0,
                streams: false,
                sorted_items: launch.sorted,
            }),
            ..self.describe_launch(choice, Backend::Cluster, "a cluster per segment", launch.shape)
        }
    }

    /// Loads the kernel and calls the driver, as the call itself does.
    fn describe_cluster(&self, choice: &Choice, demand: &Demand) -> Result<GpuPlan, Error> {
        let function = self.function(choice.kernel())?;
        let (plan, runs, _) = self.cluster_plan(function, demand)?;
        let shape = cluster::shape(&plan, &self.policy, demand.num_segments);
        let cluster_width = plan.shape.cluster_width;
        let chunk_keys = TileGeometry::of(&self.policy, demand.key_width, 0).chunk_keys();
        Ok(GpuPlan {
            kernel: runs.entry,
            keys_per_worker: u64::from(cluster_width) * u64::from(plan.stages) * chunk_keys,
            cluster_width,
            #[allow(deprecated, reason = "programs may read `why`")]
            cluster: Some(ClusterPlan {
                why: choice.why,
                width_reason: plan.reason,
                waves: plan.waves,
                chunk_bytes: self.policy.chunk_bytes,
                chunks_per_block: plan.chunks_per_rank,
                resident_chunks: plan.resident_chunks_per_rank(),
                reread_chunks: plan.reread_chunks_per_rank(),
                streams: plan.streams,
                sorted_items: cluster::sorted_items(demand),
            }),
            ..self.describe_launch(choice, Backend::Cluster, "a cluster per segment", shape)
        })
    }
}

fn order_plan(order: &sort::Launch) -> OrderPlan {
    OrderPlan {
        kernel: order.kernel.entry,
        blocks: order.shape.blocks,
        blocks_per_segment: order.groups.map_or(1, sort::Groups::members),
        threads_per_block: order.shape.threads,
        shared_bytes_per_block: order.shape.shared_bytes,
        in_shared_memory: order.workspace.items <= OrderPolicy::DEFAULT.capacity(),
        workspace_bytes: order.workspace_bytes,
    }
}
