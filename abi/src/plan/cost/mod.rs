//! What the planner's estimates are made of, as data.
//!
//! | costs | from |
//! | --- | --- |
//! | [`CostModel`]: long segments, the serving kernel's fast path, the prefill kernel | fitted to `benches/fit/h200.csv` by `cargo xtask plan fit` |
//! | `short_rows.rs`: rows that the network takes | set by hand |
//! | `guessed.rs`: other short segments, options, the grid's partition, the serving kernel's general path | guessed |

mod guessed;
mod h200;
mod prefill;
pub(super) mod short_rows;

pub(super) use guessed::{GUESSED, GeneralCosts, WaveCosts};
pub use prefill::PrefillCosts;

use super::{Demand, DeviceLimits};
use crate::key_order::KeyWidth;
use crate::policy::GridPolicy;

/// How long parts of a launch take on a class of devices.
///
/// The estimates only have to tell which of several launches is the fastest. Those for clusters count in a
/// [`unit`](Self::unit) of their own: about a tenth of the time that a chunk in shared memory takes a block
/// with a multiprocessor to itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CostModel {
    /// A wave of clusters, besides its chunks.
    pub wave: Time,
    /// A chunk that stays in shared memory. Blocks that share a multiprocessor compete for its units.
    pub resident_chunk: Time,
    /// One read of a chunk from global memory. Blocks that share a multiprocessor overlap reads and work.
    pub streamed_chunk: Time,
    /// A chunk that is read in every pass. It costs the same in shared and in global memory, since the
    /// passes are compute-bound.
    pub every_pass_chunk: Time,
    /// A wave of the kernels for large k, besides its chunks.
    pub large_k_wave: Time,
    /// A chunk of the kernels for large k: the more keys it has, the longer. First 8-bit keys, then 16-bit
    /// keys, then wider ones. (64-bit keys are half as many, and take twice the memory.)
    pub large_k_chunk: [Time; 3],
    /// What keys of 64 bits add to a wave of either kind.
    pub wide_wave: u64,
    /// How many nanoseconds the unit of the above takes.
    pub unit: u64,
    /// The clusters that sample.
    pub sampled_cluster: ReadCosts,
    /// The blocks that sample, and may cooperate.
    pub sampled_cooperative: ReadCosts,
    /// The clusters that sample, with keys of 64 bits. Their candidates take more memory and more passes.
    pub wide_sampled_cluster: ReadCosts,
    /// Likewise the blocks that sample.
    pub wide_sampled_cooperative: ReadCosts,
    /// What each 1,024 items beyond those that can be listed add to a wave of blocks that sample, if one
    /// block writes them, in nanoseconds.
    pub unlisted_kilo_item: u64,
    /// What each KiB of such a block adds if its candidates overflow, so that it reads all keys again.
    pub overflow_kib: u64,
    /// The serving kernel's fast path.
    pub serving: ServingCosts,
    /// The prefill kernel.
    pub prefill: PrefillCosts,
}

/// How long parts of a launch of the serving kernel take if its rows take the fast path, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ServingCosts {
    /// A launch, once for all its waves.
    pub launch: u64,
    /// Dividing the rows by their lengths.
    pub division: u64,
    /// What 1,024 threads of a block add to that.
    pub division_kilo_thread: u64,
    /// What 1,024 rows add.
    pub division_kilo_row: u64,
    /// What a block of a cluster waits, even if it has a row to itself.
    pub cluster: u64,
    /// Bringing the candidates of a split row to its last block.
    pub handover: u64,
    /// What a block waits for the keys that its rings hold.
    pub ring: u64,
    /// What it waits for each key of a sample that a thread has.
    pub sampled_of_thread: u64,
    /// Likewise for each candidate that the sample leaves a thread.
    pub candidate_of_thread: u64,
    /// The instructions that keep 1,024 candidates.
    pub kilo_candidate: u64,
    /// Of full rows and short ones in one launch, the percent of the quicker kind's time that add to the
    /// other's.
    pub mixed_percent: u64,
    /// The same in a divided launch.
    pub divided_mixed_percent: u64,
    /// What many waves add to that of a divided launch.
    pub later_mixed_percent: u64,
    /// The percent of the full rows' time that adds to it if each multiprocessor serves many rows, and again
    /// if there are many waves. A divided launch has neither.
    pub crowded_percent: u64,
    /// The path for a row in registers.
    pub short: PathCosts,
    /// The path for a longer one.
    pub long: PathCosts,
}

/// How long parts of the fast path take, in nanoseconds. Instructions take a multiprocessor's time, and the
/// memory is the whole device's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PathCosts {
    /// What a block waits for memory and barriers, whatever the row's length.
    pub wait: u64,
    /// What it waits besides if a cluster shares the row.
    pub exchange: u64,
    /// The instructions of 1,024 threads, without those for keys and items.
    pub kilo_thread: u64,
    /// What each other block of their cluster adds to these: each block reads the counts of all.
    pub peer: u64,
    /// The instructions for 1,024 keys.
    pub kilo_key: u64,
    /// Those for 1,024 selected items.
    pub kilo_item: u64,
    /// What writing their keys adds.
    pub kilo_written_key: u64,
    /// The memory's time for a MiB of keys.
    pub mebibyte: u64,
    /// That for 1,048,576 selected items.
    pub mebi_item: u64,
    /// What writing their keys adds.
    pub mebi_written_key: u64,
    /// What passes between two waves.
    pub further_wave: u64,
    /// The percent of the shorter of selecting and streaming that other blocks can hide behind the longer.
    pub hidden_percent: u64,
}

/// How long parts of a launch take whose blocks read their keys once, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadCosts {
    /// Any launch.
    pub fixed: u64,
    /// 1,024 candidates that a sample leaves a multiprocessor.
    pub kilo_kept: u64,
    /// Each further block of the busiest multiprocessor.
    pub neighbour: u64,
    /// 1,024 items that a multiprocessor selects.
    pub kilo_item: u64,
    /// A MiB of one block in each wave: it waits for its loads.
    pub of_block: u64,
    /// A MiB of the busiest multiprocessor: it executes instructions.
    pub of_busiest: u64,
    /// A MiB of the mean multiprocessor: all share the memory.
    pub of_mean: u64,
}

/// What [`ReadCosts::time`] must know of a launch.
pub(super) struct ReadLaunch {
    /// The candidates that a segment leaves.
    pub(super) candidates: u32,
    /// The blocks of a segment.
    pub(super) members: u32,
    /// The blocks that a multiprocessor runs at once.
    pub(super) resident_blocks: u32,
    /// The multiprocessors that the launch can use.
    pub(super) multiprocessors: u32,
}

impl ReadCosts {
    /// The time of a launch, in nanoseconds.
    pub(super) fn time(self, demand: &Demand, limits: &DeviceLimits, launch: &ReadLaunch) -> u64 {
        const KIB: u128 = 1 << 10;
        const MIB: u128 = 1 << 20;
        let segments = u128::from(demand.num_segments.max(1));
        let multiprocessors = u128::from(limits.multiprocessors.max(1));
        let blocks = segments * u128::from(launch.members);
        let blocks_of_busiest = blocks.div_ceil(launch.multiprocessors.max(1).into());
        let waves = blocks_of_busiest.div_ceil(launch.resident_blocks.into());
        let block_bytes =
            u128::from(demand.usual_len() / launch.members) * u128::from(demand.key_width.bytes());
        let items = demand.items().min(GridPolicy::MAX_LISTED);
        // A multiprocessor has at least one segment.
        let of_multiprocessor =
            |of_segment: u128| of_segment * segments.max(multiprocessors) / multiprocessors;

        // Each term is in 2^-20 ns, so that only the sum is rounded to nanoseconds.
        let launching = u128::from(self.fixed) * MIB;
        let keeping = u128::from(self.kilo_kept) * of_multiprocessor(u128::from(launch.candidates) * KIB);
        let neighbours = u128::from(self.neighbour) * (blocks_of_busiest - 1) * MIB;
        let selecting = u128::from(self.kilo_item) * of_multiprocessor(u128::from(items) * KIB);
        let waiting = u128::from(self.of_block) * block_bytes * waves;
        let computing = u128::from(self.of_busiest) * block_bytes * blocks_of_busiest;
        let reading = u128::from(self.of_mean) * (block_bytes * blocks / multiprocessors);
        let time = launching + keeping + neighbours + selecting + waiting + computing + reading;
        u64::try_from(time / MIB).unwrap_or(u64::MAX)
    }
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
    /// Fitted to an H200. It is taken for all devices: no other was measured.
    pub const H200: Self = h200::MODEL;

    /// Those of the clusters that sample keys of this width.
    pub(super) const fn of_sampled_cluster(&self, width: KeyWidth) -> ReadCosts {
        if matches!(width, KeyWidth::W64) { self.wide_sampled_cluster } else { self.sampled_cluster }
    }

    /// Those of the blocks that sample keys of this width.
    pub(super) const fn of_sampled_cooperative(&self, width: KeyWidth) -> ReadCosts {
        if matches!(width, KeyWidth::W64) { self.wide_sampled_cooperative } else { self.sampled_cooperative }
    }
}
