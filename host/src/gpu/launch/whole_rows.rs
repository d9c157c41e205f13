//! Launches the kernels that process whole rows of logits, for sampling, filtering or a log-softmax.
//!
//! A short row gets a *team*: some of the threads of one block, which hold the row in their registers. A long
//! row gets a whole block or a cluster. The `plan_…` methods of [`Gpu`] make that choice, and return it as a
//! [`WholeRowLaunch`].
#![allow(unsafe_code, reason = "launches kernels")]

use crate::error::Error;
use crate::gpu::{Gpu, KernelLaunch};
use crate::plan::{Backend, GpuPlan};
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::params::{
    CutoffSearchLayout, LogSoftmaxParams, SamplingParams, TeamLayout, TeamParams,
};
use cluster_topk_abi::plan::{
    CLUSTER_WIDTHS, DeviceLimits, KernelName, LaunchShape, Planner, with_width_penalty,
};
use cluster_topk_abi::policy::ClusterSizing;

/// The time of a block's work that does not depend on the row length, in units of the time to process one
/// logit.
const FIXED_COST: u64 = 16_000;
/// The additional cost of the exchanges between the blocks of a cluster, in the units of [`FIXED_COST`].
const CLUSTER_COST: u64 = 8_000;
/// The minimum number of logits for each block of a cluster. With fewer, most of a block's warps would be
/// idle.
const MIN_LOGITS_PER_BLOCK: u64 = 4096;

/// The number of threads that keep an SM busy. Teams get extra threads only until every SM has this many,
/// because each thread repeats the work that does not depend on the row length.
const THREADS_TO_FILL_SM: u64 = 256;

/// The three kernels that implement one operation on whole rows, with a team, a block or a cluster per row.
#[derive(Clone, Copy)]
pub(crate) struct WholeRowKernels {
    pub(crate) team_kernel: KernelName,
    pub(crate) block_kernel: KernelName,
    pub(crate) cluster_kernel: KernelName,
}

/// The sampling filters whose *cutoffs* a team may have to find by bisection. A cutoff identifies the last
/// token that passes a filter.
///
/// Each filter makes teams slower, whereas a block takes nearly the same time for any short row. The filters
/// therefore affect which kernel is chosen.
#[derive(Clone, Copy, Default)]
pub(crate) struct BisectedFilters {
    pub(crate) has_top_k: bool,
    pub(crate) has_top_p: bool,
    /// True for 16-bit logits. Several logits then usually equal the value at which a bisection ends, and the
    /// team has to count them.
    pub(crate) has_many_ties: bool,
}

impl BisectedFilters {
    /// Returns the maximum row length for which teams are faster than blocks, as measured on an H200.
    const fn max_team_row_len(self, rows: u64, sm_count: u64) -> u64 {
        let has_sm_per_row = rows <= sm_count;
        match self {
            Self { has_top_p: true, .. } if has_sm_per_row => 384,
            Self { has_top_k: true, .. } if has_sm_per_row => 1536,
            _ if has_sm_per_row => 4096,
            Self { has_top_p: true, has_many_ties, .. } if has_many_ties || rows <= 16 * sm_count => 4096,
            _ => TeamLayout::MAX_ROW_LENGTH as u64,
        }
    }
}

/// The kernel and the launch shape that were chosen for an operation on whole rows.
#[derive(Clone, Copy)]
pub(crate) struct WholeRowLaunch {
    pub(crate) kernel: KernelName,
    shape: LaunchShape,
    /// The layout of the teams, or `None` if the rows are too long for teams.
    team_layout: Option<TeamLayout>,
    /// The kernel for long rows if `kernel` is the team kernel, and the team kernel otherwise.
    alternate_kernel: KernelName,
    row_len: u64,
}

impl Gpu {
    /// Plans a kernel that searches each row for its top-k and top-p cutoffs.
    ///
    /// `dimensions` is `[rows, length]`.
    pub(crate) fn plan_cutoff_search(
        &self,
        kernels: WholeRowKernels,
        dimensions: [usize; 2],
        filters: BisectedFilters,
    ) -> WholeRowLaunch {
        self.plan_whole_rows(kernels, dimensions, filters, CutoffSearchLayout::BYTES)
    }

    /// Plans a kernel that sums over each row but searches for no cutoff, such as the log-softmax.
    /// `dimensions` is `[rows, length]`.
    pub(crate) fn plan_row_sums(&self, kernels: WholeRowKernels, dimensions: [usize; 2]) -> WholeRowLaunch {
        self.plan_whole_rows(kernels, dimensions, BisectedFilters::default(), LogSoftmaxParams::SHARED_BYTES)
    }

    /// Chooses among the three kernels. `shared_bytes` is the shared memory per block for long rows.
    ///
    /// A GPU with clusters uses the cluster kernel even with one block per row, so that a single kernel
    /// handles all long rows.
    fn plan_whole_rows(
        &self,
        WholeRowKernels { team_kernel, block_kernel, cluster_kernel }: WholeRowKernels,
        [rows, length]: [usize; 2],
        filters: BisectedFilters,
        shared_bytes: u32,
    ) -> WholeRowLaunch {
        let (rows, row_len) = (rows as u64, length as u64);
        let has_clusters = self.planner.capability.cluster_capable();
        let long_row_kernel = if has_clusters { cluster_kernel } else { block_kernel };
        let Some(teams) = choose_team_layout(&self.planner.limits, [rows, row_len], filters) else {
            let cluster_width =
                if has_clusters { fastest_cluster_width(&self.planner, rows, row_len) } else { 1 };
            let unclustered =
                LaunchShape::new(rows as u32 * cluster_width, SamplingParams::MAX_THREADS, shared_bytes);
            let shape = LaunchShape { cluster_width, ..unclustered };
            return WholeRowLaunch {
                kernel: long_row_kernel,
                shape,
                team_layout: None,
                alternate_kernel: team_kernel,
                row_len,
            };
        };
        let shape = LaunchShape::new(teams.blocks(), teams.block_threads(), TeamLayout::SHARED_BYTES);
        WholeRowLaunch {
            kernel: team_kernel,
            shape,
            team_layout: Some(teams),
            alternate_kernel: long_row_kernel,
            row_len,
        }
    }
}

impl WholeRowLaunch {
    /// Returns the plan of a job that consists only of this launch.
    pub(crate) fn describe(self, gpu: &Gpu) -> GpuPlan {
        let cluster_width = self.shape.cluster_width;
        let (backend, worker_and_reason) = match cluster_width {
            _ if self.team_layout.is_some() => {
                (Backend::Baseline, ["a team of threads per row", "it bisects a short row in its registers"])
            }
            1 => (Backend::Baseline, ["a block per row", "a block searches a row by histograms"]),
            _ => (Backend::Cluster, ["a cluster per row", "its blocks search a row by histograms"]),
        };
        let logits_per_block = self.row_len.div_ceil(cluster_width.into());
        GpuPlan {
            backend,
            cluster_width,
            ..gpu.describe_single_launch(self.kernel, self.shape, worker_and_reason, logits_per_block)
        }
    }

    /// Adds this launch to the plan of a job that runs it after its main kernel.
    pub(crate) fn add_to_plan(self, plan: &mut GpuPlan) {
        plan.further_kernels.push(self.kernel.entry);
        plan.widest_cluster = plan.widest_cluster.max(self.shape.cluster_width);
    }

    /// Loads the kernels for both short and long rows, so that calls of any shape can be captured afterwards.
    pub(crate) fn load_kernels(self, gpu: &Gpu) -> Result<(), Error> {
        gpu.prepare_kernel(self.kernel)?;
        gpu.prepare_kernel(self.alternate_kernel)
    }

    /// Loads the kernels for both short and long rows, and sets the attributes that this launch needs.
    pub(crate) fn prepare(self, gpu: &Gpu) -> Result<(), Error> {
        gpu.make_current()?;
        self.load_kernels(gpu)?;
        gpu.load_function(self.kernel)?.set_attributes_for(self.shape)
    }

    /// Enqueues the kernel. `base` is the parameter struct of the kernel for long rows. The team kernel gets
    /// it together with the team layout.
    ///
    /// # Safety
    ///
    /// The conditions of [`KernelLaunch::launch`] apply, except that this function supplies the shape. The
    /// current kernel of `launch` must be `self.kernel`, and the buffers in `base` must be long enough for
    /// the dimensions that were planned.
    pub(crate) unsafe fn launch<P: Copy>(self, launch: &KernelLaunch<'_>, base: P) -> Result<(), Error> {
        match self.team_layout {
            // SAFETY: the shape was computed from this layout, and the caller guarantees the other
            // conditions.
            Some(layout) => unsafe { launch.launch_with_shape(self.shape, &TeamParams { base, layout }) },
            // SAFETY: the shape was planned for this kernel, and the caller guarantees the other conditions.
            None => unsafe { launch.launch_with_shape(self.shape, &base) },
        }
    }
}

/// Returns the layout of the teams, or `None` if blocks are faster for rows of this length.
///
/// With many rows, a team is the smallest that can hold a row, which minimises the total number of
/// instructions. With few rows, teams are larger, until each thread has only [`TeamLayout::ITEMS_PER_CHUNK`]
/// logits.
fn choose_team_layout(
    limits: &DeviceLimits,
    [rows, length]: [u64; 2],
    filters: BisectedFilters,
) -> Option<TeamLayout> {
    let sm_count = u64::from(limits.sm_count);
    if length > filters.max_team_row_len(rows, sm_count) {
        return None;
    }
    // The team size with which all teams together keep every SM busy, rounded down to a power of two.
    let threads_to_fill_gpu = (sm_count * THREADS_TO_FILL_SM / rows.max(1)).max(1).isolate_highest_one();
    let max_useful_threads =
        length.div_ceil(TeamLayout::ITEMS_PER_CHUNK.into()).min(TeamLayout::MAX_THREADS.into());
    Some(TeamLayout::new(rows as u32, length as u32, max_useful_threads.min(threads_to_fill_gpu) as u32))
}

/// Returns the cluster width with the lowest estimated time, among the widths that the device and the cluster
/// caps allow. If the clusters cannot all run at once, they are assumed to run in consecutive *waves* that
/// each take the same time.
fn fastest_cluster_width(planner: &Planner, rows: u64, length: u64) -> u32 {
    let Planner { limits, policy, .. } = planner;
    let is_allowed = |&width: &u32| {
        (policy.sizing != ClusterSizing::Portable || width <= MAX_PORTABLE_CLUSTER_WIDTH)
            && u64::from(width) * MIN_LOGITS_PER_BLOCK <= length
            // A grid has at most 2^31 − 1 blocks.
            && u64::from(width) * rows <= i32::MAX as u64
    };
    // The width is the second field, so that the narrower cluster wins if two times are equal.
    let time = |&width: &u32| {
        let wave_time = length / u64::from(width) + FIXED_COST + if width > 1 { CLUSTER_COST } else { 0 };
        (
            with_width_penalty(rows.div_ceil(concurrent_clusters(limits, width).into()) * wave_time, width),
            width,
        )
    };
    (1..=planner.max_allowed_width()).filter(is_allowed).min_by_key(time).unwrap_or(1)
}

/// Returns a conservative estimate of the number of clusters of `width` blocks that can run at once.
///
/// The driver was queried only for widths that are powers of two. The SMs that fit one such cluster form a
/// *slot*, and the estimate packs clusters of `width` blocks into the slots, widest slots first. For example,
/// an H200 runs only 30 clusters of 4 blocks, but at least 37 clusters of 3.
fn concurrent_clusters(limits: &DeviceLimits, width: u32) -> u32 {
    let mut clusters = 0;
    let mut wider_slots = 0;
    for slot_width in CLUSTER_WIDTHS {
        let slots = limits.max_active_clusters[slot_width.ilog2() as usize].one_block_per_sm;
        // Each slot of twice this width contains two of these slots, which have been counted already.
        clusters += slots.saturating_sub(2 * wider_slots) * (slot_width / width);
        wider_slots = slots;
    }
    clusters.min(limits.sm_count / width).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_long_rows_get_wide_clusters() {
        let widths = [1, 8, 32, 128, 256].map(|rows| fastest_cluster_width(&Planner::H200, rows, 151_936));
        assert_eq!(widths, [8, 8, 3, 1, 1]);
        assert_eq!([0, 4097].map(|length| fastest_cluster_width(&Planner::H200, 1, length)), [1, 1]);
    }

    #[test]
    fn team_size_depends_on_row_length_and_row_count() {
        let threads = |rows, length| {
            choose_team_layout(&DeviceLimits::H200, [rows, length], BisectedFilters::default())
                .map(|teams| teams.threads_per_team)
        };
        let lengths = [0, 5, 32, 33, 1024, 2049, 8192, 8193];
        let for_many_rows = [Some(1), Some(1), Some(1), Some(2), Some(32), Some(96), Some(256), None];
        assert_eq!(lengths.map(|length| threads(1 << 20, length)), for_many_rows);
        let for_one_row = [Some(1), Some(2), Some(8), Some(16), Some(256), Some(256), None, None];
        assert_eq!(lengths.map(|length| threads(1, length)), for_one_row);
    }

    #[test]
    fn concurrent_clusters_are_estimated_for_any_width() {
        let clusters =
            [1, 2, 3, 4, 5, 6, 8, 9, 16].map(|width| concurrent_clusters(&DeviceLimits::H200, width));
        assert_eq!(clusters, [132, 66, 37, 30, 22, 15, 15, 7, 7]);
    }

    #[test]
    fn the_device_and_the_caps_limit_the_width() {
        let [mut narrow, mut capped, mut portable] = [Planner::H200; 3];
        narrow.limits.max_cluster_width = 5;
        capped.policy.max_cluster_width = Some(2);
        portable.policy.sizing = ClusterSizing::Portable;
        assert_eq!(
            [narrow, capped, portable].map(|planner| fastest_cluster_width(&planner, 1, 151_936)),
            [5, 2, 8]
        );
    }

    #[test]
    fn a_caller_can_allow_wide_clusters() {
        let mut planner = Planner::H200;
        planner.policy.max_cluster_width = Some(16);
        assert_eq!(fastest_cluster_width(&planner, 1, 151_936), 16);
    }
}
