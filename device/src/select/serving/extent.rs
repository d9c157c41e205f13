//! Where the keys of a row begin, and how many it has, as the call's numbers say.

use crate::arch::global::Global;
use crate::primitives::scalars::{ScalarReader, load_start_and_len};
use crate::primitives::segment::{derived_size, read_segment_scalar};
use cluster_topk_abi::params::{FastPathFlags, FastPathParams, SegmentForm, ServingParams};

/// The row has no more keys than that, and fewer if it leaves the buffer.
#[derive(Clone, Copy)]
pub(super) struct RowExtent {
    /// The keys of the buffer's row before the first. It counts only for [`FastPathParams`].
    pub(super) start: u32,
    pub(super) len: u32,
}

impl RowExtent {
    pub(super) const UNKNOWN: Self = Self { start: 0, len: u32::MAX };
    /// Stands for this start and all greater ones.
    pub(super) const SATURATED_START: u32 = u32::MAX;

    #[inline(always)]
    pub(super) fn is_known(self) -> bool {
        self.len != Self::UNKNOWN.len
    }

    /// # Safety
    ///
    /// The parameters describe live device memory, and the call has that row.
    #[inline(always)]
    pub(super) unsafe fn for_any_row(params: &ServingParams, row: u32) -> Self {
        if params.fast_path.k != 0 {
            return Self::for_fast_row(&params.fast_path, row);
        }
        let call = &params.call;
        let row = u64::from(row);
        let end = if call.segment_form == SegmentForm::Offsets {
            read_segment_scalar(&call.offsets, row + 1)
        } else {
            derived_size(call, row)
        };
        let begin = if call.segment_form == SegmentForm::Strided {
            0
        } else {
            read_segment_scalar(&call.offsets, row)
        };
        Self { start: 0, len: (end.max(0) - begin.max(0)).min(call.size.max).max(0) as u32 }
    }

    /// # Safety
    ///
    /// As for [`StoredLength::load`].
    #[inline(always)]
    pub(super) unsafe fn for_fast_row(rows: &FastPathParams, row: u32) -> Self {
        if rows.flags.intersects(FastPathFlags::WIDE_LENGTHS.union(FastPathFlags::WIDE_STARTS)) {
            return Self::for_fast_row_64(rows, row);
        }
        let stored = StoredLength::load(rows, row, true);
        if !rows.flags.contains(FastPathFlags::STARTS) {
            return Self { start: 0, len: stored.key_count(rows, 0) };
        }
        let start = Global::<u32>::new(rows.starts, u64::MAX).load(row.into());
        let start = if start & rows.start_sign_mask == 0 { start } else { 0 };
        Self {
            start,
            len: stored.key_count(
                rows,
                if rows.flags.contains(FastPathFlags::LENGTHS_ARE_ENDS) { start } else { 0 },
            ),
        }
    }

    /// The same in arithmetic of 64 bits.
    ///
    /// # Safety
    ///
    /// As for [`StoredLength::load`].
    #[inline(always)]
    pub(super) unsafe fn for_fast_row_64(rows: &FastPathParams, row: u32) -> Self {
        let numbers = [ScalarReader::new(rows.starts()), ScalarReader::new(rows.lengths())];
        let [start, len] = load_start_and_len(
            numbers,
            row,
            rows.length_index_and_deficit(row),
            rows.flags.contains(FastPathFlags::LENGTHS_ARE_ENDS),
        );
        Self {
            start: start.min(Self::SATURATED_START.into()) as u32,
            len: len.min(rows.max_len.into()) as u32,
        }
    }
}

/// The length of a fast row as it lies in memory, if it has 32 bits. Its load may still be under way.
#[derive(Clone, Copy)]
pub(super) struct StoredLength {
    raw_length: u32,
    /// Rows that share a length have so many keys less than it says.
    subtracted_keys: u32,
}

impl StoredLength {
    /// Starts its load if it `is_wanted`.
    ///
    /// # Safety
    ///
    /// The `rows` describe live device memory, and have that row.
    #[inline(always)]
    pub(super) unsafe fn load(rows: &FastPathParams, row: u32, is_wanted: bool) -> Self {
        let (index, subtracted_keys) = rows.length_index_and_deficit(row);
        let lengths = Global::<u32>::new(rows.lengths, u64::MAX);
        let is_loaded = is_wanted && rows.flags.contains(FastPathFlags::NARROW_LENGTHS);
        Self { raw_length: lengths.load_eagerly_if(index, is_loaded, rows.max_len), subtracted_keys }
    }

    /// The keys of the row, if the length also counts so many `in_front` of it.
    #[inline(always)]
    pub(super) fn key_count(self, rows: &FastPathParams, in_front: u32) -> u32 {
        let len =
            self.raw_length.saturating_sub(self.subtracted_keys).saturating_sub(in_front).min(rows.max_len);
        if self.raw_length & rows.flags.intersection(FastPathFlags::SIGNED_LENGTHS).bits() == 0 {
            len
        } else {
            0
        }
    }
}
