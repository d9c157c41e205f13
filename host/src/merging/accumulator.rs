//! The best items of all chunks so far.

use super::lists::{IdMap, Lists};
use super::{Best, Goal, checked_id};
use crate::args::{Lowered, Source};
use crate::call::Call;
use crate::error::{ArgumentName, Error};
use crate::ids::IdRows;
use crate::key::{Direction, Key, NanOrder};
use crate::memory::{Input, Memory, Output};
use crate::request::select;
use crate::rows::{dimensions, mask_covers};
use crate::segments::{IntoSegments, Segments, WholeBuffer};
use crate::table::{Mask, Stated};

/// Holds the `k` best keys of each query, and their ids, while one chunk of keys after another is added. The
/// [module](super) has the rules.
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
/// Run all chunks under the same requirement. Either all have [ids](Adding::ids) or none has, or the call is
/// [`Error::MixedIds`]; a chunk without keys may be of either kind. A chunk that is refused changes nothing.
pub struct Accumulator<'o, K: Key, M: Memory> {
    pub(super) goal: Goal,
    pub(super) best: Best<'o, K, M>,
    /// Whether the outputs hold results.
    has_begun: bool,
    next_id: u64,
    /// Whether the chunks have ids, once one with keys has been added.
    has_ids: Option<bool>,
}

impl<'o, K: Key, M: Memory> Accumulator<'o, K, M> {
    /// An accumulator that keeps its results in two outputs of the shape `[queries, k]`. The first chunk
    /// overwrites them, also an empty one.
    #[must_use]
    pub fn new(
        direction: Direction,
        [queries, k]: [usize; 2],
        keys_out: impl Output<'o, Elem = K, Memory = M>,
        ids_out: impl Output<'o, Elem = i64, Memory = M>,
    ) -> Self {
        let best = Best { keys: keys_out.into_view_mut(), ids: ids_out.into_view_mut() };
        Self { goal: Goal::new(direction, [queries, k]), best, has_begun: false, next_id: 0, has_ids: None }
    }

    /// Goes on from the results that the outputs hold already. The next key gets the id `next_id`.
    #[must_use]
    pub fn resume(self, next_id: u64) -> Self {
        Self { has_begun: true, next_id, ..self }
    }

    /// Whether the chunks so far have had ids, unless none has had keys. This is for the Python package,
    /// which makes an accumulator for each chunk.
    #[doc(hidden)]
    #[must_use]
    pub fn after_chunks_with_ids(self, has_ids: Option<bool>) -> Self {
        Self { has_ids, ..self }
    }

    /// Sets the position of NaNs, as [`Request::nan_order`](crate::Request::nan_order) does.
    #[must_use]
    pub fn nan_order(mut self, nans: NanOrder) -> Self {
        self.goal.nans = nans;
        self
    }

    /// Compares absolute values, as [`Request::by_magnitude`](crate::Request::by_magnitude) does. The keys
    /// keep their signs.
    #[must_use]
    pub fn by_magnitude(mut self) -> Self {
        self.goal.by_magnitude = true;
        self
    }

    /// Adds a chunk: a [row](Segments::rows) of keys for each query, all of one length.
    ///
    /// Unless it gets [`ids`](Adding::ids), the id of a key is its column in all chunks side by side.
    pub fn add<'a, 'i>(
        &'a mut self,
        chunk: impl IntoSegments<'i, Key = K, Memory = M>,
    ) -> Adding<'a, 'i, 'o, K, M> {
        let chunk =
            Chunk { keys: chunk.into_segments().unbounded(), mask: None, ids: None, first_id: self.next_id };
        Adding { accumulator: self, chunk, workspace: None }
    }

    /// The places of a query that hold earlier results.
    pub(super) const fn held(&self) -> usize {
        if self.has_begun { self.goal.k } else { 0 }
    }

    /// Notes that a chunk of `length` columns has been added.
    pub(super) const fn advance(&mut self, length: usize, has_ids: bool) {
        if length > 0 {
            self.has_ids = Some(has_ids);
        }
        (self.has_begun, self.next_id) = (true, self.next_id.saturating_add(length as u64));
    }
}

/// A chunk to be added, by `run`. Made by [`Accumulator::add`].
///
/// The size of its workspace and its prepared kernels serve any chunk of this length and with the same
/// options, whether it is the first or not.
///
/// A CUDA graph keeps whether the chunk was the first, and its first id. For a graph that adds another chunk
/// with each launch, [`resume`](Accumulator::resume) the accumulator, and give [`ids`](Self::ids).
#[must_use = "nothing is added before `run`"]
pub struct Adding<'a, 'i, 'o, K: Key, M: Memory> {
    pub(super) accumulator: &'a mut Accumulator<'o, K, M>,
    pub(super) chunk: Chunk<'i, K, M>,
    pub(super) workspace: Option<M::ViewMut<'a, u8>>,
}

#[derive(Clone, Copy)]
pub(super) struct Chunk<'i, K: Key, M: Memory> {
    pub(super) keys: Segments<'i, K, M, WholeBuffer>,
    pub(super) mask: Option<Mask<'i, M>>,
    pub(super) ids: Option<IdRows<'i, M>>,
    pub(super) first_id: u64,
}

impl<'a, 'i, K: Key, M: Memory> Adding<'a, 'i, '_, K, M> {
    /// Gives the columns of the chunk their ids: one list for all queries. A column with the id −1 is an
    /// empty place, whatever its key.
    ///
    /// The GPU engine makes a mask of the ids, in a further launch, and then selects as it does with a
    /// [`mask`](Self::mask).
    pub fn ids(self, ids: impl Input<'i, Elem = i64, Memory = M>) -> Self {
        self.id_rows(ids, 0)
    }

    /// Gives each query ids of its own: that of its key `j` is element `query × pitch + j`. Otherwise they
    /// are as [`ids`](Self::ids).
    pub fn id_rows(mut self, ids: impl Input<'i, Elem = i64, Memory = M>, pitch: usize) -> Self {
        self.chunk.ids = Some(IdRows { ids: ids.into_view(), pitch });
        self
    }

    /// Adds only the keys whose bit is set. Bits count from the first column of the chunk.
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.chunk.mask = Some(mask);
        self
    }

    /// Provides the workspace, as [`Request::workspace`](crate::Request::workspace) does. Buffers in host
    /// memory need none.
    pub fn workspace(self, bytes: impl Output<'a, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Checks what the host knows in any memory, and returns the length of the chunk's rows.
    pub(super) fn checked(&self) -> Result<usize, Error> {
        let Accumulator { goal, best, has_ids: had_ids, .. } = &*self.accumulator;
        let [rows, length] = dimensions(self.chunk.keys)?;
        let has_ids = self.chunk.ids.is_some();
        if length > 0 && *had_ids == Some(!has_ids) {
            return Err(Error::MixedIds { has_ids });
        }
        goal.check(best, goal.k as u128 + goal.k.min(length) as u128)?;
        if rows != goal.queries {
            let (argument, queries, value) = (ArgumentName::SegmentCount, goal.queries as i128, rows as i128);
            return Err(Error::OutOfBounds { argument, segment: None, lo: queries, hi: queries, value });
        }
        mask_covers(self.chunk.mask, rows, Stated::Each(length))?;
        match &self.chunk.ids {
            Some(ids) => ids.covers([rows, length])?,
            None => drop(checked_id(i128::from(self.chunk.first_id) + length.saturating_sub(1) as i128)?),
        }
        Ok(length)
    }
}

impl<'i, K: Key, M: Memory> Chunk<'i, K, M> {
    /// The selection of each query's `k` best keys of the chunk, with their columns.
    pub(super) fn selection<'o>(
        self,
        goal: Goal,
        k: usize,
        keys: impl Output<'o, Elem = K, Memory = M>,
        columns: impl Output<'o, Elem = i32, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        let request = select(goal.direction, self.keys, k).keys_and_indices(keys, columns);
        goal.ranking(match self.mask {
            Some(mask) => request.mask(mask).call,
            None => request.call,
        })
    }
}

/// The outputs of a chunk's selection as the lists of one part. Without `ids`, its columns count from
/// `first_id`.
pub(super) fn lists_of_chunk<'l, K: Key, M: Memory>(
    ids: Option<IdRows<'l, M>>,
    first_id: u64,
    [queries, k]: [usize; 2],
    keys: impl Input<'l, Elem = K, Memory = M>,
    columns: impl Input<'l, Elem = i32, Memory = M>,
) -> Lists<'l, K, M> {
    let counted = IdMap::Offsets(Lowered::any(Source::Immediate(first_id.into())));
    Lists { map: ids.map_or(counted, IdMap::Table), ..Lists::new(keys, columns, [1, queries, k]) }
}

impl<K: Key, M: Memory> core::fmt::Debug for Accumulator<'_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Accumulator")
            .field("goal", &self.goal)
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
