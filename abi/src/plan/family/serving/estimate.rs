//! The time of a launch, in nanoseconds.

use super::resident_blocks;
use crate::params::{Assignment, Sample, ServingPlan, Start, UsualRows};
use crate::plan::{Demand, DeviceLimits, LaunchShape, PathCosts};

/// What a thread loads at once, unless it streams.
const BATCH_BYTES: u64 = 64;
/// Of rows with mixed lengths, one in so many is full.
const ROWS_FOR_FULL_ONE: u64 = 10;
/// The others have up to so many keys for each item, or up to so many in all.
const SHORT_KEYS_OF_ITEM: u32 = 5;
const SHORT_LEN: u32 = 4096;

/// What an estimate depends on.
pub(super) struct Estimate<'a> {
    pub(super) shape: LaunchShape,
    pub(super) plan: &'a ServingPlan,
    pub(super) demand: &'a Demand,
    pub(super) limits: &'a DeviceLimits,
}

/// What a launch takes.
pub(super) struct Times {
    /// If all rows are as long as they may be.
    pub(super) with_full_rows: u64,
    /// If most rows are short.
    pub(super) with_mixed_lengths: u64,
    /// Whether full rows take the usual path for long rows.
    pub(super) has_long_usual_rows: bool,
}

impl Estimate<'_> {
    pub(super) fn times(&self) -> Times {
        let full = Rows::of(self, self.rows(), self.demand.usual_len());
        let dividing = if self.is_divided() { self.limits.costs.serving.division } else { 0 };
        let launching = full.costs.launch + dividing;
        Times {
            with_full_rows: launching.saturating_add(full.time()),
            with_mixed_lengths: launching.saturating_add(self.time_of_mixed_lengths()),
            has_long_usual_rows: full.path == Path::Long,
        }
    }

    /// Without the launch.
    fn time_of_mixed_lengths(&self) -> u64 {
        let rows = self.rows();
        let long = Rows::of(self, rows.div_ceil(ROWS_FOR_FULL_ONE), self.demand.usual_len()).time();
        let short_len = (SHORT_KEYS_OF_ITEM * self.demand.items()).max(SHORT_LEN);
        let short = Rows::of(self, rows, self.demand.len().min(short_len)).time();
        // Short rows are served beside the long ones, as far as these leave blocks over.
        let both = long.max(short).saturating_add(long.min(short) / 4);
        // A few rows often have no long one.
        let added_by_long = (both - short) / ROWS_FOR_FULL_ONE * rows.min(ROWS_FOR_FULL_ONE);
        short.saturating_add(added_by_long)
    }

    fn rows(&self) -> u64 {
        self.demand.num_segments.max(1)
    }

    fn is_divided(&self) -> bool {
        self.plan.assignment == Assignment::Divided
    }

    /// The keys that the registers of a block hold.
    fn keys_in_registers(&self) -> u64 {
        u64::from(self.shape.threads * UsualRows::KEYS_OF_THREAD)
    }

    /// The blocks that work on each of so many `rows` of `len` keys, if one block does not take them alone.
    fn parts_of_shared_row(&self, rows: u64, len: u64) -> u64 {
        if !self.is_divided() {
            return self.shape.cluster_width.into();
        }
        let available = u64::from(self.shape.blocks) / rows;
        let useful = len / u64::from(self.shape.threads * ServingPlan::LEAST_KEYS_OF_THREAD);
        available.min(useful).max(1)
    }
}

/// Where a block has its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Path {
    /// In registers, on the usual path.
    Short,
    /// They pass through on the usual path, and the candidates stay.
    Long,
    /// In shared memory, on the general path.
    Held,
    /// They pass through on the general path.
    Streamed,
}

impl Path {
    const fn streams(self) -> bool {
        matches!(self, Self::Long | Self::Streamed)
    }

    const fn costs(self, limits: &DeviceLimits) -> &PathCosts {
        let costs = &limits.costs.serving;
        match self {
            Self::Short => &costs.short,
            Self::Long => &costs.long,
            Self::Held => &costs.held,
            Self::Streamed => &costs.streamed,
        }
    }
}

/// Rows of one length, as a launch serves them.
struct Rows<'a> {
    launch: &'a Estimate<'a>,
    costs: &'a PathCosts,
    count: u64,
    len: u64,
    path: Path,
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
        let Estimate { shape, plan, demand, limits } = *launch;
        let len = u64::from(len);
        let fits_registers = len <= u64::from(shape.cluster_width) * launch.keys_in_registers();
        let is_usual = plan.start != Start::General && demand.mean_length.is_none();
        // All blocks of a cluster take a usual row that one cannot have in its registers.
        let is_by_registers = is_usual && !launch.is_divided();
        let alone_len = if is_by_registers { launch.keys_in_registers() } else { plan.alone_len.into() };
        let parts = if len > alone_len { launch.parts_of_shared_row(count, len) } else { 1 };
        let is_split = launch.is_divided() && parts > 1;
        let path = if is_usual && fits_registers {
            Path::Short
        } else if is_usual && plan.readers > 0 {
            Path::Long
        } else if len.div_ceil(parts) <= plan.held.into() && !demand.has_absent_keys && !is_split {
            Path::Held
        } else {
            Path::Streamed
        };

        let resident = resident_blocks(shape, limits);
        let rows_at_once = if launch.is_divided() {
            u64::from(shape.blocks) / parts
        } else {
            // Clusters run in whole waves.
            limits.clusters_of(shape.cluster_width, resident).into()
        };
        let blocks_of_busiest = (count * u64::from(resident)).div_ceil(rows_at_once);
        Self {
            launch,
            costs: path.costs(limits),
            count,
            len,
            path,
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
        let PathCosts { batch, mebibyte, .. } = *self.costs;
        let row_bytes = self.len * u64::from(demand.key_width.bytes());

        let on_h200 = self.count.saturating_mul(row_bytes * mebibyte / 1024) / 1024;
        let by_bandwidth = on_h200.saturating_mul(DeviceLimits::H200.multiprocessors.into())
            / u64::from(limits.multiprocessors);

        let in_flight = if self.path.streams() {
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
        let pairs = selecting_blocks * (selecting_blocks - 1) / 2;
        let for_threads = self.threads() * (costs.kilo_thread + pairs * costs.pair);
        let for_candidates = self.candidates() * costs.kilo_candidate / selecting_blocks;
        let for_items = u64::from(self.launch.demand.items()) * costs.kilo_item / selecting_blocks;
        (for_threads + for_candidates + for_items) / 1024
    }

    /// The time of a block's instructions for its keys.
    fn instructions_for_keys(&self) -> u64 {
        let keys = match self.path {
            // The first blocks of a cluster hold all that they can.
            Path::Short => self.len.min(self.launch.keys_in_registers()),
            _ => self.len / self.parts,
        };
        let sampled = if self.path.streams() { self.len / u64::from(self.sample().step) } else { 0 };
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
    /// its instructions `besides_keys`. Others on its multiprocessor do meanwhile, unless all stream in step.
    fn not_hidden(&self, shorter: u64, besides_keys: u64) -> u64 {
        let are_in_step = self.path != Path::Short && self.waves <= 1;
        let overlapping = if are_in_step { 1 } else { self.blocks_at_once };
        shorter.min(2 * self.blocks_of_busiest * besides_keys) / (2 * overlapping)
    }

    /// The keys of a row that its sample leaves.
    fn candidates(&self) -> u64 {
        if !self.path.streams() {
            return 0;
        }
        let Sample { step, rank } = self.sample();
        self.len.min((step * rank).into())
    }

    const fn sample(&self) -> Sample {
        if self.parts > 1 { self.launch.plan.shared_sample } else { self.launch.plan.sample }
    }

    fn threads(&self) -> u64 {
        self.launch.shape.threads.into()
    }
}
