//! Maps keys to *codes*. A key's code is the one-byte number of its bucket, and bucket 0 holds the best keys.
//!
//! The only requirement is that the mapping is monotonic: a better key gets the same code as a worse key, or
//! a smaller one. That suffices because the keys in the splitter (the k-th key's bucket) are ranked exactly.
//! The range of the buckets can therefore be an estimate. The first and the last bucket also take all keys
//! outside that range.

use super::row::PrefillRow;
use crate::arch::float::{multiply_add, multiply_add_saturated, reciprocal};
use crate::arch::{begin_stage, block, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_to_f32};
use cluster_topk_abi::key_order::KeyType;
use cluster_topk_abi::params::{PrefillParams, WordKeyOrder};
use cluster_topk_abi::policy::PrefillMemory;

/// The code of the worst bucket.
pub(super) const MAX_CODE: u32 = PrefillMemory::BUCKETS - 1;

/// Maps floating-point keys to buckets of equal width, by a linear function of their value. The first
/// [counting pass](super::count) of a row uses this encoder. It does not order NaNs correctly.
#[derive(Clone, Copy)]
pub(super) struct FloatEncoder {
    scale: f32,
    offset: f32,
}

impl FloatEncoder {
    /// The fraction of the buckets that is reserved for keys better than the sampled range. It is large
    /// because a long row has many keys that are better than the whole sample.
    const MARGIN_BEFORE_SAMPLE: f32 = 0.2;
    /// The fraction of the buckets that is reserved for keys worse than the sampled range.
    const MARGIN_AFTER_SAMPLE: f32 = 0.02;

    /// Estimates the range of the buckets from a sample of the row. Warp 0 takes the sample, and publishes
    /// the encoder in shared memory. Includes a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and only once.
    #[inline(always)]
    pub(super) unsafe fn from_sample<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        begin_stage!("sample");
        let published = row.memory().float_encoder;
        if THREADS == thread::WARP_SIZE || thread::warp_index() == 0 {
            let Self { scale, offset } = Self::estimate_by_warp(row);
            if thread::lane() == 0 {
                published.store(0, u64::from(offset.to_bits()) << 32 | u64::from(scale.to_bits()));
            }
        }
        block::sync();
        let packed = published.load(0);
        Self { scale: f32::from_bits(packed as u32), offset: f32::from_bits((packed >> 32) as u32) }
    }

    /// Computes an encoder from 128 sampled keys. Each lane loads a vector and uses its first four keys, and
    /// the lanes are spread evenly over the row.
    ///
    /// # Safety
    ///
    /// All lanes of a warp must call this together.
    #[allow(
        clippy::disallowed_methods,
        reason = "`min` and `max` drop NaNs, which must not affect the range"
    )]
    #[inline(always)]
    unsafe fn estimate_by_warp<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        let params = &row.params();
        let vectors = row.whole_vectors();
        let vector =
            vectors.start + vectors.end.saturating_sub(vectors.start) * thread::lane() / thread::WARP_SIZE;
        let position = vector * PrefillRow::<K, THREADS>::KEYS_PER_VECTOR;
        // If the row has no whole vector, nothing is loaded and the keys are zeros.
        let keys = row.keys.load16_once_if_below(position.into(), vector, vectors.end);
        // Multiplying by `sign`, which is 1 or −1, makes the best key the smallest.
        let [a, b, c, d] = [0, 1, 2, 3].map(|i| {
            params.sign * key_bits_to_f32(key_bits_in_vector::<K>(keys, i), has_f16_keys::<K>(params))
        });

        let best = a.min(b).min(c.min(d));
        // If at most a quarter of the keys are selected, it is very likely that at least one lane has sampled
        // no selected key. The range can then end at the worst of the lanes' best keys, and still include the
        // k-th key.
        let worst = if 4 * row.k <= row.end { best } else { a.max(b).max(c.max(d)) };
        // Models use huge values to mask keys or to force their selection, and those would stretch the range.
        // A lane replaces such a value with the opposite extreme, which does not affect the reduction.
        let best = if best > -params.huge_magnitude { best } else { params.huge_magnitude };
        let worst = if worst < params.huge_magnitude { worst } else { -params.huge_magnitude };
        let best = from_sortable_bits(warp::reduce_min(warp::FULL_MASK, to_sortable_bits(best)));
        let worst = from_sortable_bits(warp::reduce_max(warp::FULL_MASK, to_sortable_bits(worst)));
        Self::from_range(best, worst, params.sign)
    }

    /// Creates an encoder for the sampled range from `best` to `worst`. Both have already been multiplied by
    /// `sign`, which makes the best key the smallest.
    #[inline(always)]
    fn from_range(best: f32, worst: f32, sign: f32) -> Self {
        let scale = (1.0 - Self::MARGIN_BEFORE_SAMPLE - Self::MARGIN_AFTER_SAMPLE) * reciprocal(worst - best);
        let offset = multiply_add(-best, scale, Self::MARGIN_BEFORE_SAMPLE);
        // Any finite offset and positive scale preserve the order of the keys. So if the sample gives no
        // usable range, fixed values are correct too.
        let is_usable = scale > 0.0 && offset.abs() < f32::INFINITY;
        if is_usable { Self { scale: sign * scale, offset } } else { Self { scale: sign, offset: 0.5 } }
    }

    /// Returns the code of `key`, which is the number of its bucket.
    ///
    /// The first multiply-add maps the key to the range from 0 to 1. The second multiplies by the subnormal
    /// float whose bits are `MAX_CODE`. The bits of a subnormal float are proportional to its value, so the
    /// bits of the product are the code, and no conversion to an integer is needed. Adding +0 turns a product
    /// of −0 into +0.
    #[inline(always)]
    pub(super) fn encode(self, key: f32) -> u32 {
        multiply_add(multiply_add_saturated(key, self.scale, self.offset), f32::from_bits(MAX_CODE), 0.0)
            .to_bits()
    }
}

/// Returns whether the keys are `f16`, rather than `bf16` or `f32`.
#[inline(always)]
pub(super) fn has_f16_keys<K: Key>(params: &PrefillParams) -> bool {
    K::BYTES == 2 && params.call.key_type == KeyType::F16
}

/// Maps a float to an unsigned integer with the same order, because warp reductions support only integers.
#[inline(always)]
fn to_sortable_bits(value: f32) -> u32 {
    let bits = value.to_bits();
    // Flip all bits of a negative value, and only the sign bit of any other value.
    bits ^ ((bits as i32 >> 31) as u32 | 1 << 31)
}

/// The inverse of [`to_sortable_bits`].
#[inline(always)]
fn from_sortable_bits(word: u32) -> f32 {
    f32::from_bits(word ^ (!(word as i32 >> 31) as u32 | 1 << 31))
}

/// An inclusive range of ordered keys. It is empty if `min` is greater than `max`.
#[derive(Clone, Copy)]
pub(super) struct PrefillKeyRange {
    pub(super) min: u32,
    pub(super) max: u32,
}

/// Maps ordered keys to buckets of 2^`shift` consecutive values, starting at `base`. Unlike [`FloatEncoder`],
/// it orders all keys including NaNs, and it can give a single value its own bucket.
#[derive(Clone, Copy)]
pub(super) struct IntegerEncoder {
    base: u32,
    shift: u32,
}

impl IntegerEncoder {
    /// Creates an encoder that maps `range` to the middle buckets, using about half of all buckets at most.
    /// The range must not be empty.
    #[inline(always)]
    pub(super) fn centered_on(range: PrefillKeyRange) -> Self {
        let span = range.max - range.min;
        // The smallest shift that leaves at most 32 − 25 = 7 bits of the span, or 128 buckets.
        let shift = 25u32.saturating_sub(span.leading_zeros());
        let middle = range.min + span / 2;
        Self { base: middle.saturating_sub((MAX_CODE / 2) << shift), shift }
    }

    #[inline(always)]
    pub(super) fn encode(self, ordered: u32) -> u32 {
        (ordered.saturating_sub(self.base) >> self.shift).min(MAX_CODE)
    }

    /// Returns the range of ordered keys that map to `code`. At least one key must map to it.
    #[inline(always)]
    pub(super) fn key_range(self, code: u32) -> PrefillKeyRange {
        let first = self.base + (code << self.shift);
        PrefillKeyRange {
            min: if code == 0 { 0 } else { first },
            max: if code == MAX_CODE { u32::MAX } else { first.saturating_add((1 << self.shift) - 1) },
        }
    }
}

/// Converts a key, given in the highest bits of `bits`, to its ordered key in the lowest bits of the result.
/// Consecutive key values then differ by 1.
#[inline(always)]
pub(super) fn to_ordered_key<K: Key>(order: &WordKeyOrder, bits: u32) -> u32 {
    order.ordered_key(bits) >> (32 - 8 * K::BYTES)
}
