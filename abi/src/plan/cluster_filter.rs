//! Plans a launch of the cluster kernel that reads the keys once, and keeps those within a bound from a sample.

use super::{ClusterLimits, Demand};
use crate::policy::{ClusterFilter, ClusterPolicy, ClusterRows, FilterCosts};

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

/// Plans the launch that takes the least time by estimate. None if the policy does not allow it, if a block cannot sort so many items, or if the
/// shared memory is too small.
#[must_use]
pub fn plan_cluster_filter(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &ClusterLimits,
) -> Option<ClusterFilterPlan> {
    let (k, len) = (demand.max_k.min(demand.max_segment_size), demand.len());
    if demand.sorts && k > ClusterFilter::SORTS_UP_TO.into() {
        return None;
    }
    let widest = policy.read_once_width(k)?.min(limits.max_cluster_width);
    let plan = |width| {
        let row_len = ClusterFilter::row_len(demand.key_width, k as u32, len, width);
        let filter = ClusterFilter::of(demand.key_width);
        let dynamic_smem_bytes = ClusterRows::of_filter(filter, width, row_len, k as u32).bytes;
        let time = time(width, demand, limits);
        ClusterFilterPlan { width, row_len, dynamic_smem_bytes, time }
    };
    let plans =
        [1, 2, 4, 8].into_iter().filter(|&width| width <= widest && policy.tries_width(width)).map(plan);
    let fitting = plans.filter(|plan| plan.dynamic_smem_bytes <= limits.smem_per_block_optin_bytes);
    fitting.min_by_key(|plan| plan.time)
}

/// What a launch takes by estimate, in nanoseconds.
fn time(width: u32, demand: &Demand, limits: &ClusterLimits) -> u64 {
    let FilterCosts { fixed, doubling, kilo_item, mebibyte } = limits.costs.filter;
    let multiprocessors = u64::from(limits.multiprocessors).max(1);
    // The time of the busiest multiprocessor, if `count` pieces of work, each of which takes `time / divisor`, are spread over all of them.
    let busiest = |time: u64, divisor: u64, count: u64| {
        let all = u128::from(time) * u128::from(count.max(multiprocessors));
        u64::try_from(all / u128::from(divisor * multiprocessors)).unwrap_or(u64::MAX)
    };
    let (segments, bytes) =
        (demand.num_segments, u64::from(demand.len()) * u64::from(demand.key_width.bytes()));
    let blocks = segments.saturating_mul(width.into());
    let mebibyte = if blocks > multiprocessors { mebibyte.sharing } else { mebibyte.alone };
    let reading = busiest(mebibyte.saturating_mul(bytes), u64::from(width) << 20, blocks);
    let selecting = busiest(kilo_item * demand.max_k.min(demand.len().into()), 1024, segments);
    let fixed = fixed + doubling * u64::from(width.ilog2());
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
    }

    #[test]
    fn k_is_limited_by_the_policy_and_by_the_sort() {
        let is_planned = |k, sorts| {
            plan_cluster_filter(&ClusterPolicy::DEFAULT, &demand(64, 1 << 17, k, sorts), &ClusterLimits::H200)
                .is_some()
        };
        assert_eq!([4096, 4097].map(|k| is_planned(k, false)), [true, false]);
        assert_eq!([2048, 2049].map(|k| is_planned(k, true)), [true, false]);
    }
}
