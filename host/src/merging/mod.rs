//! A search over keys that come in parts: [`merge`] joins the results of shards, and an [`Accumulator`] takes
//! one chunk of keys after another.
//!
//! ```
//! use cluster_topk::merging::{Lists, merge};
//! use cluster_topk::{Direction::Smallest, prelude::*};
//!
//! // Two shards, each with the distances of its vectors to one query.
//! let shards: [&[f32]; 2] = [&[0.7, -f32::NAN, 0.2], &[0.1]];
//! let (mut distances, mut indices) = ([0.0; 4], [0; 4]);
//! for ((shard, distances), indices) in shards.into_iter().zip(distances.chunks_mut(2)).zip(indices.chunks_mut(2)) {
//!     min_keys_and_indices(shard, 2, distances, indices).run(&Env::cpu())?;
//! }
//! let lists = Lists::new(&distances, &indices, [2, 1, 2]).id_offsets(DeferredSequence::new(&[0, 1000]));
//! let (mut nearest, mut ids) = ([0.0; 3], [0; 3]);
//! merge(Smallest, lists, 3, &mut nearest, &mut ids).run(&Env::cpu())?;
//! assert_eq!((nearest, ids), ([0.1, 0.2, 0.7], [1000, 2, 0]));
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! The result is that of one call over all keys, one part behind the other. Of equal keys the earlier is
//! selected, or the later if the environment
//! requires [`PreferLargerIndex`](crate::requirement::PreferLargerIndex); ids decide nothing. Results are
//! stable-sorted, or in the order of the keys under [`SortedByIndex`](crate::requirement::SortedByIndex). The
//! target architectures and the backend of the environment are ignored.
//!
//! For that, each list must hold its part's `k` best, selected with the same tie-break and with equal keys by
//! ascending index, as the default contract writes them. Parts that are interleaved, and not consecutive, can
//! give other ids than one top-k. For `k` = 3, the keys `[0, 0]` with the ids `[0, 2]` and `[0, 7]` with
//! `[1, 3]` merge to the ids `[3, 0, 2]`. One top-k of `[0, 0, 0, 7]` gives `[3, 0, 1]`.
//!
//! Ids are written as `i64`. The id −1 marks an empty place, in lists, in chunks and in results. If a query
//! has fewer than `k` items, the rest of its row gets that id and the worst number of the key type, such as
//! +∞ for the smallest floats, or 0 for the largest magnitudes. An item whose id an offset takes to −1 or
//! beyond an `i64` is an error if the host can tell; otherwise the id keeps its low 64 bits, and an item with
//! −1 is dropped.
//!
//! The GPU engine always needs a workspace.

mod accumulator;
#[cfg(feature = "gpu")]
mod device;
mod host;
mod lists;
mod two_lists;

pub use accumulator::{Accumulator, Adding};
pub use lists::{Lists, Merging, merge};

use crate::args::LIMIT;
use crate::call::{Call, Spec};
use crate::env::BackendOverride;
use crate::error::{ArgumentName, BufferName, Error};
use crate::ids::NO_ID;
use crate::key::{Direction, Key, NanOrder};
use crate::memory::Memory;
use crate::requirement::{Contract, OutputOrdering, TieBreak};
use crate::validate::{known_k, known_size, long_enough, segment_count};

/// A contract that serves the one asked for, and writes equal keys in the order in which they came. The next
/// merge breaks its ties by that order.
#[inline]
fn spec(asked: Contract) -> Spec {
    let mut contract = Contract::DEFAULT;
    if asked.tie_break == TieBreak::PreferLargerIndex {
        contract.tie_break = asked.tie_break;
    }
    if asked.ordering == OutputOrdering::SortedByIndex {
        contract.ordering = asked.ordering;
    }
    Spec { contract, backend: BackendOverride::Automatic }
}

/// What is selected for each query.
#[derive(Clone, Copy, Debug)]
struct Goal {
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
    queries: usize,
    k: usize,
}

/// The outputs: a row of `k` for each query.
struct Best<'o, K: Key, M: Memory> {
    keys: M::ViewMut<'o, K>,
    ids: M::ViewMut<'o, i64>,
}

impl Goal {
    /// That of keys in their usual order.
    fn new(direction: Direction, [queries, k]: [usize; 2]) -> Self {
        Self { direction, nans: NanOrder::default(), by_magnitude: false, queries, k }
    }

    /// Has a selection compare its keys as this goal does.
    fn ranking<'i, 'o, K: Key, M: Memory>(self, mut call: Call<'i, 'o, K, M>) -> Call<'i, 'o, K, M> {
        call.eligible.nans = self.nans;
        call.eligible.by_magnitude = self.by_magnitude;
        call
    }

    /// Checks the outputs, and that a selection takes rows of `places` items.
    fn check<K: Key, M: Memory>(self, best: &Best<'_, K, M>, places: u128) -> Result<(), Error> {
        segment_count(self.queries as i128, 1)?;
        known_k(None, self.k as i128, 0, LIMIT.into())?;
        known_size(None, places.try_into().unwrap_or(i128::MAX), 0, LIMIT.into())?;
        let all = self.queries as u128 * self.k as u128;
        long_enough(BufferName::KeysOut, all, M::view_mut_len::<K>(&best.keys))?;
        long_enough(BufferName::IdsOut, all, M::view_mut_len::<i64>(&best.ids))
    }

    #[inline]
    const fn is_empty(self) -> bool {
        self.queries == 0 || self.k == 0
    }
}

/// An id as it is written.
#[inline]
fn checked_id(id: i128) -> Result<i64, Error> {
    let refused = Error::OutOfBounds {
        argument: ArgumentName::Id,
        segment: None,
        lo: 0,
        hi: i64::MAX.into(),
        value: id,
    };
    i64::try_from(id).ok().filter(|&id| id != NO_ID).ok_or(refused)
}
