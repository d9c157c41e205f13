//! Top-k over data that comes in parts, such as the shards of an index or the chunks of a stream.
//!
//! [`merge`] combines the top-k results of several shards. An [`Accumulator`] keeps a running top-k while you
//! add one chunk of keys at a time. In this module, a row is called a *query*, as in vector search.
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
//! # Ties and order
//!
//! The result equals that of a single top-k over all parts, concatenated in order. Among equal keys, the one
//! that comes first in this concatenation is selected, or the one that comes last if the environment requires
//! [`PreferLargerIndex`](crate::requirement::PreferLargerIndex). Ties are never broken by id.
//!
//! The output is stable-sorted, unless the environment requires
//! [`SortedByIndex`](crate::requirement::SortedByIndex), which keeps the order of the concatenation. The
//! environment's target architectures and backend are ignored.
//!
//! To get the same result as a single top-k, each list must contain the best `k` items of its part. It must
//! have been selected with the same tie-break, and have equal keys in ascending index order. The default
//! contract does this.
//!
//! If the parts are interleaved instead of consecutive, ties can resolve to different ids. For example, with
//! `k` = 3, merging the keys `[0, 0]` (ids `[0, 2]`) with the keys `[0, 7]` (ids `[1, 3]`) gives the ids
//! `[3, 0, 2]`. A single top-k of `[0, 0, 0, 7]` gives `[3, 0, 1]`.
//!
//! # Ids
//!
//! Output ids are `i64`. The id −1 marks an empty slot in lists, chunks and results. If a query has fewer
//! than `k` items, its row is padded with the id −1 and the worst value of the key type, for example +∞ when
//! selecting the smallest floats, or 0 when selecting the largest magnitudes.
//!
//! It is an error if adding an offset turns an id into −1 or overflows an `i64`. If the host cannot detect
//! this, the id is truncated to its low 64 bits, and an item whose id becomes −1 is dropped.
//!
//! # Workspace
//!
//! On the GPU engine, merging always needs a workspace.

mod accumulator;
#[cfg(feature = "gpu")]
mod device;
mod host;
mod lists;
mod two_way_merge;

pub use accumulator::{Accumulator, Adding};
pub use lists::{Lists, Merging, merge};

use crate::args::LIMIT;
use crate::call::{Call, EnvSpec};
use crate::env::BackendOverride;
use crate::error::{ArgumentName, BufferName, Error};
use crate::ids::NO_ID;
use crate::key::{Direction, Key, NanOrder};
use crate::memory::Memory;
use crate::requirement::{Contract, OutputOrdering, TieBreak};
use crate::validate::{check_buffer_len, checked_k, checked_segment_count, checked_segment_size};

/// Returns the contract and backend for the top-k selections that a merge runs internally.
///
/// The contract satisfies the `requested` one, and also keeps equal keys in their input order, because a
/// later merge breaks its ties by that order.
#[inline]
fn selection_spec(requested: Contract) -> EnvSpec {
    let mut contract = Contract::DEFAULT;
    if requested.tie_break == TieBreak::PreferLargerIndex {
        contract.tie_break = requested.tie_break;
    }
    if requested.ordering == OutputOrdering::SortedByIndex {
        contract.ordering = requested.ordering;
    }
    EnvSpec { contract, backend: BackendOverride::Automatic }
}

/// The number of queries, their `k`, and how their keys are compared.
#[derive(Clone, Copy, Debug)]
struct MergeParams {
    direction: Direction,
    nan_order: NanOrder,
    by_magnitude: bool,
    queries: usize,
    k: usize,
}

/// The output buffers, which both have the shape `[queries, k]`.
struct MergeOutputs<'o, K: Key, M: Memory> {
    keys: M::ViewMut<'o, K>,
    ids: M::ViewMut<'o, i64>,
}

impl MergeParams {
    /// Creates parameters that use the default NaN order, and do not compare by magnitude.
    fn new(direction: Direction, [queries, k]: [usize; 2]) -> Self {
        Self { direction, nan_order: NanOrder::default(), by_magnitude: false, queries, k }
    }

    /// Gives `call` the NaN order and the `by_magnitude` setting of this merge.
    fn apply_key_order<'i, 'o, K: Key, M: Memory>(self, mut call: Call<'i, 'o, K, M>) -> Call<'i, 'o, K, M> {
        call.eligibility.nan_order = self.nan_order;
        call.eligibility.by_magnitude = self.by_magnitude;
        call
    }

    /// Checks the lengths of the outputs, and that the number of queries, `k` and `slots_per_query` are
    /// within the limits of a selection. `slots_per_query` is the row length of the merge's final selection.
    fn validate<K: Key, M: Memory>(
        self,
        outputs: &MergeOutputs<'_, K, M>,
        slots_per_query: u128,
    ) -> Result<(), Error> {
        let cluster_width = 1;
        checked_segment_count(self.queries as i128, cluster_width)?;
        checked_k(None, self.k as i128, 0, LIMIT.into())?;
        checked_segment_size(None, slots_per_query.try_into().unwrap_or(i128::MAX), 0, LIMIT.into())?;
        let output_len = self.queries as u128 * self.k as u128;
        check_buffer_len(BufferName::KeysOut, output_len, M::view_mut_len::<K>(&outputs.keys))?;
        check_buffer_len(BufferName::IdsOut, output_len, M::view_mut_len::<i64>(&outputs.ids))
    }

    /// Returns whether the outputs have no elements.
    #[inline]
    const fn is_empty(self) -> bool {
        self.queries == 0 || self.k == 0
    }
}

/// Converts an id for the output. It is an error if the id does not fit in an `i64`, or equals [`NO_ID`].
#[inline]
fn checked_id(id: i128) -> Result<i64, Error> {
    let error = Error::OutOfBounds {
        argument: ArgumentName::Id,
        segment: None,
        lo: 0,
        hi: i64::MAX.into(),
        value: id,
    };
    i64::try_from(id).ok().filter(|&id| id != NO_ID).ok_or(error)
}
