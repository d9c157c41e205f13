//! From the [`LaunchWork`] of a launch to its time in nanoseconds: one formula, with coefficients for each
//! [`Model`].
//!
//! The busiest multiprocessor sets the time. Some steps follow each other. In the others its blocks wait for
//! memory, it issues their instructions, and the memory delivers, all side by side. `cargo xtask plan fit`
//! fits every coefficient to the timings in `benches/fit`, and leaves out those that explain nothing.
//!
//! **The coefficients are fitted, and not physical.** A term's name says what its coefficient multiplies, not
//! what the hardware spends there. Where two quantities grow together in all timings, the fit may give the
//! time of both to either. So only a model's whole sum means something, and a `Launch` of 0 does not say that
//! a launch is free.

/// An enum with the list of its variants.
macro_rules! enum_with_all {
    ($(#[$doc:meta])* $name:ident: $($variant:ident,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the enum's own text explains them")]
        pub enum $name { $($variant,)* }

        impl $name {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];
        }
    };
}

mod h200;
mod lower_bound;
mod work;

pub(super) use lower_bound::CostBound;
pub(super) use work::{BlockWork, SmLoad, UniformRows};
pub use work::{LaunchWork, Model};

use crate::key_order::KeyWidth;

enum_with_all! {
    /// A coefficient of a model. Most are the nanoseconds of one thing:
    ///
    /// | name | for |
    /// | --- | --- |
    /// | `Wave…` | each wave, in turn. Of slots, items and the like it counts those of one thread |
    /// | `Block…` | each block, in turn |
    /// | `Wait…`, `Issue…` | the same two, where waiting and issuing overlap |
    /// | `Memory…` | a multiprocessor's share of the traffic |
    ///
    /// `Keys…` are the factors of slots and keys that have not 32 bits, and `NonKeyFactor64` is that of all else in a
    /// block if they have 64.
    Term:
    Launch,
    Wave, WaveCluster, WaveSharedRow, WavePeer, WaveSlot, WaveSampledKey, WaveCandidate, WaveItem, WaveSortSetup, WaveSortedItem,
    WaveComparison,
    BlockThread, BlockPeer, BlockSlot, BlockItem, BlockWrittenKey, BlockSortedItem, BlockComparison,
    Wait, WaitLoad, WaitKey, WaitItem,
    IssueThread, IssueKey, IssueReread, IssueCandidate,
    MemoryByte, MemoryItem, MemoryWrittenKey,
    KeyFactor8, KeyFactor16, KeyFactor64, NonKeyFactor64,
}

impl Term {
    /// Whether it multiplies other terms. The rest are times.
    pub const fn is_factor(self) -> bool {
        matches!(self, Self::KeyFactor8 | Self::KeyFactor16 | Self::KeyFactor64 | Self::NonKeyFactor64)
    }

    /// The coefficient with which it changes no time.
    pub const fn neutral_coefficient(self) -> f64 {
        if self.is_factor() { 1.0 } else { 0.0 }
    }
}

/// The coefficients for a class of devices.
#[derive(Clone, Debug, PartialEq)]
pub struct Costs {
    /// Those of each model, in the order of [`Model::ALL`] and [`Term::ALL`].
    pub models: [[f64; Term::ALL.len()]; Model::ALL.len()],
    /// How the times of full rows and short ones add up in one launch, if it is undivided and if it is
    /// divided: the share of the quicker kind's time that adds to the other's, what many waves add to that
    /// share, and how much other rows slow down the full ones.
    pub mixed_length_factors: [[f64; 3]; 2],
}

impl Costs {
    /// Fitted to an H200. They are taken for all devices: no other was measured.
    pub const H200: &Self = &h200::COSTS;

    /// From the terms of each model that have an effect.
    const fn from_terms(models: &[(Model, &[(Term, f64)])], mixing: [[f64; 3]; 2]) -> Self {
        let mut without_effect = [0.0; Term::ALL.len()];
        let mut nth = 0;
        while nth < Term::ALL.len() {
            without_effect[nth] = Term::ALL[nth].neutral_coefficient();
            nth += 1;
        }
        let mut costs = Self { models: [without_effect; Model::ALL.len()], mixed_length_factors: mixing };
        let mut models = models;
        while let [(model, terms), further_models @ ..] = models {
            let mut terms = *terms;
            while let [(term, coefficient), further_terms @ ..] = terms {
                costs.models[*model as usize][*term as usize] = *coefficient;
                terms = further_terms;
            }
            models = further_models;
        }
        costs
    }

    /// The part of a launch's time that does not depend on its work.
    pub(super) const fn launch_overhead(&self, model: Model) -> f64 {
        self.models[model as usize][Term::Launch as usize]
    }

    /// The factors of a model's slots and keys, and of all else in a block.
    const fn key_width_factors(&self, model: Model, key_width: KeyWidth) -> (f64, f64) {
        let of = &self.models[model as usize];
        match key_width {
            KeyWidth::W8 => (of[Term::KeyFactor8 as usize], 1.0),
            KeyWidth::W16 => (of[Term::KeyFactor16 as usize], 1.0),
            KeyWidth::W32 => (1.0, 1.0),
            KeyWidth::W64 => (of[Term::KeyFactor64 as usize], of[Term::NonKeyFactor64 as usize]),
        }
    }

    /// The time of a launch. [`time_lower_bound`](Self::time_lower_bound) repeats its main terms.
    pub(super) fn time(&self, work: &LaunchWork) -> f64 {
        use Term::*;
        let LaunchWork { block, load: SmLoad { waves, blocks }, .. } = work;
        let coefficients = &self.models[work.model as usize];
        let of = |term: Term| coefficients[term as usize];
        let of_any = |term: Term, count: f64| if count > 0.0 { of(term) } else { 0.0 };
        let (for_keys, for_others) = self.key_width_factors(work.model, work.key_width);
        let (key_bytes, written) = (f64::from(work.key_width.bytes()), f64::from(u8::from(work.writes_keys)));
        let per_thread = 1.0 / block.threads;

        let of_threads = of(WaveSampledKey) * block.sampled_keys
            + of(WaveCandidate) * block.candidates
            + of(WaveItem) * block.items
            + of(WaveSortedItem) * block.sorted_items
            + of(WaveComparison) * block.comparisons;
        let of_exchanges = of_any(WaveCluster, block.cluster_neighbors)
            + of_any(WaveSharedRow, block.row_peers)
            + of(WavePeer) * block.row_peers;
        let of_wave = of(Wave)
            + of_exchanges
            + of_any(WaveSortSetup, block.sorted_items - 1.0)
            + of_threads * per_thread;
        let of_block = (of(BlockThread) + of(BlockPeer) * block.row_peers.min(block.cluster_neighbors))
            * block.threads
            + (of(BlockItem) + of(BlockWrittenKey) * written) * block.items
            + of(BlockSortedItem) * block.sorted_items
            + of(BlockComparison) * block.comparisons;
        let of_slots = (waves * of(WaveSlot) * per_thread + blocks * of(BlockSlot)) * block.key_slots;
        let in_turn = for_others * (waves * of_wave + blocks * of_block) + for_keys * of_slots;

        let loads = block.keys * key_bytes / block.bytes_in_flight.max(16.0 * block.threads);
        let waiting = of(WaitLoad) * loads
            + for_keys * of(WaitKey) * block.keys * per_thread
            + for_others * (of(Wait) + of(WaitItem) * block.items * per_thread);
        let issuing = for_keys * (of(IssueKey) * block.keys + of(IssueReread) * block.reread_keys)
            + for_others * (of(IssueThread) * block.threads + of(IssueCandidate) * block.candidates);
        let memory = of(MemoryByte) * work.keys_per_sm * key_bytes
            + (of(MemoryItem) + of(MemoryWrittenKey) * written) * work.items_per_sm;
        of(Launch) + in_turn + overlapped_time(overlapped_time(waves * waiting, blocks * issuing), memory)
    }
}

/// The time of work that two resources bound. The less busy one delays it, too, the more the busier it is.
fn overlapped_time(one: f64, other: f64) -> f64 {
    let (shorter, longer) = (one.min(other), one.max(other));
    if longer > 0.0 { longer + shorter * shorter / (3.0 * longer) } else { 0.0 }
}
