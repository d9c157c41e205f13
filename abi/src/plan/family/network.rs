//! Plans the network kernel, which fully sorts rows of up to 256 keys and so supports any k.
//!
//! A *slot* is a position for one key in the sorting network. Each row takes a power-of-two number of slots.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows, bitonic_comparisons};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::NetworkPolicy;

/// The number of blocks that fit in the registers of an SM.
const MAX_BLOCKS_PER_SM: u32 = 8;

pub(super) fn launch(problem: &Problem) -> Option<SelectionLaunch> {
    // The segment lengths and k must be known on the host. The kernel sorts 32-bit words, which cannot hold
    // 64-bit keys.
    if !problem.are_sizes_known
        || problem.max_len() > NetworkPolicy::MAX_LEN
        || problem.key_width == KeyWidth::W64
    {
        return None;
    }
    let row_slots = 1 << NetworkPolicy::row_slots_log2(problem.max_len());
    let blocks = u32::try_from(problem.num_segments).ok()?.div_ceil(rows_per_block(row_slots));
    let shared_bytes = NetworkPolicy::WARPS_PER_BLOCK * NetworkPolicy::warp_bytes(problem.key_width.bytes());
    let shape = LaunchShape::new(blocks, 32 * NetworkPolicy::WARPS_PER_BLOCK, shared_bytes);
    let kernel = kernel_for!(problem.key_width, "network");
    Some(SelectionLaunch::new(Family::Network, kernel, shape, LaunchParams::NONE, row_slots))
}

const fn rows_per_block(row_slots: u32) -> u32 {
    NetworkPolicy::WARPS_PER_BLOCK * (NetworkPolicy::SLOTS_PER_WARP / row_slots)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let row_slots = launch.key_capacity;
    let position_bits = row_slots.ilog2();
    let block_rows = rows.count.min(rows_per_block(row_slots).into()) as u32;
    let block_slots = NetworkPolicy::WARPS_PER_BLOCK * NetworkPolicy::SLOTS_PER_WARP;
    // A call that selects all keys without ordering them by key needs no sort. Otherwise there is one sort,
    // and another if the output is in index order.
    let sorts = if problem.is_copy_only() { 0 } else { 1 + u32::from(problem.is_sorted_by_index) };
    // Apart from these sorts, the sort by key may have to be repeated.
    let repeat_probability =
        if sorts > 0 { second_sort_probability(rows, position_bits, problem) } else { 0.0 };
    // Approximates the probability that the sort by key must be repeated for at least one of `row_count`
    // rows.
    let probability_for_any = |row_count: u64| (repeat_probability * row_count as f64).min(1.0);
    let rows_per_warp = NetworkPolicy::SLOTS_PER_WARP / row_slots;
    let expected_sorts = f64::from(sorts) + probability_for_any(rows_per_warp.into());
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        key_slots: block_slots.into(),
        keys: (block_rows * rows.len).into(),
        items: (block_rows * rows.items).into(),
        comparisons: expected_sorts * f64::from(bitonic_comparisons(block_slots, position_bits)),
        // This kernel has no candidates, so its model reuses the field for another quantity: the expected
        // delay to the whole launch if any warp has to repeat its sort. The delay is not a time, but a
        // measure of work that the model scales: the block's slots times the number of merge phases in a
        // sort, which is `position_bits`.
        candidates: probability_for_any(rows.count) * f64::from(block_slots * position_bits),
        ..BlockWork::default()
    };
    let load = SmLoad::without_clusters(launch.shape.blocks.into(), MAX_BLOCKS_PER_SM, limits);
    LaunchWork::new(Model::Network, block, load, rows, problem, limits)
}

/// Estimates the expected number of key collisions in a row, each of which forces the sort by key to be
/// repeated. The kernel overwrites the lowest `position_bits` bits of a 32-bit key with the key's position,
/// and must sort again if that makes different keys equal. Integers are usually small and differ only in
/// their low bits, so their sort is nearly always repeated.
///
/// A small result approximates the probability of a repeat. The result may exceed 1, so the caller clamps it.
fn second_sort_probability(rows: UniformRows, position_bits: u32, problem: &Problem) -> f64 {
    /// The approximate number of distinct floats in the range of a typical row's keys.
    const FLOATS_IN_KEY_RANGE: f64 = (1 << 24) as f64;
    match problem.key_width {
        KeyWidth::W32 if problem.has_float_keys => {
            // Each item can collide with each key of the row. Without their low bits, 2^`position_bits`
            // consecutive floats are equal.
            f64::from((rows.items * rows.len) << position_bits) / FLOATS_IN_KEY_RANGE
        }
        KeyWidth::W32 => 1.0,
        // A key of 8 or 16 bits leaves enough space for the position.
        _ => 0.0,
    }
}
