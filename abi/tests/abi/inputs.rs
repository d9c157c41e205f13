//! The GPUs and the calls that several tests give the planner.

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, DeviceLimits, LoadMethod, Planner, Problem};

/// That of a GPU with the limits of its architecture, as the host finds them.
pub(crate) fn planner_of(capability: ComputeCapability, sm_count: u32) -> Planner {
    let table = capability.limits().unwrap();
    let limits = DeviceLimits {
        sm_count,
        smem_per_block_optin_bytes: table.smem_per_block_optin_bytes,
        max_cluster_width: table.max_cluster_width,
        ..DeviceLimits::H200
    };
    Planner { capability, limits, ..Planner::H200 }
}

/// [`Problem::new`] for keys that may have a stride. The shape is the segments, their length and `k`.
pub(crate) fn call(key_width: KeyWidth, shape: [u64; 3], loads: LoadMethod, flags: CallFlags) -> Problem {
    let mut demand = Problem::new(key_width, shape, flags);
    demand.load_method = loads;
    demand
}

/// The same call with ragged segments, whose mean length is that of its rows.
pub(crate) fn ragged(mut rows: Problem) -> Problem {
    rows.mean_length = Some(rows.max_segment_size);
    rows.max_segment_size = (rows.num_segments * rows.max_segment_size).min(1 << 30);
    rows
}
