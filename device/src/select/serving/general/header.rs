//! Where a row lies, and how it is read: a few words of shared memory. One thread computes them. Each step
//! loads what it needs of them, so that no step takes registers from another.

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

/// The words for the keys between those that are always selected: their first element in
/// two words, their number, and the items of the output row.
const WINDOW_OFFSET: u32 = 0;
/// The same for all keys.
const WHOLE_ROW_OFFSET: u32 = 4;
/// The window's vectors: their address in two words, the keys before them, and their number.
const VECTORS_OFFSET: u32 = 8;
/// The method, and the rank and the size of the reader.
const METHOD_OFFSET: u32 = 12;
/// The first word of the row's mask, in two words, and whether it has one.
const MASK_OFFSET: u32 = 16;
const HAS_MASK_OFFSET: u32 = 18;
/// Whether there are vectors, and none of their keys is absent.
const DENSE_VECTORS_OFFSET: u32 = 19;
/// The number of the row.
const ROW_INDEX_OFFSET: u32 = 20;

/// How a block selects from a row. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct GeneralMethod(u32);

impl GeneralMethod {
    /// It leaves the row to another block.
    pub(super) const SKIP_ROW: Self = Self(0);
    /// All keys are selected, or none.
    pub(super) const TAKE_FIRST_KEYS: Self = Self(1);
    /// The slots hold its keys.
    pub(super) const RESIDENT: Self = Self(2);
    const STREAMED: Self = Self(3);
}

impl GeneralRowHeader {
    /// A barrier has followed [`store_for_job`](Self::store_for_job).
    #[inline(always)]
    pub(super) fn method_and_reader(&self) -> (GeneralMethod, RowReader) {
        let Vec16([method, rank, size, _]) = self.0.get().load16(METHOD_OFFSET);
        (GeneralMethod(method), RowReader { rank, size })
    }

    /// Finds and stores where the row of a job lies, and how the block selects from it.
    ///
    /// # Safety
    ///
    /// One thread calls it, behind a barrier that has followed the last job. The call has that row.
    #[inline(always)]
    pub(super) unsafe fn store_for_job<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        &mut self,
        params: &ServingParams,
        job: RowJob,
    ) {
        let ServingParams { call, plan, .. } = params;
        let whole = if job.extent.is_known() && call.flags.contains(Flags::PADDED_ROWS) {
            // To load the length again would delay the keys.
            let full = Segment::<K>::for_checked_call(call, job.row.into());
            Segment { range: SegmentRange { len: job.extent.len, ..full.range }, ..full }
        } else {
            Segment::<K>::without_window(call, job.row.into())
        };
        let window = whole.window();
        let are_all_there = !window.mask.is_present && params.order.skipped_key == 0;
        let are_adjacent = call.key_element_stride == 1;
        let takes_first_keys =
            window.selected_count() == 0 || window.selected_count() == window.len() && are_all_there;
        let is_shared = window.len() > plan.max_single_block_len && !takes_first_keys;
        let reader = if is_shared { job.reader } else { RowReader::SINGLE_BLOCK };
        let fits = if IN_CLUSTER {
            ServingGroup::<THREADS, true> { rank: reader.rank, size: reader.size }
                .portion_per_block(window.len())
                <= plan.max_resident_keys
        } else {
            reader.size == 1 && window.len() <= plan.max_resident_keys
        };
        let method = if !is_shared && job.reader.rank > 0 {
            GeneralMethod::SKIP_ROW
        } else if takes_first_keys {
            GeneralMethod::TAKE_FIRST_KEYS
        } else if are_all_there && are_adjacent && fits {
            GeneralMethod::RESIDENT
        } else {
            GeneralMethod::STREAMED
        };

        let words = self.0.get_mut();
        words.store16(METHOD_OFFSET, Vec16([method.0, reader.rank, reader.size, 0]));
        let store = |at, wide: u64, third, fourth| {
            words.store16(at, Vec16([wide as u32, (wide >> 32) as u32, third, fourth]));
        };
        store(WINDOW_OFFSET, window.range.first, window.len(), window.output_len());
        store(WHOLE_ROW_OFFSET, whole.range.first, whole.len(), whole.output_len());
        let vectors = AlignedVectors::new(
            &window,
            are_adjacent && (method == GeneralMethod::RESIDENT || plan.streaming_warps > 0),
        );
        store(VECTORS_OFFSET, vectors.address, vectors.head_len, vectors.count);
        let mask =
            if window.mask.is_present { table_row(&call.options.eligibility.rows, whole.id).0 } else { 0 };
        store(MASK_OFFSET, mask, window.mask.is_present.into(), (are_all_there && vectors.count > 0).into());
        words.store(ROW_INDEX_OFFSET, job.row);
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn header_words(&self) -> ReadOnlyShared<u32> {
        self.header.0.get()
    }

    /// The keys between those that are always selected.
    #[inline(always)]
    pub(super) fn window(&self) -> Segment<'_, K> {
        let first_word = self.header_words().cast::<u64>().load(MASK_OFFSET / 2);
        let mask = SegmentMask {
            is_present: self.has_mask(),
            ..SegmentMask::for_window(&self.params.call, Some(first_word))
        };
        Segment { mask, ..self.load_segment(WINDOW_OFFSET) }
    }

    #[inline(always)]
    pub(super) fn whole_row(&self) -> Segment<'_, K> {
        self.load_segment(WHOLE_ROW_OFFSET)
    }

    /// Those of the window. A streamed row has none if no warp has a ring.
    #[inline(always)]
    pub(super) fn vectors(&self) -> AlignedVectors<K> {
        let Vec16([low, high, head, count]) = self.header_words().load16(VECTORS_OFFSET);
        // SAFETY: `store_for_job` has stored those of the window.
        unsafe { AlignedVectors::from_raw_parts(u64::from(high) << 32 | u64::from(low), head, count) }
    }

    #[inline(always)]
    pub(super) fn has_mask(&self) -> bool {
        self.header_words().load(HAS_MASK_OFFSET) != 0
    }

    /// Whether the window has vectors, and none of their keys is absent.
    #[inline(always)]
    pub(super) fn has_dense_vectors(&self) -> bool {
        self.header_words().load(DENSE_VECTORS_OFFSET) != 0
    }

    #[inline(always)]
    fn load_segment(&self, at: u32) -> Segment<'_, K> {
        let words = self.header_words();
        let call = &self.params.call;
        let first = words.cast::<u64>().load(at / 2);
        let range = SegmentRange { first, stride: call.key_element_stride, len: words.load(at + 2) };
        // SAFETY: these are the numbers of a segment of the call.
        let segment = unsafe { Segment::for_checked_call(call, words.load(ROW_INDEX_OFFSET).into()) };
        Segment { range, output_len: words.load(at + 3), ..segment }
    }
}
