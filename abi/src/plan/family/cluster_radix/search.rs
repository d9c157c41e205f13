//! The search for a launch, step by step.

use super::work::{ReadPattern, work};
use crate::MAX_GRID_BLOCKS;
use crate::arith;
use crate::layout::{TileGeometry, smem_block_tile_layout};
use crate::partition::{effective_width, fits_single_block, max_chunks_per_rank};
use crate::plan::cost::{Costs, UniformRows};
use crate::plan::device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
use crate::plan::launch::RadixPlan;
use crate::plan::problem::{LoadMethod, Problem};
use crate::plan::report::{PlanError, Waves, WidthReason};
use crate::plan::variant::{CLUSTER_WIDTHS, LaunchStyle, Variant};
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing, Streaming};

/// What all variants for one demand have in common.
pub(super) struct RadixPlanSearch<'a> {
    policy: &'a ClusterPolicy,
    problem: &'a Problem,
    geometry: TileGeometry,
    /// Most dynamic shared memory of a block, in bytes.
    max_smem_bytes: u32,
    /// The part of it that sorting takes, behind the stages.
    sort_smem_bytes: u32,
    /// The stages in the rest: at least 1.
    max_stages: u32,
    /// Chunks of the longest segment.
    max_chunks: u32,
}

impl<'a> RadixPlanSearch<'a> {
    /// A search for launches of blocks that may have `available` bytes of dynamic shared memory.
    pub(super) fn new(
        policy: &'a ClusterPolicy,
        problem: &'a Problem,
        max_smem_bytes: u32,
    ) -> Result<Self, PlanError> {
        let geometry = TileGeometry::of(policy, problem.key_width, 0);
        let sort_smem_bytes = problem.sort_smem_bytes(policy);
        let for_stages = max_smem_bytes.saturating_sub(sort_smem_bytes);
        let max_stages = smem_block_tile_layout(for_stages.into(), geometry)
            .capped(policy.max_resident_chunks)
            .stages as u32;
        if max_stages == 0 {
            let required = geometry.bytes_for_stages(1) + u64::from(sort_smem_bytes);
            return Err(PlanError::TooLittleSharedMemory { required, available: max_smem_bytes });
        }
        let max_chunks = problem.worst_case_chunks(&geometry);
        Ok(Self { policy, problem, geometry, max_smem_bytes, sort_smem_bytes, max_stages, max_chunks })
    }

    /// The launch that every device with clusters takes.
    pub(super) fn portable_plan(&self) -> Result<RadixPlan, PlanError> {
        let width = ClusterShape::PORTABLE.cluster_width;
        if self.fits_in_grid(width) {
            return Ok(self.plan_for_width(width, self.max_stages, WidthReason::Portable));
        }
        let given = self.problem.num_segments;
        let limit = MAX_GRID_BLOCKS / u64::from(width);
        Err(PlanError::TooManySegments { given, limit, cluster_width: width })
    }

    /// One block for each segment, if the longest one is short and fits it.
    pub(super) fn single_block_plan(
        &self,
        limits: &DeviceLimits,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Option<RadixPlan> {
        let short = self.policy.single_block_max_seg_size;
        if !fits_single_block(&self.geometry, self.problem.max_len(), self.max_stages, short)
            || !self.fits_in_grid(1)
        {
            return None;
        }
        let plan = self.plan_for_width(1, self.max_stages, WidthReason::SingleBlock);
        self.with_occupancy(plan, limits, max_active_clusters)
    }

    /// The launch of least time by estimate, of all widths with all the shared memory that they need and with
    /// half of it.
    pub(super) fn fastest_plan(
        &self,
        limits: &DeviceLimits,
        only: Option<Variant>,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Result<RadixPlan, PlanError> {
        let sizes = [
            (LaunchStyle::Default, self.max_stages),
            (LaunchStyle::HalfSharedMemory, self.stages_for_two_blocks()),
        ];
        let mut best: Option<(RadixPlan, u64)> = None;
        for width in CLUSTER_WIDTHS {
            if !self.policy.tries_width(width) || !self.is_worth_trying(width, limits) {
                continue;
            }
            let mut previous = None;
            for (style, stages) in sizes {
                if only.is_some_and(|only| only.width != width || only.style != style) {
                    continue;
                }
                let plan = self.plan_for_width(width, stages, WidthReason::LeastTime);
                // Half of the shared memory may be all that the plan takes anyway.
                if previous == Some(plan) {
                    continue;
                }
                previous = Some(plan);
                let Some(plan) = self.with_occupancy(plan, limits, max_active_clusters) else { continue };
                if only.is_some() {
                    return Ok(plan);
                }
                let rows =
                    UniformRows::new(self.problem, self.problem.num_segments, self.problem.typical_len());
                let time = Costs::H200.time(&work(&plan, self.policy, rows, self.problem, limits)) as u64;
                if best.is_none_or(|(_, least)| time < least) {
                    best = Some((plan, time));
                }
            }
        }
        match best {
            Some((plan, _)) => Ok(plan),
            None if self.fits_in_grid(1) => Err(PlanError::NothingLaunchable),
            None => {
                let given = self.problem.num_segments;
                Err(PlanError::TooManySegments { given, limit: MAX_GRID_BLOCKS, cluster_width: 1 })
            }
        }
    }

    /// Whether a cluster of `width` blocks for each segment makes a legal grid.
    fn fits_in_grid(&self, width: u32) -> bool {
        self.problem.num_segments <= MAX_GRID_BLOCKS / u64::from(width)
    }

    /// Whether the caps, the device, the grid and the longest segment have room for so many blocks.
    fn is_worth_trying(&self, width: u32, limits: &DeviceLimits) -> bool {
        let widest = limits.max_cluster_width.min(self.policy.max_allowed_width());
        let occupied = effective_width(self.max_chunks, u32::MAX, self.policy.min_chunks_per_block);
        // `occupied` is below 2^31, since a chunk holds at least two keys.
        width <= widest && width <= occupied.next_power_of_two() && self.fits_in_grid(width)
    }

    /// As many stages as let two blocks share a multiprocessor: at least 1.
    fn stages_for_two_blocks(&self) -> u32 {
        let half = (self.max_smem_bytes.saturating_add(SMEM_RESERVED_PER_BLOCK) / 2)
            .saturating_sub(SMEM_RESERVED_PER_BLOCK)
            .saturating_sub(self.sort_smem_bytes);
        (smem_block_tile_layout(half.into(), self.geometry).stages as u32).clamp(1, self.max_stages)
    }

    /// A launch of this width with up to `max_stages` stages, before the driver is asked about it.
    fn plan_for_width(&self, width: u32, most_stages: u32, reason: WidthReason) -> RadixPlan {
        let chunks_per_rank = max_chunks_per_rank(self.max_chunks, width, self.policy.min_chunks_per_block);
        let stages = chunks_per_rank.clamp(1, most_stages);
        let uses_large_k_kernel = self.uses_large_k_kernel(width, stages, reason);
        let is_streaming =
            uses_large_k_kernel || (chunks_per_rank > stages && self.may_stream(width, stages));
        let stages = if is_streaming { stages.min(self.policy.pipeline_stages) } else { stages };
        // At most `available`, where `max_stages` comes from.
        let dynamic_smem_bytes = self.geometry.bytes_for_stages(stages.into()) as u32 + self.sort_smem_bytes;
        RadixPlan {
            shape: ClusterShape { cluster_width: width, dynamic_smem_bytes },
            stages,
            is_streaming,
            uses_large_k_kernel,
            chunks_per_rank,
            waves: None,
            reason,
        }
    }

    /// Whether bulk copies bring the keys: adjacent ones, and not in a portable launch.
    const fn loads_in_bulk(&self) -> bool {
        matches!(self.problem.load_method, LoadMethod::Bulk)
            && matches!(self.policy.sizing, ClusterSizing::Searched)
    }

    fn uses_large_k_kernel(&self, width: u32, stages: u32, reason: WidthReason) -> bool {
        self.loads_in_bulk()
            && !matches!(reason, WidthReason::SingleBlock)
            && !matches!(self.policy.streaming, Streaming::Never)
            && self.read_pattern(width, stages) == ReadPattern::LargeK
    }

    /// Whether chunks beyond the stages may pass through them; [`with_occupancy`](Self::with_occupancy) decides when it
    /// is known how many blocks run at once.
    fn may_stream(&self, width: u32, stages: u32) -> bool {
        self.loads_in_bulk()
            && match self.policy.streaming {
                Streaming::Estimated => self.read_pattern(width, stages) != ReadPattern::Once,
                Streaming::Always => true,
                Streaming::Never => false,
            }
    }

    fn read_pattern(&self, width: u32, stages: u32) -> ReadPattern {
        ReadPattern::for_launch(self.policy, self.problem, &self.geometry, width, stages)
    }

    /// The plan with its waves; nothing if the device does not run it.
    fn with_occupancy(
        &self,
        plan: RadixPlan,
        limits: &DeviceLimits,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Option<RadixPlan> {
        let ClusterShape { cluster_width, .. } = plan.shape;
        let clusters = max_active_clusters(plan.shape);
        if clusters == 0 {
            return None;
        }
        let segments = self.problem.num_segments;
        let share_multiprocessors = segments.min(clusters.into()) > (limits.sm_count / cluster_width).into();
        let is_streaming = plan.is_streaming
            && (plan.uses_large_k_kernel
                || share_multiprocessors
                || matches!(self.policy.streaming, Streaming::Always)
                || self.read_pattern(cluster_width, plan.stages) == ReadPattern::EveryPass);
        let waves = Waves { clusters, count: arith::div_ceil(segments, clusters.into()) };
        Some(RadixPlan { waves: Some(waves), is_streaming, ..plan })
    }
}
