//! Reading a row that the slots do not hold, and keeping its candidates.
//!
//! The [rings](super::super::ring) lie behind the candidates: one buffer in each half of the slots.

use super::super::keys::{BATCH, each_bit};
use super::super::memory::{Pieces, Trouble};
use super::super::ring::{TURN, WORDS_OF_LANE, request};
use super::super::split::place_in_round;
use super::candidates::Keeper;
use super::fill::Vectors;
use super::marks::KeyTest;
use super::memory::{Bound, Counts};
use super::{Row, lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::vectors::bits_of;
use crate::stages::cutoff::Cutoff;
use core::array::from_fn;

/// The words of [`Bound::cutoff`]: the test for the turns that keep the ties with the cutoff, and that for
/// the others.
const WITH_TIES: u32 = 0;
const WITHOUT_TIES: u32 = 4;
/// The cutoff, and the vectors with which the former turns begin: the first, and how many.
const CUTOFF_AND_TURNS: u32 = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// The first vector of the block's turn `nth`.
    #[inline(always)]
    fn turn(&self, nth: u32) -> u32 {
        TURN * (nth * self.reader().size + place_in_round(self.reader(), nth))
    }

    /// What a block of a split row notes if it cannot go on.
    #[inline(always)]
    pub(super) fn trouble(&self, bound: &Bound) -> Trouble {
        let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_AND_TURNS);
        let (head, count) = (self.vectors().head, self.vectors().count);
        let pieces = if count == 0 {
            // Those of `each_loose`.
            Pieces { first: 0, end: self.window().len(), shift: WARP.ilog2(), period: 1 }
        } else {
            let keys = Vectors::<K>::KEYS;
            Pieces { first: head, end: head + count * keys, shift: (TURN * keys).ilog2(), period: u32::MAX }
        };
        Trouble { cutoff: Cutoff { ordered, preference }, is_above_plateau: false, pieces }
    }

    /// This lane's first vector in each buffer of its warp's ring.
    #[inline(always)]
    fn ring(&self, slots: &mut Region<u32>) -> [Shared<u32>; 2] {
        let plan = &self.params.plan;
        let index = thread_index();
        let first = plan.candidates() + 4 * (index / WARP * TURN + index % WARP);
        [first, first + plan.capacity].map(|first| slots.get_mut().slice(first, WORDS_OF_LANE))
    }

    /// Fills the rings, and loads the edges. [`filter`](Self::filter) follows.
    #[inline(always)]
    pub(super) fn start_stream(&self, slots: &mut Region<u32>, edges: &mut Region<u32>) {
        let warp = thread_index() / WARP;
        let readers = self.params.plan.readers;
        if warp < readers {
            let vectors = self.vectors();
            let [first, second] = self.ring(slots);
            request(vectors.keys(), self.turn(warp), vectors.count, first);
            request(vectors.keys(), self.turn(warp + readers), vectors.count, second);
        }
        if warp == 0 {
            self.afresh().load_edges(edges);
        }
    }

    /// Says what the filter keeps. One thread, and a barrier follows.
    ///
    /// Ties with the cutoff are kept or dropped a turn at a time. So some more may be kept, but none is
    /// dropped that is better than one that is kept.
    #[inline(always)]
    pub(super) fn set_cutoff(&self, cutoff: Cutoff<u32>, words: &mut Region<u32>) {
        let words = words.get_mut();
        let order = &self.params.order;
        let vectors = self.vectors();
        KeyTest::up_to::<K>(cutoff.ordered, order).store(words, WITH_TIES);
        let mut turns_with_ties = [0, u32::MAX];
        if cutoff.preference != u32::MAX {
            let better = cutoff.ordered.checked_sub(1);
            better
                .map_or(KeyTest::NEVER, |better| KeyTest::up_to::<K>(better, order))
                .store(words, WITHOUT_TIES);
            let (first, count) =
                self.preference().vectors_within(cutoff.preference, vectors.head, Vectors::<K>::KEYS);
            turns_with_ties = if first < vectors.count { [first - first % TURN, count] } else { [0, 0] };
        }
        let [first, count] = turns_with_ties;
        words.store16(CUTOFF_AND_TURNS, Vec16([cutoff.ordered, cutoff.preference, first, count]));
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no
    /// slot.
    #[inline(always)]
    pub(super) fn filter(
        &self,
        bound: &Bound,
        edges: &Region<u32>,
        slots: &mut Region<u32>,
        counts: &mut Counts,
    ) {
        begin_stage!("filter");
        let warp = thread_index() / WARP;
        if warp == 0 || self.vectors().count == 0 {
            let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_AND_TURNS);
            let row = self.afresh();
            let keeper = Keeper::new(&row.params.plan, &bound.buckets, slots, counts);
            row.filter_edges(Cutoff { ordered, preference }, edges, keeper);
        }
        if warp < self.params.plan.readers {
            self.afresh().filter_turns(warp, bound, slots, counts);
        }
    }

    /// Filters the block's turn `nth`, and the warp's further ones.
    #[inline(always)]
    fn filter_turns(&self, mut nth: u32, bound: &Bound, slots: &mut Region<u32>, counts: &mut Counts) {
        let plan = &self.params.plan;
        let order = &self.params.order;
        let vectors = self.vectors();
        let per_vector = Vectors::<K>::KEYS;
        let cutoff_words = bound.cutoff.get();
        let Vec16([.., first_with_ties, with_ties]) = cutoff_words.load16(CUTOFF_AND_TURNS);
        let keeper = Keeper::new(plan, &bound.buckets, slots, counts);
        let has_mask = self.has_mask();
        // From a key to the next, the preference rises or falls by one.
        let [first_preference, next_preference, ..] =
            self.preference().of_four(vectors.head + lane() * per_vector);
        let preference_step = opaque(next_preference.wrapping_sub(first_preference));
        let mut turn = self.turn(nth);
        let mut next_turn = self.turn(nth + plan.readers);
        let [mut buffer, mut next_buffer] = self.ring(slots);
        // Only the last turn of a block can lie behind the row.
        while turn < vectors.count {
            let keeps_ties = turn.wrapping_sub(first_with_ties) < with_ties;
            let test = KeyTest::load(cutoff_words, if keeps_ties { WITH_TIES } else { WITHOUT_TIES });
            copy::wait::<1>();
            let mut marks = test.marks::<K>(|nth| buffer.load16(4 * WARP * nth), order);
            if has_mask | (turn + TURN > vectors.count) {
                marks &= self.afresh().keys_that_are_there(turn);
            }
            if marks != 0 {
                let mut at = keeper.reserve(marks.count_ones());
                let of_turn =
                    (turn * per_vector).wrapping_mul(preference_step).wrapping_add(first_preference);
                each_bit(marks, |bit| {
                    let ahead = bit + opaque(bit / per_vector) * ((WARP - 1) * per_vector);
                    let key = bits_of(buffer.cast::<K>().load(ahead));
                    keeper.keep(
                        at,
                        order.ordered(key),
                        ahead.wrapping_mul(preference_step).wrapping_add(of_turn),
                    );
                    at += 1;
                });
            }
            nth += plan.readers;
            (turn, next_turn) = (next_turn, self.turn(nth + plan.readers));
            request(vectors.keys(), next_turn, vectors.count, buffer);
            (buffer, next_buffer) = (next_buffer, buffer);
        }
    }

    /// A bit for each of this lane's keys of a turn that lies within the row, and that the mask allows.
    #[inline(always)]
    fn keys_that_are_there(&self, turn: u32) -> u32 {
        let vectors = self.vectors();
        let per_vector = Vectors::<K>::KEYS;
        let mask = self.window().mask;
        let first = turn + lane();
        let of_lane = vectors.count.saturating_sub(first).div_ceil(WARP).min(BATCH as u32);
        let in_row = !u32::MAX.unbounded_shl(of_lane * per_vector);
        if !mask.is_there {
            return in_row;
        }
        let bits: [u32; BATCH] = from_fn(|nth| {
            let vector = (first + nth as u32 * WARP).min(vectors.count - 1);
            mask.bits(vectors.head + vector * per_vector, per_vector) & ((1 << per_vector) - 1)
        });
        in_row & (0..BATCH).fold(0, |all, nth| all | bits[nth] << (nth as u32 * per_vector))
    }
}
