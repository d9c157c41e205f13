//! Key intervals: a radix selection whose buckets are spread over the interval that still holds the k-th key,
//! not over fixed digits.

use super::ordered_key::OrderedKey;

/// The values `least..=greatest` of ordered keys, or of indices, that hold the k-th item.
#[derive(Clone, Copy, Debug)]
pub struct KeyInterval<W> {
    /// The least value.
    pub min: W,
    /// The greatest value.
    pub max: W,
    /// How many of the items in the interval are selected.
    pub k: u32,
}

impl<W: OrderedKey> KeyInterval<W> {
    /// The least shift that maps every value to one of `buckets` buckets, a power of two: `(value - least) >>
    /// shift`.
    #[inline(always)]
    pub fn bucket_shift(self, buckets: u32) -> u32 {
        self.max.wrapping_sub(self.min).bit_length().saturating_sub(buckets.ilog2())
    }

    /// The part of the interval that `bucket` covers, of whose items `k` are selected.
    ///
    /// It is never empty and has at most `2^shift` values, whatever the bucket. So a search that takes its
    /// shift from [`Self::shift`] is down to a single value after a bounded number of passes, even if the
    /// counts contradict each other because keys change while the kernel runs.
    #[inline(always)]
    pub fn narrow_to_bucket(self, bucket: u32, shift: u32, k: u32) -> Self {
        let min = self.min.saturating_add(W::from_shifted(bucket, shift)).min(self.max);
        let max =
            min.saturating_add(W::from_shifted(1, shift).wrapping_sub(W::from_shifted(1, 0))).min(self.max);
        Self { min, max, k }
    }
}
