//! The launch of the kernels that search whole rows of logits, for a draw, a filter or a log-softmax.
#![allow(unsafe_code, reason = "a launch is unsafe")]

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

/// The steps of a search that do not depend on the row's length take about as long as so many logits.
const FIXED_COST: u64 = 16_000;
/// What the exchanges within a cluster add to that.
const CLUSTER_COST: u64 = 8_000;
/// The fewest logits for a block of a cluster. With fewer, most of its warps have none.
const MIN_LOGITS_PER_BLOCK: u64 = 4096;

/// The threads that keep a multiprocessor busy. Each thread of a team repeats the work that does not depend
/// on the row's length, so teams grow no further than that.
const THREADS_TO_FILL_SM: u64 = 256;

/// The kernels that do one job on whole rows.
#[derive(Clone, Copy)]
pub(crate) struct WholeRowKernels {
    pub(crate) team_kernel: KernelName,
    pub(crate) block_kernel: KernelName,
    pub(crate) cluster_kernel: KernelName,
}

/// The filters for which a team may have to bisect its row. Each makes it slower, whereas the time of a block's
/// search hardly depends on the length of a short row.
#[derive(Clone, Copy, Default)]
pub(crate) struct BisectedFilters {
    pub(crate) has_top_k: bool,
    pub(crate) has_top_p: bool,
    /// Whether the logits have 16 bits. A bisection then mostly ends among equal ones, and has to count them.
    pub(crate) has_many_ties: bool,
}

impl BisectedFilters {
    /// The longest rows for which teams are faster than blocks, from timings of both on an H200.
    const fn max_team_row_len(self, rows: u64, multiprocessors: u64) -> u64 {
        let has_blocks_to_spare = rows <= multiprocessors;
        match self {
            Self { has_top_p: true, .. } if has_blocks_to_spare => 384,
            Self { has_top_k: true, .. } if has_blocks_to_spare => 1536,
            _ if has_blocks_to_spare => 4096,
            Self { has_top_p: true, has_many_ties, .. } if has_many_ties || rows <= 16 * multiprocessors => {
                4096
            }
            _ => TeamLayout::MAX_ROW_LENGTH as u64,
        }
    }
}

/// A kernel that searches rows, and its launch.
#[derive(Clone, Copy)]
pub(crate) struct WholeRowLaunch {
    pub(crate) kernel: KernelName,
    shape: LaunchShape,
    /// If the rows are short.
    team_layout: Option<TeamLayout>,
    /// The kernel for long rows if these are short, and the other way round.
    alternate_kernel: KernelName,
    row_len: u64,
}

impl Gpu {
    /// The search of `[rows, length]` logits.
    pub(crate) fn plan_cutoff_search(
        &self,
        kernels: WholeRowKernels,
        dimensions: [usize; 2],
        bisects: BisectedFilters,
    ) -> WholeRowLaunch {
        self.plan_whole_rows(kernels, dimensions, bisects, CutoffSearchLayout::BYTES)
    }

    /// The same for a job that only adds up each row.
    pub(crate) fn plan_row_sums(&self, kernels: WholeRowKernels, dimensions: [usize; 2]) -> WholeRowLaunch {
        self.plan_whole_rows(kernels, dimensions, BisectedFilters::default(), LogSoftmaxParams::SHARED_BYTES)
    }

    /// A GPU with clusters takes the kernel for these even with a block for each row, so that one kernel serves
    /// all long rows.
    fn plan_whole_rows(
        &self,
        WholeRowKernels { team_kernel, block_kernel, cluster_kernel }: WholeRowKernels,
        [rows, length]: [usize; 2],
        bisects: BisectedFilters,
        shared_bytes: u32,
    ) -> WholeRowLaunch {
        let (rows, row_len) = (rows as u64, length as u64);
        let has_clusters = self.planner.capability.cluster_capable();
        let for_long_rows = if has_clusters { cluster_kernel } else { block_kernel };
        let Some(teams) = choose_team_layout(&self.planner.limits, [rows, row_len], bisects) else {
            let cluster_width =
                if has_clusters { fastest_cluster_width(&self.planner, rows, row_len) } else { 1 };
            let of_blocks =
                LaunchShape::new(rows as u32 * cluster_width, SamplingParams::MAX_THREADS, shared_bytes);
            let shape = LaunchShape { cluster_width, ..of_blocks };
            return WholeRowLaunch {
                kernel: for_long_rows,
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
            alternate_kernel: for_long_rows,
            row_len,
        }
    }
}

impl WholeRowLaunch {
    /// The plan of a job that is this launch.
    pub(crate) fn describe(self, gpu: &Gpu) -> GpuPlan {
        let cluster_width = self.shape.cluster_width;
        let (backend, words) = match cluster_width {
            _ if self.team_layout.is_some() => {
                (Backend::Baseline, ["a team of threads per row", "it bisects a short row in its registers"])
            }
            1 => (Backend::Baseline, ["a block per row", "a block searches a row by histograms"]),
            _ => (Backend::Cluster, ["a cluster per row", "its blocks search a row by histograms"]),
        };
        let share = self.row_len.div_ceil(cluster_width.into());
        GpuPlan {
            backend,
            cluster_width,
            ..gpu.describe_single_launch(self.kernel, self.shape, words, share)
        }
    }

    /// Adds this launch to the plan of a job that runs it after its main kernel.
    pub(crate) fn add_to_plan(self, plan: &mut GpuPlan) {
        plan.further_kernels.push(self.kernel.entry);
        plan.widest_cluster = plan.widest_cluster.max(self.shape.cluster_width);
    }

    /// Loads the kernels for short and for long rows. So after any first call a graph can capture all shapes.
    pub(crate) fn load_kernels(self, gpu: &Gpu) -> Result<(), Error> {
        gpu.prepare_kernel(self.kernel)?;
        gpu.prepare_kernel(self.alternate_kernel)
    }

    /// Loads the kernels, and allows this one the shape.
    pub(crate) fn prepare(self, gpu: &Gpu) -> Result<(), Error> {
        gpu.make_current()?;
        self.load_kernels(gpu)?;
        gpu.load_function(self.kernel)?.set_attributes_for(self.shape)
    }

    /// Enqueues the kernel. `call` is the parameter of that for long rows.
    ///
    /// # Safety
    ///
    /// `launch` has begun, and has this kernel. `call` describes buffers that are long enough for these rows.
    pub(crate) unsafe fn launch<P: Copy>(self, launch: &KernelLaunch<'_>, base: P) -> Result<(), Error> {
        match self.team_layout {
            // SAFETY: the caller's promise, and the launch that the teams ask for.
            Some(layout) => unsafe { launch.launch_with_shape(self.shape, &TeamParams { base, layout }) },
            // SAFETY: the caller's promise, and the launch that the kernel for long rows asks for.
            None => unsafe { launch.launch_with_shape(self.shape, &base) },
        }
    }
}

/// The teams for rows that are short. Many rows get the fewest threads that hold one, which takes the fewest
/// instructions. Few rows get more, down to a chunk for each thread.
fn choose_team_layout(
    limits: &DeviceLimits,
    [rows, length]: [u64; 2],
    bisects: BisectedFilters,
) -> Option<TeamLayout> {
    let multiprocessors = u64::from(limits.sm_count);
    if length > bisects.max_team_row_len(rows, multiprocessors) {
        return None;
    }
    let busy = (multiprocessors * THREADS_TO_FILL_SM / rows.max(1)).max(1).isolate_highest_one();
    let most = length.div_ceil(TeamLayout::ITEMS_PER_CHUNK.into()).min(TeamLayout::MAX_THREADS.into());
    Some(TeamLayout::new(rows as u32, length as u32, most.min(busy) as u32))
}

/// Of the widths that the device and the engine's caps allow, the one that takes the least time. Clusters
/// that do not run at once follow each other in waves.
fn fastest_cluster_width(planner: &Planner, rows: u64, length: u64) -> u32 {
    let Planner { limits, policy, .. } = planner;
    let is_allowed = |&width: &u32| {
        (policy.sizing != ClusterSizing::Portable || width <= MAX_PORTABLE_CLUSTER_WIDTH)
            && u64::from(width) * MIN_LOGITS_PER_BLOCK <= length
            && u64::from(width) * rows <= i32::MAX as u64
    };
    let time = |&width: &u32| {
        let of_wave = length / u64::from(width) + FIXED_COST + if width > 1 { CLUSTER_COST } else { 0 };
        (with_width_penalty(rows.div_ceil(concurrent_clusters(limits, width).into()) * of_wave, width), width)
    };
    (1..=planner.max_allowed_width()).filter(is_allowed).min_by_key(time).unwrap_or(1)
}

/// How many clusters run at once, or fewer. The driver has answered for powers of two, and any other width
/// fits the room that a wider cluster has: an H200 runs only 30 clusters of 4 blocks, but at least 37 of 3.
fn concurrent_clusters(limits: &DeviceLimits, width: u32) -> u32 {
    let mut clusters = 0;
    let mut wider = 0;
    for room in CLUSTER_WIDTHS {
        let alone = limits.max_active_clusters[room.ilog2() as usize].one_block_per_sm;
        clusters += alone.saturating_sub(2 * wider) * (room / width);
        wider = alone;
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
    fn the_threads_of_a_short_row_follow_its_length_and_the_rows() {
        let threads = |rows, length| {
            choose_team_layout(&DeviceLimits::H200, [rows, length], BisectedFilters::default())
                .map(|teams| teams.threads_per_team)
        };
        let lengths = [0, 5, 32, 33, 1024, 2049, 8192, 8193];
        let of_many = [Some(1), Some(1), Some(1), Some(2), Some(32), Some(96), Some(256), None];
        assert_eq!(lengths.map(|length| threads(1 << 20, length)), of_many);
        let of_one = [Some(1), Some(2), Some(8), Some(16), Some(256), Some(256), None, None];
        assert_eq!(lengths.map(|length| threads(1, length)), of_one);
    }

    #[test]
    fn other_widths_fit_the_room_of_wider_clusters() {
        let at_once =
            [1, 2, 3, 4, 5, 6, 8, 9, 16].map(|width| concurrent_clusters(&DeviceLimits::H200, width));
        assert_eq!(at_once, [132, 66, 37, 30, 22, 15, 15, 7, 7]);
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
