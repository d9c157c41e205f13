//! The features that a call can use in addition to plain selection.

use super::{Eligibility, IndexMap, ScalarSource};
use crate::key_order::{Direction, KeyMasks, KeyType};

/// The options of a call. [Plain](super) kernels do not read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Options {
    /// Which keys may be selected.
    pub eligibility: Eligibility,
    /// How the keys are transformed before they are compared, if the call must never select −∞. The serving
    /// and prefill kernels use only its [`skipped_key`](KeyRewrite::skipped_key).
    pub rewrite: KeyRewrite,
    /// How the selected indices are translated before they are written.
    pub index_map: IndexMap,
    /// Device address of an extra output that receives the indices before `index_map` is applied, or 0. It
    /// has the same layout as the output for the translated indices.
    pub raw_indices: u64,
    /// Device address of one `u32` per segment that receives the number of selected items, or 0.
    pub item_counts: u64,
    /// Device address of one key per segment that receives the k-th key, or 0. The k-th key is the worst
    /// selected key, not counting [forced keys](Eligibility).
    pub kth_keys: u64,
    /// Device address of one `u32` per segment that receives the number of keys better than the k-th key, or
    /// 0.
    pub better_counts: u64,
    /// Device address of one `u32` per segment that receives the number of keys equal to the k-th key, or 0.
    /// The count includes the k-th key itself. This output is always written by a separate kernel, after the
    /// selection.
    pub tie_counts: u64,
    /// With [`Flags::FILL`](super::Flags::FILL), an output row is padded to this length or to its `k`,
    /// whichever is greater.
    pub fill_len: u64,
}

impl Options {
    /// The options of a call that uses none.
    pub const NONE: Self = Self {
        eligibility: Eligibility::ALL,
        rewrite: KeyRewrite::NONE,
        index_map: IndexMap::NONE,
        raw_indices: 0,
        item_counts: 0,
        kth_keys: 0,
        better_counts: 0,
        tie_counts: 0,
        fill_len: 0,
    };
}

/// The rows of a mask or of a page table, and the mapping from segments to those rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TableRows {
    /// The index of the row that each segment uses. An immediate stands for "no mapping": segment `s` then
    /// uses row `s`.
    pub row_map: ScalarSource,
    /// Distance between consecutive rows, in elements.
    pub pitch: u64,
    /// Number of rows. A row index past the end is clamped to the last row.
    pub count: u64,
}

impl TableRows {
    /// A single row that all segments share, because every row index is clamped to 0.
    pub const SHARED: Self = Self { row_map: ScalarSource::immediate(0), pitch: 0, count: 1 };
}

/// Maps floats to unsigned integers of the same width, for calls that must never select one particular key,
/// the *skipped key*.
///
/// The best key maps to the smallest integer, and NaNs are ordered as the call requests. −0.0 and +0.0 map to
/// the same integer, which frees the largest integer for the skipped key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KeyRewrite {
    /// The masks that map a key to an unsigned integer of the same order.
    masks: KeyMasks<u64>,
    /// All ones if the largest keys are selected, otherwise 0. It is XORed with the mapped key.
    direction_mask: u64,
    /// The offset that moves the NaNs of one sign to the opposite end of the order, or 0. It is added after
    /// `masks` and `direction_mask` have been applied, and wraps around at the key width.
    nan_shift: u64,
    /// The smaller of the two values that −0.0 and +0.0 have after the shift. All larger values are
    /// decremented, which merges the two zeros.
    lower_zero: u64,
    /// The bits of the key that is never selected, which is −∞; 0 if no key is skipped.
    pub skipped_key: u64,
}

impl KeyRewrite {
    /// The rewrite of a call that skips no key, and so leaves its keys unchanged.
    pub const NONE: Self =
        Self { masks: KeyType::U64.masks(), direction_mask: 0, nan_shift: 0, lower_zero: 0, skipped_key: 0 };

    /// Returns the rewrite for a call whose [`key_shift`](super::KernelParams::key_shift) is `nan_shift`.
    #[must_use]
    pub(super) const fn new(
        key_type: KeyType,
        direction: Direction,
        nan_shift: u64,
        skipped_key: u64,
    ) -> Self {
        let all_ones = key_type.width().mask();
        Self {
            masks: key_type.masks(),
            direction_mask: direction.mask(),
            nan_shift,
            // Before the shift, the two zeros are the two values in the middle of the range, in either
            // direction.
            lower_zero: (all_ones / 2).wrapping_add(nan_shift) & all_ones,
            skipped_key,
        }
    }

    /// Returns whether the keys are used unchanged, in which case [`apply`](Self::apply) is not needed.
    #[must_use]
    #[inline(always)]
    pub const fn is_identity(&self) -> bool {
        self.skipped_key == 0
    }

    /// Returns the unsigned integer to which the float with the bits `key` maps.
    #[must_use]
    #[inline(always)]
    pub fn apply<K: crate::key_order::KeyBits>(&self, key: K) -> K {
        // Keys of up to 32 bits use 32-bit arithmetic. With 64-bit words, a kernel would spill the keys that
        // it holds in registers.
        macro_rules! apply_in_word {
            ($word:ty) => {{
                let truncate = |value: u64| K::from_u64(value).to_u64() as $word;
                let (bits, all_ones) = (truncate(key.to_u64()), truncate(u64::MAX));
                let sign_mask = (bits >> (K::WIDTH.bits() - 1)).wrapping_neg();
                // `m1` holds the bits to flip in a negative key, and `m2` the bits to flip in every key.
                let flipped = bits
                    ^ (sign_mask & truncate(self.masks.m1) | truncate(self.masks.m2))
                    ^ truncate(self.direction_mask);
                let shifted = flipped.wrapping_add(truncate(self.nan_shift)) & all_ones;
                // The result is decremented above `lower_zero` to merge the two zeros, and is all ones for
                // the skipped key.
                let skipped_mask = if bits == truncate(self.skipped_key) { all_ones } else { 0 };
                K::from_u64(
                    (shifted.wrapping_sub((shifted > truncate(self.lower_zero)).into()) | skipped_mask)
                        as u64,
                )
            }};
        }
        if K::WIDTH.bits() <= 32 { apply_in_word!(u32) } else { apply_in_word!(u64) }
    }
}
