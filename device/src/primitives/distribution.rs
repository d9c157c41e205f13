//! Divides an interval of items into buckets, by ordered key and then by index.

use super::ordered_key::{Key, KeyOrder, OrderedKey};

/// A map from items to buckets that keeps their order.
pub trait BucketMap<W>: Copy {
    /// The bucket of an item.
    fn bucket(self, ordered: W, index: u32) -> u32;
}

/// The map whose buckets have equal widths.
#[derive(Clone, Copy, Debug)]
pub struct UniformBucketMap<W> {
    min_key: W,
    /// Values that share a bucket, by the first and by their number less one.
    collapsed_range: (W, W),
    /// Low bits of the ordered key that do not count.
    key_shift: u32,
    /// No index is less.
    first_index: u32,
    /// High bits of an index's distance from the first that count, and low bits that do not.
    index_bits: u32,
    index_shift: u32,
}

impl<W: OrderedKey> UniformBucketMap<W> {
    /// For ordered keys from `least` to `greatest`, indices of `index_bits` bits, and `buckets` buckets, a
    /// power of two.
    #[inline(always)]
    pub fn new(min_key: W, greatest: W, index_bits: u32, buckets: u32) -> Self {
        let (bits, of_keys) = (buckets.trailing_zeros(), greatest.wrapping_sub(min_key).bit_length());
        let of_indices = bits.saturating_sub(of_keys).min(index_bits);
        Self {
            min_key,
            collapsed_range: (W::WORST, W::BEST),
            key_shift: of_keys.saturating_sub(bits),
            first_index: 0,
            index_bits: of_indices,
            index_shift: index_bits - of_indices,
        }
    }

    /// [`of`](Self::of) for indices from `first` to `last`.
    #[inline(always)]
    pub fn with_index_range(least: W, greatest: W, (first, last): (u32, u32), buckets: u32) -> Self {
        Self {
            first_index: first,
            ..Self::new(least, greatest, last.wrapping_sub(first).bit_length(), buckets)
        }
    }

    /// Whether items with equal keys go to different buckets.
    #[inline(always)]
    pub fn uses_indices(self) -> bool {
        self.index_bits > 0
    }

    /// [`of`](Self::of) for floats of both signs, where `zero` is the ordered key of zeros. Most values of an
    /// interval with zero in it are close to zero, and most keys are not. So the values less than 2^-8 of
    /// the greatest absolute value share a bucket, about.
    #[inline(always)]
    pub fn for_floats(least: W, greatest: W, zero: W, index_bits: u32, buckets: u32) -> Self {
        let (mut collapsed_range, mut range) = ((W::WORST, W::BEST), greatest);
        if least < zero && zero < greatest {
            let mantissa_bits = const { if W::BYTES == 4 { 23 } else { 52 } };
            let apart = W::from_shifted(8, mantissa_bits);
            let furthest = zero.wrapping_sub(least).max(greatest.wrapping_sub(zero));
            if furthest > apart {
                let near = furthest.wrapping_sub(apart);
                let first = zero.wrapping_sub(near.min(zero.wrapping_sub(least)));
                collapsed_range = (first, zero.saturating_add(near).min(greatest).wrapping_sub(first));
                range = greatest.wrapping_sub(collapsed_range.1);
            }
        }
        Self { collapsed_range, ..Self::new(least, range, index_bits, buckets) }
    }

    /// [`of`](Self::of) for ordered keys that agree in their low `equal_bits`. `None` unless fewer values are
    /// left than there are buckets.
    #[inline(always)]
    pub fn for_equal_low_bits(
        min_key: W,
        greatest: W,
        equal_bits: u32,
        index_bits: u32,
        buckets: u32,
    ) -> Option<Self> {
        let steps = greatest.wrapping_sub(min_key).shr(equal_bits);
        let of_steps = Self::new(W::BEST, steps, index_bits, buckets);
        (steps < W::from_shifted(buckets, 0)).then_some(Self { min_key, key_shift: equal_bits, ..of_steps })
    }

    /// The map that suits the keys of a call.
    #[inline(always)]
    pub fn for_key_order<K: Key<Ordered = W>>(
        least: W,
        greatest: W,
        key_order: KeyOrder<K>,
        index_bits: u32,
        buckets: u32,
    ) -> Self {
        if const { K::BYTES >= 4 } {
            Self::for_floats(least, greatest, key_order.ordered_zero(), index_bits, buckets)
        } else {
            // Narrow floats have few values for each exponent.
            Self::new(least, greatest, index_bits, buckets)
        }
    }
}

impl<W: OrderedKey> BucketMap<W> for UniformBucketMap<W> {
    #[inline(always)]
    fn bucket(self, ordered: W, index: u32) -> u32 {
        let (first, more) = self.collapsed_range;
        let skipped = ordered.max(first).wrapping_sub(first).min(more);
        let of_key = ordered.wrapping_sub(self.min_key).wrapping_sub(skipped).shr(self.key_shift).low_u32();
        let distance = index.wrapping_sub(self.first_index);
        let of_index = if self.uses_indices() { distance.wrapping_shr(self.index_shift) } else { 0 };
        of_key.wrapping_shl(self.index_bits) | of_index
    }
}

/// The map for items of which many have the worst key and a few are much better, such as scores under a mask.
/// The better items get the first half of the buckets, and the ties the second half, by index.
#[derive(Clone, Copy, Debug)]
pub struct SeparateTiesMap<W, const BUCKETS: u32> {
    better_map: UniformBucketMap<W>,
    /// The worst of the better keys.
    max_better_key: W,
    /// The key of the ties.
    tied_key: W,
    /// Low bits of a tie's index that do not count.
    index_shift: u32,
}

impl<W: OrderedKey, const BUCKETS: u32> SeparateTiesMap<W, BUCKETS> {
    /// For better keys from `least` to `max_better_key` with indices of `index_bits` bits, and ties at `tied`
    /// with indices up to `last_tie`.
    #[inline(always)]
    pub fn new<K: Key<Ordered = W>>(
        (least, max_better_key): (W, W),
        key_order: KeyOrder<K>,
        index_bits: u32,
        (tied_key, last_tie): (W, u32),
    ) -> Self {
        Self {
            better_map: UniformBucketMap::for_key_order(
                least,
                max_better_key,
                key_order,
                index_bits,
                BUCKETS / 2,
            ),
            max_better_key,
            tied_key,
            index_shift: last_tie.bit_length().saturating_sub(const { (BUCKETS / 2).ilog2() }),
        }
    }
}

impl<W: OrderedKey, const BUCKETS: u32> BucketMap<W> for SeparateTiesMap<W, BUCKETS> {
    /// A cutoff between the better keys and the ties gets a bucket of the last better key.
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

    /// The buckets of keys from the best to the worst, and the most keys of a bucket.
    fn assign_buckets(keys: &[f32], direction: Direction) -> (Vec<u32>, usize) {
        let order = KeyOrder::<u32>::by(KeyType::F32, direction);
        let mut ordered: Vec<u32> = keys.iter().map(|key| order.ordered(key.to_bits())).collect();
        ordered.sort_unstable();
        let (least, greatest) = (ordered[0], ordered[ordered.len() - 1]);
        let distribution = UniformBucketMap::for_floats(least, greatest, order.ordered_zero(), 13, BUCKETS);
        let buckets: Vec<u32> = (0..).zip(&ordered).map(|(at, &key)| distribution.bucket(key, at)).collect();
        let most = buckets.chunk_by(|one, next| one == next).map(<[u32]>::len).max();
        (buckets, most.unwrap_or(0))
    }

    /// Three integers as floats: each has 256 buckets for its indices. Values that differ in more bits than
    /// there are buckets have no such map.
    #[test]
    fn equal_low_bits_leave_buckets_for_the_indices() {
        let [one, two, three] = [1f32, 2.0, 3.0].map(f32::to_bits);
        let distribution = UniformBucketMap::for_equal_low_bits(one, three, 22, 13, BUCKETS).unwrap();
        let items = [(one, 0), (one, 8191), (two, 31), (two, 32), (three, 8191)];
        assert_eq!(items.map(|(key, index)| distribution.bucket(key, index)), [0, 255, 512, 513, 1023]);
        let fits =
            |greatest: u32| UniformBucketMap::for_equal_low_bits(0, greatest << 4, 4, 13, BUCKETS).is_some();
        assert_eq!([BUCKETS - 1, BUCKETS].map(fits), [true, false]);
    }

    /// The better keys and the ties are each spread over their half, and a key between them stays in the
    /// first.
    #[test]
    fn ties_get_buckets_of_their_own() {
        let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
        let [two, one, zero, tied] =
            [2.0, 1.0, 0.0, f32::NEG_INFINITY].map(|key| order.ordered(key.to_bits()));
        let map = SeparateTiesMap::<u32, BUCKETS>::new((two, one), order, 20, (tied, 2047));
        let items = [(two, 9), (one, 9), (zero, 9), (tied, 0), (tied, 4), (tied, 2047), (tied, 1 << 19)];
        assert_eq!(items.map(|(key, index)| map.bucket(key, index)), [0, 256, 256, 512, 513, 1023, 1023]);
    }

    /// Buckets are in the order of keys, and keys of both signs are spread over them as evenly as those of
    /// one.
    #[test]
    fn floats_are_spread_over_the_buckets() {
        let of = |from: f32, to: f32| -> Vec<f32> {
            (0..2000).map(|nth| from + (to - from) * nth as f32 / 1999.0).collect()
        };
        for (from, to) in [(1.0, 2.0), (0.5, 8.0), (-1.0, 1.0), (-0.01, 3.0), (-3.0, 0.01), (-1e-30, 1e-20)] {
            for direction in [Direction::Largest, Direction::Smallest] {
                let (buckets, most) = assign_buckets(&of(from, to), direction);
                assert!(buckets.is_sorted() && buckets.last() < Some(&BUCKETS), "{from} {to}");
                assert!(most <= 32, "{from} {to}: {most} keys in one bucket");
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
