//! Codes. A key's code is the number of its bucket, and bucket 0 is the best.
//!
//! Codes only have to keep the order of the keys, since those of the splitter are ranked exactly. So the
//! range of the buckets is a guess, and the first and the last one take all keys beyond it.

use super::row::PrefillRow;
use crate::arch::float::{multiply_add, multiply_add_saturated, reciprocal};
use crate::arch::{begin_stage, block, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_to_f32};
use cluster_topk_abi::key_order::KeyType;
use cluster_topk_abi::params::{PrefillParams, WordKeyOrder};
use cluster_topk_abi::policy::PrefillMemory;

/// The worst code.
pub(super) const MAX_CODE: u32 = PrefillMemory::BUCKETS - 1;

/// Buckets of equal width over the keys as numbers. It has no place for NaNs.
#[derive(Clone, Copy)]
pub(super) struct FloatEncoder {
    scale: f32,
    offset: f32,
}

impl FloatEncoder {
    /// The shares of the buckets that lie before the best sampled key, and behind the worst. Many keys of a
    /// long row are better than the whole sample.
    const MARGIN_BEFORE_SAMPLE: f32 = 0.2;
    const MARGIN_AFTER_SAMPLE: f32 = 0.02;

    /// The first warp guesses the range, and tells the others. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once.
    #[inline(always)]
    pub(super) unsafe fn from_sample<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        begin_stage!("sample");
        let told = row.memory().float_encoder;
        if THREADS == thread::WARP_SIZE || thread::warp_index() == 0 {
            let Self { scale, offset } = Self::estimate_by_warp(row);
            if thread::lane() == 0 {
                told.store(0, u64::from(offset.to_bits()) << 32 | u64::from(scale.to_bits()));
            }
        }
        block::sync();
        let words = told.load(0);
        Self { scale: f32::from_bits(words as u32), offset: f32::from_bits((words >> 32) as u32) }
    }

    /// From four keys of each lane, which are spread over the row.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together.
    #[allow(clippy::disallowed_methods, reason = "a NaN is not to count for the range")]
    #[inline(always)]
    unsafe fn estimate_by_warp<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        let params = &row.params();
        let vectors = row.whole_vectors();
        let vector =
            vectors.start + vectors.end.saturating_sub(vectors.start) * thread::lane() / thread::WARP_SIZE;
        let position = vector * PrefillRow::<K, THREADS>::KEYS_PER_VECTOR;
        let keys = row.keys.load16_once_if_below(position.into(), vector, vectors.end);
        let [a, b, c, d] = [0, 1, 2, 3].map(|nth| {
            params.sign * key_bits_to_f32(key_bits_in_vector::<K>(keys, nth), has_f16_keys::<K>(params))
        });

        let best = a.min(b).min(c.min(d));
        // The k-th key of a small share is better than the best of some lane.
        let worst = if 4 * row.k <= row.end { best } else { a.max(b).max(c.max(d)) };
        // Masks and forced keys would stretch the range, and do not count.
        let best = if best > -params.huge_magnitude { best } else { params.huge_magnitude };
        let worst = if worst < params.huge_magnitude { worst } else { -params.huge_magnitude };
        let best = from_sortable_bits(warp::reduce_min(warp::FULL_MASK, to_sortable_bits(best)));
        let worst = from_sortable_bits(warp::reduce_max(warp::FULL_MASK, to_sortable_bits(worst)));
        Self::from_range(best, worst, params.sign)
    }

    /// `best` and `worst` are products of keys with `sign`.
    #[inline(always)]
    fn from_range(best: f32, worst: f32, sign: f32) -> Self {
        let scale = (1.0 - Self::MARGIN_BEFORE_SAMPLE - Self::MARGIN_AFTER_SAMPLE) * reciprocal(worst - best);
        let offset = multiply_add(-best, scale, Self::MARGIN_BEFORE_SAMPLE);
        // Any finite numbers keep the order of the keys if the scale is positive.
        let is_usable = scale > 0.0 && offset.abs() < f32::INFINITY;
        if is_usable { Self { scale: sign * scale, offset } } else { Self { scale: sign, offset: 0.5 } }
    }

    /// The result of the second multiplication is subnormal, so its bits are the code. Adding +0 rules out
    /// −0.
    #[inline(always)]
    pub(super) fn encode(self, key: f32) -> u32 {
        multiply_add(multiply_add_saturated(key, self.scale, self.offset), f32::from_bits(MAX_CODE), 0.0)
            .to_bits()
    }
}

/// Whether the keys are `f16`.
#[inline(always)]
pub(super) fn has_f16_keys<K: Key>(params: &PrefillParams) -> bool {
    K::BYTES == 2 && params.call.key_type == KeyType::F16
}

/// An integer that compares as the number does. A warp has reductions only for integers.
#[inline(always)]
fn to_sortable_bits(number: f32) -> u32 {
    let bits = number.to_bits();
    bits ^ ((bits as i32 >> 31) as u32 | 1 << 31)
}

#[inline(always)]
fn from_sortable_bits(word: u32) -> f32 {
    f32::from_bits(word ^ (!(word as i32 >> 31) as u32 | 1 << 31))
}

/// The ordered keys from `min` to `max`. It is empty if they are reversed.
#[derive(Clone, Copy)]
pub(super) struct PrefillKeyRange {
    pub(super) min: u32,
    pub(super) max: u32,
}

/// Buckets of 2^`shift` ordered keys from `base` on. It orders all keys, and a bucket can be a single one.
#[derive(Clone, Copy)]
pub(super) struct IntegerEncoder {
    base: u32,
    shift: u32,
}

impl IntegerEncoder {
    /// A range that is not empty gets at most half of the buckets, in their middle.
    #[inline(always)]
    pub(super) fn centered_on(range: PrefillKeyRange) -> Self {
        let span = range.max - range.min;
        let shift = 25u32.saturating_sub(span.leading_zeros());
        let middle = range.min + span / 2;
        Self { base: middle.saturating_sub((MAX_CODE / 2) << shift), shift }
    }

    #[inline(always)]
    pub(super) fn encode(self, ordered: u32) -> u32 {
        (ordered.saturating_sub(self.base) >> self.shift).min(MAX_CODE)
    }

    /// The ordered keys of a code that some key has.
    #[inline(always)]
    pub(super) fn key_range(self, code: u32) -> PrefillKeyRange {
        let first = self.base + (code << self.shift);
        PrefillKeyRange {
            min: if code == 0 { 0 } else { first },
            max: if code == MAX_CODE { u32::MAX } else { first.saturating_add((1 << self.shift) - 1) },
        }
    }
}

/// The ordered key of a key whose bits are the highest ones of a word. Neighbouring values differ by 1.
#[inline(always)]
pub(super) fn to_ordered_key<K: Key>(order: &WordKeyOrder, bits: u32) -> u32 {
    order.ordered_key(bits) >> (32 - 8 * K::BYTES)
}
