//! The time of a launch.

use super::blocks_at_once;
use crate::params::UsualRows;
use crate::plan::{Demand, DeviceLimits, LaunchShape, ServingCosts};

/// The instructions of a thread in a cluster beside those of one in a block.
const IN_CLUSTER: [u64; 2] = [4, 3];
/// Fewer threads cannot keep a multiprocessor busy.
const BUSY_THREADS: u64 = 256;
/// What the memory sends for a sampled key, and what a thread loads at once.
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
    let ServingCosts {
        launch,
        search,
        exchange,
        batch,
        kilo_thread,
        usual_kilo_thread,
        kilo_slot,
        kilo_key,
        kilo_item,
        mebibyte,
    } = limits.costs.serving;
    let [threads, width, len] = [shape.threads, shape.cluster_width, demand.usual_len()].map(u64::from);
    let (searches, kilo_thread, of_keys, sampled) = match path {
        Path::Usual => (1, usual_kilo_thread, len * kilo_key, 0),
        Path::Holds => (1, kilo_thread, len * kilo_slot, 0),
        Path::Filters { kept, sampled } => {
            (2, kilo_thread, len * kilo_key + 3 * u64::from(kept + sampled) * kilo_slot, sampled.into())
        }
    };
    let of_row = of_keys + u64::from(demand.items()) * kilo_item;
    let kilo_thread = if width > 1 { kilo_thread * IN_CLUSTER[0] / IN_CLUSTER[1] } else { kilo_thread };
    let of_block = (searches * threads * kilo_thread + of_row / width) / 1024;
    let blocks = u64::from(shape.blocks.div_ceil(limits.usable_by(shape.cluster_width))).max(1);
    let at_once = blocks.min(blocks_at_once(shape, limits).into());
    let busy = if let Path::Usual = path {
        (len / width).div_ceil(UsualRows::KEYS_OF_THREAD.into()).max(BUSY_THREADS)
    } else {
        threads
    };
    let computing = blocks.saturating_mul(of_block + of_block * BUSY_THREADS / (at_once * busy));
    let (bytes, waves) =
        (len * u64::from(demand.key_width.bytes()) + BATCH_BYTES * sampled, blocks.div_ceil(at_once));
    let of_device = (demand.num_segments.saturating_mul((bytes * mebibyte) >> 10) >> 10)
        .saturating_mul(DeviceLimits::H200.multiprocessors.into())
        / u64::from(limits.multiprocessors);
    let reading = of_device.max(waves.saturating_mul(batch * bytes / (BATCH_BYTES * threads * width)));
    let waiting = searches * (search + exchange * u64::from(width.ilog2() + 2) * u64::from(width > 1));
    // Blocks that share a multiprocessor wait while the others work, and so do the warps of a filter.
    let apart = computing.min(reading) / (2 * at_once + searches - 2);
    (launch + waiting * blocks.div_ceil(at_once * at_once))
        .saturating_add(computing.max(reading))
        .saturating_add(apart)
}
