//! Cluster radix: how wide the clusters are, and how much shared memory their blocks take.
//!
//! A wide cluster puts more multiprocessors on one segment; narrow ones let more segments run at once, and
//! fewer blocks wait for one another. [`plan_cluster`] tries each width of [`CLUSTER_WIDTHS`] with two sizes
//! of shared memory, looks up how many such clusters the driver runs at once, hence in how many *waves* all
//! segments are served, and takes the least time by an [estimate](self#the-estimate). Among equals the widest
//! wins, and of two sizes the larger.
//!
//! # The variants
//!
//! Widths are powers of two. The slowest block sets the pace, and it owns ceil(chunks / width) chunks:
//! segments whose length is a power of two, as most are, gain nothing from 9 to 15 blocks over 8. No width is
//! taken beyond the blocks that the longest segment can occupy, rounded up to a power of two: with five
//! chunks, eight blocks own one chunk each and three of them none, which is faster than four blocks of up to
//! two chunks; sixteen blocks would add idle ones alone.
//!
//! A block gets the shared memory that its chunks of the longest segment need, but at most a
//! multiprocessor's, or half of that. With half, two blocks share a multiprocessor, and one loads while the
//! other computes.
//!
//! A width is dropped if the driver's occupancy query returns 0. (Non-portable widths depend on which
//! multiprocessors a product has.)
//!
//! # The estimate
//!
//! It is linear in waves and in the chunks that a block reads, with the coefficients of a
//! [`CostModel`](crate::plan::CostModel). Keys
//! beyond the shared memory are read again, mostly once only
//! ([`Bound::InSharedMemory`](crate::partition::Bound::InSharedMemory)). If more keys are wanted than the
//! candidate buffers hold, every pass visits all keys, so the estimate counts all chunks, in shared memory or
//! not. If k is also too large for a bound by delegates, `radix_large_k` reads all keys twice
//! ([`ClusterPlan::large_k`]).
//!
//! # Without a search
//!
//! [`ClusterSizing::Portable`] takes 8 blocks with as much of 48 KiB each as the longest segment fills, which
//! every whole GPU with clusters launches. No widths are compared, and the plan has no waves.

mod estimate;
mod search;

use super::{Demand, DeviceLimits, Family, Form, Launch, LaunchShape, Planner, Variant};
use crate::layout::TileGeometry;
use crate::params::LaunchParams;
use crate::plan::{NoPlan, Waves, WidthReason};
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing};
use search::Search;

/// The widths that the search tries, widest first.
pub const CLUSTER_WIDTHS: [u32; 5] = [16, 8, 4, 2, 1];

/// What the search has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterPlan {
    /// Cluster width and dynamic shared memory per block.
    pub shape: ClusterShape,
    /// Stages of one block: at least 1.
    pub stages: u32,
    /// Whether the streaming kernel runs: every pass over the keys copies all chunks of a block through its
    /// stages, a ring of at most [`pipeline_stages`](ClusterPolicy::pipeline_stages).
    /// [`Streaming`](crate::policy::Streaming) says when; it takes a block that owns more chunks than
    /// stages. Otherwise a chunk that has a stage stays there, and the threads load the others from
    /// global memory.
    pub streams: bool,
    /// Whether the kernel for large k runs, which reads all keys twice and uses no delegates: for adjacent
    /// keys, where k is too large for delegates to bound the k-th key and the selected items do not fit
    /// the candidate buffers. Short segments that one block takes alone are excepted.
    pub large_k: bool,
    /// The most chunks that a block owns of any segment.
    pub chunks_per_rank: u32,
    /// The waves in which the segments are served; unknown under [`ClusterSizing::Portable`].
    pub waves: Option<Waves>,
    /// Why this width.
    pub reason: WidthReason,
}

impl ClusterPlan {
    /// Chunks that stay in shared memory, of the [`chunks_per_rank`](Self::chunks_per_rank).
    #[must_use]
    pub const fn resident_chunks_per_rank(&self) -> u32 {
        if self.chunks_per_rank < self.stages { self.chunks_per_rank } else { self.stages }
    }

    /// The others of the [`chunks_per_rank`](Self::chunks_per_rank): every pass over all keys reads them from
    /// global memory. There is one such pass if the resident chunks bound the k-th key well, and more
    /// otherwise.
    #[must_use]
    pub const fn reread_chunks_per_rank(&self) -> u32 {
        self.chunks_per_rank.saturating_sub(self.stages)
    }

    /// Whether every segment stays in shared memory once it is read.
    #[must_use]
    pub const fn is_resident(&self) -> bool {
        self.reread_chunks_per_rank() == 0
    }
}

/// Plans a launch under a valid policy.
///
/// `max_active_clusters` answers how many clusters of a shape the device runs at once, 0 for a shape that it
/// cannot launch; it is asked at most four times for each width, and once more for a single block. Under
/// [`ClusterSizing::Portable`] it is not asked, and `limits` do not count.
///
/// A width at which the grid would have more than [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) blocks is
/// dropped.
///
/// # Errors
///
/// [`NoPlan`], which no device with clusters gives under [`ClusterPolicy::DEFAULT`] for up to 2^31 − 1
/// segments.
pub fn plan_cluster(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &DeviceLimits,
    max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<ClusterPlan, NoPlan> {
    search(policy, demand, limits, None, max_active_clusters).map(|(plan, _)| plan)
}

/// Among all launches, or for `only` one. With the estimated time in nanoseconds: a portable launch has no
/// rival, and counts as 0.
fn search(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &DeviceLimits,
    only: Option<Variant>,
    mut max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<(ClusterPlan, u64), NoPlan> {
    if policy.sizing == ClusterSizing::Portable {
        let search = Search::new(policy, demand, ClusterShape::PORTABLE.dynamic_smem_bytes)?;
        return Ok((search.portable()?, 0));
    }
    let search = Search::new(policy, demand, limits.smem_per_block_optin_bytes)?;
    let (plan, time) = match search.single_block(limits, &mut max_active_clusters) {
        Some(single_block) => single_block,
        None => search.least_time(limits, only, &mut max_active_clusters)?,
    };
    Ok((plan, time.saturating_mul(limits.costs.unit)))
}

pub(super) fn launch(variant: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    if !planner.capability.cluster_capable() {
        return None;
    }
    let launch = planner.radix_launch(demand, Some(variant)).ok()?;
    // A single block for short segments, and a portable launch, have their width whatever is searched for.
    if launch.params.members != variant.width {
        return None;
    }
    Some(launch)
}

impl Planner {
    /// The fastest launch of [`Family::ClusterRadix`].
    ///
    /// # Errors
    ///
    /// As for [`plan_cluster`].
    pub fn cluster_radix(&self, demand: &Demand) -> Result<Launch, NoPlan> {
        self.radix_launch(demand, None)
    }

    fn radix_launch(&self, demand: &Demand, only: Option<Variant>) -> Result<Launch, NoPlan> {
        let Self { policy, limits, .. } = self;
        let (plan, time) = search(policy, demand, limits, only, |shape| limits.clusters_at_once(shape))?;
        let width = plan.shape.cluster_width;
        let is_portable = policy.sizing == ClusterSizing::Portable;
        // A MIG slice may be too small for the portable width.
        if limits.clusters_at_once(plan.shape) == 0 {
            return Err(NoPlan::NothingLaunchable);
        }
        let kernel = match plan {
            _ if is_portable => kernel_for!(demand.key_width, "radix_resident", "_portable"),
            ClusterPlan { large_k: true, .. } => kernel_for!(demand.key_width, "radix_large_k"),
            ClusterPlan { streams: true, .. } => kernel_for!(demand.key_width, "radix_ring"),
            _ => kernel_for!(demand.key_width, "radix_resident"),
        };
        let shape = LaunchShape {
            // The search has checked that they fit 32 bits.
            blocks: demand.num_segments as u32 * width,
            threads: policy.threads_per_block,
            shared_bytes: plan.shape.dynamic_smem_bytes,
            // A portable kernel has its width compiled in.
            cluster_width: if is_portable { 1 } else { width },
        };
        let params = LaunchParams {
            members: width,
            listed: demand.sorted(),
            stages: plan.stages,
            single_block_max_seg_size: policy.single_block_max_seg_size,
            min_chunks_per_block: policy.min_chunks_per_block,
            ..LaunchParams::NONE
        };
        let block_keys = u64::from(plan.stages) * TileGeometry::of(policy, demand.key_width, 0).chunk_keys();
        let launch = Launch::of(Family::ClusterRadix, kernel, shape, params, block_keys as u32, time);
        Ok(Launch { radix: Some(plan), ..launch })
    }
}
