//! Further passes, with codes of ordered keys, for a row with a NaN or a crowded splitter.
//!
//! The first of them spread their buckets over a sample of the splitter's keys. One pass then decides nearly
//! every row, also where most keys are masked or equal. If samples mislead, the next passes divide the range
//! that is known to hold the k-th key, each by 64 or more.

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

/// The passes that follow a sample.
const MAX_SAMPLED_PASSES: u32 = 2;

/// The vectors of a thread that are in flight together. With more, these passes would spill registers.
const VECTORS_IN_FLIGHT: usize = 2;

/// Returns a splitter that is not crowded, or whose keys are equal.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the first pass.
#[inline(always)]
pub(super) unsafe fn refine_splitter<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    mut splitter: PrefillSplitter,
) -> PrefillSplitter {
    let mut known = PrefillKeyRange { min: 0, max: u32::MAX >> PrefillRow::<K, THREADS>::UNUSED_BITS };
    let mut passes = 0;
    loop {
        let sampled = take_sample(row, splitter);
        block::sync();
        let pass = PrefillCountPass::<K, THREADS, VECTORS_IN_FLIGHT>::begin(row);
        let guess = sample_range(row, sampled);
        let code = IntegerEncoder::centered_on(if passes < MAX_SAMPLED_PASSES { guess } else { known });
        block::sync();
        pass.count_integers(code);
        splitter = PrefillSplitter::find(row);
        passes += 1;

        let keys = code.key_range(splitter.code);
        known = PrefillKeyRange { min: known.min.max(keys.min), max: known.max.min(keys.max) };
        let are_ties = keys.min == keys.max;
        let have_keys_changed = known.min > known.max;
        // One exit, so that the assembler abandons no convergence barrier.
        if !splitter.is_overfull(THREADS) | are_ties | have_keys_changed {
            return splitter;
        }
    }
}

/// Numbers the splitter's keys in any order, and leaves one in the sample for each multiple of a step.
/// Returns how many these are.
#[inline(always)]
fn take_sample<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) -> u32 {
    begin_stage!("sample again");
    let memory = row.memory();
    let step = splitter.key_count.div_ceil(PrefillMemory::MAX_SAMPLED_KEYS).next_power_of_two();
    let multiples_below = |number: u32| (number + step - 1) >> highest_bit(step);
    for chunk in strided(thread::index(), row.chunk_count(), THREADS) {
        let mut within = chunk::compare_with_splitter(row, chunk, splitter.code).in_splitter;
        let first = memory.collected_count.fetch_add(0, within.count_ones());
        // The chunk has no more multiples than keys, so any of these can stand for each.
        for place in multiples_below(first)..multiples_below(first + within.count_ones()) {
            let bit = highest_bit(within);
            let key = row.load_key_bits(PrefillMemory::KEYS_PER_CHUNK * chunk + bit);
            memory.sample.store(place, to_ordered_key::<K>(&row.params().order, key));
            within ^= 1u32.unbounded_shl(bit);
        }
    }
    multiples_below(splitter.key_count)
}

/// From the least to the greatest of so many `sampled` keys. But if most of them are equal, the range is that
/// key alone: it then gets a bucket of its own.
///
/// # Safety
///
/// All lanes of a warp call it together.
#[inline(always)]
unsafe fn sample_range<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    sampled: u32,
) -> PrefillKeyRange {
    let is_sampled = thread::lane() < sampled;
    let middle = row.memory().sample.load(sampled / 2);
    let own = row.memory().sample.load_if_below(thread::lane(), thread::lane(), sampled, middle);
    let equal = warp::ballot(warp::FULL_MASK, is_sampled & (own == middle)).count_ones();
    let own = if 2 * equal > sampled { middle } else { own };
    PrefillKeyRange {
        min: warp::reduce_min(warp::FULL_MASK, own),
        max: warp::reduce_max(warp::FULL_MASK, own),
    }
}
