//! Rows of up to 256 keys, sorted whole by a network: for any k.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::NetworkPolicy;

/// The blocks that the registers of a multiprocessor allow.
const MAX_BLOCKS_PER_SM: u32 = 8;

pub(super) fn launch(demand: &Problem) -> Option<SelectionLaunch> {
    // Keys of 64 bits would not fit the words that it sorts.
    if !demand.are_sizes_known
        || demand.max_len() > NetworkPolicy::MAX_LEN
        || demand.key_width == KeyWidth::W64
    {
        return None;
    }
    let slots = 1 << NetworkPolicy::row_slots_log2(demand.max_len());
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(rows_per_block(slots));
    let shared_bytes = NetworkPolicy::WARPS_PER_BLOCK * NetworkPolicy::warp_bytes(demand.key_width.bytes());
    let shape = LaunchShape::new(blocks, 32 * NetworkPolicy::WARPS_PER_BLOCK, shared_bytes);
    let kernel = kernel_for!(demand.key_width, "network");
    Some(SelectionLaunch::new(Family::Network, kernel, shape, LaunchParams::NONE, slots))
}

const fn rows_per_block(slots: u32) -> u32 {
    NetworkPolicy::WARPS_PER_BLOCK * (NetworkPolicy::SLOTS_PER_WARP / slots)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let (rows_of_block, levels) = (rows_per_block(launch.key_capacity), launch.key_capacity.ilog2());
    let rows_of_block = rows.count.min(rows_of_block.into()) as u32;
    let slots = NetworkPolicy::WARPS_PER_BLOCK * NetworkPolicy::SLOTS_PER_WARP;
    // The order of indices takes one more sort.
    let sorts = if demand.is_copy_only() { 0 } else { 1 + u32::from(demand.is_sorted_by_index) };
    let of_row = if sorts > 0 { second_sort_probability(rows, levels, demand) } else { 0.0 };
    let of_any = |rows: u64| (of_row * rows as f64).min(1.0);
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        key_slots: slots.into(),
        keys: (rows_of_block * rows.len).into(),
        items: (rows_of_block * rows.items).into(),
        comparisons: (f64::from(sorts)
            + of_any((NetworkPolicy::SLOTS_PER_WARP / launch.key_capacity).into()))
            * f64::from(slots * levels * (levels + 1) / 4),
        // One warp that sorts again holds up the whole launch.
        candidates: of_any(rows.count) * f64::from(slots * levels),
        ..BlockWork::default()
    };
    let load = SmLoad::new(launch.shape.blocks.into(), 1, MAX_BLOCKS_PER_SM, limits);
    LaunchWork::new(Model::Network, (block, load), rows, demand, limits)
}

/// The chance that a row is sorted again, because its keys have lost so many `bits` that some become equal.
/// Integers seldom fill their 32 bits, so they nearly always do.
fn second_sort_probability(rows: UniformRows, bits: u32, demand: &Problem) -> f64 {
    /// About how many floats lie between typical keys of a row.
    const FLOATS_IN_KEY_RANGE: f64 = (1 << 24) as f64;
    match demand.key_width {
        KeyWidth::W32 if demand.has_float_keys => {
            f64::from((rows.items * rows.len) << bits) / FLOATS_IN_KEY_RANGE
        }
        KeyWidth::W32 => 1.0,
        _ => 0.0,
    }
}
