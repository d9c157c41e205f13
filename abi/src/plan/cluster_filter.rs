//! Plans a launch of the cluster kernel that reads the keys once, and keeps those within a bound from a sample.

use super::{ClusterLimits, Demand};
use crate::policy::{ClusterFilter, ClusterPolicy, ClusterRows};

/// A launch of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterFilterPlan {
    /// Blocks of a cluster.
    pub width: u32,
    /// Candidates that a block has room for.
    pub row_len: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub dynamic_smem_bytes: u32,
    /// How long it takes by estimate, in nanoseconds.
    pub time: u64,
}

// Fitted to 16 launches on an H200, which took 0.95 to 1.25 times as long as estimated (`device/MEASUREMENTS.md`).

/// What a launch takes besides reading keys, in nanoseconds.
const FIXED: u64 = 8300;
/// What each doubling of a cluster's width adds, in nanoseconds.
const DOUBLING: u64 = 500;
/// What each 1,024 selected items of a segment add, in nanoseconds.
const KILO_ITEM: u64 = 4000;
/// Bytes that a block reads in a microsecond if it has its multiprocessor to itself, and bytes that two blocks read together.
const RATES: [u64; 2] = [28_000, 32_000];

/// Plans the launch that takes the least time by estimate. None if the policy does not allow it, or if the shared memory is too small.
#[must_use]
pub fn plan_cluster_filter(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &ClusterLimits,
) -> Option<ClusterFilterPlan> {
    let (k, len) = (demand.max_k.min(demand.max_segment_size), demand.len());
    let widest = policy.read_once_width(k)?;
    let plan = |width| {
        let row_len = ClusterFilter::row_len(demand.key_width, k as u32, len, width);
        let filter = ClusterFilter::of(demand.key_width);
        let dynamic_smem_bytes = ClusterRows::of_filter(filter, width, row_len, k as u32).bytes;
        let time = time(width, demand, limits);
        ClusterFilterPlan { width, row_len, dynamic_smem_bytes, time }
    };
    let plans = [1, 2, 4, 8].into_iter().filter(|&width| width <= widest).map(plan);
    let fitting = plans.filter(|plan| plan.dynamic_smem_bytes <= limits.smem_per_block_optin_bytes);
    fitting.min_by_key(|plan| plan.time)
}

/// What a launch takes by estimate, in nanoseconds.
fn time(width: u32, demand: &Demand, limits: &ClusterLimits) -> u64 {
    let multiprocessors = u64::from(limits.multiprocessors).max(1);
    // The time of the busiest multiprocessor, if `count` pieces of work, each of which takes `time / divisor`, are spread over all of them.
    let busiest = |time: u64, divisor: u64, count: u64| {
        let all = u128::from(time) * u128::from(count.max(multiprocessors));
        u64::try_from(all / u128::from(divisor * multiprocessors)).unwrap_or(u64::MAX)
    };
    let (segments, bytes) =
        (demand.num_segments, u64::from(demand.len()) * u64::from(demand.key_width.bytes()));
    let blocks = segments.saturating_mul(width.into());
    let rate = RATES[usize::from(blocks > multiprocessors)];
    let reading = busiest(1000 * bytes, rate * u64::from(width), blocks);
    let selecting = busiest(KILO_ITEM * demand.max_k.min(demand.len().into()), 1024, segments);
    let fixed = FIXED + DOUBLING * u64::from(width.ilog2());
    let time = fixed.saturating_add(reading).saturating_add(selecting);
    // A cluster lies within one part of the device. Wide ones that fill it are not evenly distributed over the multiprocessors.
    if width > 2 && segments.saturating_mul(width.into()) * 10 > multiprocessors * 9 {
        time / 5 * 6
    } else {
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_order::KeyWidth;
    use crate::plan::grid::tests::demand;

    #[test]
    fn widths_fill_the_device() {
        let width = |num_segments, max_segment_size, k| {
            let demand = demand(num_segments, max_segment_size, k, true);
            plan_cluster_filter(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200).map(|plan| plan.width)
        };
        assert_eq!(width(64, 1 << 17, 64), Some(2));
        assert_eq!(width(256, 1 << 17, 2048), Some(1));
        assert_eq!(width(8, 1 << 20, 100), Some(8));
        assert_eq!(width(64, 1 << 17, 4097), None);
    }

    /// Launches on an H200 of as many blocks for each segment, and how long they took.
    #[test]
    fn measured_times_are_estimated_within_a_third() {
        for (key_width, num_segments, max_segment_size, max_k, width, measured) in [
            (KeyWidth::W32, 64, 1 << 17, 64, 2, 17_800),
            (KeyWidth::W32, 64, 1 << 17, 2048, 2, 24_200),
            (KeyWidth::W32, 64, 1 << 17, 4096, 2, 31_700),
            (KeyWidth::W32, 140, 1 << 17, 64, 1, 28_700),
            (KeyWidth::W32, 256, 1 << 17, 64, 1, 40_800),
            (KeyWidth::W32, 512, 1 << 17, 2048, 1, 111_000),
            (KeyWidth::W16, 512, 1 << 17, 2048, 1, 73_200),
            (KeyWidth::W16, 64, 1 << 17, 64, 2, 13_600),
            (KeyWidth::W32, 128, 1 << 20, 1024, 2, 162_000),
            (KeyWidth::W32, 256, 1 << 20, 100, 1, 261_000),
        ] {
            let demand = Demand { key_width, ..demand(num_segments, max_segment_size, max_k, false) };
            let plan = plan_cluster_filter(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200).unwrap();
            assert_eq!(plan.width, width, "{demand:?}");
            assert!((3 * plan.time).abs_diff(3 * measured) < measured, "{demand:?}: {}", plan.time);
        }
    }
}
