//! Input layouts: how a buffer of keys is divided into dense, padded or ragged rows.

use crate::args::{ArgSource, Argument, Constant, Integer, LIMIT, LoweredArg, SegmentCount, SizeArg};
use crate::call::{SegmentLayout, SizeRule};
use crate::key::Key;
use crate::memory::{HostMemory, Input, Memory};
use core::marker::PhantomData;

#[cfg(feature = "ndarray")]
mod array;

/// A buffer of keys, together with a description of how it is divided into segments (rows).
///
/// | layout | how to describe it |
/// | --- | --- |
/// | a single segment | the buffer itself, `&keys` |
/// | rows of equal length | `Segments::rows(&keys, rows, length)` |
/// | rows with gaps between them | `Segments::rows(&keys, rows, length).pitch(pitch)` |
/// | a padded batch, with a separate length for each row | `Segments::rows(&keys, rows, DeferredSequence::new(&lengths).bounds(0..=longest))`. Add `.pitch(pitch)` unless `keys` has exactly `rows` × `longest` elements |
/// | a window within each row | rows with [`starts`](Segments::starts), and with lengths or [`ends`](Segments::ends) |
/// | several queries per sequence, each seeing one more key than the previous query | a padded batch with [`next_n`](Segments::next_n) |
/// | ragged segments with CSR offsets | `Segments::ragged(&keys, &offsets)` |
/// | segments that overlap, have gaps or are in any order | `Segments::windows(&keys, &begins, &ends)` |
/// | any axis of a multidimensional array | `Segments::axis(&keys, [outer, length, inner])` |
/// | an ndarray array, with the `ndarray` feature | `Segments::array(&array)?` or `Segments::array_slice(&array, s![.., -1, ..])?` |
/// | a column, or every n-th element | any of the above with [`element_stride`](Segments::element_stride) |
///
/// `Segments` is a view that implements `Copy`, so you can use the same value in several requests:
///
/// ```
/// use cluster_topk::prelude::*;
/// let keys = [3, 1, 4, 1, 5, 9];
/// let rows = Segments::rows(&keys, 2, 3);
/// for k in 1..=3 {
///     let (mut largest, mut smallest) = (vec![0; 2 * k], vec![0; 2 * k]);
///     max_keys(rows, k, &mut largest).run(&Env::cpu())?;
///     min_keys(rows, k, &mut smallest).run(&Env::cpu())?;
///     assert_eq!((largest[0], smallest[0]), (4, 1));
/// }
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// To skip elements at the start of the buffer, slice it: `&keys[3..]` on the host, or `&keys.slice(3..)` on
/// a GPU.
pub struct Segments<'a, K: Key, M: Memory, S> {
    keys: M::View<'a, K>,
    layout: DeclaredLayout<'a, M>,
    element_stride: usize,
    /// `S` carries the compile-time bound on the segment length.
    marker: PhantomData<S>,
}

impl<'a, K: Key, S> Segments<'a, K, HostMemory, S> {
    /// Returns the segments with a shorter lifetime. See [`LoweredArg::shorten_lifetime`] for why this is
    /// needed.
    pub(crate) fn shorten_lifetime<'s>(self) -> Segments<'s, K, HostMemory, S>
    where
        'a: 's,
    {
        let layout = match self.layout {
            DeclaredLayout::Single { max_length } => DeclaredLayout::Single { max_length },
            DeclaredLayout::Axis { shape, max_length } => DeclaredLayout::Axis { shape, max_length },
            DeclaredLayout::Lowered(lowered) => DeclaredLayout::Lowered(lowered.shorten_lifetime()),
        };
        Segments { keys: self.keys, layout, element_stride: self.element_stride, marker: PhantomData }
    }
}

/// The layout as the user has described it. `Single` and `Axis` depend on the element stride, which can be
/// set later, so they only become a [`SegmentLayout`] in [`Segments::lower`].
#[derive(Clone, Copy)]
enum DeclaredLayout<'a, M: Memory> {
    /// One segment that spans the whole buffer.
    Single { max_length: Option<i128> },
    /// Segments along the middle axis of an array of shape `[outer, length, inner]`.
    Axis { shape: [usize; 3], max_length: Option<i128> },
    /// Rows, ragged segments or windows, which are already in their final form.
    Lowered(SegmentLayout<'a, M>),
}

/// Marks segments whose only compile-time length bound is the general limit of 2^31 − 1 keys. The segments
/// need not span their whole buffer.
#[derive(Clone, Copy, Debug)]
pub struct WholeBuffer(());

impl crate::args::Sealed for WholeBuffer {}
impl<'a, M: Memory> Argument<'a, M> for WholeBuffer {
    const STATIC_MAX: i64 = LIMIT;
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn lower(self) -> LoweredArg<'a, M> {
        LoweredArg { source: ArgSource::Immediate(LIMIT.into()), lo: 0, hi: LIMIT.into() }
    }
}

impl<'a, K: Key, M: Memory> Segments<'a, K, M, WholeBuffer> {
    /// Treats the whole buffer as one segment. This is the same as passing the buffer directly.
    #[must_use]
    pub fn single(keys: impl Input<'a, Elem = K, Memory = M>) -> Self {
        let layout = DeclaredLayout::Single { max_length: None };
        Self { keys: keys.into_view(), layout, element_stride: 1, marker: PhantomData }
    }

    /// Describes ragged segments by CSR offsets: segment `i` is `keys[offsets[i]..offsets[i + 1]]`.
    ///
    /// `offsets` may have any integer type, and has one more element than there are segments. An empty
    /// `offsets` buffer means no segments. The segments do not have to start at the first key or end at the
    /// last.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// // The distances of three lists of candidates, concatenated.
    /// let (distances, offsets) = ([0.5f32, 0.1, 0.3, 0.7, 0.2], [0u32, 3, 3, 5]);
    /// let mut nearest = [0u32; 6];
    /// let lists = Segments::ragged(&distances, &offsets).max_length(3); // no list is longer
    /// min_indices(lists, 2, &mut nearest)
    ///     .index_offsets(DeferredSequence::new(&offsets)) // indices in `distances`, not in the list
    ///     .run(&Env::cpu())?;
    /// assert_eq!(nearest, [1, 2, u32::MAX, u32::MAX, 4, 3]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// If the offsets are in device memory, the planner has to assume that one segment could span the whole
    /// key buffer. Set [`max_length`](Self::max_length) or [`static_max_length`](Self::static_max_length) to
    /// get a faster launch.
    #[must_use]
    pub fn ragged<T: Integer>(
        keys: impl Input<'a, Elem = K, Memory = M>,
        offsets: impl Input<'a, Elem = T, Memory = M>,
    ) -> Self {
        let offsets = T::int_view::<M>(offsets.into_view());
        let layout = DeclaredLayout::Lowered(SegmentLayout::Ragged { offsets, max_length: None });
        Self { keys: keys.into_view(), layout, element_stride: 1, marker: PhantomData }
    }

    /// Describes segments by their start and end positions: segment `i` is `keys[begins[i]..ends[i]]`.
    ///
    /// The segments may overlap, have gaps between them, and be in any order. There is one segment per
    /// element of `begins`, and `ends` must be at least as long. Both buffers may have any integer type.
    /// Output indices are relative to the start of each segment.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [3, 1, 4, 1, 5, 9, 2, 6];
    /// // Three queries, which see the last four keys, the first five keys, and no keys.
    /// let (begins, ends) = ([4u32, 0, 2], [8u32, 5, 2]);
    /// let (mut best, mut indices) = ([0; 6], [0u32; 6]);
    /// max_keys_and_indices(Segments::windows(&scores, &begins, &ends), 2, &mut best, &mut indices).run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([9, 6, 5, 4, i32::MIN, i32::MIN], [1, 3, 4, 2, u32::MAX, u32::MAX]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// A segment with end ≤ begin or end ≤ 0 is empty. Every other segment must be inside the key buffer, or
    /// the call returns [`Error::WindowOutOfRange`](crate::Error::WindowOutOfRange). If the begins or ends
    /// are in device memory, such a segment is clipped to the key buffer instead, and its indices are
    /// relative to the first remaining key.
    ///
    /// [`max_length`](Self::max_length) and [`static_max_length`](Self::static_max_length) work as they do
    /// for [`ragged`](Self::ragged) segments. Set one of them if you use a [mask](crate::Request::mask) on a
    /// GPU, because the workspace reserves room for the maximum length in every segment.
    #[must_use]
    pub fn windows<B: Integer, E: Integer>(
        keys: impl Input<'a, Elem = K, Memory = M>,
        begins: impl Input<'a, Elem = B, Memory = M>,
        ends: impl Input<'a, Elem = E, Memory = M>,
    ) -> Self {
        let (begins, ends) = (B::int_view::<M>(begins.into_view()), E::int_view::<M>(ends.into_view()));
        let layout = DeclaredLayout::Lowered(SegmentLayout::Windows { begins, ends, max_length: None });
        Self { keys: keys.into_view(), layout, element_stride: 1, marker: PhantomData }
    }

    /// Selects along one axis of a row-major array, like `dim` in `torch.topk`.
    ///
    /// `shape` is `[outer, length, inner]`, where `length` is the size of the axis, `outer` is the product of
    /// the dimensions before it, and `inner` is the product of the dimensions after it. For example, the
    /// second axis of an array of shape `[2, 5, 3, 4]` gives `[2, 5, 12]`.
    ///
    /// The outputs have the shape `[outer, k, inner]`, or `[outer, pitch, inner]` if you set an
    /// [`output_pitch`](crate::Request::output_pitch).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// // Select the two largest keys of each column of a 3 × 2 array.
    /// let array = [3, 8, /**/ 9, 1, /**/ 4, 7];
    /// let (mut best, mut indices) = ([0; 4], [0u32; 4]);
    /// max_keys_and_indices(Segments::axis(&array, [1, 3, 2]), 2, &mut best, &mut indices).run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([9, 8, 4, 7], [1, 0, 2, 2]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// Segments are numbered in row-major order: key `i` of segment `o × inner + j` is element
    /// `(o × length + i) × inner + j` of the buffer.
    #[must_use]
    pub fn axis(keys: impl Input<'a, Elem = K, Memory = M>, shape: [usize; 3]) -> Self {
        let layout = DeclaredLayout::Axis { shape, max_length: None };
        Self { keys: keys.into_view(), layout, element_stride: 1, marker: PhantomData }
    }

    /// Declares that no segment has more than `keys` keys. `keys` must be between 0 and 2^31 − 1.
    ///
    /// If the host can see that a segment is longer, the call returns
    /// [`Error::OutOfBounds`](crate::Error::OutOfBounds). If the offsets, begins or ends are in device
    /// memory, a longer segment is truncated to `keys` keys.
    #[must_use]
    pub fn max_length(mut self, keys: impl Integer) -> Self {
        match &mut self.layout {
            DeclaredLayout::Single { max_length }
            | DeclaredLayout::Axis { max_length, .. }
            | DeclaredLayout::Lowered(
                SegmentLayout::Ragged { max_length, .. } | SegmentLayout::Windows { max_length, .. },
            ) => {
                *max_length = Some(keys.widen());
            }
            // The `size` of rows already has an upper bound. Only `lower` creates a `SegmentLayout::Axis`.
            DeclaredLayout::Lowered(SegmentLayout::Rows { .. } | SegmentLayout::Axis { .. }) => {}
        }
        self
    }

    /// Declares the maximum segment length as a compile-time constant.
    ///
    /// This works like [`max_length`](Self::max_length), and also lets the compiler check that a forced
    /// backend supports the request on all target architectures.
    ///
    /// ```
    /// use cluster_topk::env::{ForceBaseline, targets::{Sm80, Sm90}};
    /// use cluster_topk::prelude::*;
    /// let (keys, mut best) = (vec![0.5f32; 1000], [0.0; 8]);
    /// // The baseline supports up to 16,384 keys per segment. Forcing it makes the compiler check that.
    /// let env = Env::best_available().targets((Sm80, Sm90)).backend(ForceBaseline);
    /// max_keys(Segments::single(&keys).static_max_length::<16384>(), 8, &mut best).run(&env)?;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn static_max_length<const MAX: i32>(self) -> Segments<'a, K, M, Constant<MAX>> {
        // Creating the constant makes a negative `MAX` a compile error.
        let _checked = Constant::<MAX>::new();
        let Self { keys, layout, element_stride, .. } = self.max_length(MAX);
        Segments { keys, layout, element_stride, marker: PhantomData }
    }
}

impl<'a, K: Key, M: Memory, S: SizeArg<'a, M>> Segments<'a, K, M, S> {
    /// Describes `count` rows of `size` keys each. Row `i` starts at element `i × pitch` of `keys`.
    ///
    /// `size` is either one length for all rows or one length per row. See [`args`](crate::args) for the ways
    /// to pass it. The pitch defaults to the upper bound of `size`, and you can change it with
    /// [`pitch`](Self::pitch).
    ///
    /// If there are several rows and `size` is deferred (read from a buffer), the default pitch only applies
    /// when `keys` has exactly `count` × the upper bound of `size` elements. Otherwise you must set the
    /// pitch, or the call returns [`Error::PitchMissing`](crate::Error::PitchMissing).
    #[must_use]
    pub fn rows(keys: impl Input<'a, Elem = K, Memory = M>, count: impl SegmentCount, size: S) -> Self {
        let layout = DeclaredLayout::Lowered(SegmentLayout::Rows {
            count: count.count(),
            size: size.lower(),
            pitch: None,
            starts: None,
            size_rule: SizeRule::PLAIN,
        });
        Self { keys: keys.into_view(), layout, element_stride: 1, marker: PhantomData }
    }

    /// Sets the row stride: the distance between the starts of adjacent rows, in elements.
    ///
    /// Rows are only read, so they may overlap, as sliding windows do. This method only affects segments that
    /// were created with `rows`.
    #[must_use]
    pub fn pitch(mut self, elements: usize) -> Self {
        if let DeclaredLayout::Lowered(SegmentLayout::Rows { pitch, .. }) = &mut self.layout {
            *pitch = Some(elements);
        }
        self
    }

    /// Skips the first `starts[i]` keys of row `i`, so that the segment is the next `size` keys.
    ///
    /// `starts` may have any integer type. Output indices, mask bits and
    /// [`always_first`](crate::Request::always_first) are all relative to the new start. Payloads are read
    /// from the same positions as their keys.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [9, 1, 4, 2, /**/ 5, 9, 2, 6];
    /// let rows = Segments::rows(&scores, 2, DeferredSequence::new(&[3, 2]).bounds(0..=4)).starts(&[1, 2]);
    /// let (mut best, mut indices) = ([0; 2], [0u32; 2]);
    /// max_keys_and_indices(rows, 1, &mut best, &mut indices).run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([4, 6], [1, 1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// Like lengths, starts are counted in keys. With an [`element_stride`](Self::element_stride), the first
    /// key of row `i` is element `i × pitch + starts[i] × stride`.
    ///
    /// The call returns [`Error::WindowOutOfRange`](crate::Error::WindowOutOfRange) if a start is negative or
    /// a segment would extend beyond the pitch. Values in device memory are not checked. This method only
    /// affects segments that were created with `rows`.
    #[must_use]
    pub fn starts<T: Integer>(mut self, starts: impl Input<'a, Elem = T, Memory = M>) -> Self {
        if let DeclaredLayout::Lowered(SegmentLayout::Rows { starts: row_starts, .. }) = &mut self.layout {
            *row_starts = Some(T::int_view::<M>(starts.into_view()));
        }
        self
    }

    /// Requires each row with a [start](Self::starts) to have a start plus length of at most `keys`. By
    /// default, the limit is the number of keys that fit in the pitch. This is for the Python package, whose
    /// array views may have overlapping rows.
    #[doc(hidden)]
    #[must_use]
    pub fn starts_within(mut self, keys: usize) -> Self {
        if let DeclaredLayout::Lowered(SegmentLayout::Rows { size_rule, .. }) = &mut self.layout {
            size_rule.span = Some(keys);
        }
        self
    }

    /// Ends row `i` at position `ends[i]` (exclusive), instead of giving it a length.
    ///
    /// The position is relative to the beginning of the whole row, not to its [start](Self::starts). A row
    /// whose end is at or before its start is empty. The `size` that was passed to `rows` is then only used
    /// as an upper bound.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let rows = Segments::rows(&[9, 1, 4, 2, /**/ 5, 2, 6, 9], 2, 4).starts(&[1, 0]).ends(&[4, 3]);
    /// let mut indices = [0u32; 2];
    /// max_indices(rows, 1, &mut indices).run(&Env::cpu())?;
    /// assert_eq!(indices, [1, 2]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// On a GPU this option has the same cost as a [mask](crate::Request::mask): it needs extra launches and
    /// a workspace in the same cases. This method only affects segments that were created with `rows`.
    #[must_use]
    pub fn ends<T: Integer>(mut self, ends: impl Input<'a, Elem = T, Memory = M>) -> Self {
        if let DeclaredLayout::Lowered(SegmentLayout::Rows { size, pitch, size_rule, .. }) = &mut self.layout
        {
            let mut max_end = size.hi;
            if let ArgSource::Immediate(length) = size.source {
                max_end = length.max(0);
                // An immediate size is also the default pitch, so record the pitch before the size is
                // replaced. The cast may truncate a huge size, but validation then rejects that size as a
                // bound.
                pitch.get_or_insert(max_end as usize);
            }
            *size = LoweredArg {
                source: ArgSource::Sequence(T::int_view::<M>(ends.into_view())),
                lo: 0,
                hi: max_end,
            };
            size_rule.are_ends = true;
        }
        self
    }

    /// Shares one length among each group of `rows` adjacent rows, as in speculative decoding.
    ///
    /// The rows of a group are the queries of one sequence. The last row of the group has the given length,
    /// and each earlier row is one key shorter than the next. For example, with `rows` = 3 a length of 10
    /// gives rows of 8, 9 and 10 keys. The same rule applies to [`ends`](Self::ends).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let lengths = DeferredSequence::new(&[4, 1]).bounds(0..=4);
    /// let rows = Segments::rows(&[1, 2, 3, 4], 4, lengths).pitch(0).next_n(2); // rows of 3, 4, 0 and 1 keys
    /// let mut best = [0; 4];
    /// max_keys(rows, 1, &mut best).fill_with(-1).run(&Env::cpu())?;
    /// assert_eq!(best, [3, 4, -1, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// `rows` must be between 1 and 2^31 − 1. A value above 1 requires the lengths to be a
    /// [`DeferredSequence`](crate::args::DeferredSequence), or the call returns
    /// [`Error::BadParameter`](crate::Error::BadParameter). As with `ends`, this method only affects segments
    /// that were created with `rows`, and has the cost of a mask on a GPU.
    #[must_use]
    pub fn next_n(mut self, rows: usize) -> Self {
        if let DeclaredLayout::Lowered(SegmentLayout::Rows { size_rule, .. }) = &mut self.layout {
            size_rule.next_n = rows;
        }
        self
    }
}

impl<'a, K: Key, M: Memory, S> Segments<'a, K, M, S> {
    /// Sets the distance between adjacent keys of a segment, in elements. It must be at least 1.
    ///
    /// | layout | position of a key in the buffer |
    /// | --- | --- |
    /// | rows | key `j` of row `i` is element `i × pitch + j × stride` |
    /// | an axis | element `e` of the array is element `e × stride` |
    /// | ragged segments or windows | offsets, begins and ends count keys, so the key at offset `o` is element `o × stride` |
    /// | a single segment | the segment consists of every `stride`-th element |
    ///
    /// The stride does not change the pitch, which still defaults to the row length. For rows that are stored
    /// one after another, [set the pitch](Segments::pitch) to `length × stride`. Payloads are read from the
    /// same positions in their own buffer.
    #[must_use]
    pub fn element_stride(mut self, elements: usize) -> Self {
        self.element_stride = elements;
        self
    }

    /// Removes the compile-time bound on the segment length from the type.
    pub(crate) fn erase_static_bound(self) -> Segments<'a, K, M, WholeBuffer> {
        let Self { keys, layout, element_stride, .. } = self;
        Segments { keys, layout, element_stride, marker: PhantomData }
    }

    /// Returns the key buffer, its layout, and the distance in elements between adjacent keys of a segment.
    pub(crate) fn lower(self) -> (M::View<'a, K>, SegmentLayout<'a, M>, usize) {
        let Self { keys, layout, element_stride, .. } = self;
        let equal_length_rows = |count: usize, length: usize, pitch, max_length: Option<i128>| {
            let hi = max_length.unwrap_or(LIMIT.into());
            let size = LoweredArg { source: ArgSource::Immediate(length as i128), lo: 0, hi };
            SegmentLayout::Rows {
                count: count as i128,
                size,
                pitch,
                starts: None,
                size_rule: SizeRule::PLAIN,
            }
        };
        match layout {
            DeclaredLayout::Lowered(layout) => (keys, layout, element_stride),
            // If `inner` is 1, the axis is the last one, so its segments are ordinary rows.
            DeclaredLayout::Axis { shape: [outer, length, 1], max_length } => {
                let pitch = length.saturating_mul(element_stride);
                (keys, equal_length_rows(outer, length, Some(pitch), max_length), element_stride)
            }
            DeclaredLayout::Axis { shape: [outer, length, inner], max_length } => {
                // Adjacent keys of a segment are `inner` array elements apart. An `inner` of 0 gives no
                // segments, and must not turn into the invalid stride 0.
                let key_stride = element_stride.saturating_mul(inner.max(1));
                let [outer, length, inner] = [outer, length, inner].map(|size| size as i128);
                let max_length = max_length.unwrap_or(LIMIT.into());
                (keys, SegmentLayout::Axis { outer, length, inner, element_stride, max_length }, key_stride)
            }
            DeclaredLayout::Single { max_length } => {
                // Avoid a division by zero. Validation rejects a stride of 0 later.
                let length = M::view_len::<K>(&keys).div_ceil(element_stride.max(1));
                (keys, equal_length_rows(1, length, None, max_length), element_stride)
            }
        }
    }
}

impl<K: Key, M: Memory, S> Clone for Segments<'_, K, M, S> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<K: Key, M: Memory, S> Copy for Segments<'_, K, M, S> {}

impl<K: Key, M: Memory, S> core::fmt::Debug for Segments<'_, K, M, S> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Segments");
        out.field("key_type", &K::TYPE).field("keys", &M::view_len::<K>(&self.keys));
        match &self.layout {
            DeclaredLayout::Single { max_length } => {
                out.field("form", &"single").field("max_length", max_length)
            }
            DeclaredLayout::Lowered(SegmentLayout::Rows { count, size, pitch, starts, size_rule }) => {
                out.field("rows", count).field("size", &size.source).field("pitch", pitch);
                out.field("starts", &starts.map(|starts| starts.len())).field("rule", size_rule)
            }
            DeclaredLayout::Axis { shape, max_length } => {
                out.field("shape", shape).field("max_length", max_length)
            }
            DeclaredLayout::Lowered(SegmentLayout::Axis { outer, length, inner, .. }) => {
                out.field("shape", &[outer, length, inner])
            }
            DeclaredLayout::Lowered(SegmentLayout::Ragged { offsets, max_length }) => {
                out.field("offsets", &offsets.len()).field("max_length", max_length)
            }
            DeclaredLayout::Lowered(SegmentLayout::Windows { begins, ends, max_length }) => {
                out.field("begins", &begins.len()).field("ends", &ends.len()).field("max_length", max_length)
            }
        };
        out.field("element_stride", &self.element_stride).finish()
    }
}

/// An argument that describes the input keys: either [`Segments`], or a borrowed buffer that is treated as a
/// single segment.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not name rows of keys",
    label = "expected `Segments` or a borrowed buffer of keys",
    note = "pass `&keys` for one row, `Segments::rows(&keys, rows, length)` for rows of one length, \
            `Segments::ragged(&keys, &offsets)` for rows of any length"
)]
pub trait IntoSegments<'a> {
    /// The key type.
    type Key: Key;
    /// The kind of memory that holds the keys.
    type Memory: Memory;
    /// The compile-time bound on the segment length.
    type Bound: Argument<'a, Self::Memory>;
    /// Converts the argument into segments.
    fn into_segments(self) -> Segments<'a, Self::Key, Self::Memory, Self::Bound>;
}

impl<'a, K: Key, M: Memory, S: Argument<'a, M>> IntoSegments<'a> for Segments<'a, K, M, S> {
    type Key = K;
    type Memory = M;
    type Bound = S;
    fn into_segments(self) -> Self {
        self
    }
}

impl<'a, B> IntoSegments<'a> for &'a B
where
    B: ?Sized,
    &'a B: Input<'a>,
    <&'a B as Input<'a>>::Elem: Key,
{
    type Key = <&'a B as Input<'a>>::Elem;
    type Memory = <&'a B as Input<'a>>::Memory;
    type Bound = WholeBuffer;
    fn into_segments(self) -> Segments<'a, Self::Key, Self::Memory, WholeBuffer> {
        Segments::single(self)
    }
}
