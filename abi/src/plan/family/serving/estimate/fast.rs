//! The time of the fast path, from the costs that are fitted to an H200.
//!
//! Rows are served in waves. In each, the blocks *stream* their keys, as fast as the memory, their rings and
//! their instructions allow. Before and behind that they *select*, and read nothing.

use super::{Estimate, ROWS_FOR_FULL_ONE, Times};
use crate::params::{Sample, ServingPlan};
use crate::plan::{DeviceLimits, PathCosts, ServingCosts};

const KILO: f64 = 1024.0;
const MEBI: f64 = KILO * KILO;
/// Of rows with mixed lengths, those that are not full count as having so many keys for each item.
const SHORT_KEYS_OF_ITEM: u64 = 3;

pub(super) fn times(launch: &Estimate) -> Times {
    let len = launch.demand.len().into();
    let launching = launching(launch);
    let full = Rows::of(launch, launch.rows(), len, launch.shape.blocks.into()).time();
    let short_len = SHORT_KEYS_OF_ITEM * u64::from(launch.demand.items());
    let can_be_mixed = launch.demand.lengths_vary && short_len < len;
    let mixed = if can_be_mixed { time_of_mixed_lengths(launch, short_len) } else { full };
    Times { with_full_rows: (launching + full) as u64, with_mixed_lengths: (launching + mixed) as u64 }
}

/// What passes before the first row is begun.
fn launching(launch: &Estimate) -> f64 {
    let costs = &launch.limits.costs.serving;
    if !launch.is_divided() {
        return costs.launch as f64;
    }
    let for_threads = costs.division_kilo_thread as f64 * f64::from(launch.shape.threads) / KILO;
    let for_rows = costs.division_kilo_row as f64 * launch.rows() as f64 / KILO;
    (costs.launch + costs.division) as f64 + for_threads + for_rows
}

/// The mean of many calls, without the launch.
fn time_of_mixed_lengths(launch: &Estimate, short_len: u64) -> f64 {
    let costs = &launch.limits.costs.serving;
    let rows = launch.rows();
    let blocks = u64::from(launch.shape.blocks);
    let full_rows = rows.div_ceil(ROWS_FOR_FULL_ONE);
    // A divided launch keeps up to half of its blocks for the short rows.
    let blocks_of_full_rows = blocks - (rows - full_rows).min(blocks / 2);
    let full = Rows::of(launch, full_rows, launch.demand.len().into(), blocks_of_full_rows);
    let short = Rows::of(launch, rows, short_len, blocks);
    let short_time = short.time();

    // The two kinds of rows are served side by side, as far as the device has room for both.
    let percent = if launch.is_divided() {
        let later_waves = 1.0 - 1.0 / short.waves() as f64;
        costs.divided_mixed_percent as f64 + costs.later_mixed_percent as f64 * later_waves
    } else {
        costs.mixed_percent as f64
    };
    let full_time =
        full.time() * (1.0 + costs.crowded_percent as f64 / 100.0 * crowding(launch, short.waves()));
    let [shorter, longer] = ascending(short_time, full_time);
    let both = longer + shorter * percent / 100.0;
    both - chance_of_no_full_row(rows) * (both - short_time)
}

/// How much other rows are in the way of the full ones. These may share a multiprocessor, and they may begin
/// in a later wave; each counts up to 1. A divided launch spreads them evenly.
fn crowding(launch: &Estimate, waves: u64) -> f64 {
    if launch.is_divided() {
        return 0.0;
    }
    let blocks_of_busiest = launch.shape.blocks.div_ceil(launch.limits.multiprocessors).max(1);
    let by_sharing = 1.0 - 1.0 / f64::from(blocks_of_busiest);
    let by_waves = 1.0 - 1.0 / waves as f64;
    by_sharing + by_waves
}

fn chance_of_no_full_row(rows: u64) -> f64 {
    /// The chance is below 1 % for so many.
    const MANY: u64 = 48;
    if rows >= MANY {
        return 0.0;
    }
    let of_one_row = 1.0 - 1.0 / ROWS_FOR_FULL_ONE as f64;
    (0..rows).map(|_| of_one_row).product()
}

/// Rows of one length, as a launch serves them.
struct Rows<'a> {
    launch: &'a Estimate<'a>,
    count: u64,
    len: u64,
    /// Whether they take the path for long rows.
    are_long: bool,
    /// The blocks that work on a row.
    parts: u64,
    /// The rows of a whole wave.
    at_once: u64,
}

/// The two times of a wave.
struct Wave {
    selecting: f64,
    streaming: f64,
}

impl<'a> Rows<'a> {
    /// A divided launch has so many `blocks` to split them among.
    fn of(launch: &'a Estimate<'a>, count: u64, len: u64, blocks: u64) -> Self {
        // All blocks of a cluster take a row that one cannot have in its registers.
        let alone_len =
            if launch.is_divided() { launch.plan.alone_len.into() } else { launch.keys_in_registers() };
        let parts = if len > alone_len { launch.parts_of_shared_row(count, len, blocks) } else { 1 };
        let are_long = !launch.fits_registers(len);
        Self { launch, count, len, are_long, parts, at_once: launch.rows_at_once(parts) }
    }

    const fn waves(&self) -> u64 {
        self.count.div_ceil(self.at_once)
    }

    /// Their time, without the launch.
    fn time(&self) -> f64 {
        let earlier_waves = self.waves() - 1;
        let last = self.wave(self.count - earlier_waves * self.at_once);
        let of_last = last.selecting + last.streaming;
        if earlier_waves == 0 {
            return of_last;
        }
        // The blocks of a multiprocessor fall out of step, so that some stream while the others select.
        let Wave { selecting, streaming } = self.wave(self.at_once);
        let others = 1.0 - 1.0 / f64::from(self.launch.resident_blocks());
        let [shorter, _] = ascending(selecting, streaming);
        let hidden = shorter * others * self.costs().hidden_percent.min(100) as f64 / 100.0;
        let of_earlier = self.costs().further_wave as f64 + selecting + streaming - hidden;
        of_last + earlier_waves as f64 * of_earlier
    }

    fn wave(&self, rows: u64) -> Wave {
        let blocks = self.blocks_of_busiest(rows) as f64;
        let by_blocks = slower(self.waiting_for_rings(), blocks * self.instructions_of_stream());
        Wave {
            selecting: self.waiting() + blocks * self.instructions_of_selection(),
            streaming: slower(self.memory_time(rows), by_blocks),
        }
    }

    /// The blocks on the busiest multiprocessor in a wave of so many `rows`.
    fn blocks_of_busiest(&self, rows: u64) -> u64 {
        let Estimate { shape, limits, .. } = self.launch;
        if self.launch.is_divided() {
            return (rows * self.parts).div_ceil(limits.multiprocessors.into());
        }
        let suffice = |blocks: &u32| u64::from(limits.clusters_of(shape.cluster_width, *blocks)) >= rows;
        let most = self.launch.resident_blocks();
        (1..most).find(suffice).unwrap_or(most).into()
    }

    /// What a block waits for, whatever the others on its multiprocessor do.
    fn waiting(&self) -> f64 {
        let (costs, of_path) = (self.shared_costs(), self.costs());
        let for_cluster = if self.launch.shape.cluster_width > 1 { costs.cluster } else { 0 };
        let for_other_parts = match self.parts {
            1 => 0,
            _ if self.launch.is_divided() => costs.handover,
            _ => of_path.exchange,
        };
        let for_sample = costs.sampled_of_thread as f64 * self.sampled();
        let for_candidates = costs.candidate_of_thread as f64 * self.candidates() / self.selecting_blocks();
        (of_path.wait + for_cluster + for_other_parts) as f64 + (for_sample + for_candidates) / self.threads()
    }

    fn instructions_of_selection(&self) -> f64 {
        let costs = self.costs();
        let peers = self.selecting_blocks() - 1.0;
        let for_threads = self.threads() * (costs.kilo_thread as f64 + peers * costs.peer as f64);
        let of_item = costs.kilo_item + if self.writes_keys() { costs.kilo_written_key } else { 0 };
        let for_items = self.items() * of_item as f64 / self.selecting_blocks();
        // The first blocks of a cluster hold all that they can.
        let held = if self.are_long { 0 } else { self.len.min(self.launch.keys_in_registers()) };
        (for_threads + for_items + held as f64 * costs.kilo_key as f64) / KILO
    }

    fn instructions_of_stream(&self) -> f64 {
        if !self.are_long {
            return 0.0;
        }
        let for_keys = self.len as f64 * self.costs().kilo_key as f64;
        let for_candidates = self.candidates() * self.shared_costs().kilo_candidate as f64;
        (for_keys + for_candidates) / self.parts as f64 / KILO
    }

    /// A block has no more keys in flight than its rings hold.
    fn waiting_for_rings(&self) -> f64 {
        if !self.are_long {
            return 0.0;
        }
        let in_flight = self.parts * u64::from(self.launch.plan.readers.max(1) * ServingPlan::RING_BYTES);
        self.shared_costs().ring as f64 * self.bytes() / in_flight as f64
    }

    /// What the device's memory takes for so many `rows`. Its bandwidth is taken to grow with the
    /// multiprocessors.
    fn memory_time(&self, rows: u64) -> f64 {
        let costs = self.costs();
        let of_item = costs.mebi_item + if self.writes_keys() { costs.mebi_written_key } else { 0 };
        let of_row = (self.bytes() * costs.mebibyte as f64 + self.items() * of_item as f64) / MEBI;
        let beside_h200 =
            f64::from(DeviceLimits::H200.multiprocessors) / f64::from(self.launch.limits.multiprocessors);
        rows as f64 * of_row * beside_h200
    }

    /// The planner does not know the outputs. A call mostly wants keys, too, unless it is an indexer's.
    const fn writes_keys(&self) -> bool {
        self.launch.demand.is_known
    }

    /// The blocks of a cluster share a row's candidates. The last block of a split row has them all.
    fn selecting_blocks(&self) -> f64 {
        if self.launch.is_divided() { 1.0 } else { self.parts as f64 }
    }

    /// The keys of a row's sample.
    fn sampled(&self) -> f64 {
        if self.are_long { self.len as f64 / f64::from(self.launch.sample(self.parts).step) } else { 0.0 }
    }

    /// The keys of a row that its sample leaves.
    fn candidates(&self) -> f64 {
        let Sample { step, rank } = self.launch.sample(self.parts);
        if self.are_long { self.len.min((step * rank).into()) as f64 } else { 0.0 }
    }

    fn items(&self) -> f64 {
        self.launch.demand.items().into()
    }

    fn bytes(&self) -> f64 {
        self.len as f64 * f64::from(self.launch.demand.key_width.bytes())
    }

    fn threads(&self) -> f64 {
        self.launch.shape.threads.into()
    }

    const fn shared_costs(&self) -> &ServingCosts {
        &self.launch.limits.costs.serving
    }

    const fn costs(&self) -> &PathCosts {
        if self.are_long { &self.shared_costs().long } else { &self.shared_costs().short }
    }
}

/// The time of work that two resources bound. The less busy one delays it, too, the more the busier it is.
fn slower(one: f64, other: f64) -> f64 {
    let [shorter, longer] = ascending(one, other);
    if longer > 0.0 { longer + shorter * shorter / (4.0 * longer) } else { 0.0 }
}

fn ascending(one: f64, other: f64) -> [f64; 2] {
    if one < other { [one, other] } else { [other, one] }
}
