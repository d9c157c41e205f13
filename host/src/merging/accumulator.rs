//! [`Accumulator`], a running top-k, and the call that adds a chunk to it.

use super::lists::{IdMap, Lists};
use super::{MergeOutputs, MergeParams, checked_id};
use crate::args::{ArgSource, LoweredArg};
use crate::call::Call;
use crate::error::{ArgumentName, Error};
use crate::ids::IdRows;
use crate::key::{Direction, Key, NanOrder};
use crate::memory::{Input, Memory, Output};
use crate::request::select;
use crate::rows::{check_mask_size, checked_dimensions};
use crate::segments::{IntoSegments, Segments, WholeBuffer};
use crate::table::{DeclaredLengths, Mask};

/// A running top-k, which keeps the best `k` keys of each query and their ids as you add chunks of keys.
///
/// See the [module documentation](super) for the rules on ties and ids.
///
/// ```
/// use cluster_topk::merging::Accumulator;
/// use cluster_topk::{Direction::Smallest, prelude::*};
///
/// let (mut nearest, mut ids) = ([0.0f32; 4], [0; 4]);
/// let mut best = Accumulator::new(Smallest, [2, 2], &mut nearest, &mut ids);
/// // The distances of two queries to vectors 0 to 2, then to vectors 3 and 4.
/// best.add(Segments::rows(&[0.5, 0.3, 0.9, /**/ 0.4, 0.8, 0.6], 2, 3)).run(&Env::cpu())?;
/// best.add(Segments::rows(&[0.1, 0.3, /**/ 0.7, 0.2], 2, 2)).run(&Env::cpu())?;
/// assert_eq!((nearest, ids), ([0.1, 0.3, 0.2, 0.4], [3, 1, 4, 0]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// Run all chunks under the same contract. Either give every chunk [ids](Adding::ids) or give none, because
/// mixing the two returns [`Error::MixedIds`]. Empty chunks are exempt from this rule. If a chunk is
/// rejected, the accumulator is unchanged.
pub struct Accumulator<'o, K: Key, M: Memory> {
    pub(super) params: MergeParams,
    pub(super) outputs: MergeOutputs<'o, K, M>,
    /// Whether the outputs already hold results, from an earlier chunk or from `resume`.
    has_results: bool,
    /// The id of the next chunk's first column, unless that chunk has its own ids.
    next_id: u64,
    /// Whether the chunks have ids. It is `None` until a non-empty chunk has been added.
    has_ids: Option<bool>,
}

impl<'o, K: Key, M: Memory> Accumulator<'o, K, M> {
    /// Creates an accumulator that keeps its results in two buffers of shape `[queries, k]`.
    ///
    /// The first chunk overwrites both buffers, even if the chunk is empty.
    #[must_use]
    pub fn new(
        direction: Direction,
        [queries, k]: [usize; 2],
        keys_out: impl Output<'o, Elem = K, Memory = M>,
        ids_out: impl Output<'o, Elem = i64, Memory = M>,
    ) -> Self {
        let outputs = MergeOutputs { keys: keys_out.into_view_mut(), ids: ids_out.into_view_mut() };
        Self {
            params: MergeParams::new(direction, [queries, k]),
            outputs,
            has_results: false,
            next_id: 0,
            has_ids: None,
        }
    }

    /// Continues from the results that are already in the output buffers. The next key gets the id `next_id`.
    #[must_use]
    pub fn resume(self, next_id: u64) -> Self {
        Self { has_results: true, next_id, ..self }
    }

    /// Records whether the earlier chunks had ids. Pass `None` if all of them were empty.
    ///
    /// This is for the Python package, which creates a new accumulator for each chunk.
    #[doc(hidden)]
    #[must_use]
    pub fn resume_id_mode(self, has_ids: Option<bool>) -> Self {
        Self { has_ids, ..self }
    }

    /// Sets where NaNs rank among the keys. See [`Request::nan_order`](crate::Request::nan_order).
    #[must_use]
    pub fn nan_order(mut self, nans: NanOrder) -> Self {
        self.params.nan_order = nans;
        self
    }

    /// Compares keys by absolute value, like [`Request::by_magnitude`](crate::Request::by_magnitude).
    ///
    /// The selected keys keep their signs.
    #[must_use]
    pub fn by_magnitude(mut self) -> Self {
        self.params.by_magnitude = true;
        self
    }

    /// Adds a chunk, which has one [row](Segments::rows) of keys per query. All rows must have the same
    /// length.
    ///
    /// Unless you provide [`ids`](Adding::ids), the id of a key is its column index in the concatenation of
    /// all chunks.
    pub fn add<'a, 'i>(
        &'a mut self,
        chunk: impl IntoSegments<'i, Key = K, Memory = M>,
    ) -> Adding<'a, 'i, 'o, K, M> {
        let chunk = AccumulatorChunk {
            keys: chunk.into_segments().erase_static_bound(),
            mask: None,
            ids: None,
            first_id: self.next_id,
        };
        Adding { accumulator: self, chunk, workspace: None }
    }

    /// Returns the number of slots per query that hold earlier results: `k` after the first chunk or after
    /// [`resume`](Self::resume), and otherwise 0.
    pub(super) const fn prior_len(&self) -> usize {
        if self.has_results { self.params.k } else { 0 }
    }

    /// Updates the state after a chunk with `length` columns has been added.
    pub(super) const fn record_chunk(&mut self, length: usize, has_ids: bool) {
        if length > 0 {
            self.has_ids = Some(has_ids);
        }
        self.has_results = true;
        self.next_id = self.next_id.saturating_add(length as u64);
    }
}

/// A call that adds a chunk to an accumulator when you `run` it. Returned by [`Accumulator::add`].
///
/// Its workspace size and prepared kernels are valid for any chunk with the same length and options, whether
/// or not that chunk is the first.
///
/// Capturing the call into a CUDA graph fixes the chunk's first id, and whether it is the first chunk. To add
/// a new chunk with each launch of a graph, call [`resume`](Accumulator::resume) on the accumulator and
/// provide [`ids`](Self::ids).
#[must_use = "nothing is added before `run`"]
pub struct Adding<'a, 'i, 'o, K: Key, M: Memory> {
    pub(super) accumulator: &'a mut Accumulator<'o, K, M>,
    pub(super) chunk: AccumulatorChunk<'i, K, M>,
    pub(super) workspace: Option<M::ViewMut<'a, u8>>,
}

/// The keys that an [`Adding`] call adds, with one row per query, and their optional mask and ids.
#[derive(Clone, Copy)]
pub(super) struct AccumulatorChunk<'i, K: Key, M: Memory> {
    pub(super) keys: Segments<'i, K, M, WholeBuffer>,
    pub(super) mask: Option<Mask<'i, M>>,
    pub(super) ids: Option<IdRows<'i, M>>,
    /// The id of the first column, if `ids` is `None`.
    pub(super) first_id: u64,
}

impl<'a, 'i, K: Key, M: Memory> Adding<'a, 'i, '_, K, M> {
    /// Assigns an id to each column of the chunk, using the same list for all queries.
    ///
    /// The id −1 marks an empty column, whose key is ignored. To skip such columns, the GPU engine builds a
    /// mask from the ids in an extra launch, and then selects as it does with a [`mask`](Self::mask).
    pub fn ids(self, ids: impl Input<'i, Elem = i64, Memory = M>) -> Self {
        self.id_rows(ids, 0)
    }

    /// Assigns separate ids to each query: the id of column `j` is `ids[query × pitch + j]`.
    ///
    /// In all other respects this works like [`ids`](Self::ids).
    pub fn id_rows(mut self, ids: impl Input<'i, Elem = i64, Memory = M>, pitch: usize) -> Self {
        self.chunk.ids = Some(IdRows { ids: ids.into_view(), pitch });
        self
    }

    /// Adds only the keys whose bit is set in `mask`. The bits refer to the columns of this chunk, not to
    /// ids.
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.chunk.mask = Some(mask);
        self
    }

    /// Provides scratch memory, like [`Request::workspace`](crate::Request::workspace). Calls on host memory
    /// need none.
    pub fn workspace(self, bytes: impl Output<'a, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Runs the checks that read no buffer, and returns the length of the chunk's rows.
    pub(super) fn checked_row_len(&self) -> Result<usize, Error> {
        let Accumulator { params, outputs, has_ids: had_ids, .. } = &*self.accumulator;
        let [rows, length] = checked_dimensions(self.chunk.keys)?;
        let has_ids = self.chunk.ids.is_some();
        // Reject a chunk with ids after chunks without ids, and the reverse.
        if length > 0 && *had_ids == Some(!has_ids) {
            return Err(Error::MixedIds { has_ids });
        }
        // The final selection reads the `k` earlier results and the chunk's best items.
        let slots_per_query = params.k as u128 + params.k.min(length) as u128;
        params.validate(outputs, slots_per_query)?;
        if rows != params.queries {
            let (argument, queries, value) =
                (ArgumentName::SegmentCount, params.queries as i128, rows as i128);
            return Err(Error::OutOfBounds { argument, segment: None, lo: queries, hi: queries, value });
        }
        check_mask_size(self.chunk.mask, rows, DeclaredLengths::Exactly(length))?;
        match &self.chunk.ids {
            Some(ids) => ids.check_buffer_len([rows, length])?,
            // The ids are consecutive, so only the last one needs to be checked.
            None => drop(checked_id(i128::from(self.chunk.first_id) + length.saturating_sub(1) as i128)?),
        }
        Ok(length)
    }
}

impl<'i, K: Key, M: Memory> AccumulatorChunk<'i, K, M> {
    /// Returns the selection that writes each query's `k` best keys in this chunk, and their columns.
    pub(super) fn selection_call<'o>(
        self,
        params: MergeParams,
        k: usize,
        keys: impl Output<'o, Elem = K, Memory = M>,
        columns: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        let request = select(params.direction, self.keys, k).keys_and_indices(keys, columns);
        params.apply_key_order(match self.mask {
            Some(mask) => request.mask(mask).call,
            None => request.call,
        })
    }
}

/// Wraps the outputs of a chunk's selection as [`Lists`] with a single part. The id of a column is looked up
/// in `ids`, or is `first_id` plus the column index if there are no ids.
pub(super) fn lists_from_chunk<'l, K: Key, M: Memory>(
    ids: Option<IdRows<'l, M>>,
    first_id: u64,
    [queries, k]: [usize; 2],
    keys: impl Input<'l, Elem = K, Memory = M>,
    columns: impl Input<'l, Elem = i32, Memory = M>,
) -> Lists<'l, K, M> {
    let consecutive_ids = IdMap::Offsets(LoweredArg::unbounded(ArgSource::Immediate(first_id.into())));
    Lists { id_map: ids.map_or(consecutive_ids, IdMap::Table), ..Lists::new(keys, columns, [1, queries, k]) }
}

impl<K: Key, M: Memory> core::fmt::Debug for Accumulator<'_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Accumulator")
            .field("goal", &self.params)
            .field("next_id", &self.next_id)
            .finish_non_exhaustive()
    }
}

impl<K: Key, M: Memory> core::fmt::Debug for Adding<'_, '_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Adding");
        out.field("accumulator", &self.accumulator).field("chunk", &self.chunk.keys).finish_non_exhaustive()
    }
}
