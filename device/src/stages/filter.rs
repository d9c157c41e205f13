//! The filter: each block reads its keys once, and copies those within a cutoff to its candidate buffer.
//! Later passes read only the candidates.

use super::cutoff::Cutoff;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyLimit, OrderedKey};
use crate::primitives::ties::TiePreference;
use crate::source::{GlobalKeys, LoadedVector, batch_mask};

/// Copies the items of this block within the cutoff to the first places of `candidates`, up to `capacity`.
/// Returns their number in every thread; it also counts items beyond that.
///
/// Thread `t` has written candidates `t`, `t + THREADS`, …: a barrier must follow before others read them.
///
/// Ties with the cutoff are kept or dropped a whole vector at a time, by the preference of the best item of
/// each. So a few items more may be kept; none is left out that is better than one that is kept.
///
/// # Safety
///
/// All threads of the block call it together; nobody else uses the candidates and `count`, a word.
#[inline(always)]
pub unsafe fn filter<K: Key, const THREADS: u32>(
    keys: &GlobalKeys<'_, K, THREADS>,
    cutoff: Cutoff<K::Ordered>,
    preference: TiePreference,
    candidates: SharedItems<K::Ordered, u32>,
    capacity: u32,
    count: Shared<u32>,
) -> u32 {
    begin_stage!("filter");
    if thread::index() == 0 {
        count.store(0, 0);
    }
    block::sync();
    // First only the indices, so that no thread waits for keys that it loads one after another.
    let keep = |at: u32, index: u32| {
        if at < capacity {
            candidates.set(at, K::Ordered::BEST, index);
        }
    };
    let order = keys.key_order;
    let within = order.key_limit(order.total_order_limit(cutoff.ordered));
    // For vectors whose ties are not kept.
    let (better, are_there_better) =
        (order.key_limit(order.total_order_limit_below(cutoff.ordered)), cutoff.ordered != K::Ordered::BEST);
    let splits_ties = cutoff.preference < preference.max_value();
    let (first, ties) =
        preference.vectors_within(cutoff.preference, keys.first_key_index(0), const { K::PER_VEC16 as u32 });
    keys.for_each_batch(|batch| {
        let (keeps_ties, limit) = (
            |number: u32| !splits_ties || number.wrapping_sub(first) < ties,
            |keeps_ties| if keeps_ties { within } else { better },
        );
        let of_ties = |mark: &dyn Fn(Vec16, KeyLimit<K>) -> u32| {
            keys.batch_mask(batch, |LoadedVector { vector, vector_index }| {
                let marks = mark(*vector, limit(keeps_ties(*vector_index)));
                if keeps_ties(*vector_index) || are_there_better { marks } else { 0 }
            })
        };
        let mut marked = if splits_ties {
            of_ties(&batch_mask::within_limit)
        } else {
            keys.batch_mask(batch, |loaded| batch_mask::within_limit(loaded.vector, within))
        };
        if order.has_nan_shift() {
            let wrong = of_ties(&|vector, limit| {
                let (moved, are_others) = order.nan_shift_correction(limit);
                batch_mask::within_limit(vector, moved)
                    ^ if are_others { const { batch_mask::full_vector_mask::<K>() } } else { 0 }
            });
            marked = [marked[0] ^ wrong[0], marked[1] ^ wrong[1]];
        }
        let marks = batch_mask::count::<K>(marked);
        if marks > 0 {
            let mut at = count.fetch_add(0, marks);
            keys.for_each_flagged(batch, marked, |index| {
                keep(at, index);
                at += 1;
            });
        }
    });
    keys.for_each_edge_key(|ordered, index| {
        if cutoff.admits(ordered, preference.for_index(index)) {
            keep(count.fetch_add(0, 1), index);
        }
    });
    block::sync();
    let count = count.load(0);
    load_candidate_keys(keys, candidates, count.min(capacity));
    count
}

/// Completes this thread's part of the first `count` candidates, which have indices only.
#[inline(always)]
pub fn load_candidate_keys<K: Key, const THREADS: u32>(
    keys: &GlobalKeys<'_, K, THREADS>,
    candidates: SharedItems<K::Ordered, u32>,
    count: u32,
) {
    let mut next = thread::index();
    while next < count {
        // Beyond the end the first key is loaded again: without a branch all loads are in flight together.
        let mut held = [(K::Ordered::BEST, 0); 4];
        for (nth, item) in held.iter_mut().enumerate() {
            let at = next + nth as u32 * THREADS;
            let index = candidates.index(if at < count { at } else { next });
            *item = (keys.load_ordered(index), index);
        }
        for (ordered, index) in &held {
            if next < count {
                candidates.set(next, *ordered, *index);
            }
            next += THREADS;
        }
    }
}
