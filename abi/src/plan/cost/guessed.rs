//! The costs that no measurement has fitted.

use crate::plan::{Demand, DeviceLimits};

/// Times are in nanoseconds. Those of a *wave* are for the segments that the device runs at once, and for
/// each [`WAVE_KEYS`] of their keys. They put the families for short segments in the order in which they were
/// timed on an H200; only their ratios count, except against a serving kernel that runs all rows at once.
pub(in crate::plan) struct Guessed {
    /// A launch that does little.
    pub launch: u64,
    /// The launches around a selection whose items go through the workspace.
    pub compaction: u64,
    pub subwarp_wave: u64,
    pub warp_wave: u64,
    /// A warp searches for the k-th of many items bit by bit.
    pub warp_wave_of_many_items: u64,
    /// What each item beyond the 128th adds to that, for rows of 1,024 keys. One shape was timed.
    pub warp_item: u64,
    pub block_wave: u64,
    pub more_threads_wave: u64,
    /// What 1,024 items add to a wave if a bitonic network sorts them. It takes 1.5 to 2.8 times the
    /// instructions of the other sorts, all in one block.
    pub network_kilo_item: u64,
    /// A form with options beside the plain kernel, as in the mean on an H200.
    pub options_percent: u64,
    /// Two launches beside one if rows may be short: the estimates are for full rows, and short ones gain
    /// nothing from the second.
    pub short_rows_percent: u64,
    /// The serving kernel's blocks if warps take the short rows from them.
    pub behind_warps_percent: u64,
    /// The serving kernel's usual path for long rows in a plain call, which writes keys, too. Its rivals
    /// there were timed, so it has to win by more than its estimate may be off.
    pub long_plain_rows_percent: u64,
}

pub(in crate::plan) const GUESSED: Guessed = Guessed {
    launch: 2000,
    compaction: 8000,
    subwarp_wave: 500,
    warp_wave: 700,
    warp_wave_of_many_items: 3000,
    warp_item: 63,
    block_wave: 2000,
    more_threads_wave: 1500,
    network_kilo_item: 12_000,
    options_percent: 140,
    short_rows_percent: 200,
    behind_warps_percent: 50,
    long_plain_rows_percent: 115,
};

const WAVE_KEYS: u32 = 4096;

/// What the waves of a launch for short segments take.
#[derive(Clone, Copy)]
pub(in crate::plan) struct WaveCosts {
    /// Each wave, for each [`WAVE_KEYS`] of a segment.
    pub wave: u64,
    /// What sorting adds to each wave, whatever the length.
    pub sorting: u64,
}

impl WaveCosts {
    /// Sorting adds nothing.
    pub(in crate::plan) const fn each(wave: u64) -> Self {
        Self { wave, sorting: 0 }
    }

    /// The time of a launch that gives each segment `threads` threads.
    pub(in crate::plan) fn time(self, demand: &Demand, limits: &DeviceLimits, threads: u32) -> u64 {
        let segments_at_once =
            u64::from(DeviceLimits::THREADS_AT_ONCE / threads) * u64::from(limits.multiprocessors);
        let waves = demand.num_segments.div_ceil(segments_at_once).max(1);
        let length_factor = u64::from(demand.len().div_ceil(WAVE_KEYS).max(1));
        waves.saturating_mul(self.wave * length_factor + self.sorting).saturating_add(GUESSED.launch)
    }
}
