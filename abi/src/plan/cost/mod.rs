//! The cost model, which converts the [`LaunchWork`] of a launch into a time in nanoseconds. There is one
//! formula, and each [`Model`] has its own coefficients for it.
//!
//! The busiest SM determines the time. Some steps of a block run one after another, so their times add up.
//! The rest is limited by three resources that work concurrently: the blocks wait for loads, the SM issues
//! instructions, and the memory system transfers data.
//!
//! The fields of [`BlockWork`] define the quantities that the formula counts, such as key slots.
//!
//! `cargo xtask plan fit` fits the coefficients to the timings in `benches/fit`, and omits the terms that
//! have no effect.
//!
//! **The coefficients are fitted, not physical.** A term's name says what its coefficient multiplies, and not
//! how much time the hardware spends on it. If two quantities grow together in all timings, the fit may
//! assign the time of both to either one. Only a model's total is therefore meaningful. For example, a
//! `Launch` coefficient of 0 does not mean that a launch is free.

/// Defines an enum, and a constant `ALL` that lists its variants.
macro_rules! enum_with_all {
    ($(#[$doc:meta])* pub enum $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            /// All variants, in the order of their discriminants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];
        }
    };
}

mod h200;
mod lower_bound;
mod work;

pub(super) use lower_bound::{CostBound, ModelSet};
pub(super) use work::{BlockWork, SmLoad, UniformRows, bitonic_comparisons};
pub use work::{LaunchWork, Model};

use crate::key_order::KeyWidth;

/// The size in bytes of a vector, which is the widest load of a thread.
pub(super) const VECTOR_BYTES: u32 = 16;

enum_with_all! {
    /// A term of the cost formula. Except for the four factors at the end, its coefficient is a time in
    /// nanoseconds. The prefix of a name says how often that time is counted:
    ///
    /// | prefix | counted | overlap |
    /// | --- | --- | --- |
    /// | `Wave` | for each wave | none |
    /// | `Block` | for each block on the busiest SM | none |
    /// | `Wait` | for each wave | with `Issue` and `Memory` |
    /// | `Issue` | for each block on the busiest SM | with `Wait` and `Memory` |
    /// | `Memory` | for one SM's part of the memory traffic | with `Wait` and `Issue` |
    pub enum Term {
        /// The fixed time of a launch.
        Launch,
        /// The fixed time of a wave.
        Wave,
        /// The additional time if the blocks form clusters.
        WaveCluster,
        /// The additional time if several blocks work on a row.
        WaveSharedRow,
        /// The time per other block that works on the same row.
        WavePeer,
        /// The time per key slot of one thread. A *key slot* is a position for a key in registers or shared
        /// memory, which the kernel processes even if it is empty.
        WaveSlot,
        /// The time per sampled key of one thread.
        WaveSampledKey,
        /// The time per candidate of one thread.
        WaveCandidate,
        /// The time per item that one thread writes.
        WaveItem,
        /// The additional time if a block sorts more than one item.
        WaveSortSetup,
        /// The time per item that one thread sorts.
        WaveSortedItem,
        /// The time per comparison of one thread.
        WaveComparison,
        /// The time per thread.
        BlockThread,
        /// The time per thread, for each other block of the cluster that works on the same row.
        BlockPeer,
        /// The time per key slot.
        BlockSlot,
        /// The time per written item.
        BlockItem,
        /// The additional time per item if the call outputs keys.
        BlockWrittenKey,
        /// The time per sorted item.
        BlockSortedItem,
        /// The time per comparison.
        BlockComparison,
        /// The fixed time for which a wave waits for its loads.
        Wait,
        /// The waiting time per round of loads that are in flight together.
        WaitLoad,
        /// The waiting time per key that one thread reads.
        WaitKey,
        /// The waiting time per item that one thread writes.
        WaitItem,
        /// The issue time per thread.
        IssueThread,
        /// The issue time per key.
        IssueKey,
        /// The issue time per key that is read again.
        IssueReread,
        /// The issue time per candidate.
        IssueCandidate,
        /// The transfer time per byte of keys.
        MemoryByte,
        /// The transfer time per item.
        MemoryItem,
        /// The additional transfer time per item if the call outputs keys.
        MemoryWrittenKey,
        /// For 8-bit keys, the factor on `WaveSlot`, `BlockSlot`, `WaitKey`, `IssueKey` and `IssueReread`.
        KeyFactor8,
        /// Like `KeyFactor8`, but for 16-bit keys.
        KeyFactor16,
        /// Like `KeyFactor8`, but for 64-bit keys.
        KeyFactor64,
        /// For 64-bit keys, the factor on the other times, except `Launch`, `WaitLoad` and the `Memory`
        /// terms.
        NonKeyFactor64,
    }
}

impl Term {
    /// Returns whether the coefficient is a factor on other terms, rather than a time.
    pub const fn is_factor(self) -> bool {
        matches!(self, Self::KeyFactor8 | Self::KeyFactor16 | Self::KeyFactor64 | Self::NonKeyFactor64)
    }

    /// Returns the coefficient with which this term has no effect.
    pub const fn neutral_coefficient(self) -> f64 {
        if self.is_factor() { 1.0 } else { 0.0 }
    }
}

/// The coefficients of the cost model for one class of devices.
#[derive(Clone, Debug, PartialEq)]
pub struct Costs {
    /// The coefficient of each term in each model, indexed by `[model as usize][term as usize]`.
    pub models: [[f64; Term::ALL.len()]; Model::ALL.len()],
    /// How the times of long and short rows combine in a launch that is not
    /// [divided](crate::plan::LaunchStyle::Divided).
    pub undivided_factors: MixedLengthFactors,
    /// How the times of long and short rows combine in a [divided](crate::plan::LaunchStyle::Divided) launch.
    pub divided_factors: MixedLengthFactors,
}

/// How the time for the long rows and the time for the short rows of one launch combine. The planner assumes
/// such *mixed lengths* if the lengths are in device memory. The larger of the two times counts in full, and
/// the smaller one only in part.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MixedLengthFactors {
    /// The fraction of the smaller time that does not overlap with the larger time, in a launch of one wave.
    pub serial_fraction: f64,
    /// The amount by which `serial_fraction` grows in a launch of very many waves.
    pub later_wave_serial_fraction: f64,
    /// The maximum slowdown of the long rows from each of two causes, as a fraction of their time. A long row
    /// may start in a later wave, and it may share its SM with other rows.
    pub long_row_slowdown: f64,
}

/// The factors by which a model's times for one key width differ from its times for 32-bit keys.
struct KeyWidthFactors {
    /// The factor on the terms that count keys or key slots.
    key_factor: f64,
    /// The factor on the other work of a block.
    non_key_factor: f64,
}

impl Costs {
    /// The coefficients that were fitted to an H200. No other GPU has been measured, so they are used for
    /// all.
    pub const H200: &Self = &h200::COSTS;

    /// Expands a list of each model's terms into the table for [`Costs::models`]. A term that is not listed
    /// gets its neutral coefficient.
    const fn table_from_terms(
        mut models: &[(Model, &[(Term, f64)])],
    ) -> [[f64; Term::ALL.len()]; Model::ALL.len()] {
        let mut neutral = [0.0; Term::ALL.len()];
        let mut i = 0;
        while i < Term::ALL.len() {
            neutral[i] = Term::ALL[i].neutral_coefficient();
            i += 1;
        }
        let mut table = [neutral; Model::ALL.len()];
        while let [(model, terms), remaining_models @ ..] = models {
            let mut terms = *terms;
            while let [(term, coefficient), remaining_terms @ ..] = terms {
                table[*model as usize][*term as usize] = *coefficient;
                terms = remaining_terms;
            }
            models = remaining_models;
        }
        table
    }

    /// Returns the part of a launch's time that does not depend on its work.
    pub(super) const fn launch_overhead(&self, model: Model) -> f64 {
        self.models[model as usize][Term::Launch as usize]
    }

    const fn key_width_factors(&self, model: Model, key_width: KeyWidth) -> KeyWidthFactors {
        let coefficients = &self.models[model as usize];
        let (key_factor, non_key_factor) = match key_width {
            KeyWidth::W8 => (coefficients[Term::KeyFactor8 as usize], 1.0),
            KeyWidth::W16 => (coefficients[Term::KeyFactor16 as usize], 1.0),
            KeyWidth::W32 => (1.0, 1.0),
            KeyWidth::W64 => {
                (coefficients[Term::KeyFactor64 as usize], coefficients[Term::NonKeyFactor64 as usize])
            }
        };
        KeyWidthFactors { key_factor, non_key_factor }
    }

    /// Returns the time of a launch in nanoseconds. [`time_lower_bound`](Self::time_lower_bound) repeats the
    /// main terms of this formula, so the two must be changed together.
    pub(super) fn time(&self, work: &LaunchWork) -> f64 {
        use Term::*;
        let LaunchWork { block, load: SmLoad { waves, blocks }, .. } = work;
        let coefficients = &self.models[work.model as usize];
        let cost = |term: Term| coefficients[term as usize];
        let cost_if = |term: Term, applies: bool| if applies { cost(term) } else { 0.0 };
        let KeyWidthFactors { key_factor, non_key_factor } =
            self.key_width_factors(work.model, work.key_width);
        let (key_bytes, writes_keys) = (f64::from(work.key_width.bytes()), f64::from(work.writes_keys));
        let per_thread = 1.0 / block.threads;

        // The steps that run one after another. `summed_thread_time` is the total for all of a block's
        // threads, which share that work equally.
        let summed_thread_time = cost(WaveSampledKey) * block.sampled_keys
            + cost(WaveCandidate) * block.candidates
            + cost(WaveItem) * block.items
            + cost(WaveSortedItem) * block.sorted_items
            + cost(WaveComparison) * block.comparisons;
        let exchange_time = cost_if(WaveCluster, block.cluster_neighbors > 0.0)
            + cost_if(WaveSharedRow, block.row_peers > 0.0)
            + cost(WavePeer) * block.row_peers;
        let wave_time = cost(Wave)
            + exchange_time
            + cost_if(WaveSortSetup, block.sorted_items > 1.0)
            + summed_thread_time * per_thread;
        // `row_peers.min(cluster_neighbors)` counts the blocks that share both the row and the cluster.
        let block_time = (cost(BlockThread) + cost(BlockPeer) * block.row_peers.min(block.cluster_neighbors))
            * block.threads
            + (cost(BlockItem) + cost(BlockWrittenKey) * writes_keys) * block.items
            + cost(BlockSortedItem) * block.sorted_items
            + cost(BlockComparison) * block.comparisons;
        let slot_time = (waves * cost(WaveSlot) * per_thread + blocks * cost(BlockSlot)) * block.key_slots;
        let serial_time = non_key_factor * (waves * wave_time + blocks * block_time) + key_factor * slot_time;

        // The three resources that work concurrently. Each thread is assumed to have at least one vector load
        // in flight.
        let bytes_in_flight = block.bytes_in_flight.max(f64::from(VECTOR_BYTES) * block.threads);
        let load_rounds = block.keys * key_bytes / bytes_in_flight;
        let wait_time = cost(WaitLoad) * load_rounds
            + key_factor * cost(WaitKey) * block.keys * per_thread
            + non_key_factor * (cost(Wait) + cost(WaitItem) * block.items * per_thread);
        let issue_time = key_factor * (cost(IssueKey) * block.keys + cost(IssueReread) * block.reread_keys)
            + non_key_factor * (cost(IssueThread) * block.threads + cost(IssueCandidate) * block.candidates);
        let memory_time = cost(MemoryByte) * work.keys_per_sm * key_bytes
            + (cost(MemoryItem) + cost(MemoryWrittenKey) * writes_keys) * work.items_per_sm;
        let sm_time = overlapped_time(waves * wait_time, blocks * issue_time);
        cost(Launch) + serial_time + overlapped_time(sm_time, memory_time)
    }
}

/// Returns the time of work that keeps two concurrent resources busy for the times `a` and `b`. This is the
/// longer time plus a penalty, which grows to a third of the longer time as the two times become equal.
fn overlapped_time(a: f64, b: f64) -> f64 {
    let (shorter, longer) = (a.min(b), a.max(b));
    if longer > 0.0 { longer + shorter * shorter / (3.0 * longer) } else { 0.0 }
}
