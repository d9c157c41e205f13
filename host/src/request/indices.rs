//! The options that translate the output indices by offsets or a page table, or also write them untranslated.

use super::{Indices, KeysAndIndices, Request};
use crate::args::OffsetArg;
use crate::call::PageMapping;
use crate::key::Key;
use crate::memory::{Memory, Output};
use crate::payload::Index;
use crate::table::PageTable;

/// Implemented by the output kinds that include indices: [`Indices`] and [`KeysAndIndices`].
#[diagnostic::on_unimplemented(
    message = "this request writes no indices",
    label = "there are no indices to map",
    note = "select indices by `max_indices`, `max_keys_and_indices`, `min_indices` or `min_keys_and_indices`"
)]
pub trait WithIndices: sealed::Sealed {}
impl<I: Index> WithIndices for Indices<I> {}
impl<I: Index> WithIndices for KeysAndIndices<I> {}

mod sealed {
    pub trait Sealed {
        /// Whether the index type of the output is unsigned.
        const IS_UNSIGNED: bool;
    }
    impl<I: super::Index> Sealed for super::Indices<I> {
        const IS_UNSIGNED: bool = I::IS_UNSIGNED;
    }
    impl<I: super::Index> Sealed for super::KeysAndIndices<I> {
        const IS_UNSIGNED: bool = I::IS_UNSIGNED;
    }
}

impl<'i, 'o, K: Key, M: Memory, S, O> Request<'i, 'o, K, M, S, O> {
    /// Adds an offset to the output indices. Pass one offset for all segments, or one per segment.
    ///
    /// For example, pass the offsets of ragged segments to get indices into the whole key buffer.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [3, 1, 4, 1, 5, 9, 2, 6];
    /// let (begins, ends) = ([4u32, 0], [8u32, 5]);
    /// let mut indices = [0i64; 4];
    /// max_indices(Segments::windows(&scores, &begins, &ends), 2, &mut indices)
    ///     .index_offsets(DeferredSequence::new(&begins))
    ///     .run(&Env::cpu())?;
    /// assert_eq!(indices, [5, 7, 4, 2]); // the keys 9 and 6, and the keys 5 and 4
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The offsets do not affect which items are selected or their order, and they are not added to the
    /// padding index of [`fill_with`](Request::fill_with).
    ///
    /// The call returns [`Error::OutOfBounds`](crate::Error::OutOfBounds) if any key of a segment, selected
    /// or not, would get an index that does not fit the output type. The host cannot check values in device
    /// memory, so an overflow that depends on them truncates the index to its low 32 or 64 bits. If only the
    /// lengths are in device memory, the host checks the call as if each segment had one key.
    pub fn index_offsets(mut self, offsets: impl OffsetArg<'i, M>) -> Self
    where
        O: WithIndices,
    {
        self.call.index_map.is_unsigned = O::IS_UNSIGNED;
        self.call.index_map.offset = Some(offsets.lower_offset());
        self
    }

    /// Translates the output indices through a page table, as used by a paged KV cache.
    ///
    /// Index `i` becomes `row[i / page_size] * page_size + i % page_size`, where `row` is the segment's row
    /// of the page table. If the request also has [`index_offsets`](Self::index_offsets), the offset is added
    /// before the translation. The page table does not affect which items are selected, and padding values
    /// are not translated.
    ///
    /// ```
    /// use cluster_topk::{PageTable, prelude::*};
    /// let scores = [3, 1, 4, 1, 5, 9, 2, 6];
    /// // The eight tokens are stored in pages 7 and 2, which hold four tokens each.
    /// let mut slots = [0u32; 3];
    /// max_indices(&scores, 3, &mut slots).paged(PageTable::rows(&[7, 2], 2), 4).run(&Env::cpu())?;
    /// assert_eq!(slots, [2 * 4 + 1, 2 * 4 + 3, 2 * 4]); // the keys 9, 6 and 5
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// In a sparse attention indexer, each query selects the best-scoring tokens of its sequence. The
    /// following call writes the KV cache slots of those tokens, padded with −1:
    ///
    /// ```
    /// use cluster_topk::{Direction::Largest, PageTable, prelude::*};
    /// let scores = [0.2f32, 0.9, 0.4, 0.0, /**/ 0.0, 0.0, f32::NEG_INFINITY, 0.7]; // two queries
    /// let (starts, lengths, sequences) = ([0, 2], [3, 2], [1, 0]);
    /// let pages = [5, 6, /**/ 8, 3]; // two pages per sequence, with two tokens per page
    /// let rows = Segments::rows(&scores, 2, DeferredSequence::new(&lengths).bounds(0..=4)).starts(&starts);
    /// let (mut slots, mut tokens, mut counts) = ([0i32; 4], [0; 4], [0; 2]);
    /// select(Largest, rows, 2)
    ///     .indices(&mut slots)
    ///     .skip_negative_infinity()
    ///     .paged(PageTable::rows(&pages, 2).row_map(&sequences), 2)
    ///     .raw_indices(&mut tokens)
    ///     .item_counts(&mut counts)
    ///     .fill_with(-1)
    ///     .run(&Env::cpu())?;
    /// assert_eq!((slots, tokens, counts), ([17, 6, 11, -1], [1, 2, 1, -1], [2, 1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// # Requirements
    ///
    /// The call returns an error unless all of the following hold:
    ///
    /// * Each row of the table has at least one entry, and covers all keys of its segment, whether or not
    ///   they are selected.
    /// * The translated indices fit the output type. With an unsigned index type, a page may have a negative
    ///   entry only if all its keys are masked or skipped.
    ///
    /// The host cannot check values in device memory, so they are handled as follows:
    ///
    /// * A segment whose length is in device memory is truncated to the part that the table covers.
    /// * If the table is in device memory, a translated index that overflows is truncated to its low 32 or 64
    ///   bits.
    /// * If the offsets are in device memory, an index beyond the last page is mapped into the last page, and
    ///   a negative index is treated as 0. To avoid this, clamp the lengths in the code that computes the
    ///   offsets.
    pub fn paged(mut self, table: PageTable<'i, M>, page_size: usize) -> Self
    where
        O: WithIndices,
    {
        self.call.index_map.is_unsigned = O::IS_UNSIGNED;
        self.call.index_map.pages = Some(PageMapping { table, page_size });
        self
    }
}

impl<'o, K: Key, M: Memory, S, I: Index> Request<'_, 'o, K, M, S, Indices<I>> {
    /// Also writes the untranslated indices, before [`index_offsets`](Self::index_offsets) and the
    /// [page table](Self::paged) are applied.
    ///
    /// This output has the same type, order, pitch and padding as the main index output.
    ///
    /// ```
    /// use cluster_topk::{PageTable, prelude::*};
    /// let (mut slots, mut tokens) = ([0i32; 2], [0; 2]);
    /// let table = PageTable::rows(&[7, 2], 2);
    /// max_indices(&[3, 1, 4, 1], 2, &mut slots).paged(table, 2).raw_indices(&mut tokens).run(&Env::cpu())?;
    /// assert_eq!((slots, tokens), ([4, 14], [2, 0]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn raw_indices(mut self, indices: impl Output<'o, Elem = I, Memory = M>) -> Self {
        self.call.raw_indices = Some(I::to_index_out::<M>(indices.into_view_mut()));
        self
    }
}

impl<'o, K: Key, M: Memory, S, I: Index> Request<'_, 'o, K, M, S, KeysAndIndices<I>> {
    /// Also writes the untranslated indices, before [`index_offsets`](Self::index_offsets) and the
    /// [page table](Self::paged) are applied.
    ///
    /// This output has the same type, order, pitch and padding as the main index output.
    pub fn raw_indices(mut self, indices: impl Output<'o, Elem = I, Memory = M>) -> Self {
        self.call.raw_indices = Some(I::to_index_out::<M>(indices.into_view_mut()));
        self
    }
}
