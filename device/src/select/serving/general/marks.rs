//! Which keys of a turn are within the bound. That is most of what a streamed key costs, so the usual orders
//! have tests of two or three instructions.

use super::super::keys::BATCH;
use super::fill::Vectors;
use crate::arch::compare::{push_at_most, push_not_less};
use crate::arch::shared::Shared;
use crate::arch::{Vec16, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnly;
use crate::primitives::strided;
use crate::primitives::vectors::{key_of_vector, key_of_word};
use cluster_topk_abi::params::WordOrder;
use core::array::from_fn;

/// A test of keys. It passes through shared memory, so its kind is a word.
#[derive(Clone, Copy)]
pub(super) struct KeyTest {
    kind: u32,
    factor: u32,
    addend: u32,
    limit: u32,
}

/// The key, as an `f32`, is not less than the limit.
const FLOAT: u32 = 0;
/// `key × factor + addend` is at most the limit.
const INTERVAL: u32 = 1;
/// The key is not absent, and its ordered key is at most the limit.
const ORDERED: u32 = 2;
const NEVER: u32 = 3;

impl KeyTest {
    /// No key passes.
    pub(super) const NEVER: Self = Self { kind: NEVER, factor: 0, addend: 0, limit: 0 };

    /// The cheapest test for the keys up to the ordered key `greatest`.
    #[inline(always)]
    pub(super) fn up_to<K: Key>(greatest: u32, order: &WordOrder) -> Self {
        let unused = if K::BYTES == 2 { 0xffff } else { 0 };
        if let Some(least) = order.least_float(greatest) {
            Self { kind: FLOAT, limit: least.to_bits(), ..Self::NEVER }
        } else if let Some([factor, addend, limit]) = order.within(greatest, unused) {
            Self { kind: INTERVAL, factor, addend, limit }
        } else {
            Self { kind: ORDERED, limit: greatest, ..Self::NEVER }
        }
    }

    #[inline(always)]
    pub(super) fn store(self, words: Shared<u32>, at: u32) {
        words.store16(at, Vec16([self.kind, self.factor, self.addend, self.limit]));
    }

    #[inline(always)]
    pub(super) fn load(words: ReadOnly<u32>, at: u32) -> Self {
        let Vec16([kind, factor, addend, limit]) = words.load16(at);
        Self { kind, factor, addend, limit }
    }

    /// A bit for each key of a lane's vectors that passes. `load` gives one of these by its number.
    #[inline(always)]
    pub(super) fn marks<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordOrder) -> u32 {
        let batch: [Vec16; BATCH] = from_fn(|nth| load(nth as u32));
        let word_of = |nth: usize| batch[nth / K::PER_VEC16].0[nth * K::BYTES as usize / 4 % 4];
        let fours = (0..BATCH * K::PER_VEC16 / 4).rev();
        // The kinds are compared one by one, the usual first. Without `opaque` the compiler would search
        // among them.
        if self.kind == INTERVAL {
            // The factor also moves the lower key of a word to the highest bits.
            let factors = [opaque(self.factor << (32 - 8 * K::BYTES)), self.factor];
            let value = |nth: usize| word_of(nth).wrapping_mul(factors[nth % 2]).wrapping_add(self.addend);
            fours.fold(0, |marks, four| push_at_most(marks, from_fn(|nth| value(4 * four + nth)), self.limit))
        } else if opaque(self.kind) == FLOAT {
            let value = |nth: usize| f32::from_bits(key_of_word::<K>(word_of(nth), nth));
            let least = f32::from_bits(self.limit);
            fours.fold(0, |marks, four| push_not_less(marks, from_fn(|nth| value(4 * four + nth)), least))
        } else if self.kind == ORDERED {
            self.marks_by_ordered_keys::<K>(load, order)
        } else {
            0
        }
    }

    /// The same by the test that serves every order. It takes a vector at a time: with all keys at once, the
    /// assembler for sm_120 spills registers.
    #[inline(always)]
    fn marks_by_ordered_keys<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordOrder) -> u32 {
        let mut marks = 0;
        for number in strided(0, opaque(BATCH as u32), 1) {
            let vector = load(number);
            let of_vector = (0..K::PER_VEC16).fold(0, |bits, nth| {
                let key = key_of_vector::<K>(vector, nth);
                let passes = (order.ordered(key) <= self.limit) & !order.skips(key);
                bits | u32::from(passes) << nth
            });
            marks |= of_vector.wrapping_shl(number * Vectors::<K>::KEYS);
        }
        marks
    }
}
