//! Which keys of a segment may be selected.

use super::{Spacing, TableLayout, table_row_index};
use crate::args::{IntView, Integer};
use crate::error::Error;
use crate::memory::{HostMemory, Input, Memory};

/// A packed bitmask that says which keys may be selected.
///
/// Key `i` of a segment is allowed if bit `i % 32` of word `i / 32` is set. To allow it, write
/// `words[i / 32] |= 1 << (i % 32)`. The words are `u32` or `i32`.
///
/// ```
/// use cluster_topk::{Mask, prelude::*};
/// let scores = [0.9, 0.8, 0.7, 0.6, 0.5, 0.4]; // two rows
/// let mut best = [0u32; 4];
/// max_indices(Segments::rows(&scores, 2, 3), 2, &mut best).mask(Mask::shared(&[0b110u32])).run(&Env::cpu())?;
/// assert_eq!(best, [1, 2, 1, 2]);
/// max_indices(Segments::rows(&scores, 2, 3), 2, &mut best).mask(Mask::rows(&[0b101u32, 0b011], 1)).run(&Env::cpu())?;
/// assert_eq!(best, [0, 2, 0, 1]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// The mask must cover the longest segment. If the lengths are in device memory this cannot be checked, and
/// keys beyond the last word are treated as masked.
#[derive(Clone, Copy)]
pub struct Mask<'a, M: Memory> {
    pub(crate) words: IntView<'a, M>,
    pub(crate) rows: TableLayout,
    /// The row of each segment; a negative one stands for no mask. Without a map, segment `i` has row `i`.
    pub(crate) row_map: Option<IntView<'a, M>>,
    /// Known if a [`MaskBits`](crate::MaskBits) has made it.
    pub(crate) length_range: Option<MaskLengthRange>,
    /// The keys that each of its rows was made for. Empty unless they are known, and borrowed with the
    /// words.
    pub(crate) row_lengths: &'a [usize],
}

/// The least and the most keys that a row of a mask was made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaskLengthRange {
    pub(crate) min_len: usize,
    pub(crate) max_len: usize,
}

/// What a call states about the lengths of its segments.
#[derive(Clone, Copy)]
pub(crate) enum DeclaredLengths {
    Exactly(usize),
    AtMost(usize),
    Unknown,
}

/// The length of a mask, and the other one that its call states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaskLengthMismatch {
    mask_len: usize,
    segment_len: usize,
}

impl From<MaskLengthMismatch> for Error {
    fn from(MaskLengthMismatch { mask_len, segment_len }: MaskLengthMismatch) -> Self {
        Self::MaskLength { segment: None, mask: mask_len, keys: segment_len }
    }
}

impl<'a> Mask<'a, HostMemory> {
    /// The words.
    #[inline]
    pub(crate) fn words(&self) -> &'a [u32] {
        match self.words {
            IntView::U32(words) => words,
            IntView::I32(words) => bytemuck::must_cast_slice(words),
            // A `MaskWord` is one of the two.
            _ => &[],
        }
    }

    /// The words from the row of a segment on, unless it has no mask. The row was checked.
    #[inline]
    pub(crate) fn words_for_segment(&self, segment: usize) -> Option<&'a [u32]> {
        let (words, row) = (self.words(), usize::try_from(table_row_index(&self.row_map, segment)).ok()?);
        Some(&words[row * self.rows.pitch()..])
    }

    /// Refuses a mask whose row for a `segment` was made for fewer than its `keys`.
    pub(crate) fn check_covers_segment(&self, segment: usize, keys: usize) -> Result<(), Error> {
        let (Some(lengths), Ok(row)) =
            (self.length_range, usize::try_from(table_row_index(&self.row_map, segment)))
        else {
            return Ok(());
        };
        let mask = *self.row_lengths.get(row).unwrap_or(&lengths.max_len);
        (mask >= keys).ok_or(Error::MaskLength { segment: Some(segment), mask, keys })
    }

    /// The same mask, borrowed for less time. The compiler cannot tell that for every memory.
    pub(crate) fn shorten_lifetime<'s>(self) -> Mask<'s, HostMemory>
    where
        'a: 's,
    {
        Mask {
            words: self.words.shortened(),
            rows: self.rows,
            row_map: self.row_map.map(|map| map.shortened()),
            length_range: self.length_range,
            row_lengths: self.row_lengths,
        }
    }
}

impl<'a, M: Memory> Mask<'a, M> {
    fn new<W: MaskWord>(words: impl Input<'a, Elem = W, Memory = M>, rows: TableLayout) -> Self {
        let words = W::int_view::<M>(words.into_view());
        Self { words, rows, row_map: None, length_range: None, row_lengths: &[] }
    }

    /// Refuses a mask that was made for other lengths. Every engine can tell that without reading a buffer.
    pub(crate) fn check_declared_lengths(&self, stated: DeclaredLengths) -> Result<(), MaskLengthMismatch> {
        let Some(MaskLengthRange { min_len, max_len }) = self.length_range else { return Ok(()) };
        match stated {
            DeclaredLengths::Exactly(segment_len) if min_len != segment_len => {
                Err(MaskLengthMismatch { mask_len: min_len, segment_len })
            }
            DeclaredLengths::Exactly(segment_len) if max_len != segment_len => {
                Err(MaskLengthMismatch { mask_len: max_len, segment_len })
            }
            // A shared row may meet a segment of any length up to the bound.
            DeclaredLengths::AtMost(segment_len)
                if max_len > segment_len || (max_len < segment_len && self.rows == TableLayout::Shared) =>
            {
                Err(MaskLengthMismatch { mask_len: max_len, segment_len })
            }
            _ => Ok(()),
        }
    }

    /// Creates a mask that applies the same bits to every segment.
    #[must_use]
    pub fn shared<W: MaskWord>(words: impl Input<'a, Elem = W, Memory = M>) -> Self {
        Self::new(words, TableLayout::Shared)
    }

    /// Creates a mask with one row of `pitch` words per segment.
    ///
    /// The buffer may have more rows than the call has segments.
    #[must_use]
    pub fn rows<W: MaskWord>(words: impl Input<'a, Elem = W, Memory = M>, pitch: usize) -> Self {
        Self::rows_with_pitch(words, pitch, pitch)
    }

    /// Rows of `width` words that begin `pitch` words apart, so they may have gaps or overlap. The buffer may
    /// end with the last row. This is for the Python package, whose arrays may be views.
    #[doc(hidden)]
    #[must_use]
    pub fn rows_with_pitch<W: MaskWord>(
        words: impl Input<'a, Elem = W, Memory = M>,
        width: usize,
        pitch: usize,
    ) -> Self {
        Self::new(words, TableLayout::Pitched(Spacing { width, pitch }))
    }

    /// Chooses a mask row for each segment: segment `i` uses row `map[i]`.
    ///
    /// A negative entry means that the segment is not masked. `map` may have any integer type.
    ///
    /// ```
    /// use cluster_topk::{Mask, prelude::*};
    /// let scores = [0.9, 0.8, 0.7, /**/ 0.9, 0.8, 0.7, /**/ 0.9, 0.8, 0.7];
    /// let mask = Mask::rows(&[0b010u32, 0b100], 1).row_map(&[1, -1, 0]);
    /// let mut best = [0u32; 3];
    /// max_indices(Segments::rows(&scores, 3, 3), 1, &mut best).mask(mask).run(&Env::cpu())?;
    /// assert_eq!(best, [2, 0, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// A mask that was created with [`rows`](Self::rows) has as many rows as fit in its buffer, and a
    /// [`shared`](Self::shared) mask has only row 0. An entry beyond the last row returns
    /// [`Error::OutOfBounds`](crate::Error::OutOfBounds), unless the segment is empty or its `k` is 0. If the
    /// map is in device memory, such an entry is clamped to the last row instead.
    ///
    /// The mask rows must still cover the longest segment, even if that segment is not masked.
    #[must_use]
    pub fn row_map<T: Integer>(self, map: impl Input<'a, Elem = T, Memory = M>) -> Self {
        Self { rows: self.rows.with_row_map(), row_map: Some(T::int_view::<M>(map.into_view())), ..self }
    }

    /// The mask of a call, for another call whose segments have the `rows` that it names.
    pub(crate) fn remap_rows(self, rows: impl Input<'a, Elem = i64, Memory = M>) -> Self {
        if self.rows == TableLayout::Shared && self.row_map.is_none() { self } else { self.row_map(rows) }
    }
}

impl<M: Memory> core::fmt::Debug for Mask<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Mask")
            .field("words", &self.words.len())
            .field("rows", &self.rows)
            .field("row_map", &self.row_map.map(|map| map.len()))
            .finish()
    }
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for u32 {}
    impl Sealed for i32 {}
}

/// The element type of a [`Mask`]: `u32` or `i32`.
#[diagnostic::on_unimplemented(
    message = "a mask is not made of `{Self}`",
    label = "not a word of 32 bits",
    note = "give `u32` or `i32` words: bit `i % 32` of word `i / 32` says whether key `i` may be selected"
)]
pub trait MaskWord: sealed::Sealed + Integer {}
impl MaskWord for u32 {}
impl MaskWord for i32 {}
