//! Codes. A key's code is the number of its bucket, and bucket 0 is the best.
//!
//! Codes only have to keep the order of the keys, since those of the splitter are ranked exactly. So the
//! range of the buckets is a guess, and the first and the last one take all keys beyond it.

use super::row::Row;
use crate::arch::float::{multiply_add, multiply_add_saturated, reciprocal};
use crate::arch::{begin_stage, block, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_of_vector, number_of};
use cluster_topk_abi::key_order::KeyType;
use cluster_topk_abi::params::{PrefillParams, WordOrder};
use cluster_topk_abi::policy::PrefillMemory;

/// The worst code.
pub(super) const LAST: u32 = PrefillMemory::BUCKETS - 1;

/// Buckets of equal width over the keys as numbers. It has no place for NaNs.
#[derive(Clone, Copy)]
pub(super) struct FloatCode {
    scale: f32,
    offset: f32,
}

impl FloatCode {
    /// The shares of the buckets that lie before the best sampled key, and behind the worst. Many keys of a
    /// long row are better than the whole sample.
    const BEFORE_SAMPLE: f32 = 0.2;
    const BEHIND_SAMPLE: f32 = 0.02;

    /// The first warp guesses the range, and tells the others. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once.
    #[inline(always)]
    pub(super) unsafe fn of_sample<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) -> Self {
        begin_stage!("sample");
        let told = row.memory().float_code;
        if THREADS == thread::WARP || thread::warp_index() == 0 {
            let Self { scale, offset } = Self::guess(row);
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
    unsafe fn guess<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) -> Self {
        let params = &row.params();
        let vectors = row.whole_vectors();
        let vector =
            vectors.start + vectors.end.saturating_sub(vectors.start) * thread::lane() / thread::WARP;
        let position = vector * Row::<K, THREADS>::PER_VECTOR;
        let keys = row.keys.load16_once_below(position.into(), vector, vectors.end);
        let [a, b, c, d] = [0, 1, 2, 3]
            .map(|nth| params.sign * number_of(key_of_vector::<K>(keys, nth), has_halves::<K>(params)));

        let best = a.min(b).min(c.min(d));
        // The k-th key of a small share is better than the best of some lane.
        let worst = if 4 * row.k <= row.end { best } else { a.max(b).max(c.max(d)) };
        // Masks and forced keys would stretch the range, and do not count.
        let best = if best > -params.huge { best } else { params.huge };
        let worst = if worst < params.huge { worst } else { -params.huge };
        let best = of_sortable(warp::reduce_min(warp::ALL, sortable(best)));
        let worst = of_sortable(warp::reduce_max(warp::ALL, sortable(worst)));
        Self::between(best, worst, params.sign)
    }

    /// `best` and `worst` are products of keys with `sign`.
    #[inline(always)]
    fn between(best: f32, worst: f32, sign: f32) -> Self {
        let scale = (1.0 - Self::BEFORE_SAMPLE - Self::BEHIND_SAMPLE) * reciprocal(worst - best);
        let offset = multiply_add(-best, scale, Self::BEFORE_SAMPLE);
        // Any finite numbers keep the order of the keys if the scale is positive.
        let is_usable = scale > 0.0 && offset.abs() < f32::INFINITY;
        if is_usable { Self { scale: sign * scale, offset } } else { Self { scale: sign, offset: 0.5 } }
    }

    /// The result of the second multiplication is subnormal, so its bits are the code. Adding +0 rules out
    /// −0.
    #[inline(always)]
    pub(super) fn of(self, key: f32) -> u32 {
        multiply_add(multiply_add_saturated(key, self.scale, self.offset), f32::from_bits(LAST), 0.0)
            .to_bits()
    }
}

/// Whether the keys are `f16`.
#[inline(always)]
pub(super) fn has_halves<K: Key>(params: &PrefillParams) -> bool {
    K::BYTES == 2 && params.call.key_type == KeyType::F16
}

/// An integer that compares as the number does. A warp has reductions only for integers.
#[inline(always)]
fn sortable(number: f32) -> u32 {
    let bits = number.to_bits();
    bits ^ ((bits as i32 >> 31) as u32 | 1 << 31)
}

#[inline(always)]
fn of_sortable(word: u32) -> f32 {
    f32::from_bits(word ^ (!(word as i32 >> 31) as u32 | 1 << 31))
}

/// The ordered keys from `least` to `greatest`. It is empty if they are reversed.
#[derive(Clone, Copy)]
pub(super) struct KeyRange {
    pub(super) least: u32,
    pub(super) greatest: u32,
}

/// Buckets of 2^`shift` ordered keys from `base` on. It orders all keys, and a bucket can be a single one.
#[derive(Clone, Copy)]
pub(super) struct IntegerCode {
    base: u32,
    shift: u32,
}

impl IntegerCode {
    /// A range that is not empty gets at most half of the buckets, in their middle.
    #[inline(always)]
    pub(super) fn around(range: KeyRange) -> Self {
        let span = range.greatest - range.least;
        let shift = 25u32.saturating_sub(span.leading_zeros());
        let middle = range.least + span / 2;
        Self { base: middle.saturating_sub((LAST / 2) << shift), shift }
    }

    #[inline(always)]
    pub(super) fn of(self, ordered: u32) -> u32 {
        (ordered.saturating_sub(self.base) >> self.shift).min(LAST)
    }

    /// The ordered keys of a code that some key has.
    #[inline(always)]
    pub(super) fn keys_of(self, code: u32) -> KeyRange {
        let first = self.base + (code << self.shift);
        KeyRange {
            least: if code == 0 { 0 } else { first },
            greatest: if code == LAST { u32::MAX } else { first.saturating_add((1 << self.shift) - 1) },
        }
    }
}

/// The ordered key of a key whose bits are the highest ones of a word. Neighbouring values differ by 1.
#[inline(always)]
pub(super) fn ordered<K: Key>(order: &WordOrder, bits: u32) -> u32 {
    order.ordered(bits) >> (32 - 8 * K::BYTES)
}
