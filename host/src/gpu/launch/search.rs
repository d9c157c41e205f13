//! The launch of the kernels that search whole rows of logits, for a draw or a filter.

use crate::error::Error;
use crate::gpu::Gpu;
use crate::plan::{Backend, GpuPlan};
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::params::{DrawParams, SearchMemory};
use cluster_topk_abi::plan::{CLUSTER_WIDTHS, DeviceLimits, KernelName, LaunchShape, Planner};
use cluster_topk_abi::policy::ClusterSizing;

/// The steps of a search that do not depend on the row's length take about as long as so many logits.
const FIXED_COST: u64 = 16_000;
/// What the exchanges within a cluster add to that.
const CLUSTER_COST: u64 = 8_000;
/// The fewest logits for a block of a cluster. With fewer, most of its warps have none.
const FEWEST_LOGITS: u64 = 4096;

/// A kernel that searches rows, and its launch.
#[derive(Clone, Copy)]
pub(crate) struct Search {
    pub(crate) kernel: KernelName,
    pub(crate) shape: LaunchShape,
    length: u64,
}

impl Gpu {
    /// The search of `rows` of `length` logits. A GPU with clusters takes the kernel for these even with a
    /// block for each row, so that one kernel serves all shapes, and any first call loads it.
    pub(crate) fn search(
        &self,
        [for_blocks, for_clusters]: [KernelName; 2],
        [rows, length]: [usize; 2],
    ) -> Search {
        let length = length as u64;
        let (kernel, cluster_width) = match self.planner.capability.cluster_capable() {
            true => (for_clusters, fastest_width(&self.planner, rows as u64, length)),
            false => (for_blocks, 1),
        };
        let of_blocks =
            LaunchShape::of(rows as u32 * cluster_width, DrawParams::THREADS, SearchMemory::BYTES);
        Search { kernel, shape: LaunchShape { cluster_width, ..of_blocks }, length }
    }
}

impl Search {
    /// The plan of a job that is this launch.
    pub(crate) fn describe(self, gpu: &Gpu) -> GpuPlan {
        let cluster_width = self.shape.cluster_width;
        let (backend, words) = match cluster_width {
            1 => (Backend::Baseline, ["a block per row", "a block searches a row by histograms"]),
            _ => (Backend::Cluster, ["a cluster per row", "its blocks search a row by histograms"]),
        };
        let share = self.length.div_ceil(cluster_width.into());
        GpuPlan { backend, cluster_width, ..gpu.describe_alone(self.kernel, self.shape, words, share) }
    }

    /// Loads the kernel, and allows it the shape.
    pub(crate) fn prepare(self, gpu: &Gpu) -> Result<(), Error> {
        gpu.make_current()?;
        gpu.function(self.kernel)?.allow(self.shape)
    }
}

/// Of the widths that the device and the engine's caps allow, the one that takes the least time. Clusters
/// that do not run at once follow each other in waves.
fn fastest_width(Planner { limits, policy, .. }: &Planner, rows: u64, length: u64) -> u32 {
    let is_allowed = |&width: &u32| {
        policy.max_cluster_width.is_none_or(|cap| width <= cap)
            && (policy.sizing != ClusterSizing::Portable || width <= MAX_PORTABLE_CLUSTER_WIDTH)
            && u64::from(width) * FEWEST_LOGITS <= length
            && u64::from(width) * rows <= i32::MAX as u64
    };
    let time = |&width: &u32| {
        let of_wave = length / u64::from(width) + FIXED_COST + if width > 1 { CLUSTER_COST } else { 0 };
        (rows.div_ceil(clusters_at_once(limits, width).into()) * of_wave, width)
    };
    (1..=limits.max_cluster_width).filter(is_allowed).min_by_key(time).unwrap_or(1)
}

/// How many clusters run at once, or fewer. The driver has answered for powers of two, and any other width
/// fits the room that a wider cluster has: an H200 runs only 30 clusters of 4 blocks, but at least 37 of 3.
fn clusters_at_once(limits: &DeviceLimits, width: u32) -> u32 {
    let mut clusters = 0;
    let mut wider = 0;
    for room in CLUSTER_WIDTHS {
        let [alone, _] = limits.clusters[room.ilog2() as usize];
        clusters += alone.saturating_sub(2 * wider) * (room / width);
        wider = alone;
    }
    clusters.min(limits.multiprocessors / width).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_long_rows_get_wide_clusters() {
        let widths = [1, 8, 32, 128, 256].map(|rows| fastest_width(&Planner::H200, rows, 151_936));
        assert_eq!(widths, [16, 8, 3, 1, 1]);
        assert_eq!([0, 4097].map(|length| fastest_width(&Planner::H200, 1, length)), [1, 1]);
    }

    #[test]
    fn other_widths_fit_the_room_of_wider_clusters() {
        let at_once = [1, 2, 3, 4, 5, 6, 8, 9, 16].map(|width| clusters_at_once(&DeviceLimits::H200, width));
        assert_eq!(at_once, [132, 66, 37, 30, 22, 15, 15, 7, 7]);
    }

    #[test]
    fn the_device_and_the_caps_limit_the_width() {
        let [mut narrow, mut capped, mut portable] = [Planner::H200; 3];
        narrow.limits.max_cluster_width = 5;
        capped.policy.max_cluster_width = Some(2);
        portable.policy.sizing = ClusterSizing::Portable;
        assert_eq!([narrow, capped, portable].map(|planner| fastest_width(&planner, 1, 151_936)), [5, 2, 8]);
    }
}
