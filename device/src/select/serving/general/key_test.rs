//! Which keys of a turn are within the bound. That is most of what a streamed key costs, so the usual orders
//! have tests of two or three instructions.

use super::super::keys::VECTORS_PER_BATCH;
use super::fill::AlignedVectors;
use crate::arch::compare::{push_bits_at_most, push_bits_not_less};
use crate::arch::shared::Shared;
use crate::arch::{Vec16, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::strided;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_in_word};
use cluster_topk_abi::params::WordKeyOrder;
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
const KIND_FLOAT: u32 = 0;
/// `key × factor + addend` is at most the limit.
const KIND_INTERVAL: u32 = 1;
/// The key is not absent, and its ordered key is at most the limit.
const KIND_ORDERED: u32 = 2;
const KIND_NEVER: u32 = 3;

impl KeyTest {
    /// No key passes.
    pub(super) const NEVER: Self = Self { kind: KIND_NEVER, factor: 0, addend: 0, limit: 0 };

    /// The cheapest test for the keys up to the ordered key `greatest`.
    #[inline(always)]
    pub(super) fn for_max_key<K: Key>(greatest: u32, order: &WordKeyOrder) -> Self {
        let unused = if K::BYTES == 2 { 0xffff } else { 0 };
        if let Some(least) = order.float_bound_test(greatest) {
            Self { kind: KIND_FLOAT, limit: least.to_bits(), ..Self::NEVER }
        } else if let Some([factor, addend, limit]) = order.affine_bound_test(greatest, unused) {
            Self { kind: KIND_INTERVAL, factor, addend, limit }
        } else {
            Self { kind: KIND_ORDERED, limit: greatest, ..Self::NEVER }
        }
    }

    #[inline(always)]
    pub(super) fn store(self, words: Shared<u32>, at: u32) {
        words.store16(at, Vec16([self.kind, self.factor, self.addend, self.limit]));
    }

    #[inline(always)]
    pub(super) fn load(words: ReadOnlyShared<u32>, at: u32) -> Self {
        let Vec16([kind, factor, addend, limit]) = words.load16(at);
        Self { kind, factor, addend, limit }
    }

    /// A bit for each key of a lane's vectors that passes. `load` gives one of these by its number.
    #[inline(always)]
    pub(super) fn pass_mask<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordKeyOrder) -> u32 {
        let batch: [Vec16; VECTORS_PER_BATCH] = from_fn(|nth| load(nth as u32));
        let word_of = |nth: usize| batch[nth / K::PER_VEC16].0[nth * K::BYTES as usize / 4 % 4];
        let fours = (0..VECTORS_PER_BATCH * K::PER_VEC16 / 4).rev();
        // The kinds are compared one by one, the usual first. Without `opaque` the compiler would search
        // among them.
        if self.kind == KIND_INTERVAL {
            // The factor also moves the lower key of a word to the highest bits.
            let factors = [opaque(self.factor << (32 - 8 * K::BYTES)), self.factor];
            let value = |nth: usize| word_of(nth).wrapping_mul(factors[nth % 2]).wrapping_add(self.addend);
            fours.fold(0, |marks, four| {
                push_bits_at_most(marks, from_fn(|nth| value(4 * four + nth)), self.limit)
            })
        } else if opaque(self.kind) == KIND_FLOAT {
            let value = |nth: usize| f32::from_bits(key_bits_in_word::<K>(word_of(nth), nth));
            let least = f32::from_bits(self.limit);
            fours
                .fold(0, |marks, four| push_bits_not_less(marks, from_fn(|nth| value(4 * four + nth)), least))
        } else if self.kind == KIND_ORDERED {
            self.pass_mask_by_ordered_keys::<K>(load, order)
        } else {
            0
        }
    }

    /// The same by the test that serves every order. It takes a vector at a time: with all keys at once, the
    /// assembler for sm_120 spills registers.
    #[inline(always)]
    fn pass_mask_by_ordered_keys<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordKeyOrder) -> u32 {
        let mut marks = 0;
        for number in strided(0, opaque(VECTORS_PER_BATCH as u32), 1) {
            let vector = load(number);
            let of_vector = (0..K::PER_VEC16).fold(0, |bits, nth| {
                let key = key_bits_in_vector::<K>(vector, nth);
                let passes = (order.ordered_key(key) <= self.limit) & !order.is_skipped(key);
                bits | u32::from(passes) << nth
            });
            marks |= of_vector.wrapping_shl(number * AlignedVectors::<K>::KEYS_PER_VECTOR);
        }
        marks
    }
}
