//! What a call asks beyond plain selection.

use super::{Eligibility, IndexMap, ScalarSource};
use crate::key_order::{Direction, KeyMasks, KeyType};

/// The options of a call. Plain selecting kernels do not read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Options {
    /// Which keys may be selected.
    pub eligibility: Eligibility,
    /// How they compare.
    pub rewrite: KeyRewrite,
    /// What becomes of the indices.
    pub index_map: IndexMap,
    /// Device address of the indices before that, laid out as the others; 0 if they are not asked for, here
    /// and below.
    pub raw_indices: u64,
    /// Device address of a `u32` for each segment: the number of its items.
    pub item_counts: u64,
    /// Device address of the k-th key of each segment: the worst of those that were selected by their value.
    pub kth_keys: u64,
    /// Device address of a `u32` for each segment: the number of keys that are better than the k-th.
    pub better_counts: u64,
    /// Likewise of the keys that tie with the k-th, which is one of them. No selecting kernel writes these.
    pub tie_counts: u64,
    /// Rows are filled up to this many items, if that is more than their k.
    pub fill_len: u64,
}

impl Options {
    /// None.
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

/// The rows of a mask or of a page table, and which of them each segment has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TableRows {
    /// The row of each segment. If it is an immediate, segment `s` has row `s`.
    pub row_map: ScalarSource,
    /// Elements from a row to the next.
    pub pitch: u64,
    /// The number of rows. A greater row counts as the last.
    pub count: u64,
}

impl TableRows {
    /// One row for all segments.
    pub const SHARED: Self = Self { row_map: ScalarSource::immediate(0), pitch: 0, count: 1 };
}

/// For calls that skip a key: a map from floats to unsigned integers of their width, of which the least is
/// the best. It moves NaNs to where the call wants them. Since the two zeros share a value, the greatest is
/// left over for keys that are absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KeyRewrite {
    /// The order-preserving map of the key type, and the mask of the direction.
    masks: KeyMasks<u64>,
    direction_mask: u64,
    /// What is added then, modulo the width; it is 0 if NaNs stay where they are.
    nan_shift: u64,
    /// The lower of the two zeros after that.
    lower_zero: u64,
    /// The bits of the key that is absent, −∞; 0 if none is.
    pub skipped_key: u64,
}

impl KeyRewrite {
    /// Keys stay as they are.
    pub const NONE: Self =
        Self { masks: KeyType::U64.masks(), direction_mask: 0, nan_shift: 0, lower_zero: 0, skipped_key: 0 };

    /// The map of a call with this [`key_shift`](super::KernelParams::key_shift).
    #[must_use]
    pub(super) const fn new(key_type: KeyType, direction: Direction, shift: u64, skipped: u64) -> Self {
        let ones = key_type.width().mask();
        Self {
            masks: key_type.masks(),
            direction_mask: direction.mask(),
            nan_shift: shift,
            lower_zero: (ones / 2).wrapping_add(shift) & ones,
            skipped_key: skipped,
        }
    }

    /// Whether keys stay as they are.
    #[must_use]
    #[inline(always)]
    pub const fn is_identity(&self) -> bool {
        self.skipped_key == 0
    }

    /// The integer of a float.
    #[must_use]
    #[inline(always)]
    pub fn apply<K: crate::key_order::KeyBits>(&self, key: K) -> K {
        // In words of the key's own size: with longer ones a kernel spills the keys that it holds.
        macro_rules! apply_in_word {
            ($word:ty) => {{
                let cut = |value: u64| K::from_u64(value).to_u64() as $word;
                let (bits, ones) = (cut(key.to_u64()), cut(u64::MAX));
                let sign = (bits >> (K::WIDTH.bits() - 1)).wrapping_neg();
                let flipped =
                    bits ^ (sign & cut(self.masks.m1) | cut(self.masks.m2)) ^ cut(self.direction_mask);
                let moved = flipped.wrapping_add(cut(self.nan_shift)) & ones;
                let absent = if bits == cut(self.skipped_key) { ones } else { 0 };
                K::from_u64((moved.wrapping_sub((moved > cut(self.lower_zero)).into()) | absent) as u64)
            }};
        }
        if K::WIDTH.bits() <= 32 { apply_in_word!(u32) } else { apply_in_word!(u64) }
    }
}
