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

use super::group::RadixGroup;
use super::histogram::{scan_buckets, selected_in_bucket};
use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::{Vec16, block, thread};
use crate::primitives::extremes::{block_extremes_dynamic, extremes_scratch_len};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;

/// Neighbouring keys that are sampled together: a memory access brings no fewer.
const SAMPLE_RUN_LEN: u32 = 8;

/// Loads this thread's key of the sample; `None` if the segment has fewer keys than the block has threads. It
/// comes before the load of the segment, which keeps the memory busy.
#[inline(always)]
pub(super) fn load<K: Key, T>(segment: &Segment<'_, K>) -> Option<K>
where
    T: RadixTuning,
{
    let places = const { RadixSharedMemory::<K, T>::THREADS / SAMPLE_RUN_LEN };
    let (place, nth) = (thread::index() / SAMPLE_RUN_LEN, thread::index() % SAMPLE_RUN_LEN);
    let distance = segment.len() / places;
    (distance >= SAMPLE_RUN_LEN).then(|| segment.load_key(place * distance + nth))
}

/// Bits of a number whose product with the size of the sample fits 32 bits.
const fn max_multiplicand_bits<K: Key, T: RadixTuning>() -> u32 {
    RadixSharedMemory::<K, T>::THREADS.leading_zeros()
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
pub(super) unsafe fn estimate_interval<K: Key, T>(
    group: &RadixGroup<K, T>,
    memory: RadixSharedMemory<K, T>,
    key_order: KeyOrder<K>,
    len: u32,
    k: u32,
    sampled: Option<K>,
) -> KeyInterval<K::Ordered>
where
    T: RadixTuning,
{
    let all = KeyInterval { min: K::Ordered::BEST, max: K::ONES.zero_extended(), k };
    let (buckets, samples) =
        const { (RadixSharedMemory::<K, T>::BUCKETS, RadixSharedMemory::<K, T>::THREADS) };
    let shift = all.bucket_shift(buckets);
    let Some(key) = sampled else { return all };
    if shift == 0 {
        return all;
    }
    let ordered = key_order.ordered(key);
    group.increment_bucket(ordered.shr(shift).low_u32());
    // The expected rank in the sample, and about three standard deviations to either side. One is less than
    // 12, so 36 is always enough.
    let scale = (u32::BITS - len.leading_zeros()).saturating_sub(const { max_multiplicand_bits::<K, T>() });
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
    let mut before = scan_buckets::<K, T>(memory.scan_scratch, counts);
    for (at, &count) in counts.0.iter().enumerate() {
        let bucket = own_first + at as u32;
        if selected_in_bucket(low.max(1), before, count).is_some() {
            memory.state.store(state_word::LOCAL_BUCKET, bucket);
        }
        if selected_in_bucket(high.min(samples), before, count).is_some() {
            memory.state.store(state_word::LOCAL_BUCKET + 1, bucket);
        }
        before = before.wrapping_add(count);
    }
    block::sync();
    let (first, last) =
        (memory.state.load(state_word::LOCAL_BUCKET), memory.state.load(state_word::LOCAL_BUCKET + 1));
    if first == last {
        let own = (ordered.shr(shift).low_u32() == first).then_some(ordered);
        // SAFETY: the branch is the same in all threads.
        if let Some(tie) = unsafe { common_key(memory, own) } {
            // The neighbours get the first and the last bucket, which also count all keys beyond them.
            let one = K::Ordered::from_shifted(1, 0);
            let (min, max) =
                (tie.max(one).wrapping_sub(one), tie.min(all.max.wrapping_sub(one)).saturating_add(one));
            return KeyInterval { min, max, k };
        }
    }
    KeyInterval {
        min: if low == 0 { all.min } else { all.narrow_to_bucket(first, shift, k).min },
        max: if high > samples { all.max } else { all.narrow_to_bucket(last, shift, k).max },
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
unsafe fn common_key<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    own: Option<K::Ordered>,
) -> Option<K::Ordered> {
    let warps = const { RadixSharedMemory::<K, T>::THREADS / thread::WARP_SIZE };
    // An ordered key takes up to two words.
    const { assert!(2 * extremes_scratch_len(RadixSharedMemory::<K, T>::THREADS) <= T::POLICY.list_capacity) };
    let (least, greatest) = own.map_or((K::Ordered::WORST, K::Ordered::BEST), |own| (own, own));
    let (least, greatest) = block_extremes_dynamic(memory.candidate_indices.cast(), warps, least, greatest);
    (least == greatest).then_some(least)
}
