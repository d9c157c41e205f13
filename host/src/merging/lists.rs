//! [`Lists`], which holds the top-k results of several parts, and the call that merges them. A *part* is a
//! piece of the data that has had its own top-k, such as a shard. The modules `host` and `device` run the
//! call.

use super::{MergeOutputs, MergeParams, checked_id};
use crate::args::{ArgSource, IntView, Integer, LoweredArg, OffsetArg};
use crate::error::{BufferName, Error};
use crate::ids::IdRows;
use crate::key::{Direction, Key, NanOrder};
use crate::memory::{HostMemory, Input, Memory, Output};
use crate::validate::check_buffer_len;

/// The input of [`merge`]: the top-k results of several parts, with one list per part and query.
#[derive(Clone, Copy)]
pub struct Lists<'i, K: Key, M: Memory> {
    pub(super) keys: M::View<'i, K>,
    pub(super) ids: IntView<'i, M>,
    /// The id that marks an empty slot: −1 for a signed id type, and the maximum for an unsigned one.
    pub(super) empty_id: i128,
    /// The shape of `keys` and `ids`: `[parts, queries, length]`, where `length` is the number of slots in
    /// one list.
    pub(super) shape: [usize; 3],
    pub(super) id_map: IdMap<'i, M>,
}

/// How the ids in the lists are translated to output ids.
#[derive(Clone, Copy)]
pub(super) enum IdMap<'i, M: Memory> {
    /// Each part has an offset, which is added to its ids.
    Offsets(LoweredArg<'i, M>),
    /// The lists come from a chunk that has its own ids. Their ids are column indices in that chunk, and this
    /// table gives the output id of each column.
    Table(IdRows<'i, M>),
}

impl IdMap<'_, HostMemory> {
    /// Returns the offset that is added to the ids of `part`, or 0 for a table.
    pub(super) fn offset(&self, part: usize) -> i128 {
        if let Self::Offsets(offsets) = self { offsets.source.get(part).unwrap_or(0) } else { 0 }
    }

    /// Translates `list_id`, which is in a list of `query`, to an output id. `offset` is the
    /// [`offset`](Self::offset) of the list's part.
    ///
    /// A negative `list_id` reads the first column of a table. Branch-free callers may therefore pass the id
    /// of an empty slot, and discard the result.
    #[inline(always)]
    pub(super) fn map_id(&self, offset: i128, query: usize, list_id: i128) -> i128 {
        match *self {
            Self::Offsets(_) => list_id + offset,
            Self::Table(IdRows { ids, pitch }) => ids[query * pitch + list_id.max(0) as usize].into(),
        }
    }
}

impl<'i, K: Key, M: Memory> Lists<'i, K, M> {
    /// Wraps keys and ids of shape `[parts, queries, length]`, where `length` is the number of slots in one
    /// list.
    ///
    /// This is the layout that you get by concatenating the outputs of one top-k call per part.
    ///
    /// The ids may have any integer type. An id with all bits set, such as −1 or `u32::MAX`, marks an empty
    /// slot, whose key is ignored. This matches the padding that a selection writes for short rows.
    ///
    /// The lists do not have to be sorted. To break ties exactly like a single top-k over all keys, each list
    /// must have been selected with the same tie-break, and have equal keys in ascending index order. The
    /// default contract does this.
    #[must_use]
    pub fn new<T: Integer>(
        keys: impl Input<'i, Elem = K, Memory = M>,
        ids: impl Input<'i, Elem = T, Memory = M>,
        shape: [usize; 3],
    ) -> Self {
        // Only an unsigned type has all of its bits set in its maximum.
        let is_unsigned = T::MAX.count_ones() as usize == 8 * size_of::<T>();
        let (ids, empty_id) = (T::int_view::<M>(ids.into_view()), if is_unsigned { T::MAX } else { -1 });
        Self { keys: keys.into_view(), ids, empty_id, shape, id_map: IdMap::Offsets(0.lower_offset()) }
    }

    /// Adds an offset to the ids of each part, to convert local indices to global ids.
    ///
    /// Usually you pass a [`DeferredSequence`](crate::args::DeferredSequence) that holds the first id of each
    /// part.
    #[must_use]
    pub fn id_offsets(self, offsets: impl OffsetArg<'i, M>) -> Self {
        Self { id_map: IdMap::Offsets(offsets.lower_offset()), ..self }
    }

    /// Returns the total length of one query's lists, over all parts.
    pub(super) const fn slots_per_query(&self) -> u128 {
        self.shape[0] as u128 * self.shape[2] as u128
    }
}

impl<K: Key, M: Memory> core::fmt::Debug for Lists<'_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Lists")
            .field("key_type", &K::TYPE)
            .field("shape", &self.shape)
            .finish_non_exhaustive()
    }
}

/// Merges the lists of each query into its best `k` items. Both outputs have the shape `[queries, k]`.
///
/// See the [module documentation](super) for an example and the rules on ties and ids.
pub fn merge<'i, 'o, K: Key, M: Memory>(
    direction: Direction,
    lists: Lists<'i, K, M>,
    k: usize,
    keys_out: impl Output<'o, Elem = K, Memory = M>,
    ids_out: impl Output<'o, Elem = i64, Memory = M>,
) -> Merging<'i, 'o, K, M> {
    let params = MergeParams::new(direction, [lists.shape[1], k]);
    let outputs = MergeOutputs { keys: keys_out.into_view_mut(), ids: ids_out.into_view_mut() };
    Merging { params, lists, outputs, workspace: None }
}

/// A merge that is ready to `run`. Returned by [`merge`].
#[must_use = "nothing is merged before `run`"]
pub struct Merging<'i, 'o, K: Key, M: Memory> {
    pub(super) params: MergeParams,
    pub(super) lists: Lists<'i, K, M>,
    pub(super) outputs: MergeOutputs<'o, K, M>,
    pub(super) workspace: Option<M::ViewMut<'o, u8>>,
}

impl<'o, K: Key, M: Memory> Merging<'_, 'o, K, M> {
    /// Sets where NaNs rank among the keys. See [`Request::nan_order`](crate::Request::nan_order).
    ///
    /// Use the same setting with which the lists were selected.
    pub fn nan_order(mut self, nans: NanOrder) -> Self {
        self.params.nan_order = nans;
        self
    }

    /// Compares keys by absolute value. Use this for lists that were selected with
    /// [`Request::by_magnitude`](crate::Request::by_magnitude).
    ///
    /// ```
    /// use cluster_topk::merging::{Lists, merge};
    /// use cluster_topk::{Direction::Largest, prelude::*};
    ///
    /// let (mut keys, mut indices, mut best, mut id) = ([0; 2], [0; 2], [0], [0]);
    /// let parts = Segments::rows(&[1, -9, /**/ 3, 2], 2, 2);
    /// max_keys_and_indices(parts, 1, &mut keys, &mut indices).by_magnitude().run(&Env::cpu())?;
    /// merge(Largest, Lists::new(&keys, &indices, [2, 1, 1]), 1, &mut best, &mut id).by_magnitude().run(&Env::cpu())?;
    /// assert_eq!((best, id), ([-9], [1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn by_magnitude(mut self) -> Self {
        self.params.by_magnitude = true;
        self
    }

    /// Provides scratch memory, like [`Request::workspace`](crate::Request::workspace). Calls on host memory
    /// need none.
    pub fn workspace(self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Runs the checks that read no buffer, and therefore apply to both host and device memory.
    pub(super) fn validate(&self) -> Result<(), Error> {
        let Lists { keys, ids, shape: [parts, queries, _], id_map, .. } = &self.lists;
        self.params.validate(&self.outputs, self.lists.slots_per_query())?;
        let total_slots = self.lists.slots_per_query() * *queries as u128;
        check_buffer_len(BufferName::Keys, total_slots, M::view_len::<K>(keys))?;
        check_buffer_len(BufferName::Ids, total_slots, ids.len())?;
        let IdMap::Offsets(offsets) = id_map else { return Ok(()) };
        match offsets.source {
            // Reject only an offset that is too large. A negative offset can still give valid ids.
            ArgSource::Immediate(offset) => checked_id(offset.max(0)).map(drop),
            ArgSource::Deferred(offset) => {
                // All parts share one offset, which is not read if there are no parts.
                check_buffer_len(BufferName::IdOffsets, u128::from(*parts > 0), offset.len())
            }
            ArgSource::Sequence(offsets) => {
                check_buffer_len(BufferName::IdOffsets, *parts as u128, offsets.len())
            }
        }
    }
}

impl<K: Key, M: Memory> core::fmt::Debug for Merging<'_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Merging")
            .field("goal", &self.params)
            .field("lists", &self.lists)
            .finish_non_exhaustive()
    }
}
