//! What the planner's estimates are made of, as data: `cargo xtask plan fit` fits it to measurements.

mod h200;

/// How long parts of a launch take on a class of devices.
///
/// The estimates only have to tell which of several launches is the fastest. Those for clusters count in a [`unit`](Self::unit) of their own: about a
/// tenth of the time that a chunk in shared memory takes a block with a multiprocessor to itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CostModel {
    /// A wave of clusters, besides its chunks.
    pub wave: Time,
    /// A chunk that stays in shared memory. Blocks that share a multiprocessor compete for its units.
    pub resident_chunk: Time,
    /// One read of a chunk from global memory. Blocks that share a multiprocessor overlap reads and work.
    pub streamed_chunk: Time,
    /// A chunk that is read in every pass. It costs the same in shared and in global memory, since the passes are compute-bound.
    pub every_pass_chunk: Time,
    /// A wave of the kernels for large k, besides its chunks.
    pub large_k_wave: Time,
    /// A chunk of the kernels for large k: the more keys it has, the longer. First 8-bit keys, then 16-bit keys, then wider ones. (64-bit keys are
    /// half as many, and take twice the memory.)
    pub large_k_chunk: [Time; 3],
    /// How many nanoseconds the unit of the above takes.
    pub unit: u64,
    /// A wave of the grid backend, in nanoseconds.
    pub grid_wave: u64,
    /// What each KiB of a segment adds to it, for each block that works on the segment.
    pub grid_kib: u64,
    /// What each 1,024 selected items of a segment add.
    pub grid_kilo_item: u64,
    /// What each KiB of a block adds if its candidates overflow, so that every pass reads all keys.
    pub grid_overflow_kib: u64,
    /// A call of the grid backend whose blocks hold all keys in registers, in nanoseconds.
    pub held_workspace: u64,
    /// The clusters that read the keys once.
    pub filter: FilterCosts,
}

/// How long parts of a launch of the clusters that read the keys once take, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FilterCosts {
    /// The launch, besides the following.
    pub fixed: u64,
    /// What each doubling of a cluster's width adds.
    pub doubling: u64,
    /// What each 1,024 selected items of a segment add.
    pub kilo_item: u64,
    /// A MiB of keys that the blocks of one multiprocessor read.
    pub mebibyte: Time,
}

/// A time where each block has a multiprocessor to itself, and one where blocks share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Time {
    /// Each block has a multiprocessor to itself.
    pub alone: u64,
    /// Two blocks share one.
    pub sharing: u64,
}

impl CostModel {
    /// Fitted to an H200, and taken for all devices: no other was measured.
    pub const H200: Self = h200::MODEL;

    /// All numbers, for a program that changes them one by one.
    pub fn coefficients(&mut self) -> impl Iterator<Item = &mut u64> {
        let Self {
            wave,
            resident_chunk,
            streamed_chunk,
            every_pass_chunk,
            large_k_wave,
            large_k_chunk,
            unit,
            grid_wave,
            grid_kib,
            grid_kilo_item,
            grid_overflow_kib,
            held_workspace,
            filter: FilterCosts { fixed, doubling, kilo_item, mebibyte },
        } = self;
        let of_clusters = [wave, resident_chunk, streamed_chunk, every_pass_chunk, large_k_wave, mebibyte];
        let times = of_clusters.into_iter().chain(large_k_chunk);
        times.flat_map(|Time { alone, sharing }| [alone, sharing]).chain([
            unit,
            grid_wave,
            grid_kib,
            grid_kilo_item,
            grid_overflow_kib,
            held_workspace,
            fixed,
            doubling,
            kilo_item,
        ])
    }
}
