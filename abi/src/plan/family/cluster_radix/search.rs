//! The steps of the search for a cluster radix launch, which the [parent module](super) describes. A *stage*
//! is a buffer in shared memory for one *chunk* of keys, and a *width* is a number of blocks per cluster.

use super::chunk_geometry;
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

/// The values that are the same for all cluster radix variants of one problem.
pub(super) struct RadixPlanSearch<'a> {
    policy: &'a ClusterPolicy,
    problem: &'a Problem,
    /// The size and alignment of a chunk, and the size of the fixed region that precedes the stages.
    geometry: TileGeometry,
    /// The maximum dynamic shared memory of a block, in bytes.
    max_smem_bytes: u32,
    /// The part of `max_smem_bytes` that is needed for sorting. This memory follows the stages.
    sort_smem_bytes: u32,
    /// The number of stages that fit in the remaining shared memory, up to the caller's limit. It is at least
    /// 1.
    max_stages: u32,
    /// The number of chunks of the longest segment.
    max_chunks: u32,
}

impl<'a> RadixPlanSearch<'a> {
    /// Prepares a search for blocks with up to `max_smem_bytes` of dynamic shared memory. Returns an error if
    /// not even one stage fits.
    pub(super) fn new(
        policy: &'a ClusterPolicy,
        problem: &'a Problem,
        max_smem_bytes: u32,
    ) -> Result<Self, PlanError> {
        let geometry = chunk_geometry(policy, problem);
        let sort_smem_bytes = problem.sort_smem_bytes(policy);
        let bytes_without_sort = max_smem_bytes.saturating_sub(sort_smem_bytes);
        // Count the stages that fit, up to the caller's limit.
        let max_stages = smem_block_tile_layout(bytes_without_sort.into(), geometry)
            .capped(policy.max_resident_chunks)
            .stages as u32;
        if max_stages == 0 {
            let required = geometry.bytes_for_stages(1) + u64::from(sort_smem_bytes);
            return Err(PlanError::TooLittleSharedMemory { required, available: max_smem_bytes });
        }
        let max_chunks = problem.worst_case_chunks(&geometry);
        Ok(Self { policy, problem, geometry, max_smem_bytes, sort_smem_bytes, max_stages, max_chunks })
    }

    /// Returns the plan for [`ClusterSizing::Portable`], which does not depend on the device.
    pub(super) fn portable_plan(&self) -> Result<RadixPlan, PlanError> {
        let width = ClusterShape::PORTABLE.cluster_width;
        if self.fits_in_grid(width) {
            return Ok(self.plan_for_width(width, self.max_stages, WidthReason::Portable));
        }
        let given = self.problem.num_segments;
        let limit = MAX_GRID_BLOCKS / u64::from(width);
        Err(PlanError::TooManySegments { given, limit, cluster_width: width })
    }

    /// Returns a plan with one block per segment, if the longest segment is short and fits in one block.
    pub(super) fn single_block_plan(
        &self,
        limits: &DeviceLimits,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Option<RadixPlan> {
        let max_single_block_len = self.policy.single_block_max_seg_size;
        if !fits_single_block(&self.geometry, self.problem.max_len(), self.max_stages, max_single_block_len)
            || !self.fits_in_grid(1)
        {
            return None;
        }
        let plan = self.plan_for_width(1, self.max_stages, WidthReason::SingleBlock);
        self.with_occupancy(plan, limits, max_active_clusters)
    }

    /// Returns the plan with the lowest estimated time. It tries each width twice: with up to all of an SM's
    /// shared memory per block, and with up to half. If `only_variant` is given, only its width and its size
    /// of shared memory are tried.
    pub(super) fn fastest_plan(
        &self,
        limits: &DeviceLimits,
        only_variant: Option<Variant>,
        max_active_clusters: &mut impl FnMut(ClusterShape) -> u32,
    ) -> Result<RadixPlan, PlanError> {
        let stage_limits = [
            (LaunchStyle::Default, self.max_stages),
            (LaunchStyle::HalfSharedMemory, self.stages_for_two_blocks()),
        ];
        let mut best: Option<(RadixPlan, u64)> = None;
        for width in CLUSTER_WIDTHS {
            if !self.policy.tries_width(width) || !self.is_worth_trying(width, limits) {
                continue;
            }
            let mut previous_plan = None;
            for (style, max_stages) in stage_limits {
                if only_variant
                    .is_some_and(|only_variant| only_variant.width != width || only_variant.style != style)
                {
                    continue;
                }
                let plan = self.plan_for_width(width, max_stages, WidthReason::LeastTime);
                // Both stage limits give the same plan if it needs at most half of the shared memory.
                if previous_plan == Some(plan) {
                    continue;
                }
                previous_plan = Some(plan);
                let Some(plan) = self.with_occupancy(plan, limits, max_active_clusters) else { continue };
                if only_variant.is_some() {
                    return Ok(plan);
                }
                let rows =
                    UniformRows::new(self.problem, self.problem.num_segments, self.problem.typical_len());
                let time = Costs::H200.time(&work(&plan, self.policy, rows, self.problem, limits)) as u64;
                if best.is_none_or(|(_, best_time)| time < best_time) {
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

    /// Returns whether a cluster of `width` blocks per segment stays within the size limit of a grid.
    fn fits_in_grid(&self, width: u32) -> bool {
        self.problem.num_segments <= MAX_GRID_BLOCKS / u64::from(width)
    }

    /// Returns whether the caller, the device and the size limit of a grid allow `width` blocks per cluster,
    /// and the longest segment has work for more than half of them.
    fn is_worth_trying(&self, width: u32, limits: &DeviceLimits) -> bool {
        let max_width = limits.max_cluster_width.min(self.policy.max_allowed_width());
        // The number of blocks that would have work in a cluster of unlimited width.
        let busy_blocks = effective_width(self.max_chunks, u32::MAX, self.policy.min_chunks_per_block);
        // A chunk holds at least two keys, so `busy_blocks` is below 2^31 and rounding it up cannot overflow.
        width <= max_width && width <= busy_blocks.next_power_of_two() && self.fits_in_grid(width)
    }

    /// Returns the maximum number of stages with which two blocks fit on an SM, but at least 1.
    fn stages_for_two_blocks(&self) -> u32 {
        let bytes_per_block = (self.max_smem_bytes.saturating_add(SMEM_RESERVED_PER_BLOCK) / 2)
            .saturating_sub(SMEM_RESERVED_PER_BLOCK)
            .saturating_sub(self.sort_smem_bytes);
        (smem_block_tile_layout(bytes_per_block.into(), self.geometry).stages as u32)
            .clamp(1, self.max_stages)
    }

    /// Returns the plan for `width` blocks with up to `max_stages` stages each. The plan is preliminary:
    /// [`with_occupancy`](Self::with_occupancy) fills in its waves, and may turn its streaming off.
    fn plan_for_width(&self, width: u32, max_stages: u32, reason: WidthReason) -> RadixPlan {
        // A *rank* is a block of the cluster.
        let chunks_per_rank = max_chunks_per_rank(self.max_chunks, width, self.policy.min_chunks_per_block);
        let stages = chunks_per_rank.clamp(1, max_stages);
        let uses_large_k_kernel = self.uses_large_k_kernel(width, stages, reason);
        let is_streaming =
            uses_large_k_kernel || (chunks_per_rank > stages && self.may_stream(width, stages));
        // The ring of a streaming block has at most one stage for each pair of barriers.
        let stages = if is_streaming { stages.min(self.policy.pipeline_stages) } else { stages };
        // This is at most `max_smem_bytes`, from which `max_stages` was derived.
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

    /// Returns whether the keys are loaded by bulk copies. That needs contiguous keys, and a launch that is
    /// not portable.
    const fn loads_in_bulk(&self) -> bool {
        matches!(self.problem.load_method, LoadMethod::Bulk)
            && matches!(self.policy.sizing, ClusterSizing::Searched)
    }

    /// Returns the value of [`RadixPlan::uses_large_k_kernel`].
    fn uses_large_k_kernel(&self, width: u32, stages: u32, reason: WidthReason) -> bool {
        self.loads_in_bulk()
            && !matches!(reason, WidthReason::SingleBlock)
            && !matches!(self.policy.streaming, Streaming::Never)
            && self.read_pattern(width, stages) == ReadPattern::LargeK
    }

    /// Returns whether a block with more chunks than stages may *stream* them, which means that every pass
    /// copies all chunks through the stages. The final decision is made by
    /// [`with_occupancy`](Self::with_occupancy), which knows how many blocks run at once.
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

    /// Completes `plan` with its waves and the final decision on streaming. Returns `None` if the device
    /// cannot run the plan.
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
        let blocks_share_sms = segments.min(clusters.into()) > (limits.sm_count / cluster_width).into();
        // The kernel for large k and `Streaming::Always` require streaming. Otherwise streaming pays off only
        // if blocks share an SM, or if every radix pass reads the keys.
        let is_streaming = plan.is_streaming
            && (plan.uses_large_k_kernel
                || blocks_share_sms
                || matches!(self.policy.streaming, Streaming::Always)
                || self.read_pattern(cluster_width, plan.stages) == ReadPattern::EveryPass);
        let waves = Waves { clusters, count: arith::div_ceil(segments, clusters.into()) };
        Some(RadixPlan { waves: Some(waves), is_streaming, ..plan })
    }
}
