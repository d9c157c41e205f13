//! Sanitises the sizes, offsets and `k` that are stored in device memory, where the host cannot check them.
//!
//! An earlier kernel may compute these values just before the call. Every kernel therefore clamps them,
//! usually with the functions in this module, so that no value can cause an access outside the buffers. An
//! invalid value gives a wrong result for its own segment, but does not affect other segments. There is one
//! exception: if invalid offsets make ragged segments overlap, those segments can overwrite each other's
//! [collected keys](crate::params::CollectedKeys::pitch).
//!
//! | invalid value | replacement |
//! | --- | --- |
//! | a negative size, start or `k` | 0 |
//! | a size or `k` above its declared upper bound | that bound |
//! | a size that extends past the key buffer | the number of keys that remain in the buffer |
//! | an offset outside the key buffer | the nearest end of the buffer |
//! | a segment that ends before it begins | an empty segment |
//! | a `k` above the size or the output pitch | the smaller of the size and the pitch |
//!
//! The CPU engine can read these values, so it reports some of them instead. It returns an error for a size
//! above its bound, a `k` outside its bounds, or an offset outside the key buffer.

use crate::arith;
use crate::params::KernelParams;
use crate::{MAX_SEGMENT_SIZE, params::ScalarSource, params::SegmentForm};

/// The location of one segment in the key buffer: `len` keys that start at element `first` and are
/// [`stride`](Self::stride) elements apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentRange {
    /// Offset of the first key in the key buffer, in elements; 0 if the segment is empty.
    pub first: u64,
    /// Distance between consecutive keys, in elements.
    pub stride: u64,
    /// Number of keys: 0 to 2^31 − 1.
    pub len: u32,
}

impl SegmentRange {
    /// A segment without keys.
    pub const EMPTY: Self = Self { first: 0, stride: 1, len: 0 };

    /// Returns the offset of key `index` in the key buffer, in elements. `index` must be less than
    /// [`len`](Self::len).
    #[must_use]
    #[inline(always)]
    pub const fn element(self, index: u32) -> u64 {
        self.first.wrapping_add(self.stride.wrapping_mul(index as u64))
    }
}

/// Clamps `value` to the range from 0 to the declared upper bound of `source`. The result is at most
/// 2^31 − 1, even if the bound is larger.
#[must_use]
pub const fn clamp_to_bound(source: &ScalarSource, value: i64) -> u32 {
    let value = if value > source.max { source.max } else { value };
    if value < 0 {
        0
    } else if value as u64 > MAX_SEGMENT_SIZE {
        MAX_SEGMENT_SIZE as u32
    } else {
        value as u32
    }
}

/// Returns how many keys fit in a buffer of `buffer_len` elements, if they start at element `first` and are
/// `stride` elements apart.
///
/// A stride of 0 does not occur in a valid call, and is treated as 1.
#[must_use]
pub const fn keys_remaining(buffer_len: u64, first: u64, stride: u64) -> u64 {
    let elements = buffer_len.saturating_sub(first);
    // The common case avoids a 64-bit division, which takes about a hundred instructions on a GPU.
    if stride <= 1 { elements } else { arith::div_ceil(elements, stride) }
}

/// Returns the range of a segment in a [`SegmentForm::Strided`] batch, given its unchecked `size` and
/// `start`.
#[must_use]
pub const fn strided_segment(params: &KernelParams, segment: u64, size: i64, start: i64) -> SegmentRange {
    let stride = arith::max(params.key_element_stride, 1);
    // If the product overflows, it saturates instead of wrapping back into the buffer.
    let mut first = segment.saturating_mul(params.segment_stride);
    if start > 0 {
        first = first.saturating_add((start as u64).saturating_mul(stride));
    }
    let size = clamp_to_bound(&params.size, size) as u64;
    range_or_empty(first, stride, arith::min(size, keys_remaining(params.keys_len, first, stride)))
}

/// Returns the range of a segment in a [`SegmentForm::Offsets`] or [`SegmentForm::Windows`] batch, given its
/// unchecked `begin` and `end`. Both count keys, so they are multiplied by the stride between keys.
#[must_use]
pub const fn offset_segment(params: &KernelParams, begin: i64, end: i64) -> SegmentRange {
    let stride = arith::max(params.key_element_stride, 1);
    let buffer_keys = keys_remaining(params.keys_len, 0, stride);
    let begin = arith::min(non_negative(begin), buffer_keys);
    let end = arith::min(non_negative(end), buffer_keys);
    // Clamping `i64::MAX` yields the declared upper bound of the length.
    let len = arith::min(end.saturating_sub(begin), clamp_to_bound(&params.size, i64::MAX) as u64);
    // The product cannot overflow for a non-empty segment, because its first key is inside the buffer.
    range_or_empty(begin.wrapping_mul(stride), stride, len)
}

/// Returns the range of a segment in a batch of any form, given its unchecked values.
/// [`SegmentForm::Strided`] uses `size` and `begin`, and the other forms use `begin` and `end`.
#[must_use]
pub const fn segment_range(
    params: &KernelParams,
    segment: u64,
    size: i64,
    begin: i64,
    end: i64,
) -> SegmentRange {
    match params.segment_form {
        SegmentForm::Strided => strided_segment(params, segment, size, begin),
        SegmentForm::Offsets | SegmentForm::Windows => offset_segment(params, begin, end),
    }
}

/// Returns the length of a segment's output row, which is its unchecked `k` clamped to the declared bound and
/// to the output pitch.
///
/// The first [`selected_count`] slots of the row receive items. The remaining slots are padded if the call
/// asks for it, and are otherwise left unchanged.
#[must_use]
pub const fn output_row_len(params: &KernelParams, k: i64) -> u32 {
    let k = clamp_to_bound(&params.k, k);
    arith::min(k as u64, params.output_pitch) as u32
}

/// Returns the number of items that a segment of `len` keys yields for an output row of `row_len` slots.
#[must_use]
pub const fn selected_count(row_len: u32, len: u32) -> u32 {
    if row_len < len { row_len } else { len }
}

const fn non_negative(value: i64) -> u64 {
    if value < 0 { 0 } else { value as u64 }
}

const fn range_or_empty(first: u64, stride: u64, len: u64) -> SegmentRange {
    if len == 0 {
        SegmentRange::EMPTY
    } else {
        // The cast is lossless, because both callers have clamped `len` to at most 2^31 - 1.
        SegmentRange { first, stride, len: len as u32 }
    }
}
