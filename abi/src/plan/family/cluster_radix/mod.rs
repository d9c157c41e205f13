//! Cluster radix: how wide the clusters are, and how much shared memory their blocks take.
//!
//! A wide cluster puts more multiprocessors on one segment; narrow ones let more segments run at once, and
//! fewer blocks wait for one another. [`plan_cluster_radix`] tries each width of [`CLUSTER_WIDTHS`] with two sizes
//! of shared memory, looks up how many such clusters the driver runs at once, hence in how many *waves* all
//! segments are served, and takes the least time by estimate. Among equals the widest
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
//! # Without a search
//!
//! [`ClusterSizing::Portable`] takes 8 blocks with as much of 48 KiB each as the longest segment fills, which
//! every whole GPU with clusters launches. No widths are compared, and the plan has no waves.

mod search;
mod work;

pub(super) use work::{cost_bound, work};

use crate::layout::TileGeometry;
use crate::params::LaunchParams;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, RadixPlan, SelectionLaunch};
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::report::PlanError;
use crate::plan::variant::{Family, Variant};
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing};
use search::RadixPlanSearch;

/// Plans a launch under a valid policy.
///
/// `max_active_clusters` answers how many clusters of a shape the device runs at once, 0 for a shape that it
/// cannot launch; it is asked at most twice for each width, and once more for a single block. Under
/// [`ClusterSizing::Portable`] it is not asked, and `limits` do not count.
///
/// A width at which the grid would have more than [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) blocks is
/// dropped.
///
/// # Errors
///
/// [`PlanError`], which no device with clusters gives under [`ClusterPolicy::DEFAULT`] for up to 2^31 − 1
/// segments.
pub fn plan_cluster_radix(
    policy: &ClusterPolicy,
    demand: &Problem,
    limits: &DeviceLimits,
    max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<RadixPlan, PlanError> {
    search_plan(policy, demand, limits, None, max_active_clusters)
}

/// Among all launches, or for `only` one.
fn search_plan(
    policy: &ClusterPolicy,
    demand: &Problem,
    limits: &DeviceLimits,
    only: Option<Variant>,
    mut max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<RadixPlan, PlanError> {
    if policy.sizing == ClusterSizing::Portable {
        let search = RadixPlanSearch::new(policy, demand, ClusterShape::PORTABLE.dynamic_smem_bytes)?;
        return search.portable_plan();
    }
    let search = RadixPlanSearch::new(policy, demand, limits.smem_per_block_optin_bytes)?;
    match search.single_block_plan(limits, &mut max_active_clusters) {
        Some(single_block) => Ok(single_block),
        None => search.fastest_plan(limits, only, &mut max_active_clusters),
    }
}

/// No search takes more blocks than the longest segment has chunks, rounded up to a power of two.
pub(super) fn may_have_width(width: u32, policy: &ClusterPolicy, demand: &Problem) -> bool {
    // A segment may begin within a chunk.
    let most_chunks =
        u64::from(demand.max_len()) * u64::from(demand.key_width.bytes()) / u64::from(policy.chunk_bytes) + 2;
    policy.sizing == ClusterSizing::Portable || u64::from(width) <= most_chunks.next_power_of_two()
}

pub(super) fn launch(variant: Variant, planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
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
    /// As for [`plan_cluster_radix`].
    pub fn fastest_radix_launch(&self, demand: &Problem) -> Result<SelectionLaunch, PlanError> {
        self.radix_launch(demand, None)
    }

    fn radix_launch(&self, demand: &Problem, only: Option<Variant>) -> Result<SelectionLaunch, PlanError> {
        let Self { policy, limits, .. } = self;
        let plan =
            search_plan(policy, demand, limits, only, |shape| limits.concurrent_radix_clusters(shape))?;
        let width = plan.shape.cluster_width;
        let is_portable = policy.sizing == ClusterSizing::Portable;
        // A MIG slice may be too small for the portable width.
        if limits.concurrent_radix_clusters(plan.shape) == 0 {
            return Err(PlanError::NothingLaunchable);
        }
        let kernel = match plan {
            _ if is_portable => kernel_for!(demand.key_width, "radix_resident", "_portable"),
            RadixPlan { uses_large_k_kernel: true, .. } => kernel_for!(demand.key_width, "radix_large_k"),
            RadixPlan { is_streaming: true, .. } => kernel_for!(demand.key_width, "radix_ring"),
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
            list_capacity: demand.max_sorted_items(),
            stages: plan.stages,
            single_block_max_seg_size: policy.single_block_max_seg_size,
            min_chunks_per_block: policy.min_chunks_per_block,
            ..LaunchParams::NONE
        };
        let block_keys = u64::from(plan.stages) * TileGeometry::of(policy, demand.key_width, 0).chunk_keys();
        let launch = SelectionLaunch::new(Family::ClusterRadix, kernel, shape, params, block_keys as u32);
        Ok(SelectionLaunch { radix_plan: Some(plan), ..launch })
    }
}
