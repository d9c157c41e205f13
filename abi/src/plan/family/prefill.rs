//! The prefill kernel: a small block for each of many rows, of which a large share is selected.

use super::{Demand, DeviceLimits, Family, KernelName, Launch, LaunchShape, Planner, warp};
use crate::params::LaunchParams;
use crate::plan::cost::PREFILL;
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

    const fn block(self) -> Block {
        match self {
            Self::T32 => Block { threads: 32, vectors: 8, by_registers: 32 },
            Self::T64 => Block { threads: 64, vectors: 4, by_registers: 20 },
            Self::T128 => Block { threads: 128, vectors: 4, by_registers: 10 },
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
    let block = size.block();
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

/// What one row takes of each, in picoseconds.
#[derive(Clone, Copy)]
struct RowTimes {
    /// Of its multiprocessor, for the instructions that every warp executes.
    issue: u64,
    /// Of the memory, which all share.
    memory: u64,
    /// Of its block's place on the multiprocessor.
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
        let (threads, vectors) = (u64::from(self.block.threads), u64::from(self.block.vectors));
        let items = u64::from(self.demand.items());
        // A row of no more than `k` keys is not read.
        let keys = if u64::from(len) > items { len.into() } else { 0 };
        let bytes = keys * u64::from(self.demand.key_width.bytes()) + 4 * items;
        let of_thread = PREFILL.key_in_flight * keys / vectors + PREFILL.key * keys + PREFILL.item * items;
        RowTimes {
            issue: if keys == 0 { 0 } else { 1000 * PREFILL.warp * threads / 32 },
            memory: (1000 * PREFILL.mebibyte * bytes) >> 20,
            latency: 1000 * PREFILL.row + 1000 * of_thread / threads,
        }
    }

    /// In nanoseconds, for rows that take these times in the mean.
    fn of_launch(&self, mean: RowTimes) -> u64 {
        let multiprocessors = u64::from(self.limits.multiprocessors);
        let parts =
            [mean.issue / multiprocessors, mean.memory, mean.latency / (self.resident * multiprocessors)];
        // None hides the others wholly.
        let of_row = parts.iter().map(|part| part * part).sum::<u64>().isqrt();
        let tail = percent_of(self.of_row(self.demand.len()).latency, PREFILL.tail_percent);
        let time = PREFILL.launch + (of_row * self.demand.num_segments + tail) / 1000;
        percent_of(time, PREFILL.margin_percent)
    }
}
