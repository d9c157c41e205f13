//! The search for a launch, step by step.

use super::work::{Reads, work};
use crate::MAX_GRID_BLOCKS;
use crate::arith;
use crate::layout::{TileGeometry, smem_block_tile_layout};
use crate::partition::{effective_width, fits_single_block, max_chunks_per_rank};
use crate::plan::cost::{Costs, Rows};
use crate::plan::demand::{Demand, Loads};
use crate::plan::device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
use crate::plan::launch::ClusterPlan;
use crate::plan::report::{NoPlan, Waves, WidthReason};
use crate::plan::variant::{CLUSTER_WIDTHS, Style, Variant};
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing, Streaming};

/// What all variants for one demand have in common.
pub(super) struct Search<'a> {
    policy: &'a ClusterPolicy,
    demand: &'a Demand,
    geometry: TileGeometry,
    /// Most dynamic shared memory of a block, in bytes.
    available: u32,
    /// The part of it that sorting takes, behind the stages.
    order_bytes: u32,
    /// The stages in the rest: at least 1.
    most_stages: u32,
    /// Chunks of the longest segment.
    chunks: u32,
}

impl<'a> Search<'a> {
    /// A search for launches of blocks that may have `available` bytes of dynamic shared memory.
    pub(super) fn new(policy: &'a ClusterPolicy, demand: &'a Demand, available: u32) -> Result<Self, NoPlan> {
        let geometry = TileGeometry::of(policy, demand.key_width, 0);
        let order_bytes = demand.order_bytes(policy);
        let for_stages = available.saturating_sub(order_bytes);
        let most_stages = smem_block_tile_layout(for_stages.into(), geometry)
            .capped(policy.max_resident_chunks)
            .stages as u32;
        if most_stages == 0 {
            let required = geometry.bytes_for_stages(1) + u64::from(order_bytes);
            return Err(NoPlan::TooLittleSharedMemory { required, available });
        }
        let chunks = demand.worst_case_chunks(&geometry);
        Ok(Self { policy, demand, geometry, available, order_bytes, most_stages, chunks })
    }

    /// The launch that every device with clusters takes.
    pub(super) fn portable(&self) -> Result<ClusterPlan, NoPlan> {
        let width = ClusterShape::PORTABLE.cluster_width;
        if self.fits_the_grid(width) {
            return Ok(self.plan(width, self.most_stages, WidthReason::Portable));
        }
        let given = self.demand.num_segments;
        let limit = MAX_GRID_BLOCKS / u64::from(width);
        Err(NoPlan::TooManySegments { given, limit, cluster_width: width })
    }

    /// One block for each segment, if the longest one is short and fits it.
    pub(super) fn single_block(
        &self,
        limits: &DeviceLimits,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Option<ClusterPlan> {
        let short = self.policy.single_block_max_seg_size;
        if !fits_single_block(&self.geometry, self.demand.len(), self.most_stages, short)
            || !self.fits_the_grid(1)
        {
            return None;
        }
        let plan = self.plan(1, self.most_stages, WidthReason::SingleBlock);
        self.launched(plan, limits, max_active_clusters)
    }

    /// The launch of least time by estimate, of all widths with all the shared memory that they need and with
    /// half of it.
    pub(super) fn fastest(
        &self,
        limits: &DeviceLimits,
        only: Option<Variant>,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Result<ClusterPlan, NoPlan> {
        let sizes = [(Style::Usual, self.most_stages), (Style::Half, self.stages_for_two_blocks())];
        let mut best: Option<(ClusterPlan, u64)> = None;
        for width in CLUSTER_WIDTHS {
            if !self.policy.tries_width(width) || !self.is_worth_trying(width, limits) {
                continue;
            }
            let mut previous = None;
            for (style, stages) in sizes {
                if only.is_some_and(|only| only.width != width || only.style != style) {
                    continue;
                }
                let plan = self.plan(width, stages, WidthReason::LeastTime);
                // Half of the shared memory may be all that the plan takes anyway.
                if previous == Some(plan) {
                    continue;
                }
                previous = Some(plan);
                let Some(plan) = self.launched(plan, limits, max_active_clusters) else { continue };
                if only.is_some() {
                    return Ok(plan);
                }
                let rows = Rows::of(self.demand, self.demand.num_segments, self.demand.usual_len());
                let time = Costs::H200.time(&work(&plan, self.policy, rows, self.demand, limits)) as u64;
                if best.is_none_or(|(_, least)| time < least) {
                    best = Some((plan, time));
                }
            }
        }
        match best {
            Some((plan, _)) => Ok(plan),
            None if self.fits_the_grid(1) => Err(NoPlan::NothingLaunchable),
            None => {
                let given = self.demand.num_segments;
                Err(NoPlan::TooManySegments { given, limit: MAX_GRID_BLOCKS, cluster_width: 1 })
            }
        }
    }

    /// Whether a cluster of `width` blocks for each segment makes a legal grid.
    fn fits_the_grid(&self, width: u32) -> bool {
        self.demand.num_segments <= MAX_GRID_BLOCKS / u64::from(width)
    }

    /// Whether the caps, the device, the grid and the longest segment have room for so many blocks.
    fn is_worth_trying(&self, width: u32, limits: &DeviceLimits) -> bool {
        let widest = limits.max_cluster_width.min(self.policy.widest_cluster());
        let occupied = effective_width(self.chunks, u32::MAX, self.policy.min_chunks_per_block);
        // `occupied` is below 2^31, since a chunk holds at least two keys.
        width <= widest && width <= occupied.next_power_of_two() && self.fits_the_grid(width)
    }

    /// As many stages as let two blocks share a multiprocessor: at least 1.
    fn stages_for_two_blocks(&self) -> u32 {
        let half = (self.available.saturating_add(SMEM_RESERVED_PER_BLOCK) / 2)
            .saturating_sub(SMEM_RESERVED_PER_BLOCK)
            .saturating_sub(self.order_bytes);
        (smem_block_tile_layout(half.into(), self.geometry).stages as u32).clamp(1, self.most_stages)
    }

    /// A launch of this width with up to `most_stages` stages, before the driver is asked about it.
    fn plan(&self, width: u32, most_stages: u32, reason: WidthReason) -> ClusterPlan {
        let chunks_per_rank = max_chunks_per_rank(self.chunks, width, self.policy.min_chunks_per_block);
        let stages = chunks_per_rank.clamp(1, most_stages);
        let large_k = self.is_for_large_k(width, stages, reason);
        let streams = large_k || (chunks_per_rank > stages && self.may_stream(width, stages));
        let stages = if streams { stages.min(self.policy.pipeline_stages) } else { stages };
        // At most `available`, where `most_stages` comes from.
        let dynamic_smem_bytes = self.geometry.bytes_for_stages(stages.into()) as u32 + self.order_bytes;
        ClusterPlan {
            shape: ClusterShape { cluster_width: width, dynamic_smem_bytes },
            stages,
            streams,
            large_k,
            chunks_per_rank,
            waves: None,
            reason,
        }
    }

    /// Whether bulk copies bring the keys: adjacent ones, and not in a portable launch.
    const fn loads_in_bulk(&self) -> bool {
        matches!(self.demand.loads, Loads::Bulk) && matches!(self.policy.sizing, ClusterSizing::Searched)
    }

    fn is_for_large_k(&self, width: u32, stages: u32, reason: WidthReason) -> bool {
        self.loads_in_bulk()
            && !matches!(reason, WidthReason::SingleBlock)
            && !matches!(self.policy.streaming, Streaming::Never)
            && self.reads(width, stages) == Reads::LargeK
    }

    /// Whether chunks beyond the stages may pass through them; [`launched`](Self::launched) decides when it
    /// is known how many blocks run at once.
    fn may_stream(&self, width: u32, stages: u32) -> bool {
        self.loads_in_bulk()
            && match self.policy.streaming {
                Streaming::Estimated => self.reads(width, stages) != Reads::Once,
                Streaming::Always => true,
                Streaming::Never => false,
            }
    }

    fn reads(&self, width: u32, stages: u32) -> Reads {
        Reads::of(self.policy, self.demand, &self.geometry, width, stages)
    }

    /// The plan with its waves; nothing if the device does not run it.
    fn launched(
        &self,
        plan: ClusterPlan,
        limits: &DeviceLimits,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Option<ClusterPlan> {
        let ClusterShape { cluster_width, .. } = plan.shape;
        let clusters = max_active_clusters(plan.shape);
        if clusters == 0 {
            return None;
        }
        let segments = self.demand.num_segments;
        let share_multiprocessors =
            segments.min(clusters.into()) > (limits.multiprocessors / cluster_width).into();
        let streams = plan.streams
            && (plan.large_k
                || share_multiprocessors
                || matches!(self.policy.streaming, Streaming::Always)
                || self.reads(cluster_width, plan.stages) == Reads::EveryPass);
        let waves = Waves { clusters, count: arith::div_ceil(segments, clusters.into()) };
        Some(ClusterPlan { waves: Some(waves), streams, ..plan })
    }
}
