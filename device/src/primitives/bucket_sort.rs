//! Sorting up to as many items as a block's registers hold: a bucket sort in shared memory that ranks the items of a bucket
//! by counting.
//!
//! 1. *Distribute.* The interval of the ordered keys is divided into about as many buckets as there are items. If there are
//!    fewer values than buckets, items with equal keys are distributed by their indices. A histogram and one scan give the
//!    start of each bucket, and every item moves to its bucket.
//! 2. *Rank.* An item counts the items of its bucket that precede it by key and index. With the start of the bucket that is
//!    its place.
//!
//! This takes five barriers, where a sorting network takes O(log² n). If a bucket has many items, because the keys are far
//! from evenly distributed or many of them are equal, counting would take quadratic time, and the [network](super::sort)
//! sorts all items.

use super::extremes::{block_extremes, extremes_words};
use super::items::Items;
use super::ordered_key::{Key, KeyOrder, OrderedKey};
use super::sort::sort;
use super::{block_exclusive_sum, block_scan_scratch, strided};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use cluster_topk_abi::policy::{OrderMemory, OrderPolicy};

/// The most items of a bucket that are ranked by counting.
const COUNTED: u32 = 32;

/// The shared memory of a sort beside the items.
#[derive(Clone, Copy, Debug)]
pub struct Scratch<W> {
    /// [`extremes_words`] elements.
    pub extremes: Shared<W>,
    /// [`block_scan_scratch`] words.
    pub sums: Shared<u32>,
    /// The start of each of [`OrderPolicy::buckets`], and the end of the last.
    pub starts: Shared<u32>,
}

impl<W: OrderedKey> Scratch<W> {
    /// Scratch for `count` items, in the memory that `memory` describes, `start` bytes into shared memory.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes, and nobody else uses them while a sort does.
    #[inline(always)]
    pub unsafe fn of(policy: OrderPolicy, memory: &OrderMemory, start: u32, count: u32) -> Self {
        // SAFETY: the caller's promise; the parts lie apart.
        let extremes =
            unsafe { Shared::carve(start + OrderMemory::EXTREMES, extremes_words(policy.threads)) };
        // SAFETY: as above.
        let sums = unsafe { Shared::carve(start + memory.scratch, block_scan_scratch(policy.threads)) };
        // SAFETY: as above.
        let starts = unsafe { Shared::carve(start + memory.counters, policy.buckets(count) + 1) };
        Self { extremes, sums, starts }
    }
}

/// The map from items to buckets, which keeps their order.
#[derive(Clone, Copy, Debug)]
pub struct Distribution<W> {
    least: W,
    /// Values that share a bucket, by the first and by their number less one.
    joined: (W, W),
    /// Low bits of the ordered key that do not count.
    key_shift: u32,
    /// High bits of the index that count, and low bits that do not.
    index_bits: u32,
    index_shift: u32,
}

impl<W: OrderedKey> Distribution<W> {
    /// For ordered keys from `least` to `greatest`, indices of `index_bits` bits, and `buckets` buckets, a power of two.
    #[inline(always)]
    pub fn of(least: W, greatest: W, index_bits: u32, buckets: u32) -> Self {
        let (bits, of_keys) = (buckets.trailing_zeros(), greatest.minus(least).bit_length());
        let of_indices = bits.saturating_sub(of_keys).min(index_bits);
        Self {
            least,
            joined: (W::WORST, W::BEST),
            key_shift: of_keys.saturating_sub(bits),
            index_bits: of_indices,
            index_shift: index_bits - of_indices,
        }
    }

    /// [`of`](Self::of) for floats of both signs, where `zero` is the ordered key of zeros. Most values of an interval with zero in it are close to zero,
    /// and most keys are not. So the values less than 2^-8 of the greatest absolute value share a bucket, about.
    #[inline(always)]
    pub fn of_floats(least: W, greatest: W, zero: W, index_bits: u32, buckets: u32) -> Self {
        let (mut joined, mut range) = ((W::WORST, W::BEST), greatest);
        if least < zero && zero < greatest {
            let mantissa_bits = const { if W::BYTES == 4 { 23 } else { 52 } };
            let apart = W::shifted(8, mantissa_bits);
            let furthest = zero.minus(least).max(greatest.minus(zero));
            if furthest > apart {
                let near = furthest.minus(apart);
                let first = zero.minus(near.min(zero.minus(least)));
                joined = (first, zero.plus(near).min(greatest).minus(first));
                range = greatest.minus(joined.1);
            }
        }
        Self { joined, ..Self::of(least, range, index_bits, buckets) }
    }

    /// [`of`](Self::of) for ordered keys that agree in their low `equal_bits`. `None` unless fewer values are left than there are buckets.
    #[inline(always)]
    pub fn of_multiples(
        (least, greatest): (W, W),
        equal_bits: u32,
        index_bits: u32,
        buckets: u32,
    ) -> Option<Self> {
        let steps = greatest.minus(least).shr(equal_bits);
        let of_steps = Self::of(W::BEST, steps, index_bits, buckets);
        (steps < W::shifted(buckets, 0)).then_some(Self { least, key_shift: equal_bits, ..of_steps })
    }

    /// The map that suits the keys of a call.
    #[inline(always)]
    pub fn of_keys<K>(least: W, greatest: W, key_order: KeyOrder<K>, index_bits: u32, buckets: u32) -> Self
    where
        K: Key<Ordered = W> + core::ops::BitXor<Output = K>,
    {
        if const { K::BYTES >= 4 } {
            Self::of_floats(least, greatest, key_order.zero(), index_bits, buckets)
        } else {
            // Narrow floats have few values for each exponent.
            Self::of(least, greatest, index_bits, buckets)
        }
    }

    /// The bucket of an item.
    #[inline(always)]
    pub fn bucket(self, ordered: W, index: u32) -> u32 {
        let (first, more) = self.joined;
        let skipped = ordered.max(first).minus(first).min(more);
        let of_key = ordered.minus(self.least).minus(skipped).shr(self.key_shift).low();
        let of_index = if self.index_bits > 0 { index.wrapping_shr(self.index_shift) } else { 0 };
        of_key.wrapping_shl(self.index_bits) | of_index
    }
}

/// The result of a sort: items in order, or in buckets of which each is yet to be ranked.
#[derive(Clone, Copy, Debug)]
pub struct Sorted<W, I> {
    items: Items<W, I>,
    starts: Shared<u32>,
    distribution: Distribution<W>,
    /// Whether the items are in order.
    is_sorted: bool,
}

impl<W: OrderedKey, I: Scalar> Sorted<W, I> {
    /// The item at `own`: its place in the sorted order, its ordered key and its index. Any thread.
    #[inline(always)]
    pub fn item(self, own: u32) -> (u32, W, u32) {
        let (ordered, index) = (self.items.ordered(own), self.items.index(own));
        if self.is_sorted {
            return (own, ordered, index);
        }
        let bucket = self.distribution.bucket(ordered, index);
        let (from, to) = (self.starts.load(bucket), self.starts.load(bucket + 1));
        (from + self.items.rank_within(own, from, to), ordered, index)
    }
}

/// An item in registers.
#[derive(Clone, Copy)]
struct Held<W> {
    ordered: W,
    index: u32,
    /// Its place in its bucket, in the order of arrival.
    within: u32,
}

/// Sorts `count` items, 1 to `THREADS × ITEMS`, into `items`. `index(at)` is the index of item `at`, and `ordered(at,
/// index)` its ordered key; both may read `items`, which the sort writes only after it has called them for all items.
/// Indices are distinct and have `index_bits` bits, at most 31. `ITEMS` and `THREADS` are powers of two.
///
/// Afterwards all threads may read the result, and nobody may write the items or the scratch before the next block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together with the same `count`; nobody else uses the items and the scratch,
/// whose buckets are [`OrderPolicy::buckets`] of `count`, and a barrier has followed the last write to what the closures
/// read.
#[inline(always)]
pub unsafe fn bucket_sort<W: OrderedKey, I: Scalar, const THREADS: u32, const ITEMS: usize>(
    items: Items<W, I>,
    scratch: Scratch<W>,
    count: u32,
    index_bits: u32,
    index: impl Fn(u32) -> u32,
    ordered: impl Fn(u32, u32) -> W,
) -> Sorted<W, I> {
    const { assert!(THREADS.is_power_of_two() && ITEMS.is_power_of_two()) };
    let policy = OrderPolicy { threads: THREADS, items_per_thread: ITEMS as u32 };
    let buckets = policy.buckets(count);
    let Scratch { extremes, sums, starts } = scratch;
    // Two loops, so that all loads of indices are in flight together, and then all loads of keys.
    let mut held = [Held { ordered: W::WORST, index: 0, within: 0 }; ITEMS];
    for (item, own) in held.iter_mut().enumerate() {
        let at = item as u32 * THREADS + thread::index();
        if at < count {
            own.index = index(at);
        }
    }
    let (mut least, mut greatest) = (W::WORST, W::BEST);
    for (item, own) in held.iter_mut().enumerate() {
        let at = item as u32 * THREADS + thread::index();
        if at < count {
            own.ordered = ordered(at, own.index);
            least = least.min(own.ordered);
            greatest = greatest.max(own.ordered);
        }
    }
    for bucket in strided(thread::index(), buckets, THREADS) {
        starts.store(bucket, 0);
    }
    // SAFETY: the caller's promise.
    let (least, greatest) = unsafe { block_extremes::<W, THREADS>(extremes, least, greatest) };

    let distribution = Distribution::of(least, greatest, index_bits, buckets);
    for (item, own) in held.iter_mut().enumerate() {
        if item as u32 * THREADS + thread::index() < count {
            own.within = starts.fetch_add(distribution.bucket(own.ordered, own.index), 1);
        }
    }
    // SAFETY: the caller's promise; the branches above have ended.
    unsafe { block::sync() };
    let (first, behind) = (thread::index() * buckets / THREADS, (thread::index() + 1) * buckets / THREADS);
    // A thread has at most as many buckets as items.
    let mut sizes = [0u32; ITEMS];
    for (nth, size) in sizes.iter_mut().enumerate() {
        let bucket = first + nth as u32;
        if bucket < behind {
            *size = starts.load(bucket);
        }
    }
    let (mut sum, mut has_large) = (0u32, 0u32);
    for &size in &sizes {
        sum += size;
        has_large |= u32::from(size > COUNTED);
    }
    // One scan serves two sums in one word: of the items, and of the threads that have a large bucket.
    const { assert!(THREADS * ITEMS as u32 <= 0xffff) };
    // SAFETY: as above.
    let (before, total) = unsafe { block_exclusive_sum::<THREADS>(sums, sum + (has_large << 16)) };
    let mut start = before & 0xffff;
    for (nth, &size) in sizes.iter().enumerate() {
        let bucket = first + nth as u32;
        if bucket < behind {
            starts.store(bucket, start);
        }
        start += size;
    }
    if thread::index() == 0 {
        starts.store(buckets, count);
    }
    // SAFETY: as above.
    unsafe { block::sync() };
    for (item, own) in held.iter().enumerate() {
        if item as u32 * THREADS + thread::index() < count {
            let start = starts.load(distribution.bucket(own.ordered, own.index));
            items.set(start + own.within, own.ordered, own.index);
        }
    }
    // SAFETY: as above.
    unsafe { block::sync() };
    let is_sorted = total > 0xffff;
    if is_sorted {
        // SAFETY: as above; the sum, and so the branch, is the same in all threads.
        unsafe { sort::<THREADS>(count, |low, high| items.exchange(low, high)) };
    }
    Sorted { items, starts, distribution, is_sorted }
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
    fn buckets(keys: &[f32], direction: Direction) -> (Vec<u32>, usize) {
        let order = KeyOrder::<u32>::by(KeyType::F32, direction);
        let mut ordered: Vec<u32> = keys.iter().map(|key| order.ordered(key.to_bits())).collect();
        ordered.sort_unstable();
        let (least, greatest) = (ordered[0], ordered[ordered.len() - 1]);
        let distribution = Distribution::of_floats(least, greatest, order.zero(), 13, BUCKETS);
        let buckets: Vec<u32> = (0..).zip(&ordered).map(|(at, &key)| distribution.bucket(key, at)).collect();
        let most = buckets.chunk_by(|one, next| one == next).map(<[u32]>::len).max();
        (buckets, most.unwrap_or(0))
    }

    /// Three integers as floats: each has 256 buckets for its indices. Values that differ in more bits than there are buckets have no such map.
    #[test]
    fn equal_low_bits_leave_buckets_for_the_indices() {
        let [one, two, three] = [1f32, 2.0, 3.0].map(f32::to_bits);
        let distribution = Distribution::of_multiples((one, three), 22, 13, BUCKETS).unwrap();
        let items = [(one, 0), (one, 8191), (two, 31), (two, 32), (three, 8191)];
        assert_eq!(items.map(|(key, index)| distribution.bucket(key, index)), [0, 255, 512, 513, 1023]);
        let fits = |greatest: u32| Distribution::of_multiples((0, greatest << 4), 4, 13, BUCKETS).is_some();
        assert_eq!([BUCKETS - 1, BUCKETS].map(fits), [true, false]);
    }

    /// Buckets are in the order of keys, and keys of both signs are spread over them as evenly as those of one.
    #[test]
    fn floats_are_spread_over_the_buckets() {
        let of = |from: f32, to: f32| -> Vec<f32> {
            (0..2000).map(|nth| from + (to - from) * nth as f32 / 1999.0).collect()
        };
        for (from, to) in [(1.0, 2.0), (0.5, 8.0), (-1.0, 1.0), (-0.01, 3.0), (-3.0, 0.01), (-1e-30, 1e-20)] {
            for direction in [Direction::Largest, Direction::Smallest] {
                let (buckets, most) = buckets(&of(from, to), direction);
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
            let (buckets, _) = buckets(keys, Direction::Largest);
            assert!(buckets.is_sorted() && buckets.last() < Some(&BUCKETS), "{keys:?}");
        }
    }
}
