//! The filter stage: each block reads its keys once, and copies those that pass a cutoff to its candidate
//! buffer. Later stages read only these candidates.

use super::cutoff::Cutoff;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyLimit, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::{GlobalKeys, LoadedVector, batch_mask};

/// Copies the items of this block that pass `cutoff` to the start of `candidates`, but no more than
/// `capacity` of them. Returns, in every thread, the number of items that pass, which can exceed `capacity`.
///
/// The function does not end with a barrier. Thread `t` completes the candidates `t`, `t + THREADS`, …, and
/// may read them immediately. Other threads may read them only after a block barrier.
///
/// The keys are loaded in vectors of 16 bytes. The *ties*, which are the keys that equal the cutoff's key,
/// are kept or dropped a whole vector at a time, depending on the vector's most preferred index. The filter
/// can therefore keep a few items that the cutoff does not admit. Even so, every item that it keeps is better
/// than every item that it drops.
///
/// # Safety
///
/// All threads of the block must call this function together. `candidates` must have space for `capacity`
/// items. Nothing else may use `candidates`, or the single word of `counter`, during the call.
#[inline(always)]
pub unsafe fn filter<K: Key, const THREADS: u32>(
    keys: &GlobalKeys<'_, K, THREADS>,
    cutoff: Cutoff<K::Ordered>,
    preference: TiePreference,
    candidates: SharedItems<K::Ordered, u32>,
    capacity: u32,
    counter: Shared<u32>,
) -> u32 {
    begin_stage!("filter");
    if thread::index() == 0 {
        counter.store(0, 0);
    }
    block::sync();
    // Only the indices are stored at first, with `BEST` as a placeholder for the key. `load_candidate_keys`
    // adds the keys at the end. Loading each key here would make a thread wait for one load after another.
    let store_index = |slot: u32, index: u32| {
        if slot < capacity {
            candidates.set(slot, K::Ordered::BEST, index);
        }
    };
    let order = keys.key_order;
    // A `KeyLimit` compares keys with the cutoff's key as they are stored, without converting them to ordered
    // keys. The inclusive limit admits the cutoff's own key.
    let inclusive_limit = order.key_limit(order.total_order_limit(cutoff.ordered));
    // The strict limit excludes the cutoff's own key. It applies to the vectors whose ties are dropped. If
    // the cutoff's key is the best possible key, no key is better, so those vectors are dropped whole.
    let (strict_limit, can_have_better_keys) =
        (order.key_limit(order.total_order_limit_below(cutoff.ordered)), cutoff.ordered != K::Ordered::BEST);
    let drops_some_ties = cutoff.preference < preference.max_value();
    // The range of vectors whose ties are kept.
    let (first_tie_vector, tie_vector_count) =
        preference.vectors_within(cutoff.preference, keys.first_key_index(0), const { K::PER_VEC16 as u32 });
    keys.for_each_batch(|batch| {
        let (keeps_ties, choose_limit) = (
            |vector_index: u32| {
                !drops_some_ties || vector_index.wrapping_sub(first_tie_vector) < tie_vector_count
            },
            |keeps_ties| if keeps_ties { inclusive_limit } else { strict_limit },
        );
        // Returns a bitmask of the batch's keys, by calling `compare` on each vector with the limit for that
        // vector.
        let mask_with_vector_limits = |compare: &dyn Fn(Vec16, KeyLimit<K>) -> u32| {
            keys.batch_mask(batch, |LoadedVector { vector, vector_index }| {
                let vector_mask = compare(*vector, choose_limit(keeps_ties(*vector_index)));
                if keeps_ties(*vector_index) || can_have_better_keys { vector_mask } else { 0 }
            })
        };
        let mut mask = if drops_some_ties {
            mask_with_vector_limits(&batch_mask::within_limit)
        } else {
            keys.batch_mask(batch, |loaded| batch_mask::within_limit(loaded.vector, inclusive_limit))
        };
        if order.has_nan_shift() {
            // The limits give the wrong answer for some keys if the order has been rotated to put all NaNs at
            // one end. Find those keys, and flip their bits in the mask.
            let wrong_answers = mask_with_vector_limits(&|vector, limit| {
                let (correction_limit, is_inverted) = order.nan_shift_correction(limit);
                batch_mask::within_limit(vector, correction_limit)
                    ^ if is_inverted { const { batch_mask::full_vector_mask::<K>() } } else { 0 }
            });
            mask = [mask[0] ^ wrong_answers[0], mask[1] ^ wrong_answers[1]];
        }
        let passed_count = batch_mask::count::<K>(mask);
        if passed_count > 0 {
            let mut slot = counter.fetch_add(0, passed_count);
            keys.for_each_flagged(batch, mask, |index| {
                store_index(slot, index);
                slot += 1;
            });
        }
    });
    // The few keys before the first and after the last whole vector are tested one by one.
    keys.for_each_edge_key(|ordered, index| {
        if cutoff.admits(ordered, preference.for_index(index)) {
            store_index(counter.fetch_add(0, 1), index);
        }
    });
    block::sync();
    let count = counter.load(0);
    load_candidate_keys(keys, candidates, count.min(capacity));
    count
}

/// Loads the ordered keys of the first `count` candidates, which so far have only their indices. A block
/// barrier must have followed the stores of those indices. Thread `t` handles candidates `t`, `t + THREADS`,
/// ….
#[inline(always)]
pub fn load_candidate_keys<K: Key, const THREADS: u32>(
    keys: &GlobalKeys<'_, K, THREADS>,
    candidates: SharedItems<K::Ordered, u32>,
    count: u32,
) {
    let mut next_slot = thread::index();
    while next_slot < count {
        // For a slot past the end, the key of `next_slot` is loaded again. That avoids a branch, so all four
        // loads are in flight together.
        let mut loaded = [(K::Ordered::BEST, 0); 4];
        for (i, item) in loaded.iter_mut().enumerate() {
            let slot = next_slot + i as u32 * THREADS;
            let index = candidates.index(if slot < count { slot } else { next_slot });
            *item = (keys.load_ordered(index), index);
        }
        for (ordered, index) in &loaded {
            if next_slot < count {
                candidates.set(next_slot, *ordered, *index);
            }
            next_slot += THREADS;
        }
    }
}
