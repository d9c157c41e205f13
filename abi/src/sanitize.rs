//! Sanitizing sizes, offsets and k that lie in device memory, where the host cannot check them.
//!
//! They may be computed on the device just before the call. A kernel passes each through one of these
//! functions: whatever the value, the result addresses nothing outside the buffers. A wrong value gives a
//! wrong answer for its segment and no other.
//!
//! | value | becomes |
//! | --- | --- |
//! | a negative size, start or k | 0 |
//! | a size or k above its declared upper bound | that bound |
//! | a size that leaves the key buffer | what the buffer still holds |
//! | an offset outside the key buffer | the nearest end of the buffer |
//! | an end before its begin | an empty segment |
//! | a k above the size or the output pitch | the smaller of the two |
//!
//! The CPU engine returns an error for a size above its bound, a `k` outside its bounds and offsets outside
//! the keys instead.

use crate::arith;
use crate::params::KernelParams;
use crate::{MAX_SEGMENT_SIZE, params::ScalarSource, params::SegmentForm};

/// Where the keys of one segment lie: `len` keys from element `first`, [`stride`](Self::stride) elements
/// apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentRange {
    /// Element of the first key in the key buffer. 0 where the segment is empty.
    pub first: u64,
    /// Distance between two keys, in elements.
    pub stride: u64,
    /// Number of keys: 0 to 2^31 − 1.
    pub len: u32,
}

impl SegmentRange {
    /// A segment without keys.
    pub const EMPTY: Self = Self { first: 0, stride: 1, len: 0 };

    /// The element of key `index`, which must be below [`len`](Self::len), in the key buffer.
    #[must_use]
    #[inline(always)]
    pub const fn element(self, index: u32) -> u64 {
        self.first.wrapping_add(self.stride.wrapping_mul(index as u64))
    }
}

/// `value` cut to the declared upper bound of `source`; 0 for a negative value. At most 2^31 − 1 even where
/// the bound is not.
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

/// How many keys lie in a buffer of `buffer_len` elements from element `first` on, `stride` elements apart.
///
/// A stride of 0, which no valid call has, counts as 1.
#[must_use]
pub const fn keys_remaining(buffer_len: u64, first: u64, stride: u64) -> u64 {
    let elements = buffer_len.saturating_sub(first);
    // The common case without a 64-bit division, which costs a GPU about a hundred instructions.
    if stride <= 1 { elements } else { arith::div_ceil(elements, stride) }
}

/// The keys of segment `segment` of a [`SegmentForm::Strided`] batch, given its size and its start as read.
#[must_use]
pub const fn strided_segment(params: &KernelParams, segment: u64, size: i64, start: i64) -> SegmentRange {
    let stride = arith::max(params.key_element_stride, 1);
    // Saturation keeps an absurd product outside the buffer.
    let mut first = segment.saturating_mul(params.segment_stride);
    if start > 0 {
        first = first.saturating_add((start as u64).saturating_mul(stride));
    }
    let size = clamp_to_bound(&params.size, size) as u64;
    range_or_empty(first, stride, arith::min(size, keys_remaining(params.keys_len, first, stride)))
}

/// The keys of a segment of a [`SegmentForm::Offsets`] or [`SegmentForm::Windows`] batch, given its begin and
/// its end as read.
#[must_use]
pub const fn offset_segment(params: &KernelParams, begin: i64, end: i64) -> SegmentRange {
    let stride = arith::max(params.key_element_stride, 1);
    let keys = keys_remaining(params.keys_len, 0, stride);
    let begin = arith::min(non_negative(begin), keys);
    let end = arith::min(non_negative(end), keys);
    let len = arith::min(end.saturating_sub(begin), clamp_to_bound(&params.size, i64::MAX) as u64);
    // In range: `begin` is at most `keys`, and the last key lies inside the buffer.
    range_or_empty(begin.wrapping_mul(stride), stride, len)
}

/// The keys of segment `segment`, given what was read for it: `size` and `begin` for
/// [`SegmentForm::Strided`], `begin` and `end` for the other forms.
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

/// The length of a segment's output row, given its k as read: k cut to its bound and the output pitch.
///
/// Of these items, [`selected_count`] are keys of the segment; the rest are filled on request, else left alone.
#[must_use]
pub const fn output_row_len(params: &KernelParams, k: i64) -> u32 {
    let k = clamp_to_bound(&params.k, k);
    arith::min(k as u64, params.output_pitch) as u32
}

/// How many keys of a segment of `len` keys are selected into a row of `row_len` items.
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
        // Both callers cut `len` to a declared bound of at most 2^31 - 1.
        SegmentRange { first, stride, len: len as u32 }
    }
}
