//! Loads the start and the length of a row from the call's per-row arguments.

use crate::arch::global::Global;
use crate::primitives::scalars::{ScalarReader, load_start_and_len};
use crate::primitives::segment::{derived_size, read_segment_scalar};
use cluster_topk_abi::params::{FastPathFlags, FastPathParams, SegmentForm, ServingParams};

/// The start and the length of a row.
#[derive(Clone, Copy)]
pub(super) struct RowExtent {
    /// The number of keys to skip at the beginning of the input buffer's row. Only the fast path uses it.
    pub(super) start: u32,
    /// The number of keys that the arguments specify, clamped to the call's maximum length. The row is
    /// shorter if it would extend past the end of the input buffer.
    pub(super) len: u32,
}

impl RowExtent {
    /// Marks an extent that has not been loaded yet.
    pub(super) const UNKNOWN: Self = Self { start: 0, len: u32::MAX };
    /// The value of `start` for any start of `u32::MAX` or more. The fast path leaves such a row to the
    /// general path.
    pub(super) const SATURATED_START: u32 = u32::MAX;

    #[inline(always)]
    pub(super) fn is_known(self) -> bool {
        self.len != Self::UNKNOWN.len
    }

    /// Loads the extent of `row` for any call, whether or not the call has a fast path.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `row` must be a row of the call.
    #[inline(always)]
    pub(super) unsafe fn for_any_row(params: &ServingParams, row: u32) -> Self {
        // `fast_path.k` is 0 if the call has no fast path.
        if params.fast_path.k != 0 {
            return Self::for_fast_row(&params.fast_path, row);
        }
        let call = &params.call;
        let row = u64::from(row);
        // `derived_size` returns an end offset for `SegmentForm::Windows`. For `Strided` it returns a length,
        // so `begin` is 0.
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

    /// Loads the extent of `row` for a call that has a fast path.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `row` must be a row of the call.
    #[inline(always)]
    pub(super) unsafe fn for_fast_row(params: &FastPathParams, row: u32) -> Self {
        if params.flags.intersects(FastPathFlags::WIDE_LENGTHS.union(FastPathFlags::WIDE_STARTS)) {
            return Self::for_fast_row_64(params, row);
        }
        // The `true` asks for the length to be loaded, if the call has lengths in device memory.
        let stored = StoredLength::load(params, row, true);
        if !params.flags.contains(FastPathFlags::STARTS) {
            return Self { start: 0, len: stored.key_count(params, 0) };
        }
        let start = Global::<u32>::new(params.starts, u64::MAX).load(row.into());
        // A negative start counts as 0.
        let start = if start & params.start_sign_mask == 0 { start } else { 0 };
        Self {
            start,
            len: stored.key_count(
                params,
                if params.flags.contains(FastPathFlags::LENGTHS_ARE_ENDS) { start } else { 0 },
            ),
        }
    }

    /// Loads the extent of `row` for a call that has a fast path, and whose starts or lengths have 64 bits.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `row` must be a row of the call.
    #[inline(always)]
    pub(super) unsafe fn for_fast_row_64(params: &FastPathParams, row: u32) -> Self {
        let readers = [ScalarReader::new(params.starts()), ScalarReader::new(params.lengths())];
        let [start, len] = load_start_and_len(
            readers,
            row,
            params.length_index_and_deficit(row),
            params.flags.contains(FastPathFlags::LENGTHS_ARE_ENDS),
        );
        Self {
            start: start.min(Self::SATURATED_START.into()) as u32,
            len: len.min(params.max_len.into()) as u32,
        }
    }
}

/// A row's 32-bit length as it is stored in device memory. The load may still be in flight: a thread waits
/// for it only when it calls [`key_count`](Self::key_count).
#[derive(Clone, Copy)]
pub(super) struct StoredLength {
    raw_length: u32,
    /// How much shorter the row is than `raw_length`. This can be nonzero if several rows share one length.
    subtracted_keys: u32,
}

impl StoredLength {
    /// Starts loading the length of `row`. If `should_load` is false, or the call has no 32-bit lengths in
    /// device memory, the maximum length is used instead.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `row` must be a row of the call.
    #[inline(always)]
    pub(super) unsafe fn load(params: &FastPathParams, row: u32, should_load: bool) -> Self {
        let (index, subtracted_keys) = params.length_index_and_deficit(row);
        let lengths = Global::<u32>::new(params.lengths, u64::MAX);
        let is_loaded = should_load && params.flags.contains(FastPathFlags::NARROW_LENGTHS);
        Self { raw_length: lengths.load_eagerly_if(index, is_loaded, params.max_len), subtracted_keys }
    }

    /// Returns the number of keys in the row, which is 0 for a negative length. `keys_before_row` is the
    /// row's start if the stored value is an end offset, and 0 otherwise.
    #[inline(always)]
    pub(super) fn key_count(self, params: &FastPathParams, keys_before_row: u32) -> u32 {
        let len = self
            .raw_length
            .saturating_sub(self.subtracted_keys)
            .saturating_sub(keys_before_row)
            .min(params.max_len);
        // The flag `SIGNED_LENGTHS` is bit 31, so it also serves as the mask of the sign bit.
        if self.raw_length & params.flags.intersection(FastPathFlags::SIGNED_LENGTHS).bits() == 0 {
            len
        } else {
            0
        }
    }
}
