//! The GPUs and the calls that several tests give the planner.

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, Demand, DeviceLimits, Loads, Planner};

/// That of a GPU with the limits of its architecture, as the host finds them.
pub(crate) fn planner_of(capability: ComputeCapability, multiprocessors: u32) -> Planner {
    let table = capability.limits().unwrap();
    let limits = DeviceLimits {
        multiprocessors,
        smem_per_block_optin_bytes: table.smem_per_block_optin_bytes,
        max_cluster_width: table.max_cluster_width,
        ..DeviceLimits::H200
    };
    Planner { capability, limits, ..Planner::H200 }
}

/// [`Demand::of`] for keys that may have a stride. The shape is the segments, their length and `k`.
pub(crate) fn call(key_width: KeyWidth, shape: [u64; 3], loads: Loads, flags: CallFlags) -> Demand {
    let mut demand = Demand::of(key_width, shape, flags);
    demand.loads = loads;
    demand
}

/// The same call with ragged segments, whose mean length is that of its rows.
pub(crate) fn ragged(mut rows: Demand) -> Demand {
    rows.mean_length = Some(rows.max_segment_size);
    rows.max_segment_size = (rows.num_segments * rows.max_segment_size).min(1 << 30);
    rows
}
