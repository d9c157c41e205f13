//! Tests which keys of a streamed [chunk](super::super::ring) pass the bound. This test is most of the cost
//! of a streamed key, so the common key orders have special versions that take two or three instructions per
//! key.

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

/// A test of whether a key passes the bound. `kind` is one of the `KIND_…` constants. It is a `u32` rather
/// than an `enum` because the test is stored in shared memory.
#[derive(Clone, Copy)]
pub(super) struct KeyTest {
    kind: u32,
    factor: u32,
    addend: u32,
    limit: u32,
}

/// A key passes if, as an `f32`, it is not less than `limit`. NaNs therefore pass.
const KIND_FLOAT: u32 = 0;
/// A key passes if `key * factor + addend <= limit`, in wrapping arithmetic on the key's bits.
const KIND_AFFINE: u32 = 1;
/// A key passes if the call does not skip it, and its ordered key is at most `limit`.
const KIND_ORDERED: u32 = 2;
/// No key passes.
const KIND_NEVER: u32 = 3;

impl KeyTest {
    /// The test that no key passes.
    pub(super) const NEVER: Self = Self { kind: KIND_NEVER, factor: 0, addend: 0, limit: 0 };

    /// Returns the cheapest test that passes the keys whose ordered key is at most `max_key`.
    #[inline(always)]
    pub(super) fn for_max_key<K: Key>(max_key: u32, order: &WordKeyOrder) -> Self {
        // A 16-bit key is tested in the upper half of a word, whose lower half may hold anything.
        let unused_bits_mask = if K::BYTES == 2 { 0xffff } else { 0 };
        if let Some(float_limit) = order.float_bound_test(max_key) {
            Self { kind: KIND_FLOAT, limit: float_limit.to_bits(), ..Self::NEVER }
        } else if let Some([factor, addend, limit]) = order.affine_bound_test(max_key, unused_bits_mask) {
            Self { kind: KIND_AFFINE, factor, addend, limit }
        } else {
            Self { kind: KIND_ORDERED, limit: max_key, ..Self::NEVER }
        }
    }

    #[inline(always)]
    pub(super) fn store(self, words: Shared<u32>, offset: u32) {
        words.store16(offset, Vec16([self.kind, self.factor, self.addend, self.limit]));
    }

    #[inline(always)]
    pub(super) fn load(words: ReadOnlyShared<u32>, offset: u32) -> Self {
        let Vec16([kind, factor, addend, limit]) = words.load16(offset);
        Self { kind, factor, addend, limit }
    }

    /// Tests this lane's keys of a chunk, and returns a bitmask in which bit `n` is set if the lane's key `n`
    /// passes. `load(i)` returns the lane's vector `i`.
    #[inline(always)]
    pub(super) fn pass_mask<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordKeyOrder) -> u32 {
        let batch: [Vec16; VECTORS_PER_BATCH] = from_fn(|i| load(i as u32));
        // Returns the 32-bit word that contains the lane's key `i`.
        let word_of = |i: usize| batch[i / K::PER_VEC16].0[i * K::BYTES as usize / 4 % 4];
        // The keys are tested in *quads* of four. `push_bits_at_most` and `push_bits_not_less` compare a quad
        // with the limit, and shift the four results into the mask. The first quad is shifted in last, so it
        // gets the lowest bits.
        let quads = (0..VECTORS_PER_BATCH * K::PER_VEC16 / 4).rev();
        // The kinds are checked one after another, with the most common kind first. Without `opaque`, the
        // compiler would reorder this chain into a search among the kinds.
        if self.kind == KIND_AFFINE {
            // An even-numbered 16-bit key is in the lower half of its word. Its factor is shifted, so that
            // the multiplication also moves the key to the upper half. For 32-bit keys, the two factors are
            // equal.
            let factors = [opaque(self.factor << (32 - 8 * K::BYTES)), self.factor];
            let value = |i: usize| word_of(i).wrapping_mul(factors[i % 2]).wrapping_add(self.addend);
            quads.fold(0, |mask, quad| push_bits_at_most(mask, from_fn(|i| value(4 * quad + i)), self.limit))
        } else if opaque(self.kind) == KIND_FLOAT {
            let value = |i: usize| f32::from_bits(key_bits_in_word::<K>(word_of(i), i));
            let float_limit = f32::from_bits(self.limit);
            quads
                .fold(0, |mask, quad| push_bits_not_less(mask, from_fn(|i| value(4 * quad + i)), float_limit))
        } else if self.kind == KIND_ORDERED {
            self.pass_mask_by_ordered_keys::<K>(load, order)
        } else {
            0
        }
    }

    /// Computes [`pass_mask`](Self::pass_mask) from the ordered keys, which works for every key order.
    ///
    /// The loop handles one vector at a time and must not be unrolled. With all keys at once, the assembler
    /// for sm_120 spills registers.
    #[inline(always)]
    fn pass_mask_by_ordered_keys<K: Key>(self, load: impl Fn(u32) -> Vec16, order: &WordKeyOrder) -> u32 {
        let mut mask = 0;
        for vector_index in strided(0, opaque(VECTORS_PER_BATCH as u32), 1) {
            let vector = load(vector_index);
            let vector_mask = (0..K::PER_VEC16).fold(0, |bits, i| {
                let key = key_bits_in_vector::<K>(vector, i);
                let passes = (order.ordered_key(key) <= self.limit) & !order.is_skipped(key);
                bits | u32::from(passes) << i
            });
            mask |= vector_mask.wrapping_shl(vector_index * AlignedVectors::<K>::KEYS_PER_VECTOR);
        }
        mask
    }
}
