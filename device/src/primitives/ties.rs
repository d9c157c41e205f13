//! Ties: keys that equal the k-th best, of which only some are selected.
//!
//! Items are ordered by their ordered key, and items with equal keys by *preference*, a number of which lower
//! values are selected first. It is the index, or, if the call prefers larger indices, the index counted from
//! the other end. No two items are equal in this order. So a segment of equal keys is as easy to select from
//! as any other, and the selected set is the same each time.

use crate::arch::{thread, warp};
use cluster_topk_abi::params::Flags;

/// The map from indices to preferences: the item with the least preference is selected first among equal
/// keys.
#[derive(Clone, Copy, Debug)]
pub struct TiePreference {
    /// The greatest index.
    last_index: u32,
    // No `enum`, since the compiler turns tests of that into tests of 64 bits of the parameters.
    is_reversed: bool,
}

impl TiePreference {
    /// Smaller indices first, of any number of keys.
    pub const SMALLER_INDEX: Self = Self { last_index: u32::MAX - 1, is_reversed: false };

    /// Whether it matters which ties are selected: if the set must be deterministic, or the output is sorted.
    pub fn matters(flags: Flags) -> bool {
        flags.intersects(Flags::SORTED.union(Flags::DETERMINISTIC))
    }

    /// The mask that turns an index into its preference by exclusive or, in one instruction: as if a segment
    /// had 2^31 keys.
    pub const fn xor_mask(is_reversed: bool) -> u32 {
        if is_reversed { u32::MAX >> 1 } else { 0 }
    }

    /// What the call asks for, for a segment of `len` keys, at least 1. A call that asks for nothing gets the
    /// smaller indices.
    #[inline(always)]
    pub fn from_flags(flags: Flags, len: u32) -> Self {
        Self { last_index: len.wrapping_sub(1), is_reversed: flags.contains(Flags::PREFER_LARGER_INDEX) }
    }

    /// Whether larger indices are preferred.
    #[inline(always)]
    pub fn is_reversed(self) -> bool {
        self.is_reversed
    }

    /// The same direction for `len` other things, such as vectors.
    #[inline(always)]
    #[must_use]
    pub fn with_len(self, len: u32) -> Self {
        Self { last_index: len.wrapping_sub(1), ..self }
    }

    /// The preference of the item of key `index`.
    #[inline(always)]
    pub fn for_index(self, index: u32) -> u32 {
        if self.is_reversed { self.last_index.wrapping_sub(index) } else { index }
    }

    /// The preferences of the four keys from `index` on.
    #[inline(always)]
    pub fn for_four_indices(self, index: u32) -> [u32; 4] {
        let (first, step) = (self.for_index(index), if self.is_reversed { u32::MAX } else { 1 });
        [0u32, 1, 2, 3].map(|nth| first.wrapping_add(nth.wrapping_mul(step)))
    }

    /// The index of the item of this preference.
    #[inline(always)]
    pub fn index_of(self, preference: u32) -> u32 {
        self.for_index(preference)
    }

    /// The vectors of `count` keys, the first of which begins with key `head`, that have a key of preference
    /// `greatest` or less: the number of the first, and an upper bound on how many there are. Vector
    /// `number` is one of them if `number.wrapping_sub(first)` is less than the bound.
    #[inline(always)]
    pub fn vectors_within(self, greatest: u32, head: u32, count: u32) -> (u32, u32) {
        if self.is_reversed {
            // The last key of a vector is preferred to its others.
            let least = self.last_index.saturating_sub(greatest);
            // Segments have fewer than 2^31 keys, so the difference of every vector before the first wraps to
            // more than this.
            (least.saturating_sub(head) / count, 1 << 31)
        } else if greatest < head {
            (0, 0)
        } else {
            (0, (greatest - head) / count + 1)
        }
    }

    /// The lanes whose key is preferred to this lane's, if each lane of the warp has one of 32 adjacent keys,
    /// and all are equal.
    pub fn preferred_lanes(self) -> u32 {
        let below = warp::lanes_below();
        if self.is_reversed { !below & !1u32.wrapping_shl(thread::lane()) } else { below }
    }

    /// The greatest preference.
    #[inline(always)]
    pub fn max_value(self) -> u32 {
        self.last_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_within_are_those_with_a_preferred_key() {
        for flags in [Flags::empty(), Flags::PREFER_LARGER_INDEX] {
            for (len, count, head) in [(40, 4, 0), (41, 4, 3), (99, 16, 5), (i32::MAX as u32, 2, 1)] {
                let (preference, vectors) = (TiePreference::from_flags(flags, len), (len - head) / count);
                let both_ends = |end: u32| (0..end.min(50)).flat_map(move |nth| [nth, end - 1 - nth]);
                for greatest in both_ends(len) {
                    let (first, bound) = preference.vectors_within(greatest, head, count);
                    for number in both_ends(vectors) {
                        let mut indices = (0..count).map(|lane| head + number * count + lane);
                        assert_eq!(
                            number.wrapping_sub(first) < bound,
                            indices.any(|index| preference.for_index(index) <= greatest),
                            "vector {number} of {len} keys, preferences up to {greatest}, {flags:?}"
                        );
                    }
                }
            }
        }
    }
}
