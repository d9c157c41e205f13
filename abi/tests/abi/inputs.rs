//! Builds the planners, problems and sizes that several tests share.

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, DeviceLimits, LoadMethod, Planner, Problem, ProblemSize};
use proptest::prelude::*;

/// Returns the planner for a GPU with `sm_count` SMs, and with the shared memory and the cluster width of its
/// architecture. The occupancy figures are those of an H200.
pub(crate) fn planner_for(capability: ComputeCapability, sm_count: u32) -> Planner {
    let arch_limits = capability.limits().unwrap();
    let limits = DeviceLimits {
        sm_count,
        smem_per_block_optin_bytes: arch_limits.smem_per_block_optin_bytes,
        max_cluster_width: arch_limits.max_cluster_width,
        ..DeviceLimits::H200
    };
    Planner { capability, limits, ..Planner::H200 }
}

/// Like [`Problem::new`], but for keys that may have a stride.
pub(crate) fn problem_with_loads(
    key_width: KeyWidth,
    size: ProblemSize,
    load_method: LoadMethod,
    flags: CallFlags,
) -> Problem {
    let mut problem = Problem::new(key_width, size, flags);
    problem.load_method = load_method;
    problem
}

/// Turns a problem with rows of equal length into one with ragged segments of that mean length.
pub(crate) fn ragged(mut problem: Problem) -> Problem {
    problem.mean_length = Some(problem.max_segment_size);
    problem.max_segment_size = (problem.num_segments * problem.max_segment_size).min(1 << 30);
    problem
}

/// Generates numbers up to about 2^`bits`. All orders of magnitude are equally likely, and many of the
/// numbers are a power of two or next to one.
pub(crate) fn any_number(bits: u32) -> impl Strategy<Value = u64> {
    (0..=bits).prop_flat_map(|bits| prop_oneof![0..=1u64 << bits, (1u64 << bits) - 1..=(1 << bits) + 1])
}
