//! A cluster for each segment, whose blocks read the keys once, and keep those within a bound from a sample.

use super::{Demand, DeviceLimits, Family, FilterCosts, Launch, LaunchShape, Planner};
use crate::params::LaunchParams;
use crate::policy::{ClusterFilter, ClusterLists};

/// The width that takes the least time by estimate. None if a block cannot sort so many items, or if its shared memory is too small.
pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (Planner { policy, limits, .. }, k, len) =
        (planner, demand.items(), demand.usual_len().max(demand.items()));
    let widest = planner.gathering_width(demand).filter(|_| demand.sorted() <= ClusterFilter::SORTS_UP_TO)?;
    let launch = |width: u32| {
        let candidates = ClusterFilter::row_len(demand.key_width, k, len, width);
        let ClusterLists { headers: selecting_bytes, bytes: shared_bytes, .. } =
            ClusterLists::of_filter(ClusterFilter::of(demand.key_width), width, candidates, k);
        let blocks = i32::try_from(demand.num_segments.checked_mul(width.into())?).ok()? as u32;
        let shape =
            LaunchShape { blocks, threads: ClusterFilter::THREADS, shared_bytes, cluster_width: width };
        let params =
            LaunchParams { members: width, candidates, listed: k, selecting_bytes, ..LaunchParams::NONE };
        let launch = Launch::of(
            Family::SampledCluster,
            kernel_of!(demand, "sampled_cluster"),
            shape,
            params,
            len.div_ceil(width),
        );
        (shared_bytes <= limits.smem_per_block_optin_bytes)
            .then_some(Launch { time: Some(time(width, demand, limits)), ..launch })
    };
    let widths = [1, 2, 4, 8].into_iter().filter(|&width| width <= widest && policy.tries_width(width));
    widths.filter_map(launch).min_by_key(|launch| launch.time)
}

/// What a launch takes by estimate, in nanoseconds.
fn time(width: u32, demand: &Demand, limits: &DeviceLimits) -> u64 {
    let FilterCosts { fixed, doubling, kilo_item, mebibyte } = limits.costs.filter;
    let multiprocessors = u64::from(limits.multiprocessors).max(1);
    // The time of the busiest multiprocessor, if `count` pieces of work, each of which takes `time / divisor`, are spread over all of them.
    let busiest = |time: u64, divisor: u64, count: u64| {
        let all = u128::from(time) * u128::from(count.max(multiprocessors));
        u64::try_from(all / u128::from(divisor * multiprocessors)).unwrap_or(u64::MAX)
    };
    let (segments, bytes) =
        (demand.num_segments, u64::from(demand.usual_len()) * u64::from(demand.key_width.bytes()));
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
    use crate::plan::sampled_grid::tests::demand;

    #[test]
    fn widths_fill_the_device() {
        let width = |num_segments, max_segment_size, k| {
            let demand = demand(num_segments, max_segment_size, k, true);
            launch(&Planner::H200, &demand).map(|launch| launch.shape.cluster_width)
        };
        assert_eq!(width(64, 1 << 17, 64), Some(2));
        assert_eq!(width(256, 1 << 17, 2048), Some(1));
        assert_eq!(width(8, 1 << 20, 100), Some(8));
    }

    #[test]
    fn k_is_limited_by_the_policy_and_by_the_sort() {
        let is_planned = |k, sorts| launch(&Planner::H200, &demand(64, 1 << 17, k, sorts)).is_some();
        assert_eq!([4096, 4097].map(|k| is_planned(k, false)), [true, false]);
        assert_eq!([2048, 2049].map(|k| is_planned(k, true)), [true, false]);
    }
}
