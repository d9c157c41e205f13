//! Estimates an interval that probably contains the k-th key, from a sample of one key per thread.
//!
//! In a sample of a few hundred keys that are spread over the segment, the k-th key is at about the same
//! quantile as in the whole segment (Floyd and Rivest, "Expected time bounds for selection", CACM 18 (3),
//! 1975). All blocks load the same sample, so they agree on the interval without a barrier. The first radix
//! pass then concentrates its buckets where the k-th key is expected. Keys outside the interval are counted
//! in the first or the last bucket, so a wrong estimate only costs another pass.
//!
//! If all sampled keys near the expected rank are equal, the interval consists of that key and its two
//! neighbouring values. One pass then shows whether it is the k-th key.

use super::group::RadixGroup;
use super::histogram::{scan_buckets, selected_in_bucket};
use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::{Vec16, block, thread};
use crate::primitives::extremes::{block_extremes_dynamic, extremes_scratch_len};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;

/// The sample consists of runs of this many adjacent keys, because the memory access for one key fetches its
/// neighbours anyway.
const SAMPLE_RUN_LEN: u32 = 8;

/// Loads this thread's key of the sample, or returns `None` if the segment has fewer keys than the block has
/// threads. Call this before the copies of the chunks start, because they keep the memory system busy.
#[inline(always)]
pub(super) fn load<K: Key, T>(segment: &Segment<'_, K>) -> Option<K>
where
    T: RadixTuning,
{
    let runs = const { RadixSharedMemory::<K, T>::THREADS / SAMPLE_RUN_LEN };
    let (run, index_in_run) = (thread::index() / SAMPLE_RUN_LEN, thread::index() % SAMPLE_RUN_LEN);
    let run_stride = segment.len() / runs;
    (run_stride >= SAMPLE_RUN_LEN).then(|| segment.load_key(run * run_stride + index_in_run))
}

/// Returns the number of bits that a factor may have so that multiplying it by the sample size cannot
/// overflow 32 bits.
const fn max_multiplicand_bits<K: Key, T: RadixTuning>() -> u32 {
    RadixSharedMemory::<K, T>::THREADS.leading_zeros()
}

/// Estimates an interval that contains the `k`-th of the segment's `len` keys. The interval covers all
/// possible keys if there is no sample, or if the keys are so narrow that a histogram has a bucket for each
/// value.
///
/// # Safety
///
/// All threads of the block must call this together, each with its result of [`load`] as `sampled`. The
/// histogram must be empty, and a block barrier must have followed the last access to the histogram and to
/// the scan scratch. Nothing else may use the candidate buffer until the next barrier after this call.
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
    // All possible ordered keys.
    let full_interval = KeyInterval { min: K::Ordered::BEST, max: K::ONES.zero_extended(), k };
    let (buckets, sample_size) =
        const { (RadixSharedMemory::<K, T>::BUCKETS, RadixSharedMemory::<K, T>::THREADS) };
    let shift = full_interval.bucket_shift(buckets);
    let Some(key) = sampled else { return full_interval };
    if shift == 0 {
        return full_interval;
    }
    let ordered = key_order.ordered(key);
    group.increment_bucket(ordered.shr(shift).low_u32());
    // Compute the k-th key's expected rank in the sample, and a margin of about three standard deviations on
    // each side. If the rank is `r` from the nearer end of the sample, the standard deviation is at most √r,
    // and `r / 2 + 4` is roughly 3√r for small `r`. With up to 512 sampled keys, the standard deviation is
    // always less than 12, so a margin of 36 is enough. `k` and `len` are first scaled down, so that the
    // product cannot overflow.
    let scale_shift =
        (u32::BITS - len.leading_zeros()).saturating_sub(const { max_multiplicand_bits::<K, T>() });
    let expected_rank = ((k >> scale_shift) * sample_size / (len >> scale_shift).max(1)).min(sample_size);
    let margin = (expected_rank.min(sample_size - expected_rank) / 2 + 4).min(36);
    let (low_rank, high_rank) = (expected_rank.saturating_sub(margin), expected_rank + margin);
    // Find the buckets that hold these two ranks, clamped to `1..=sample_size`. Each thread handles four
    // buckets, and clears them.
    let first_bucket = thread::index() * 4;
    let mut counts = Vec16([0; 4]);
    block::sync();
    if first_bucket < buckets {
        counts = memory.histogram.load16(first_bucket);
        memory.histogram.store16(first_bucket, Vec16([0; 4]));
    }
    let mut count_before = scan_buckets::<K, T>(memory.scan_scratch, counts);
    for (i, &count) in counts.0.iter().enumerate() {
        let bucket = first_bucket + i as u32;
        if selected_in_bucket(low_rank.max(1), count_before, count).is_some() {
            memory.state.store(state_word::LOCAL_BUCKET, bucket);
        }
        if selected_in_bucket(high_rank.min(sample_size), count_before, count).is_some() {
            memory.state.store(state_word::LOCAL_BUCKET + 1, bucket);
        }
        count_before = count_before.wrapping_add(count);
    }
    block::sync();
    let (low_bucket, high_bucket) =
        (memory.state.load(state_word::LOCAL_BUCKET), memory.state.load(state_word::LOCAL_BUCKET + 1));
    if low_bucket == high_bucket {
        let thread_key = (ordered.shr(shift).low_u32() == low_bucket).then_some(ordered);
        // SAFETY: the branch is block-uniform, and the caller guarantees that the candidate buffer is unused.
        if let Some(tied_key) = unsafe { common_key(memory, thread_key) } {
            // The two neighbouring values get the first and the last bucket, which also count all keys
            // outside the interval. The tied key thus has a bucket to itself.
            // With a shift of 0, `from_shifted` only converts the number to an ordered key.
            let one = K::Ordered::from_shifted(1, 0);
            let (min, max) = (
                tied_key.max(one).wrapping_sub(one),
                tied_key.min(full_interval.max.wrapping_sub(one)).saturating_add(one),
            );
            return KeyInterval { min, max, k };
        }
    }
    // If the margin reaches past an end of the sample, the interval is unlimited on that side.
    KeyInterval {
        min: if low_rank == 0 {
            full_interval.min
        } else {
            full_interval.narrow_to_bucket(low_bucket, shift, k).min
        },
        max: if high_rank > sample_size {
            full_interval.max
        } else {
            full_interval.narrow_to_bucket(high_bucket, shift, k).max
        },
        k,
    }
}

/// If all threads whose `thread_key` is `Some` have the same key, returns that key. Takes one block barrier.
///
/// # Safety
///
/// All threads of the block must call this together. The candidate buffer serves as scratch space, so nothing
/// else may use it until the next barrier after this call.
#[inline(always)]
unsafe fn common_key<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    thread_key: Option<K::Ordered>,
) -> Option<K::Ordered> {
    let warps = const { RadixSharedMemory::<K, T>::THREADS / thread::WARP_SIZE };
    // An ordered key takes up to two words.
    const { assert!(2 * extremes_scratch_len(RadixSharedMemory::<K, T>::THREADS) <= T::POLICY.list_capacity) };
    let (min, max) = thread_key.map_or((K::Ordered::WORST, K::Ordered::BEST), |key| (key, key));
    let (min, max) = block_extremes_dynamic(memory.candidate_indices.cast(), warps, min, max);
    (min == max).then_some(min)
}
