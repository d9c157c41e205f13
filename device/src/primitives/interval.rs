//! The search interval of a radix selection. The buckets of each pass subdivide the interval that still
//! contains the k-th key, instead of corresponding to fixed bit positions.

use super::ordered_key::OrderedKey;

/// An interval `min..=max` that contains the k-th item. It is an interval of ordered keys, or, once only ties
/// are left, of the items' [tie-break preferences](super::ties).
#[derive(Clone, Copy, Debug)]
pub struct KeyInterval<W> {
    /// The lower end of the interval, inclusive.
    pub min: W,
    /// The upper end of the interval, inclusive.
    pub max: W,
    /// The number of items to select from the interval.
    pub k: u32,
}

impl<W: OrderedKey> KeyInterval<W> {
    /// Returns the smallest shift for which `(value - min) >> shift` is below `buckets` for every value in
    /// the interval. `buckets` must be a power of two.
    #[inline(always)]
    pub fn bucket_shift(self, buckets: u32) -> u32 {
        self.max.wrapping_sub(self.min).bit_length().saturating_sub(buckets.ilog2())
    }

    /// Returns the subinterval that `bucket` covers if each bucket has `2^shift` values. `k` is the number of
    /// items that remain to be selected from that bucket.
    ///
    /// For any `bucket`, the result has at least 1 and at most `2^shift` values. A search that takes its
    /// shift from [`Self::bucket_shift`] therefore reaches a single value in a bounded number of passes. It
    /// does so even if the keys change while the kernel runs, so that the histograms of two passes contradict
    /// each other.
    #[inline(always)]
    pub fn narrow_to_bucket(self, bucket: u32, shift: u32, k: u32) -> Self {
        let min = self.min.saturating_add(W::from_shifted(bucket, shift)).min(self.max);
        // `from_shifted(1, shift) - from_shifted(1, 0)` is `2^shift - 1` as a `W`.
        let max =
            min.saturating_add(W::from_shifted(1, shift).wrapping_sub(W::from_shifted(1, 0))).min(self.max);
        Self { min, max, k }
    }
}
