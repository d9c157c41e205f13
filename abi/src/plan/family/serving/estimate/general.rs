//! The time of the general path, from guessed costs.

use super::{Estimate, ROWS_FOR_FULL_ONE, Times};
use crate::params::{Sample, ServingPlan};
use crate::plan::cost::GeneralCosts;
use crate::plan::{DeviceLimits, GUESSED};

/// What a thread loads at once, unless it streams.
const BATCH_BYTES: u64 = 64;
/// Of rows with mixed lengths, those that are not full have up to so many keys for each item, or up to so
/// many in all.
const SHORT_KEYS_OF_ITEM: u32 = 5;
const SHORT_LEN: u32 = 4096;

pub(super) fn times(launch: &Estimate) -> Times {
    let full = Rows::of(launch, launch.rows(), launch.demand.usual_len());
    let dividing = if launch.is_divided() { GUESSED.general_division } else { 0 };
    let launching = GUESSED.general_launch + dividing;
    Times {
        with_full_rows: launching.saturating_add(full.time()),
        with_mixed_lengths: launching.saturating_add(time_of_mixed_lengths(launch)),
    }
}

/// Without the launch.
fn time_of_mixed_lengths(launch: &Estimate) -> u64 {
    let rows = launch.rows();
    let long = Rows::of(launch, rows.div_ceil(ROWS_FOR_FULL_ONE), launch.demand.usual_len()).time();
    let short_len = (SHORT_KEYS_OF_ITEM * launch.demand.items()).max(SHORT_LEN);
    let short = Rows::of(launch, rows, launch.demand.len().min(short_len)).time();
    // Short rows are served beside the long ones, as far as these leave blocks over.
    let both = long.max(short).saturating_add(long.min(short) / 4);
    // A few rows often have no long one.
    let added_by_long = (both - short) / ROWS_FOR_FULL_ONE * rows.min(ROWS_FOR_FULL_ONE);
    short.saturating_add(added_by_long)
}

/// Rows of one length, as a launch serves them.
struct Rows<'a> {
    launch: &'a Estimate<'a>,
    costs: &'a GeneralCosts,
    count: u64,
    len: u64,
    /// Whether their keys pass through a block, and are not held in its shared memory.
    are_streamed: bool,
    /// The blocks that work on a row.
    parts: u64,
    waves: u64,
    /// The blocks of the busiest multiprocessor, in all waves.
    blocks_of_busiest: u64,
    /// Those of them that run at once.
    blocks_at_once: u64,
}

impl<'a> Rows<'a> {
    fn of(launch: &'a Estimate<'a>, count: u64, len: u32) -> Self {
        let Estimate { shape, plan, demand, .. } = *launch;
        let len = u64::from(len);
        let is_shared = len > plan.alone_len.into();
        let parts = if is_shared { launch.parts_of_shared_row(count, len, shape.blocks.into()) } else { 1 };
        let is_split = launch.is_divided() && parts > 1;
        let are_streamed = len.div_ceil(parts) > plan.held.into() || demand.has_absent_keys || is_split;

        let resident = launch.resident_blocks();
        let rows_at_once = launch.rows_at_once(parts);
        let blocks_of_busiest = (count * u64::from(resident)).div_ceil(rows_at_once);
        Self {
            launch,
            costs: if are_streamed { &GUESSED.general_streamed } else { &GUESSED.general_held },
            count,
            len,
            are_streamed,
            parts,
            waves: count.div_ceil(rows_at_once),
            blocks_of_busiest,
            blocks_at_once: blocks_of_busiest.clamp(1, resident.into()),
        }
    }

    /// Their time, without the launch.
    fn time(&self) -> u64 {
        let waiting = self.waves * self.waiting_of_wave();
        let reading = self.reading();
        let besides_keys = self.instructions_besides_keys();
        let computing = self.computing(besides_keys + self.instructions_for_keys());
        // The shorter of the two hides behind the longer, but not all of it.
        let longer = reading.max(computing);
        let not_hidden = self.not_hidden(reading.min(computing), besides_keys);
        waiting.saturating_add(longer).saturating_add(not_hidden)
    }

    /// What a block waits for memory, for barriers and for other blocks.
    fn waiting_of_wave(&self) -> u64 {
        let costs = self.costs;
        let width = self.launch.shape.cluster_width;
        let is_shared = self.parts > 1;
        let for_handover = if is_shared && self.launch.is_divided() { costs.handover } else { 0 };
        let for_cluster = if is_shared && width > 1 {
            costs.cluster + costs.doubling * u64::from(width.ilog2())
        } else {
            0
        };
        costs.wait + for_handover + for_cluster
    }

    /// Reading the keys is bound by the device's bandwidth, or by the bytes that a block has in flight.
    fn reading(&self) -> u64 {
        let Estimate { plan, demand, limits, .. } = *self.launch;
        let GeneralCosts { batch, mebibyte, .. } = *self.costs;
        let row_bytes = self.len * u64::from(demand.key_width.bytes());

        let on_h200 = self.count.saturating_mul(row_bytes * mebibyte / 1024) / 1024;
        let by_bandwidth = on_h200.saturating_mul(DeviceLimits::H200.multiprocessors.into())
            / u64::from(limits.multiprocessors);

        let in_flight = if self.are_streamed {
            u64::from(2 * plan.readers * ServingPlan::TURN_BYTES).max(16 * self.threads())
        } else {
            BATCH_BYTES * self.threads()
        };
        let by_latency = self.waves.saturating_mul(batch * row_bytes / (in_flight * self.parts));
        by_bandwidth.max(by_latency)
    }

    /// The time of a block's instructions for its threads, candidates and items.
    fn instructions_besides_keys(&self) -> u64 {
        let costs = self.costs;
        // The blocks of a cluster share these. The last block of a split row has them all.
        let selecting_blocks = if self.launch.is_divided() { 1 } else { self.parts };
        let for_threads = self.threads() * costs.kilo_thread;
        let for_candidates = self.candidates() * costs.kilo_candidate / selecting_blocks;
        let for_items = u64::from(self.launch.demand.items()) * costs.kilo_item / selecting_blocks;
        (for_threads + for_candidates + for_items) / 1024
    }

    /// The time of a block's instructions for its keys.
    fn instructions_for_keys(&self) -> u64 {
        let keys = self.len / self.parts;
        let sampled = if self.are_streamed { self.len / u64::from(self.sample().step) } else { 0 };
        (keys * self.costs.kilo_key + sampled * self.costs.kilo_sampled) / 1024
    }

    /// What the busiest multiprocessor takes if the instructions of a block take `of_block`.
    fn computing(&self, of_block: u64) -> u64 {
        // With fewer threads than it can run, a multiprocessor waits for each of their instructions.
        let idle = u64::from(DeviceLimits::THREADS_AT_ONCE) / (self.threads() * self.blocks_at_once) - 1;
        let percent = 100 + idle * self.costs.idle_percent;
        self.blocks_of_busiest.saturating_mul(of_block * percent / 100)
    }

    /// The part of the `shorter` of reading and computing that adds to the time. A block reads nothing during
    /// its instructions `besides_keys`. Others on its multiprocessor do meanwhile, unless all are in step.
    fn not_hidden(&self, shorter: u64, besides_keys: u64) -> u64 {
        let are_in_step = self.waves <= 1;
        let overlapping = if are_in_step { 1 } else { self.blocks_at_once };
        shorter.min(2 * self.blocks_of_busiest * besides_keys) / (2 * overlapping)
    }

    /// The keys of a row that its sample leaves.
    fn candidates(&self) -> u64 {
        if !self.are_streamed {
            return 0;
        }
        let Sample { step, rank } = self.sample();
        self.len.min((step * rank).into())
    }

    const fn sample(&self) -> Sample {
        self.launch.sample(self.parts)
    }

    fn threads(&self) -> u64 {
        self.launch.shape.threads.into()
    }
}
