//! The costs of the three families that compete for the rows which the network takes. Unlike the guesses for
//! other short rows they are meant as times on an H200. Those of subwarps and warps follow timings there,
//! and those of the network a model of that GPU.

use super::GUESSED;
use crate::key_order::KeyWidth;
use crate::plan::{Demand, DeviceLimits};
use crate::policy::Network;

/// What a launch for short rows takes.
#[derive(Clone, Copy)]
pub(in crate::plan) struct ShortRowCosts {
    /// A launch with few rows, in nanoseconds.
    launch: u64,
    /// What each of many rows adds to that, in picoseconds.
    row: u64,
}

impl ShortRowCosts {
    /// The time of the launch, in nanoseconds.
    pub(in crate::plan) fn time(self, demand: &Demand, limits: &DeviceLimits) -> u64 {
        let on_h200 = demand.num_segments.saturating_mul(self.row) / 1000;
        let on_one = on_h200.saturating_mul(DeviceLimits::H200.multiprocessors.into());
        self.launch + on_one / u64::from(limits.multiprocessors.max(1))
    }
}

/// A row costs its slots, and each doubling of these adds steps to the network.
pub(in crate::plan) fn network(demand: &Demand) -> ShortRowCosts {
    // For rows of up to 16, 32, 64, 128 and 256 keys. A slot's cost is in femtoseconds.
    const LAUNCH: [u64; 5] = [2600, 2850, 3200, 3650, 4200];
    const SLOT: [u64; 5] = [1500, 1900, 2600, 3400, 4300];
    let slots_log2 = Network::slots_log2(demand.len());
    let size = if demand.only_copies() { 0 } else { slots_log2.saturating_sub(4) as usize };
    // Narrow keys lose no bits, and the order of indices takes one more sort.
    let of_width = if demand.key_width == KeyWidth::W32 { 100 } else { 88 };
    let percent = of_width + if demand.by_index && !demand.only_copies() { 55 } else { 0 };
    ShortRowCosts {
        launch: LAUNCH[size] * percent / 100,
        row: (SLOT[size] << slots_log2) * percent / 100_000 + 2 * u64::from(demand.items()),
    }
}

/// A row costs the `capacity` of its tile, however short it is.
pub(in crate::plan) fn subwarp(demand: &Demand, capacity: u32) -> ShortRowCosts {
    ShortRowCosts { launch: 3300, row: 10 + u64::from(capacity) * 8 / 5 + 4 * u64::from(demand.items()) }
}

/// A row costs mostly its items.
pub(in crate::plan) fn warp(demand: &Demand, capacity: u32) -> ShortRowCosts {
    let (capacity, items) = (u64::from(capacity), u64::from(demand.items()));
    if demand.only_copies() && !demand.has_options {
        return ShortRowCosts { launch: 1900, row: 200 + 4 * items };
    }
    let (item_of_launch, item_of_row) = if demand.sorts { (45, 18) } else { (30, 11) };
    let row = 330 + capacity / 2 + item_of_row * items;
    let percent = if demand.has_options { GUESSED.options_percent } else { 100 };
    ShortRowCosts { launch: (2850 + item_of_launch * items) * percent / 100, row: row * percent / 100 }
}
