//! Plans the cluster radix kernels: the width of the clusters, and the shared memory of their blocks.
//!
//! A segment is divided into *chunks* of a fixed size, and each block of the cluster owns some of them. A
//! *stage* is a buffer for one chunk in a block's shared memory. The *width* is the number of blocks per
//! cluster.
//!
//! A wide cluster puts more SMs to work on one segment. Narrow clusters let more segments run at once, and
//! fewer blocks wait for each other. [`plan_cluster_radix`] tries each width in [`CLUSTER_WIDTHS`] with two
//! sizes of shared memory. For each combination it looks up how many clusters the driver runs at once, and it
//! picks the combination with the lowest estimated time. If times are equal, the wider cluster wins, and then
//! the larger shared memory. [`Planner::choose`] instead plans each combination as a separate [`Variant`],
//! and compares them with the variants of the other families.
//!
//! # The variants
//!
//! Widths are powers of two, because the number of chunks usually is one too. The slowest block determines
//! the time, and it owns ceil(chunks / width) chunks. So a segment of 16 chunks, for example, is no faster
//! with 9 to 15 blocks than with 8.
//!
//! The width is limited to the number of blocks that the longest segment can keep busy, rounded up to a power
//! of two. For example, five chunks get up to eight blocks, of which three are idle. That is faster than four
//! blocks with up to two chunks each, whereas sixteen blocks would only add idle ones.
//!
//! A block gets as much shared memory as its chunks of the longest segment need, up to either all or half of
//! an SM's shared memory. With half, two blocks share an SM, so that one can load while the other computes.
//!
//! A width is dropped if the driver's occupancy query returns 0 for it. Whether clusters of more than 8
//! blocks can run depends on which SMs are enabled in a particular GPU.
//!
//! # Without a search
//!
//! If the longest segment has at most [`ClusterPolicy::single_block_max_seg_size`] keys and fits in one
//! block's shared memory, each segment gets a single block, unless the launch is portable.
//!
//! [`ClusterSizing::Portable`] always uses 8 blocks, each with up to 48 KiB of shared memory. Every GPU with
//! clusters can launch that, except for a small MIG slice. No widths are compared, and the plan does not
//! report its number of waves.
//!
//! [`CLUSTER_WIDTHS`]: crate::plan::CLUSTER_WIDTHS

mod search;
mod work;

pub(super) use work::{cost_bound, work};

use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::params::LaunchParams;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape, RadixPlan, SelectionLaunch};
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::report::PlanError;
use crate::plan::variant::{Family, Variant};
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing};
use search::RadixPlanSearch;

/// Plans a cluster radix launch. `policy` must be valid.
///
/// `max_active_clusters` returns how many clusters of a shape the device runs at once, or 0 if the device
/// cannot launch that shape. It is called at most twice per width, and once more for a single block. Under
/// [`ClusterSizing::Portable`] it is never called, and `limits` is ignored.
///
/// A width is dropped if the grid would have more than [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) blocks.
///
/// # Errors
///
/// Returns a [`PlanError`] if no width can be launched. Under [`ClusterPolicy::DEFAULT`], that never happens
/// for up to 2^31 − 1 segments on a device with clusters.
pub fn plan_cluster_radix(
    policy: &ClusterPolicy,
    problem: &Problem,
    limits: &DeviceLimits,
    max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<RadixPlan, PlanError> {
    search_plan(policy, problem, limits, None, max_active_clusters)
}

/// Searches all widths and both sizes of shared memory, or only those of `only_variant` if it is given.
fn search_plan(
    policy: &ClusterPolicy,
    problem: &Problem,
    limits: &DeviceLimits,
    only_variant: Option<Variant>,
    mut max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<RadixPlan, PlanError> {
    if policy.sizing == ClusterSizing::Portable {
        let search = RadixPlanSearch::new(policy, problem, ClusterShape::PORTABLE.dynamic_smem_bytes)?;
        return search.portable_plan();
    }
    let search = RadixPlanSearch::new(policy, problem, limits.smem_per_block_optin_bytes)?;
    match search.single_block_plan(limits, &mut max_active_clusters) {
        Some(single_block) => Ok(single_block),
        None => search.fastest_plan(limits, only_variant, &mut max_active_clusters),
    }
}

/// Returns the size and alignment of a chunk, and the size of the fixed region that precedes the stages in a
/// block's shared memory.
const fn chunk_geometry(policy: &ClusterPolicy, problem: &Problem) -> TileGeometry {
    let extra_scratch_bytes = 0;
    TileGeometry::of(policy, problem.key_width, extra_scratch_bytes)
}

/// Returns false if a quick check shows that the search would skip `width`. The search never uses more blocks
/// than the longest segment has chunks, rounded up to a power of two.
pub(super) fn may_have_width(width: u32, policy: &ClusterPolicy, problem: &Problem) -> bool {
    // Two chunks are added because the division rounds down, and a segment may start inside a chunk.
    let max_chunks = u64::from(problem.max_len()) * u64::from(problem.key_width.bytes())
        / u64::from(policy.chunk_bytes)
        + 2;
    policy.sizing == ClusterSizing::Portable || u64::from(width) <= max_chunks.next_power_of_two()
}

/// Returns the kernel that runs under [`ClusterSizing::Portable`].
pub const fn portable_radix_kernel(key_width: KeyWidth) -> KernelName {
    kernel_for!(key_width, "radix_resident", "_portable")
}

pub(super) fn launch(variant: Variant, planner: &Planner, problem: &Problem) -> Option<SelectionLaunch> {
    if !planner.capability.cluster_capable() {
        return None;
    }
    let launch = planner.radix_launch(problem, Some(variant)).ok()?;
    // The single-block plan and the portable plan ignore the requested width, so the result may not match.
    let planned_width = launch.params.members;
    if planned_width != variant.width {
        return None;
    }
    Some(launch)
}

impl Planner {
    /// Returns the fastest launch of [`Family::ClusterRadix`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`plan_cluster_radix`], or [`PlanError::NothingLaunchable`] if the device is too
    /// small for a portable cluster.
    pub fn fastest_radix_launch(&self, problem: &Problem) -> Result<SelectionLaunch, PlanError> {
        self.radix_launch(problem, None)
    }

    fn radix_launch(
        &self,
        problem: &Problem,
        only_variant: Option<Variant>,
    ) -> Result<SelectionLaunch, PlanError> {
        let Self { policy, limits, .. } = self;
        let plan = search_plan(policy, problem, limits, only_variant, |shape| {
            limits.concurrent_radix_clusters(shape)
        })?;
        let width = plan.shape.cluster_width;
        let is_portable = policy.sizing == ClusterSizing::Portable;
        // A MIG slice may be too small for the portable width.
        if limits.concurrent_radix_clusters(plan.shape) == 0 {
            return Err(PlanError::NothingLaunchable);
        }
        let kernel = match plan {
            _ if is_portable => portable_radix_kernel(problem.key_width),
            RadixPlan { uses_large_k_kernel: true, .. } => kernel_for!(problem.key_width, "radix_large_k"),
            RadixPlan { is_streaming: true, .. } => kernel_for!(problem.key_width, "radix_ring"),
            _ => kernel_for!(problem.key_width, "radix_resident"),
        };
        let shape = LaunchShape {
            // The search has checked that this product fits in 32 bits.
            blocks: problem.num_segments as u32 * width,
            threads: policy.threads_per_block,
            shared_bytes: plan.shape.dynamic_smem_bytes,
            // The portable kernel is compiled for its cluster width, so the launch does not request one.
            cluster_width: if is_portable { 1 } else { width },
        };
        let params = LaunchParams {
            members: width,
            list_capacity: problem.max_sorted_items(),
            stages: plan.stages,
            single_block_max_seg_size: policy.single_block_max_seg_size,
            min_chunks_per_block: policy.min_chunks_per_block,
            ..LaunchParams::NONE
        };
        let key_capacity = u64::from(plan.stages) * chunk_geometry(policy, problem).chunk_keys();
        let launch = SelectionLaunch::new(Family::ClusterRadix, kernel, shape, params, key_capacity as u32);
        Ok(SelectionLaunch { radix_plan: Some(plan), ..launch })
    }
}
