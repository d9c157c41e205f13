//! Masks, which say which keys of a segment may be selected.

use super::{BooleanRows, Spacing, TableLayout, table_row_index};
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
    /// The mask row of each segment, where a negative entry means that the segment is not masked. Without a
    /// map, segment `i` uses row `i`, or the only row of a shared mask.
    pub(crate) row_map: Option<IntView<'a, M>>,
    /// The range of segment lengths that the rows were built for. It is only known for a mask that comes from
    /// [`MaskBits`](crate::MaskBits).
    pub(crate) length_range: Option<MaskLengthRange>,
    /// For each row, the segment length that it was built for. It is empty if the lengths are unknown, or if
    /// the mask has one shared row.
    pub(crate) row_lengths: &'a [usize],
    /// If this is set, `words` holds one byte per key in this layout, and `rows` has no meaning.
    pub(crate) booleans: Option<BooleanRows>,
}

/// The smallest and the largest segment length that any row of a mask was built for, in keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaskLengthRange {
    pub(crate) min_len: usize,
    pub(crate) max_len: usize,
}

/// What the arguments of a call declare about its segment lengths, in keys.
#[derive(Clone, Copy)]
pub(crate) enum DeclaredLengths {
    /// All segments have this length.
    Exactly(usize),
    /// The lengths are in a buffer, and have this upper bound.
    AtMost(usize),
    Unknown,
}

/// The error of a mask that was built for `mask_len` keys, in a call that declares `segment_len` keys.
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
    /// Returns the words of all rows.
    #[inline]
    pub(crate) fn words(&self) -> &'a [u32] {
        match self.words {
            IntView::U32(words) => words,
            IntView::I32(words) => bytemuck::must_cast_slice(words),
            // Only a mask of booleans has another element type, and `check_is_packed` rejects such a mask.
            _ => &[],
        }
    }

    /// Returns the words from the start of the row of `segment` to the end of the buffer, or `None` if the
    /// segment is not masked.
    ///
    /// The segment's row must exist. Validation does not check this for a segment that is empty or has a `k`
    /// of 0.
    #[inline]
    pub(crate) fn words_for_segment(&self, segment: usize) -> Option<&'a [u32]> {
        let row = usize::try_from(table_row_index(&self.row_map, segment)).ok()?;
        Some(&self.words()[row * self.rows.pitch()..])
    }

    /// Checks that the mask row of `segment` was built for at least `segment_len` keys. Only a mask from
    /// [`MaskBits`](crate::MaskBits) records its lengths, so any other mask passes.
    pub(crate) fn check_covers_segment(&self, segment: usize, segment_len: usize) -> Result<(), Error> {
        let Some(length_range) = self.length_range else { return Ok(()) };
        // A negative row means that the segment is not masked.
        let Ok(row) = usize::try_from(table_row_index(&self.row_map, segment)) else { return Ok(()) };
        // A shared mask has no `row_lengths`. A row that does not exist is reported by another check.
        let mask_len = *self.row_lengths.get(row).unwrap_or(&length_range.max_len);
        (mask_len >= segment_len).ok_or(Error::MaskLength {
            segment: Some(segment),
            mask: mask_len,
            keys: segment_len,
        })
    }

    /// Returns the mask with a shorter lifetime. See
    /// [`LoweredArg::shorten_lifetime`](crate::args::LoweredArg::shorten_lifetime) for why this is needed.
    pub(crate) fn shorten_lifetime<'s>(self) -> Mask<'s, HostMemory>
    where
        'a: 's,
    {
        Mask {
            words: self.words.shorten_lifetime(),
            rows: self.rows,
            row_map: self.row_map.map(|map| map.shorten_lifetime()),
            length_range: self.length_range,
            row_lengths: self.row_lengths,
            booleans: self.booleans,
        }
    }
}

impl<'a, M: Memory> Mask<'a, M> {
    fn new<W: MaskWord>(words: impl Input<'a, Elem = W, Memory = M>, rows: TableLayout) -> Self {
        let words = W::int_view::<M>(words.into_view());
        Self { words, rows, row_map: None, length_range: None, row_lengths: &[], booleans: None }
    }

    /// Creates a mask with one byte per key, which allows the key unless it is 0. This is for the Python
    /// package, and may change without notice.
    ///
    /// Only the GPU's column kernel reads such a mask. Any other call returns [`Error::Unsupported`].
    #[doc(hidden)]
    #[must_use]
    pub fn booleans(bytes: impl Input<'a, Elem = u8, Memory = M>, layout: BooleanRows) -> Self {
        let (words, rows) = (IntView::U8(bytes.into_view()), TableLayout::Shared);
        Self { words, rows, row_map: None, length_range: None, row_lengths: &[], booleans: Some(layout) }
    }

    /// Returns an error if the mask consists of [booleans](Self::booleans).
    pub(crate) fn check_is_packed(&self) -> Result<(), Error> {
        if self.booleans.is_some() { Err(BooleanRows::unsupported()) } else { Ok(()) }
    }

    /// Checks that the mask was built for the segment lengths that the call declares. This check reads no
    /// buffer, so it works on every engine.
    pub(crate) fn check_declared_lengths(&self, declared: DeclaredLengths) -> Result<(), MaskLengthMismatch> {
        let Some(MaskLengthRange { min_len, max_len }) = self.length_range else { return Ok(()) };
        match declared {
            DeclaredLengths::Exactly(segment_len) if min_len != segment_len => {
                Err(MaskLengthMismatch { mask_len: min_len, segment_len })
            }
            DeclaredLengths::Exactly(segment_len) if max_len != segment_len => {
                Err(MaskLengthMismatch { mask_len: max_len, segment_len })
            }
            // No row may exceed the bound. A shared row must also reach the bound, because it applies to
            // segments of any length up to it.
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

    /// Creates a mask whose rows have `width` words and start `pitch` words apart, so they may have gaps or
    /// overlap. The buffer needs no gap after the last row. This is for the Python package, whose arrays may
    /// be strided views.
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

    /// Returns the mask for a call on a subset of the segments, whose segment `i` uses mask row `rows[i]`.
    ///
    /// `rows` replaces any existing row map. A shared mask without a row map is the same for all segments,
    /// and is returned unchanged.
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
