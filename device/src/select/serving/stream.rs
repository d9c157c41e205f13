//! Reading a row that the slots do not hold, and keeping its candidates.
//!
//! A warp reads a *turn* of 2 KiB at a time. Its *ring* in shared memory has room for two, so the next is on its way while it filters one. A lane
//! reads only what it has copied itself, and the loop has no barrier. The rings lie behind the candidates: one stage in each half of the slots.

use super::fill::{BATCH, Vectors};
use super::sample::{Bound, drawn};
use super::write::each_bit;
use super::{Memory, Row, lane, own};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::ServingPlan;
use core::array::from_fn;

/// The vectors of a turn.
const TURN: u32 = BATCH as u32 * WARP;
const _: () = assert!(16 * TURN == ServingPlan::TURN_BYTES);

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// The keys that pass the rings.
    #[inline(always)]
    fn streamed(&self) -> Vectors<K> {
        Vectors::of(&self.window(), self.params.call.key_element_stride == 1 && self.params.plan.readers > 0)
    }

    /// The first vector of the block's turn `nth`. The order of the blocks changes, so that no period of the keys puts the best ones into one block.
    #[inline(always)]
    fn turn(&self, nth: u32) -> u32 {
        let reader = self.reader();
        let place = reader.rank + drawn(nth.wrapping_mul(0x9E37_79B1), reader.size);
        TURN * (nth * reader.size + place.min(place.wrapping_sub(reader.size)))
    }

    /// This lane's first vector in a stage of its warp's ring.
    #[inline(always)]
    fn stage(&self, nth: u32) -> Shared<u32> {
        let plan = &self.params.plan;
        let first = nth * plan.capacity + plan.candidates() + 4 * (own() / WARP * TURN + lane());
        self.slots().slice(first, 4 * (TURN - WARP + 1))
    }

    /// Asks for a turn. Beyond the row's end its last vector is copied again.
    #[inline(always)]
    fn request(vectors: &Vectors<K>, turn: u32, stage: Shared<u32>) {
        let (first, keys) = (turn + lane(), u64::from(Vectors::<K>::KEYS));
        let start = |ahead: u32, vector: u64| {
            copy::start(stage.slice(4 * ahead, 4), vectors.keys.slice(vector * keys, keys))
        };
        if turn + TURN <= vectors.count {
            (0..BATCH as u32).for_each(|nth| start(nth * WARP, u64::from(first) + u64::from(nth * WARP)));
        } else if turn < vectors.count {
            strided(0, opaque(TURN), WARP)
                .for_each(|ahead| start(ahead, (first + ahead).min(vectors.count - 1).into()));
        }
        copy::commit();
    }

    /// Fills the rings. [`filter`](Self::filter) follows.
    #[inline(always)]
    pub(super) fn start_stream(&self) {
        let (vectors, warp, readers) = (self.streamed(), own() / WARP, self.params.plan.readers);
        if warp < readers {
            (0..2).for_each(|nth| Self::request(&vectors, self.turn(warp + nth * readers), self.stage(nth)));
        }
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no slot.
    ///
    /// Ties with the bound are kept or dropped a turn at a time. So some more may be kept, but none is dropped that is better than one that is kept.
    #[inline(always)]
    pub(super) fn filter(&self, bound: Bound) {
        begin_stage!("filter");
        // Later steps load it from there, and leave their registers to the loop.
        self.group.record([bound.least, bound.greatest, (bound.cutoff == Cutoff::ALL).into(), 0]);
        let (plan, order, cutoff) = (&self.params.plan, &self.params.order, bound.cutoff);
        let (vectors, per_vector, preference) = (self.streamed(), Vectors::<K>::KEYS, self.preference());
        let (kept, keep) =
            (self.counter(Memory::KEPT), self.keeper([bound.least, bound.greatest], plan.candidates()));
        let streamed = vectors.count * per_vector;
        if self.window().len() > streamed {
            let index_of = |edge| if edge < vectors.head { edge } else { edge + streamed };
            self.each_loose::<BATCH>(self.window().len() - streamed, index_of, |ordered, preference| {
                if cutoff.admits(ordered, preference) {
                    keep(kept.fetch_add(0, 1), ordered, preference);
                }
            });
        }
        // Without a factor, ordered keys are compared.
        let test_of = |greatest| {
            order.within(greatest, if K::BYTES == 2 { 0xffff } else { 0 }).unwrap_or([0, 0, greatest])
        };
        let (has_mask, mut test, mut nth) =
            (self.window().mask.is_there, test_of(cutoff.ordered), own() / WARP);
        let mut turns =
            [if nth < plan.readers { self.turn(nth) } else { u32::MAX }, self.turn(nth + plan.readers)];
        let (mut stage, mut is_second) = (self.stage(0), false);
        // Only the last turn of a block can lie behind the row.
        while turns[0] < vectors.count {
            let turn = turns[0];
            let index_of = |number: u32| vectors.head + number * per_vector;
            let mut is_dropped = false;
            if cutoff.preference != u32::MAX {
                let preferred = if preference.is_reversed() {
                    index_of(vectors.count.min(turn + TURN)) - 1
                } else {
                    index_of(turn)
                };
                let (greatest, is_before_all) = cutoff
                    .ordered
                    .overflowing_sub((preference.of_index(preferred) > cutoff.preference).into());
                (test, is_dropped) = (test_of(opaque(greatest)), is_before_all);
            }
            copy::wait::<1>();
            let batch: [Vec16; BATCH] = from_fn(|nth| stage.load16(4 * WARP * nth as u32));
            let marked = |test: &dyn Fn(u32, u32) -> bool| {
                let is_marked = |nth: usize| {
                    test(batch[nth / K::PER_VEC16].0[nth * K::BYTES as usize / 4 % 4], nth as u32)
                };
                (0..BATCH * K::PER_VEC16)
                    .fold(0u32, |marks, nth| if is_marked(nth) { marks | 1 << nth } else { marks })
            };
            let [factor, addend, most] = test;
            let mut marks = if is_dropped {
                0
            } else if factor != 0 {
                let factors = [opaque(factor << (32 - 8 * K::BYTES)), factor];
                marked(&|word, nth| word.wrapping_mul(factors[nth as usize % 2]).wrapping_add(addend) <= most)
            } else {
                let passes = |key| (order.ordered(key) <= most) & !order.skips(key);
                marked(&|word, nth| passes(Vectors::<K>::key_of(opaque(word), nth)))
            };
            let first = turn + lane();
            if turn + TURN > vectors.count {
                marks &= !u32::MAX
                    .unbounded_shl(opaque(vectors.count.saturating_sub(first)).div_ceil(WARP) * per_vector);
            }
            if has_mask {
                let mask = self.window().mask;
                let bits = [0, 1, 2, 3]
                    .map(|nth| mask.bits(index_of((first + nth * WARP).min(vectors.count - 1)), per_vector));
                marks &= (0..BATCH).fold(0, |all, nth| {
                    all | (bits[nth] & ((1 << per_vector) - 1)) << (nth as u32 * per_vector)
                });
            }
            let mut at = if marks == 0 { 0 } else { kept.fetch_add(0, marks.count_ones()) };
            each_bit(marks, |bit| {
                let ahead = bit + opaque(bit / per_vector) * ((WARP - 1) * per_vector);
                let key = (stage.cast::<K>().load(ahead).widen() as u32) << (32 - 8 * K::BYTES);
                keep(at, order.ordered(key), preference.of_index(index_of(first) + ahead));
                at += 1;
            });
            nth += plan.readers;
            turns = [turns[1], self.turn(nth + plan.readers)];
            Self::request(&vectors, turns[1], stage);
            (stage, is_second) = (
                stage
                    .slice(if is_second { plan.capacity.wrapping_neg() } else { plan.capacity }, stage.len()),
                !is_second,
            );
        }
    }

    /// What counts a candidate, and puts its ordered key and its preference into a slot if that lies below `end`.
    #[inline(always)]
    pub(super) fn keeper(&self, range: [u32; 2], end: u32) -> impl Fn(u32, u32, u32) {
        let (slots, count) = (self.slots(), self.counting(range));
        move |at, ordered, preference| {
            count(ordered);
            if at < end {
                slots.store(at, ordered);
                slots.store(self.params.plan.capacity + at, preference);
            }
        }
    }
}
