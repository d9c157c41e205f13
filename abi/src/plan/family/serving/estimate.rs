//! The time of a launch.

use super::blocks_at_once;
use crate::params::UsualRows;
use crate::plan::{Demand, DeviceLimits, LaunchShape};

/// What a thread loads at once.
const BATCH_BYTES: u64 = 64;

/// The way of a full row through the kernel.
#[derive(Clone, Copy)]
pub(super) enum Path {
    Usual,
    Holds,
    /// With the keys that the filter leaves, and those of its sample.
    Filters {
        kept: u32,
        sampled: u32,
    },
}

/// What a launch takes by estimate if all rows are full, in nanoseconds.
pub(super) fn time(shape: LaunchShape, path: Path, demand: &Demand, limits: &DeviceLimits) -> u64 {
    let costs = &limits.costs.serving;
    let [threads, width, len] = [shape.threads, shape.cluster_width, demand.usual_len()].map(u64::from);
    let (searches, of_block) = match path {
        // The first blocks of a cluster hold all that they can.
        Path::Usual => (
            1,
            threads * costs.usual_kilo_thread
                + len.min(threads * u64::from(UsualRows::KEYS_OF_THREAD)) * costs.kilo_key,
        ),
        Path::Holds => (1, threads * costs.kilo_thread + len * costs.kilo_slot / width),
        Path::Filters { kept, sampled } => {
            let of_keys = len * costs.kilo_key + 3 * u64::from(kept + sampled) * costs.kilo_slot;
            (2, 2 * threads * costs.kilo_thread + of_keys / width)
        }
    };
    let of_block = (of_block + u64::from(demand.items()) * costs.kilo_item / width) / 1024;
    // Clusters run in whole waves.
    let (rows, resident) = (demand.num_segments.max(1), blocks_at_once(shape, limits));
    let at_once = u64::from(limits.clusters_of(shape.cluster_width, resident));
    let (waves, of_busiest) = (rows.div_ceil(at_once), (rows * u64::from(resident)).div_ceil(at_once));
    let waiting = waves
        * searches
        * (costs.search + costs.exchange * u64::from(width.ilog2() + 2) * u64::from(width > 1));
    let bytes = len * u64::from(demand.key_width.bytes());
    let of_device = (rows.saturating_mul((bytes * costs.mebibyte) >> 10) >> 10)
        .saturating_mul(DeviceLimits::H200.multiprocessors.into())
        / u64::from(limits.multiprocessors);
    let reading = of_device.max(waves.saturating_mul(costs.batch * bytes / (BATCH_BYTES * threads * width)));
    let computing = of_busiest.saturating_mul(of_block);
    // Blocks that share a multiprocessor wait while the others work.
    let apart = computing.min(reading) / (2 * of_busiest.min(resident.into()));
    (costs.launch + waiting).saturating_add(computing.max(reading)).saturating_add(apart)
}
