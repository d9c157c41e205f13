//! Further passes, with codes of ordered keys, for a row with a NaN or a crowded splitter.
//!
//! The first of them spread their buckets over a sample of the splitter's keys. One pass then decides nearly
//! every row, also where most keys are masked or equal. If samples mislead, the next passes divide the range
//! that is known to hold the k-th key, each by 64 or more.

use super::chunk;
use super::code::{IntegerCode, KeyRange, ordered};
use super::count::Pass;
use super::row::Row;
use super::splitter::Splitter;
use crate::arch::compare::highest_bit;
use crate::arch::{begin_stage, block, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::policy::PrefillMemory;

/// The passes that follow a sample.
const SAMPLED_PASSES: u32 = 2;

/// The vectors of a thread that are in flight together.
const AT_ONCE: usize = 4;

/// Returns a splitter that is not crowded, or whose keys are equal.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the first pass.
#[inline(always)]
pub(super) unsafe fn until_decided<K: Key, const THREADS: u32>(
    row: &Row<K, THREADS>,
    mut splitter: Splitter,
) -> Splitter {
    let mut known = KeyRange { least: 0, greatest: u32::MAX >> Row::<K, THREADS>::UNUSED_BITS };
    let mut passes = 0;
    loop {
        let sampled = take_sample(row, splitter);
        block::sync();
        let pass = Pass::<K, THREADS, AT_ONCE>::begin(row);
        let guess = range_of_sample(row, sampled);
        let code = IntegerCode::around(if passes < SAMPLED_PASSES { guess } else { known });
        block::sync();
        pass.count_integers(code);
        splitter = Splitter::find(row);
        passes += 1;

        // If keys have changed, the two ranges may have nothing in common. That ends the loop, too.
        let keys = code.keys_of(splitter.code);
        known = KeyRange { least: known.least.max(keys.least), greatest: known.greatest.min(keys.greatest) };
        // One exit, so that the assembler abandons no convergence barrier.
        if !splitter.is_crowded(THREADS) | (known.least >= known.greatest) {
            return splitter;
        }
    }
}

/// Numbers the splitter's keys in any order, and leaves one in the sample for each multiple of a step.
/// Returns how many these are.
#[inline(always)]
fn take_sample<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) -> u32 {
    begin_stage!("sample again");
    let memory = row.memory();
    // No chunk has two multiples of this step.
    let step = splitter.count.div_ceil(PrefillMemory::SAMPLED).next_power_of_two().max(PrefillMemory::CHUNK);
    let multiples_below = |number: u32| (number + step - 1) >> highest_bit(step);
    for chunk in strided(thread::index(), row.chunks(), THREADS) {
        let within = chunk::compare(row, chunk, splitter.code).within;
        let first = memory.collected.fetch_add(0, within.count_ones());
        let place = multiples_below(first);
        if place < multiples_below(first + within.count_ones()) {
            let key = row.load(PrefillMemory::CHUNK * chunk + highest_bit(within));
            memory.sample.store(place, ordered::<K>(&row.params().order, key));
        }
    }
    multiples_below(splitter.count)
}

/// From the least to the greatest of so many `sampled` keys. But if most of them are equal, the range is that
/// key alone: it then gets a bucket of its own.
///
/// # Safety
///
/// All lanes of a warp call it together.
#[inline(always)]
unsafe fn range_of_sample<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, sampled: u32) -> KeyRange {
    let is_sampled = thread::lane() < sampled;
    let middle = row.memory().sample.load(sampled / 2);
    let own = row.memory().sample.load_below(thread::lane(), thread::lane(), sampled, middle);
    let equal = warp::ballot(warp::ALL, is_sampled & (own == middle)).count_ones();
    let own = if 2 * equal > sampled { middle } else { own };
    KeyRange { least: warp::reduce_min(warp::ALL, own), greatest: warp::reduce_max(warp::ALL, own) }
}
