//! Rows of up to 256 keys, sorted whole by a network: for any k.

use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, Load, Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};
use crate::plan::variant::Family;
use crate::policy::Network;

/// The blocks that the registers of a multiprocessor allow.
const RESIDENT_BLOCKS: u32 = 8;

pub(super) fn launch(demand: &Demand) -> Option<Launch> {
    // Keys of 64 bits would not fit the words that it sorts.
    if !demand.is_known || demand.len() > Network::MAX_LEN || demand.key_width == KeyWidth::W64 {
        return None;
    }
    let slots = 1 << Network::slots_log2(demand.len());
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(rows_of_block(slots));
    let shared_bytes = Network::WARPS * Network::warp_bytes(demand.key_width.bytes());
    let shape = LaunchShape::of(blocks, 32 * Network::WARPS, shared_bytes);
    let kernel = kernel_for!(demand.key_width, "network");
    Some(Launch::of(Family::Network, kernel, shape, LaunchParams::NONE, slots))
}

const fn rows_of_block(slots: u32) -> u32 {
    Network::WARPS * (Network::SLOTS / slots)
}

pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let (rows_of_block, levels) = (rows_of_block(launch.block_keys), launch.block_keys.ilog2());
    let rows_of_block = rows.count.min(rows_of_block.into()) as u32;
    let slots = Network::WARPS * Network::SLOTS;
    // The order of indices takes one more sort.
    let sorts = if demand.only_copies() { 0 } else { 1 + u32::from(demand.by_index) };
    let of_row = if sorts > 0 { chance_of_second_sort(rows, levels, demand) } else { 0.0 };
    let of_any = |rows: u64| (of_row * rows as f64).min(1.0);
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        slots: slots.into(),
        keys: (rows_of_block * rows.len).into(),
        items: (rows_of_block * rows.items).into(),
        comparisons: (f64::from(sorts) + of_any((Network::SLOTS / launch.block_keys).into()))
            * f64::from(slots * levels * (levels + 1) / 4),
        // One warp that sorts again holds up the whole launch.
        candidates: of_any(rows.count) * f64::from(slots * levels),
        ..BlockWork::default()
    };
    let load = Load::of(launch.shape.blocks.into(), 1, RESIDENT_BLOCKS, limits);
    Work::of(Model::Network, (block, load), rows, demand, limits)
}

/// The chance that a row is sorted again, because its keys have lost so many `bits` that some become equal.
/// Integers seldom fill their 32 bits, so they nearly always do.
fn chance_of_second_sort(rows: Rows, bits: u32, demand: &Demand) -> f64 {
    /// About how many floats lie between typical keys of a row.
    const FLOATS: f64 = (1 << 24) as f64;
    match demand.key_width {
        KeyWidth::W32 if demand.has_float_keys => f64::from((rows.items * rows.len) << bits) / FLOATS,
        KeyWidth::W32 => 1.0,
        _ => 0.0,
    }
}
