//! Where the keys of a row begin, and how many it has, as the call's numbers say.

use crate::arch::global::Global;
use crate::primitives::numbers::{Numbers, wide_extent};
use crate::primitives::segment::{derived_size, read};
use cluster_topk_abi::params::{FastFlags, FastRows, SegmentForm, ServingParams};

/// The row has no more keys than that, and fewer if it leaves the buffer.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The keys of the buffer's row before the first. It counts only for [`FastRows`].
    pub(super) start: u32,
    pub(super) len: u32,
}

impl Extent {
    pub(super) const UNKNOWN: Self = Self { start: 0, len: u32::MAX };
    /// Stands for this start and all greater ones.
    pub(super) const FAR: u32 = u32::MAX;

    #[inline(always)]
    pub(super) fn is_known(self) -> bool {
        self.len != Self::UNKNOWN.len
    }

    /// # Safety
    ///
    /// The parameters describe live device memory, and the call has that row.
    #[inline(always)]
    pub(super) unsafe fn of_any_row(params: &ServingParams, row: u32) -> Self {
        if params.fast.k != 0 {
            return Self::of_fast_row(&params.fast, row);
        }
        let call = &params.call;
        let row = u64::from(row);
        let end = if call.segment_form == SegmentForm::Offsets {
            read(&call.offsets, row + 1)
        } else {
            derived_size(call, row)
        };
        let begin = if call.segment_form == SegmentForm::Strided { 0 } else { read(&call.offsets, row) };
        Self { start: 0, len: (end.max(0) - begin.max(0)).min(call.size.max).max(0) as u32 }
    }

    /// # Safety
    ///
    /// As for [`StoredLength::load`].
    #[inline(always)]
    pub(super) unsafe fn of_fast_row(rows: &FastRows, row: u32) -> Self {
        if rows.has.intersects(FastFlags::WIDE_LENGTHS.union(FastFlags::WIDE_STARTS)) {
            return Self::of_wide_numbers(rows, row);
        }
        let stored = StoredLength::load(rows, row, true);
        if !rows.has.contains(FastFlags::STARTS) {
            return Self { start: 0, len: stored.keys(rows, 0) };
        }
        let start = Global::<u32>::new(rows.starts, u64::MAX).load(row.into());
        let start = if start & rows.negative_start == 0 { start } else { 0 };
        Self { start, len: stored.keys(rows, if rows.has.contains(FastFlags::ENDS) { start } else { 0 }) }
    }

    /// The same in arithmetic of 64 bits.
    ///
    /// # Safety
    ///
    /// As for [`StoredLength::load`].
    #[inline(always)]
    pub(super) unsafe fn of_wide_numbers(rows: &FastRows, row: u32) -> Self {
        let numbers = [Numbers::new(rows.starts()), Numbers::new(rows.lengths())];
        let [start, len] = wide_extent(numbers, row, rows.length_of(row), rows.has.contains(FastFlags::ENDS));
        Self { start: start.min(Self::FAR.into()) as u32, len: len.min(rows.bound.into()) as u32 }
    }
}

/// The length of a fast row as it lies in memory, if it has 32 bits. Its load may still be under way.
#[derive(Clone, Copy)]
pub(super) struct StoredLength {
    word: u32,
    /// Rows that share a length have so many keys less than it says.
    keys_less: u32,
}

impl StoredLength {
    /// Starts its load if it `is_wanted`.
    ///
    /// # Safety
    ///
    /// The `rows` describe live device memory, and have that row.
    #[inline(always)]
    pub(super) unsafe fn load(rows: &FastRows, row: u32, is_wanted: bool) -> Self {
        let (index, keys_less) = rows.length_of(row);
        let lengths = Global::<u32>::new(rows.lengths, u64::MAX);
        let is_loaded = is_wanted && rows.has.contains(FastFlags::NARROW_LENGTHS);
        Self { word: lengths.load_here_if(index, is_loaded, rows.bound), keys_less }
    }

    /// The keys of the row, if the length also counts so many `in_front` of it.
    #[inline(always)]
    pub(super) fn keys(self, rows: &FastRows, in_front: u32) -> u32 {
        let len = self.word.saturating_sub(self.keys_less).saturating_sub(in_front).min(rows.bound);
        if self.word & rows.has.intersection(FastFlags::SIGNED_LENGTHS).bits() == 0 { len } else { 0 }
    }
}
