//! Further counting passes for a row that has a NaN, or whose splitter (the k-th key's bucket) has too many
//! keys to rank. These passes compute each key's *code*, the number of its bucket, from its ordered key,
//! using an [`IntegerEncoder`].
//!
//! The first two of these passes spread their buckets over the range of a sample of the splitter's keys. One
//! such pass is enough for nearly every row, even if most keys are masked or equal. If the samples are
//! misleading, later passes subdivide the range that is known to contain the k-th key. Each later pass
//! shrinks that range by a factor of at least 64.

use super::chunk;
use super::code::{IntegerEncoder, PrefillKeyRange, to_ordered_key};
use super::count::PrefillCountPass;
use super::row::PrefillRow;
use super::splitter::PrefillSplitter;
use crate::arch::compare::highest_bit;
use crate::arch::{begin_stage, block, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::policy::PrefillMemory;

/// The maximum number of passes that choose their buckets from a sample. Later passes use the known range.
const MAX_SAMPLED_PASSES: u32 = 2;

/// The number of 16-byte loads that each thread has in flight. With more, these passes would spill registers.
const VECTORS_IN_FLIGHT: usize = 2;

/// Repeats the counting pass with finer buckets, until the splitter has few enough keys to rank or all of its
/// keys are equal, and returns that splitter. It also stops if it detects that the keys have changed while
/// the kernel was running.
///
/// # Safety
///
/// All threads of the block must call this together, with the splitter that the first pass found.
#[inline(always)]
pub(super) unsafe fn refine_splitter<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    mut splitter: PrefillSplitter,
) -> PrefillSplitter {
    // The range of ordered keys that is known to contain the k-th key.
    let mut known_range = PrefillKeyRange { min: 0, max: u32::MAX >> PrefillRow::<K, THREADS>::UNUSED_BITS };
    let mut passes = 0;
    loop {
        // Every pass takes a sample, although only the first `MAX_SAMPLED_PASSES` use it.
        let sample_size = take_sample(row, splitter);
        block::sync();
        let pass = PrefillCountPass::<K, THREADS, VECTORS_IN_FLIGHT>::begin(row);
        let sampled_range = sample_range(row, sample_size);
        let encoder = IntegerEncoder::centered_on(if passes < MAX_SAMPLED_PASSES {
            sampled_range
        } else {
            known_range
        });
        block::sync();
        pass.count_integers(encoder);
        splitter = PrefillSplitter::find(row);
        passes += 1;

        let splitter_range = encoder.key_range(splitter.code);
        known_range = PrefillKeyRange {
            min: known_range.min.max(splitter_range.min),
            max: known_range.max.min(splitter_range.max),
        };
        let are_all_equal = splitter_range.min == splitter_range.max;
        let have_keys_changed = known_range.min > known_range.max;
        // The loop has a single exit, with `|` instead of `||`, so that ptxas reconverges the warp after it.
        // See "Abandoned barriers" in docs/maintainers/device-code.md.
        if !splitter.is_overfull(THREADS) | are_all_equal | have_keys_changed {
            return splitter;
        }
    }
}

/// Stores a sample of the splitter's ordered keys in shared memory, and returns the size of the sample.
///
/// The splitter's keys get consecutive numbers, in an arbitrary order. The sample has one key for each number
/// that is a multiple of `step`, a power of two that is large enough for the sample to fit. `collected_count`
/// must still be 0, as the last counting pass has left it.
#[inline(always)]
fn take_sample<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) -> u32 {
    begin_stage!("sample again");
    let memory = row.memory();
    let step = splitter.key_count.div_ceil(PrefillMemory::MAX_SAMPLED_KEYS).next_power_of_two();
    // Counts the multiples of `step`, including 0, that are below `number`. The shift divides by `step`.
    let multiples_below = |number: u32| (number + step - 1) >> highest_bit(step);
    for chunk in strided(thread::index(), row.chunk_count(), THREADS) {
        let mut in_splitter = chunk::compare_with_splitter(row, chunk, splitter.code).in_splitter;
        let first_number = memory.collected_count.fetch_add(0, in_splitter.count_ones());
        // This chunk's keys have the numbers from `first_number` onwards, and the chunk fills one slot of the
        // sample for each multiple of `step` among them. There are at most as many multiples as keys, and it
        // does not matter which of the chunk's keys fills which slot.
        for slot in multiples_below(first_number)..multiples_below(first_number + in_splitter.count_ones()) {
            let bit = highest_bit(in_splitter);
            let key = row.load_key_bits(PrefillMemory::KEYS_PER_CHUNK * chunk + bit);
            memory.sample.store(slot, to_ordered_key::<K>(&row.params().order, key));
            in_splitter ^= 1u32.unbounded_shl(bit);
        }
    }
    multiples_below(splitter.key_count)
}

/// Returns the range from the smallest to the largest sampled key. If more than half of the sampled keys
/// equal the one in the middle of the unsorted sample, the range contains only that key, which then gets a
/// bucket to itself.
///
/// # Safety
///
/// All lanes of a warp must call this together, after [`take_sample`] and a barrier.
#[inline(always)]
unsafe fn sample_range<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    sample_size: u32,
) -> PrefillKeyRange {
    let is_sampled = thread::lane() < sample_size;
    let middle = row.memory().sample.load(sample_size / 2);
    // Each lane loads one sampled key. The lanes past the end of the sample get `middle`.
    let lane_key = row.memory().sample.load_if_below(thread::lane(), thread::lane(), sample_size, middle);
    let equal_count = warp::ballot(warp::FULL_MASK, is_sampled & (lane_key == middle)).count_ones();
    let lane_key = if 2 * equal_count > sample_size { middle } else { lane_key };
    PrefillKeyRange {
        min: warp::reduce_min(warp::FULL_MASK, lane_key),
        max: warp::reduce_max(warp::FULL_MASK, lane_key),
    }
}
