//! The row header: a few words of shared memory that say where the current row is stored and how to read it.
//!
//! One thread computes the header. Each step then loads only the words that it needs, so that the values do
//! not occupy registers during the other steps. The constants below are word offsets into the header.

use super::super::group::ServingGroup;
use super::super::memory::{GeneralRowHeader, RowJob, RowReader};
use super::GeneralRow;
use super::fill::AlignedVectors;
use crate::arch::Vec16;
use crate::primitives::options::{SegmentMask, table_row};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Flags, ServingParams};
use cluster_topk_abi::sanitize::SegmentRange;

/// The [window](GeneralRow::window): the offset of its first key (two words), its length, and the length of
/// its output row.
const WINDOW_OFFSET: u32 = 0;
/// The whole row: the offset of its first key (two words), its length, and the length of its output row.
const WHOLE_ROW_OFFSET: u32 = 4;
/// The window's [`AlignedVectors`]: their address (two words), the number of keys before them, and their
/// count.
const VECTORS_OFFSET: u32 = 8;
/// The [`GeneralMethod`], followed by the `rank` and the `block_count` of the [`RowReader`].
const METHOD_OFFSET: u32 = 12;
/// The offset of the row's first word in the call's mask, which says which keys may be selected (two words).
const MASK_OFFSET: u32 = 16;
/// Nonzero if the row has a mask.
const HAS_MASK_OFFSET: u32 = 18;
/// Nonzero if the window has aligned vectors, and no key can be *absent*, that is, masked or skipped.
const DENSE_VECTORS_OFFSET: u32 = 19;
const ROW_INDEX_OFFSET: u32 = 20;

/// How a block selects from a row. This is a `u32` rather than an `enum` because it is stored in shared
/// memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct GeneralMethod(u32);

impl GeneralMethod {
    /// The block does nothing, because the row's first block handles the row alone.
    pub(super) const SKIP_ROW: Self = Self(0);
    /// Either all keys or no keys are selected, so the block takes that many keys from the start of the row,
    /// without a search.
    pub(super) const TAKE_FIRST_KEYS: Self = Self(1);
    /// The block loads all of its keys into its slots in shared memory. The keys must fit and be contiguous,
    /// and none may be masked or skipped.
    pub(super) const RESIDENT: Self = Self(2);
    /// The block streams its keys, and keeps only the candidates.
    const STREAMED: Self = Self(3);
}

impl GeneralRowHeader {
    /// Loads the method, and the block's rank among the blocks that read the row. A barrier must have
    /// followed [`store_for_job`](Self::store_for_job).
    #[inline(always)]
    pub(super) fn method_and_reader(&self) -> (GeneralMethod, RowReader) {
        let Vec16([method, rank, block_count, _]) = self.0.get().load16(METHOD_OFFSET);
        (GeneralMethod(method), RowReader { rank, block_count })
    }

    /// Locates the row of `job`, chooses the method, and stores the header.
    ///
    /// # Safety
    ///
    /// Only one thread may call this, and a barrier must have followed the previous job. `job.row` must be a
    /// row of the call.
    #[inline(always)]
    pub(super) unsafe fn store_for_job<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        &mut self,
        params: &ServingParams,
        job: RowJob,
    ) {
        let ServingParams { call, plan, .. } = params;
        let whole_row = if job.extent.is_known() && call.flags.contains(Flags::PADDED_ROWS) {
            // The host has checked that the row would be inside the buffer even at the maximum length. Reuse
            // the known length, because loading it again would delay the loads of the keys.
            let max_len_row = Segment::<K>::for_checked_call(call, job.row.into());
            Segment { range: SegmentRange { len: job.extent.len, ..max_len_row.range }, ..max_len_row }
        } else {
            Segment::<K>::without_window(call, job.row.into())
        };
        let window = whole_row.window();
        // `skipped_key` is 0 unless the call skips −∞.
        let has_no_absent_keys = !window.mask.is_present && params.order.skipped_key == 0;
        let is_contiguous = call.key_element_stride == 1;
        let takes_first_keys =
            window.selected_count() == 0 || window.selected_count() == window.len() && has_no_absent_keys;
        let uses_all_blocks = window.len() > plan.max_single_block_len && !takes_first_keys;
        let reader = if uses_all_blocks { job.reader } else { RowReader::SINGLE_BLOCK };
        let fits_in_slots = if IN_CLUSTER {
            ServingGroup::<THREADS, true> { rank: reader.rank, size: reader.block_count }
                .portion_per_block(window.len())
                <= plan.max_resident_keys
        } else {
            reader.block_count == 1 && window.len() <= plan.max_resident_keys
        };
        let method = if !uses_all_blocks && job.reader.rank > 0 {
            GeneralMethod::SKIP_ROW
        } else if takes_first_keys {
            GeneralMethod::TAKE_FIRST_KEYS
        } else if has_no_absent_keys && is_contiguous && fits_in_slots {
            GeneralMethod::RESIDENT
        } else {
            GeneralMethod::STREAMED
        };

        let words = self.0.get_mut();
        words.store16(METHOD_OFFSET, Vec16([method.0, reader.rank, reader.block_count, 0]));
        // Stores a 64-bit value, followed by two 32-bit values.
        let store = |offset, wide: u64, third, fourth| {
            words.store16(offset, Vec16([wide as u32, (wide >> 32) as u32, third, fourth]));
        };
        store(WINDOW_OFFSET, window.range.first, window.len(), window.output_len());
        store(WHOLE_ROW_OFFSET, whole_row.range.first, whole_row.len(), whole_row.output_len());
        let vectors = AlignedVectors::new(
            &window,
            is_contiguous && (method == GeneralMethod::RESIDENT || plan.streaming_warps > 0),
        );
        store(VECTORS_OFFSET, vectors.address, vectors.head_len, vectors.count);
        let mask_offset = if window.mask.is_present {
            table_row(&call.options.eligibility.rows, whole_row.id).0
        } else {
            0
        };
        store(
            MASK_OFFSET,
            mask_offset,
            window.mask.is_present.into(),
            (has_no_absent_keys && vectors.count > 0).into(),
        );
        words.store(ROW_INDEX_OFFSET, job.row);
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn header_words(&self) -> ReadOnlyShared<u32> {
        self.header.0.get()
    }

    /// Returns the part of the row to select from, which excludes the keys at both ends that an option forces
    /// into the result.
    #[inline(always)]
    pub(super) fn window(&self) -> Segment<'_, K> {
        let first_word = self.header_words().cast::<u64>().load(MASK_OFFSET / 2);
        let mask = SegmentMask {
            is_present: self.has_mask(),
            ..SegmentMask::for_window(&self.params.call, Some(first_word))
        };
        Segment { mask, ..self.load_segment(WINDOW_OFFSET) }
    }

    /// Returns the row including any keys that an option forces into the result, unlike
    /// [`window`](Self::window).
    #[inline(always)]
    pub(super) fn whole_row(&self) -> Segment<'_, K> {
        self.load_segment(WHOLE_ROW_OFFSET)
    }

    /// Returns the window's keys as aligned vectors. There are none if the keys are too few or not
    /// contiguous, or if the row is not resident and no warp has a [ring buffer](super::super::ring).
    #[inline(always)]
    pub(super) fn vectors(&self) -> AlignedVectors<K> {
        let Vec16([low, high, head_len, count]) = self.header_words().load16(VECTORS_OFFSET);
        // SAFETY: `store_for_job` stored these fields from `AlignedVectors::new`.
        unsafe { AlignedVectors::from_raw_parts(u64::from(high) << 32 | u64::from(low), head_len, count) }
    }

    #[inline(always)]
    pub(super) fn has_mask(&self) -> bool {
        self.header_words().load(HAS_MASK_OFFSET) != 0
    }

    /// Returns whether the window has aligned vectors, and no key can be *absent*, that is, masked or
    /// skipped.
    #[inline(always)]
    pub(super) fn has_dense_vectors(&self) -> bool {
        self.header_words().load(DENSE_VECTORS_OFFSET) != 0
    }

    /// Loads the segment at `offset` in the header, which is [`WINDOW_OFFSET`] or [`WHOLE_ROW_OFFSET`].
    #[inline(always)]
    fn load_segment(&self, offset: u32) -> Segment<'_, K> {
        let words = self.header_words();
        let call = &self.params.call;
        let first = words.cast::<u64>().load(offset / 2);
        let range = SegmentRange { first, stride: call.key_element_stride, len: words.load(offset + 2) };
        // SAFETY: the header describes a segment of the call. The next line replaces the key range and the
        // output length with those from the header, as `for_checked_call` requires.
        let segment = unsafe { Segment::for_checked_call(call, words.load(ROW_INDEX_OFFSET).into()) };
        Segment { range, output_len: words.load(offset + 3), ..segment }
    }
}
