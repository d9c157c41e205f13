//! The prefill kernel: a small block for each of many rows, of which a large share is selected.

use super::{Demand, DeviceLimits, Family, KernelName, Launch, LaunchShape, Planner, warp};
use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::offer::percent_of;
use crate::policy::{ClusterPolicy, PrefillMemory};

/// Calls of fewer rows are decoding steps, for which the time of one row counts.
const LEAST_ROWS: u64 = 512;
/// If less than one key in so many is selected, a sample of 128 keys often misses the k-th.
const SMALLEST_SHARE: u64 = 32;
/// From one key in so many on, a warp or a block that holds its keys in registers is slower.
const LARGE_SHARE: u64 = 16;

/// The threads of a block of the prefill kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrefillSize {
    /// 32 threads.
    T32,
    /// 64 threads.
    T64,
    /// 128 threads.
    T128,
    /// 256 threads.
    T256,
}

/// What `device/src/kernels.rs` says of the kernel of a size.
struct Block {
    threads: u32,
    /// The vectors that a thread has in flight.
    vectors: u32,
    /// The blocks that the registers of a multiprocessor hold.
    by_registers: u32,
}

impl PrefillSize {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::T32, Self::T64, Self::T128, Self::T256];

    const fn block(self, width: KeyWidth) -> Block {
        // A vector of narrow keys takes more registers to unpack.
        let is_narrow = matches!(width, KeyWidth::W16);
        match self {
            Self::T32 => Block { threads: 32, vectors: 8, by_registers: 32 },
            Self::T64 => Block { threads: 64, vectors: 4, by_registers: if is_narrow { 18 } else { 20 } },
            Self::T128 => Block { threads: 128, vectors: 4, by_registers: if is_narrow { 9 } else { 10 } },
            Self::T256 => Block { threads: 256, vectors: 8, by_registers: 4 },
        }
    }

    const fn kernel(self, demand: &Demand) -> KernelName {
        match self {
            Self::T32 => kernel_for!(demand.key_width, "prefill", "_t32"),
            Self::T64 => kernel_for!(demand.key_width, "prefill", "_t64"),
            Self::T128 => kernel_for!(demand.key_width, "prefill", "_t128"),
            Self::T256 => kernel_for!(demand.key_width, "prefill", "_t256"),
        }
    }
}

pub(super) fn launch(size: PrefillSize, planner: &Planner, demand: &Demand) -> Option<Launch> {
    if !can_serve(demand) {
        return None;
    }
    let block = size.block(demand.key_width);
    let memory = PrefillMemory::of(block.threads, demand.len(), demand.items());
    if memory.bytes > planner.limits.smem_per_block_optin_bytes {
        return None;
    }
    let shape = LaunchShape::of(demand.blocks(1)?, block.threads, memory.bytes);
    let estimate = Estimate::of(block, memory, demand, &planner.limits);
    let time = estimate.with_full_rows();
    Some(Launch {
        prefill: Some(memory),
        mixed_time: estimate.with_mixed_lengths(),
        has_sound_estimate: is_for(planner, demand),
        ..Launch::of(
            Family::Prefill(size),
            size.kernel(demand),
            shape,
            LaunchParams::NONE,
            demand.len(),
            time,
        )
    })
}

const fn can_serve(demand: &Demand) -> bool {
    demand.has_prefill_rows
        && !demand.sorts
        && demand.can_be_listed()
        && demand.len() <= PrefillMemory::MAX_LEN
}

/// Whether the kernel is made for such calls. It serves others only if the tuner finds it faster.
pub(in crate::plan) fn is_for(planner: &Planner, demand: &Demand) -> bool {
    can_serve(demand)
        && demand.num_segments >= LEAST_ROWS
        && demand.items() > warp::FEW_ITEMS
        && selects_one_in(SMALLEST_SHARE, demand)
        // Full rows that are only copied need no selection.
        && (demand.lengths_vary || !demand.only_copies())
        // A caller who shapes clusters asks for the kernels that have them.
        && planner.policy == ClusterPolicy::DEFAULT
}

impl Planner {
    /// Whether the prefill kernel would compete for a call of this shape, if no argument ruled it out.
    pub fn has_shape_of_prefill(&self, demand: &Demand) -> bool {
        is_for(self, &Demand { has_prefill_rows: true, sorts: false, ..*demand })
    }
}

/// Whether it beats the families that hold a row in registers. Their estimates are guesses which hold only
/// beside each other, and are too low to show that.
pub(in crate::plan) fn beats_registers(planner: &Planner, demand: &Demand) -> bool {
    is_for(planner, demand) && selects_one_in(LARGE_SHARE, demand)
}

fn selects_one_in(keys: u64, demand: &Demand) -> bool {
    keys * u64::from(demand.items()) >= demand.len().into()
}

/// The time of a launch. It depends on what the rows take of three things that work side by side.
struct Estimate<'a> {
    block: Block,
    /// The blocks that a multiprocessor runs at once.
    resident: u64,
    demand: &'a Demand,
    limits: &'a DeviceLimits,
}

/// What one row takes of each on its multiprocessor, in picoseconds.
#[derive(Clone, Copy)]
struct RowTimes {
    /// Of the units that issue instructions.
    issue: u64,
    /// Of the multiprocessor's share of the memory, which is taken to be as on an H200.
    memory: u64,
    /// Of its block's place there.
    latency: u64,
}

impl<'a> Estimate<'a> {
    fn of(block: Block, memory: PrefillMemory, demand: &'a Demand, limits: &'a DeviceLimits) -> Self {
        let resident = (1..=block.by_registers).rfind(|&blocks| limits.have_room(blocks, memory.bytes));
        Self { block, resident: resident.unwrap_or(1).into(), demand, limits }
    }

    fn with_full_rows(&self) -> u64 {
        self.of_launch(self.of_row(self.demand.len()))
    }

    /// As in the benchmark: one row in ten is full, and the others have about 2.25 times `k` keys.
    fn with_mixed_lengths(&self) -> u64 {
        let len = self.demand.len();
        let (full, short) = (self.of_row(len), self.of_row(len.min(9 * self.demand.items() / 4)));
        let mean = |of_full: u64, of_short: u64| (of_full + 9 * of_short) / 10;
        self.of_launch(RowTimes {
            issue: mean(full.issue, short.issue),
            memory: mean(full.memory, short.memory),
            latency: mean(full.latency, short.latency),
        })
    }

    fn of_row(&self, len: u32) -> RowTimes {
        let costs = &self.limits.costs.prefill;
        let (threads, vectors) = (u64::from(self.block.threads), u64::from(self.block.vectors));
        let items = u64::from(self.demand.items());
        // The planner does not know the outputs. A call mostly wants keys, too, unless it is an indexer's.
        let written_keys = if self.demand.is_known { items } else { 0 };
        // A row of no more than `k` keys is not read.
        let keys = if u64::from(len) > items { len.into() } else { 0 };

        let for_warps = if keys == 0 { 0 } else { costs.warp * threads / 32 };
        let bytes = keys * u64::from(self.demand.key_width.bytes());
        let reread_bytes = if written_keys > 0 { bytes } else { 0 };
        let for_reading = costs.mebibyte * bytes + costs.reread_mebibyte * reread_bytes;
        let of_memory = for_reading + costs.mebi_item * items + costs.mebi_written_key * written_keys;
        let for_keys = costs.key_in_flight * keys / vectors + costs.key * keys;
        let for_items = costs.item * items + costs.written_key * written_keys;
        RowTimes {
            issue: 1000 * for_warps + 1000 * costs.kilo_key * keys / 1024,
            memory: (1000 * of_memory * u64::from(DeviceLimits::H200.multiprocessors)) >> 20,
            latency: 1000 * costs.row + 1000 * (for_keys + for_items) / threads,
        }
    }

    /// In nanoseconds, for rows that take these times in the mean.
    fn of_launch(&self, mean: RowTimes) -> u64 {
        let costs = &self.limits.costs.prefill;
        // None hides the others wholly.
        let parts = [mean.issue, mean.memory, mean.latency / self.resident];
        let of_row = parts.iter().map(|&part| u128::from(part).pow(2)).sum::<u128>().isqrt() as u64;
        let of_rows =
            of_row.saturating_mul(self.demand.num_segments) / u64::from(self.limits.multiprocessors);
        let tail = percent_of(self.of_row(self.demand.len()).latency, costs.tail_percent);
        costs.launch + of_rows.saturating_add(tail) / 1000
    }
}
