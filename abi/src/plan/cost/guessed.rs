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
    /// A wave of the grid's blocks that partition their segments, besides keys and items. This and the
    /// next two are on the high side, so that the partition replaces a timed kernel only for a clear gain.
    pub partition_wave: u64,
    /// 1,024 keys of such a block. Keys of 64 bits count twice.
    pub partition_kilo_key: u64,
    /// 1,024 items that it writes.
    pub partition_kilo_item: u64,
    /// A multiprocessor's time for 1,024 keys of up to 32 bits, if it selects by sorting. This and the next
    /// are from a model of the H200.
    pub sorted_kilo_key: u64,
    /// What 1,024 selected items add to that.
    pub sorted_kilo_item: u64,
    /// A form with options beside the plain kernel, as in the mean on an H200.
    pub options_percent: u64,
    /// The serving kernel's blocks if warps take the short rows from them.
    pub behind_warps_percent: u64,
    /// A launch of the serving kernel whose rows take the general path.
    pub general_launch: u64,
    /// Dividing these by their lengths.
    pub general_division: u64,
    /// That path for a row in shared memory.
    pub general_held: GeneralCosts,
    /// The same for a longer one.
    pub general_streamed: GeneralCosts,
}

/// How long parts of the serving kernel's general path take. Those for 1,024 of something are a
/// multiprocessor's.
pub(in crate::plan) struct GeneralCosts {
    /// What a block waits for memory and barriers, whatever the row's length.
    pub wait: u64,
    /// What a cluster waits besides.
    pub cluster: u64,
    /// What each doubling of its width adds to that.
    pub doubling: u64,
    /// Bringing the candidates of a split row to its last block.
    pub handover: u64,
    /// What a block waits for the keys that it has in flight together.
    pub batch: u64,
    /// A MiB that the whole device reads.
    pub mebibyte: u64,
    /// The instructions of 1,024 threads, without those for keys.
    pub kilo_thread: u64,
    /// 1,024 keys.
    pub kilo_key: u64,
    /// 1,024 keys of a sample.
    pub kilo_sampled: u64,
    /// 1,024 candidates that it leaves.
    pub kilo_candidate: u64,
    /// 1,024 selected items.
    pub kilo_item: u64,
    /// By how many percent instructions take longer with half of the threads that a multiprocessor can run.
    pub idle_percent: u64,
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
    partition_wave: 20_000,
    partition_kilo_key: 410,
    partition_kilo_item: 190,
    sorted_kilo_key: 440,
    sorted_kilo_item: 540,
    options_percent: 140,
    behind_warps_percent: 50,
    general_launch: 596,
    general_division: 1200,
    general_held: GeneralCosts {
        wait: 1121,
        cluster: 874,
        doubling: 437,
        handover: 0,
        batch: 54,
        mebibyte: 345,
        kilo_thread: 3400,
        kilo_key: 221,
        kilo_sampled: 0,
        kilo_candidate: 0,
        kilo_item: 163,
        idle_percent: 34,
    },
    general_streamed: GeneralCosts {
        wait: 3121,
        cluster: 874,
        doubling: 437,
        handover: 1800,
        batch: 1600,
        mebibyte: 245,
        kilo_thread: 1800,
        kilo_key: 40,
        kilo_sampled: 120,
        kilo_candidate: 300,
        kilo_item: 163,
        idle_percent: 34,
    },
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
