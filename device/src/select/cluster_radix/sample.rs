//! Estimates an interval that probably holds the k-th key, from a sample of one key per thread.
//!
//! The k-th of many keys is at about the same quantile of any few hundred of them that are spread over the
//! segment (Floyd and Rivest, "Expected time bounds for selection", CACM 18 (3), 1975). All blocks load the
//! same sample, so that they agree on the interval without a barrier. The first pass then has its buckets
//! where the k-th key is expected. Keys outside the interval count in its first and last bucket, so that a
//! wrong estimate only takes another pass.
//!
//! If all samples near the expected rank are equal, the interval is just their key and its two neighbours.
//! One pass then confirms it.

use super::group::Group;
use super::histogram::{scan_buckets, selected_in_bucket};
use super::memory::{Memory, word};
use super::tuning::Tuning;
use crate::arch::{Vec16, block, thread};
use crate::primitives::extremes::{extremes_of_warps, extremes_words};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;

/// Neighbouring keys that are sampled together: a memory access brings no fewer.
const NEIGHBOURS: u32 = 8;

/// Loads this thread's key of the sample; `None` if the segment has fewer keys than the block has threads. It
/// comes before the load of the segment, which keeps the memory busy.
#[inline(always)]
pub(super) fn load<K: Key, T>(segment: &Segment<'_, K>) -> Option<K>
where
    T: Tuning,
{
    let places = const { Memory::<K, T>::THREADS / NEIGHBOURS };
    let (place, nth) = (thread::index() / NEIGHBOURS, thread::index() % NEIGHBOURS);
    let distance = segment.len() / places;
    (distance >= NEIGHBOURS).then(|| segment.load_key(place * distance + nth))
}

/// Bits of a number whose product with the size of the sample fits 32 bits.
const fn bits_beside_samples<K: Key, T: Tuning>() -> u32 {
    Memory::<K, T>::THREADS.leading_zeros()
}

/// Estimates the interval that holds the `k`-th of `len` keys from the `sampled` ones. It is that of all keys
/// if there is no sample, or if a histogram has a bucket for each ordered key.
///
/// # Safety
///
/// All threads of the block call it together, with what [`load`] has returned; the histogram is empty, and a
/// barrier of the block has followed the last access to it and to the scratch. Nobody uses the candidate
/// buffer until the next barrier.
#[inline(always)]
pub(super) unsafe fn estimate<K: Key, T>(
    group: &Group<K, T>,
    memory: Memory<K, T>,
    key_order: KeyOrder<K>,
    len: u32,
    k: u32,
    sampled: Option<K>,
) -> KeyInterval<K::Ordered>
where
    T: Tuning,
{
    let all = KeyInterval { least: K::Ordered::BEST, greatest: K::ONES.widened(), k };
    let (buckets, samples) = const { (Memory::<K, T>::BUCKETS, Memory::<K, T>::THREADS) };
    let shift = all.shift(buckets);
    let Some(key) = sampled else { return all };
    if shift == 0 {
        return all;
    }
    let ordered = key_order.ordered(key);
    group.count(ordered.shr(shift).low());
    // The expected rank in the sample, and about three standard deviations to either side. One is less than
    // 12, so 36 is always enough.
    let scale = (u32::BITS - len.leading_zeros()).saturating_sub(const { bits_beside_samples::<K, T>() });
    let expected = ((k >> scale) * samples / (len >> scale).max(1)).min(samples);
    let margin = (expected.min(samples - expected) / 2 + 4).min(36);
    let (low, high) = (expected.saturating_sub(margin), expected + margin);
    let own_first = thread::index() * 4;
    let mut counts = Vec16([0; 4]);
    block::sync();
    if own_first < buckets {
        counts = memory.histogram.load16(own_first);
        memory.histogram.store16(own_first, Vec16([0; 4]));
    }
    let mut before = scan_buckets::<K, T>(memory.scan, counts);
    for (at, &count) in counts.0.iter().enumerate() {
        let bucket = own_first + at as u32;
        if selected_in_bucket(low.max(1), before, count).is_some() {
            memory.state.store(word::OWN_BUCKET, bucket);
        }
        if selected_in_bucket(high.min(samples), before, count).is_some() {
            memory.state.store(word::OWN_BUCKET + 1, bucket);
        }
        before = before.wrapping_add(count);
    }
    block::sync();
    let (first, last) = (memory.state.load(word::OWN_BUCKET), memory.state.load(word::OWN_BUCKET + 1));
    if first == last {
        let own = (ordered.shr(shift).low() == first).then_some(ordered);
        // SAFETY: the branch is the same in all threads.
        if let Some(tie) = unsafe { common_key(memory, own) } {
            // The neighbours get the first and the last bucket, which also count all keys beyond them.
            let one = K::Ordered::shifted(1, 0);
            let (least, greatest) = (tie.max(one).minus(one), tie.min(all.greatest.minus(one)).plus(one));
            return KeyInterval { least, greatest, k };
        }
    }
    KeyInterval {
        least: if low == 0 { all.least } else { all.narrowed(first, shift, k).least },
        greatest: if high > samples { all.greatest } else { all.narrowed(last, shift, k).greatest },
        k,
    }
}

/// The ordered key of the threads that have one, if it is the same for all of them. One block barrier.
///
/// # Safety
///
/// All threads of the block call it together, and nobody else uses the candidate buffer until the next
/// barrier.
#[inline(always)]
unsafe fn common_key<K: Key, T: Tuning>(memory: Memory<K, T>, own: Option<K::Ordered>) -> Option<K::Ordered> {
    let warps = const { Memory::<K, T>::THREADS / thread::WARP };
    // An ordered key takes up to two words.
    const { assert!(2 * extremes_words(Memory::<K, T>::THREADS) <= T::POLICY.list_capacity) };
    let (least, greatest) = own.map_or((K::Ordered::WORST, K::Ordered::BEST), |own| (own, own));
    let (least, greatest) = extremes_of_warps(memory.candidate_indices.cast(), warps, least, greatest);
    (least == greatest).then_some(least)
}
