//! Order-preserving maps from items to the buckets of a histogram. Items are ordered by key and then by
//! index.

use super::ordered_key::{Key, KeyOrder, OrderedKey};

/// An order-preserving map from items to buckets.
pub trait BucketMap<W>: Copy {
    /// Returns the bucket of the item with the given ordered key and index.
    fn bucket(self, ordered: W, index: u32) -> u32;
}

/// A [`BucketMap`] whose buckets have equal widths. If the range of ordered keys has at most half as many
/// values as there are buckets, each value gets several buckets, and the index chooses among them.
#[derive(Clone, Copy, Debug)]
pub struct UniformBucketMap<W> {
    min_key: W,
    /// A range of ordered keys that is treated as a single key (see [`for_floats`](Self::for_floats)), as
    /// `(first, last - first)`. If there is no such range, the value is `(W::WORST, W::BEST)`, where
    /// `W::BEST` is the width 0.
    collapsed_range: (W, W),
    /// The number of low bits of `key - min_key` that are ignored.
    key_shift: u32,
    /// A lower bound on the indices.
    first_index: u32,
    /// The number of high bits of `index - first_index` that become the low bits of the bucket.
    used_index_bits: u32,
    /// The number of low bits of `index - first_index` that are ignored.
    index_shift: u32,
}

impl<W: OrderedKey> UniformBucketMap<W> {
    /// Returns the map for ordered keys in `min_key..=max_key` and indices of `index_bits` bits. `buckets`
    /// must be a power of two.
    #[inline(always)]
    pub fn new(min_key: W, max_key: W, index_bits: u32, buckets: u32) -> Self {
        let (bucket_bits, key_bits) = (buckets.trailing_zeros(), max_key.wrapping_sub(min_key).bit_length());
        let used_index_bits = bucket_bits.saturating_sub(key_bits).min(index_bits);
        Self {
            min_key,
            collapsed_range: (W::WORST, W::BEST),
            key_shift: key_bits.saturating_sub(bucket_bits),
            first_index: 0,
            used_index_bits,
            index_shift: index_bits - used_index_bits,
        }
    }

    /// Returns a map like [`new`](Self::new), for indices in `first..=last`.
    #[inline(always)]
    pub fn with_index_range(min_key: W, max_key: W, (first, last): (u32, u32), buckets: u32) -> Self {
        Self {
            first_index: first,
            ..Self::new(min_key, max_key, last.wrapping_sub(first).bit_length(), buckets)
        }
    }

    /// Returns whether the bucket depends on the index, so that items with equal keys can be spread over
    /// several buckets.
    #[inline(always)]
    pub fn uses_indices(self) -> bool {
        self.used_index_bits > 0
    }

    /// Returns a map like [`new`](Self::new), adapted to floats of both signs. `zero` is the ordered key of
    /// zero.
    ///
    /// In an interval that contains zero, most representable floats are very close to zero, but most actual
    /// keys are not. This map therefore puts all values whose magnitude is below about 2^−8 of the largest
    /// magnitude into one bucket.
    #[inline(always)]
    pub fn for_floats(min_key: W, max_key: W, zero: W, index_bits: u32, buckets: u32) -> Self {
        let (mut collapsed_range, mut max_key_after_collapse) = ((W::WORST, W::BEST), max_key);
        if min_key < zero && zero < max_key {
            let mantissa_bits = const { if W::BYTES == 4 { 23 } else { 52 } };
            // The number of floats that span a factor of 2^8, which is `8 << mantissa_bits`. Magnitudes are
            // measured in the same unit, as the distance of an ordered key from `zero`.
            let eight_powers_of_two = W::from_shifted(8, mantissa_bits);
            let max_magnitude = zero.wrapping_sub(min_key).max(max_key.wrapping_sub(zero));
            if max_magnitude > eight_powers_of_two {
                let collapsed_magnitude = max_magnitude.wrapping_sub(eight_powers_of_two);
                let first = zero.wrapping_sub(collapsed_magnitude.min(zero.wrapping_sub(min_key)));
                collapsed_range =
                    (first, zero.saturating_add(collapsed_magnitude).min(max_key).wrapping_sub(first));
                max_key_after_collapse = max_key.wrapping_sub(collapsed_range.1);
            }
        }
        Self { collapsed_range, ..Self::new(min_key, max_key_after_collapse, index_bits, buckets) }
    }

    /// Returns a map like [`new`](Self::new), for ordered keys that all agree in their lowest `equal_bits`
    /// bits. The map ignores these bits, which leaves more buckets for the indices.
    ///
    /// Returns `None` if `min_key..=max_key` contains more such keys than there are buckets.
    #[inline(always)]
    pub fn for_equal_low_bits(
        min_key: W,
        max_key: W,
        equal_bits: u32,
        index_bits: u32,
        buckets: u32,
    ) -> Option<Self> {
        // The possible keys are `min_key + (step << equal_bits)`, for `step` in `0..=max_step`. `W::BEST`
        // stands for step 0.
        let max_step = max_key.wrapping_sub(min_key).shr(equal_bits);
        let step_map = Self::new(W::BEST, max_step, index_bits, buckets);
        (max_step < W::from_shifted(buckets, 0)).then_some(Self {
            min_key,
            key_shift: equal_bits,
            ..step_map
        })
    }

    /// Returns the map that suits the call's key type: [`for_floats`](Self::for_floats) for 32-bit and 64-bit
    /// keys, and otherwise [`new`](Self::new). For integer keys, `for_floats` collapses nothing, because
    /// their "zero" is the worst ordered key.
    #[inline(always)]
    pub fn for_key_order<K: Key<Ordered = W>>(
        min_key: W,
        max_key: W,
        key_order: KeyOrder<K>,
        index_bits: u32,
        buckets: u32,
    ) -> Self {
        if const { K::BYTES >= 4 } {
            Self::for_floats(min_key, max_key, key_order.ordered_zero(), index_bits, buckets)
        } else {
            // 16-bit floats have few values per exponent, so the values near zero need not be collapsed.
            Self::new(min_key, max_key, index_bits, buckets)
        }
    }
}

impl<W: OrderedKey> BucketMap<W> for UniformBucketMap<W> {
    #[inline(always)]
    fn bucket(self, ordered: W, index: u32) -> u32 {
        let (collapsed_start, collapsed_width) = self.collapsed_range;
        // The number of collapsed values below `ordered`, which are left out of its distance from `min_key`.
        let collapsed_below = ordered.max(collapsed_start).wrapping_sub(collapsed_start).min(collapsed_width);
        let key_part =
            ordered.wrapping_sub(self.min_key).wrapping_sub(collapsed_below).shr(self.key_shift).low_u32();
        let index_offset = index.wrapping_sub(self.first_index);
        let index_part = if self.uses_indices() { index_offset.wrapping_shr(self.index_shift) } else { 0 };
        key_part.wrapping_shl(self.used_index_bits) | index_part
    }
}

/// A [`BucketMap`] for a list in which most items tie for the worst key, while a few are much better. Masked
/// scores are an example. The better items get the first half of the buckets. The ties are spread over the
/// second half by index.
#[derive(Clone, Copy, Debug)]
pub struct SeparateTiesMap<W, const BUCKETS: u32> {
    better_map: UniformBucketMap<W>,
    /// The largest ordered key among the better items.
    max_better_key: W,
    /// The ordered key that all ties have.
    tied_key: W,
    /// The number of low bits of a tie's index that are ignored.
    index_shift: u32,
}

impl<W: OrderedKey, const BUCKETS: u32> SeparateTiesMap<W, BUCKETS> {
    /// Returns the map for better items with ordered keys in `min_key..=max_better_key` and indices of
    /// `index_bits` bits, and for ties with the key `tied_key` and indices up to `max_tie_index`.
    #[inline(always)]
    pub fn new<K: Key<Ordered = W>>(
        (min_key, max_better_key): (W, W),
        key_order: KeyOrder<K>,
        index_bits: u32,
        (tied_key, max_tie_index): (W, u32),
    ) -> Self {
        Self {
            better_map: UniformBucketMap::for_key_order(
                min_key,
                max_better_key,
                key_order,
                index_bits,
                BUCKETS / 2,
            ),
            max_better_key,
            tied_key,
            index_shift: max_tie_index.bit_length().saturating_sub(const { (BUCKETS / 2).ilog2() }),
        }
    }
}

impl<W: OrderedKey, const BUCKETS: u32> BucketMap<W> for SeparateTiesMap<W, BUCKETS> {
    /// An ordered key that is between `max_better_key` and `tied_key` is treated as `max_better_key`.
    #[inline(always)]
    fn bucket(self, ordered: W, index: u32) -> u32 {
        if ordered == self.tied_key {
            BUCKETS / 2 + index.wrapping_shr(self.index_shift).min(BUCKETS / 2 - 1)
        } else {
            self.better_map.bucket(ordered.min(self.max_better_key), index)
        }
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    extern crate std;

    use super::*;
    use crate::primitives::ordered_key::KeyOrder;
    use cluster_topk_abi::key_order::{Direction, KeyType};
    use std::vec::Vec;

    const BUCKETS: u32 = 1024;

    /// Returns the bucket of each key, best key first, and the number of keys in the fullest bucket.
    fn assign_buckets(keys: &[f32], direction: Direction) -> (Vec<u32>, usize) {
        let order = KeyOrder::<u32>::by(KeyType::F32, direction);
        let mut ordered: Vec<u32> = keys.iter().map(|key| order.ordered(key.to_bits())).collect();
        ordered.sort_unstable();
        let (min_key, max_key) = (ordered[0], ordered[ordered.len() - 1]);
        // The indices have 13 bits.
        let map = UniformBucketMap::for_floats(min_key, max_key, order.ordered_zero(), 13, BUCKETS);
        let buckets: Vec<u32> = (0..).zip(&ordered).map(|(index, &key)| map.bucket(key, index)).collect();
        let max_count = buckets.chunk_by(|a, b| a == b).map(<[u32]>::len).max();
        (buckets, max_count.unwrap_or(0))
    }

    /// The keys are the floats 1, 2 and 3, whose lowest 22 bits are all 0, so each key gets 256 buckets for
    /// its 13-bit indices. The last assertion checks that no map is returned if the range contains more
    /// possible keys than there are buckets.
    #[test]
    fn equal_low_bits_leave_buckets_for_the_indices() {
        let [one, two, three] = [1f32, 2.0, 3.0].map(f32::to_bits);
        let map = UniformBucketMap::for_equal_low_bits(one, three, 22, 13, BUCKETS).unwrap();
        let items = [(one, 0), (one, 8191), (two, 31), (two, 32), (three, 8191)];
        assert_eq!(items.map(|(key, index)| map.bucket(key, index)), [0, 255, 512, 513, 1023]);
        let has_map =
            |max_step: u32| UniformBucketMap::for_equal_low_bits(0, max_step << 4, 4, 13, BUCKETS).is_some();
        assert_eq!([BUCKETS - 1, BUCKETS].map(has_map), [true, false]);
    }

    /// The better keys and the ties are each spread over their own half of the buckets. A key between the two
    /// stays in the first half.
    #[test]
    fn better_keys_and_ties_get_separate_halves() {
        let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
        let [two, one, zero, tied] =
            [2.0, 1.0, 0.0, f32::NEG_INFINITY].map(|key| order.ordered(key.to_bits()));
        let map = SeparateTiesMap::<u32, BUCKETS>::new((two, one), order, 20, (tied, 2047));
        let items = [(two, 9), (one, 9), (zero, 9), (tied, 0), (tied, 4), (tied, 2047), (tied, 1 << 19)];
        assert_eq!(items.map(|(key, index)| map.bucket(key, index)), [0, 256, 256, 512, 513, 1023, 1023]);
    }

    /// The buckets follow the order of the keys, and a range with both signs is spread as evenly as a range
    /// with one sign.
    #[test]
    fn floats_are_spread_over_the_buckets() {
        let evenly_spaced = |from: f32, to: f32| -> Vec<f32> {
            (0..2000).map(|i| from + (to - from) * i as f32 / 1999.0).collect()
        };
        for (from, to) in [(1.0, 2.0), (0.5, 8.0), (-1.0, 1.0), (-0.01, 3.0), (-3.0, 0.01), (-1e-30, 1e-20)] {
            for direction in [Direction::Largest, Direction::Smallest] {
                let (buckets, max_count) = assign_buckets(&evenly_spaced(from, to), direction);
                assert!(buckets.is_sorted() && buckets.last() < Some(&BUCKETS), "{from} {to}");
                assert!(max_count <= 32, "{from} {to}: {max_count} keys in one bucket");
            }
        }
        for keys in [
            &[f32::NEG_INFINITY, -0.0, 0.0, 1e-40, f32::MAX][..],
            &[-1e-45, 0.0, 1e-45],
            &[0.0],
            &[-1.0, 1.0],
        ] {
            let (buckets, _) = assign_buckets(keys, Direction::Largest);
            assert!(buckets.is_sorted() && buckets.last() < Some(&BUCKETS), "{keys:?}");
        }
    }
}
