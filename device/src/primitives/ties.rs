//! Breaks ties, when only some of the keys that equal the k-th best key can be selected.
//!
//! Items are ordered by their ordered key, and items with equal keys by their *preference*: lower values are
//! selected first. An item's preference is its index, or its distance from the last index if the call prefers
//! larger indices.
//!
//! No two items are equal in this order. A segment of equal keys is therefore no harder to select from than
//! any other, and the selected set is deterministic. A kernel may ignore the preference unless it
//! [matters](TiePreference::matters) for the call.

use crate::arch::{thread, warp};
use cluster_topk_abi::params::Flags;

/// The mapping from an item's index to its tie-break *preference*. Among items with equal keys, the one with
/// the lowest preference value is selected first.
#[derive(Clone, Copy, Debug)]
pub struct TiePreference {
    /// The largest index in the segment.
    last_index: u32,
    /// Whether larger indices are preferred.
    // The field is a `bool` and not an `enum`, because the compiler would turn each test of an `enum` into a
    // 64-bit test of the kernel's parameters.
    is_reversed: bool,
}

impl TiePreference {
    /// Prefers smaller indices, in a segment of any length. Its `last_index` is above every real index.
    pub const SMALLER_INDEX: Self = Self { last_index: u32::MAX - 1, is_reversed: false };

    /// Returns whether it matters which ties are selected, which is the case if the selected set must be
    /// deterministic or the output is sorted.
    pub fn matters(flags: Flags) -> bool {
        flags.intersects(Flags::SORTED.union(Flags::DETERMINISTIC))
    }

    /// Returns a mask that converts an index to its preference with a single XOR. The preferences are
    /// numbered as if the segment had 2^31 keys, which does not change their order.
    pub const fn xor_mask(is_reversed: bool) -> u32 {
        if is_reversed { u32::MAX >> 1 } else { 0 }
    }

    /// Returns the call's mapping for a segment of `len` keys, where `len` is at least 1. A call without a
    /// tie-break rule prefers smaller indices.
    #[inline(always)]
    pub fn from_flags(flags: Flags, len: u32) -> Self {
        Self { last_index: len.wrapping_sub(1), is_reversed: flags.contains(Flags::PREFER_LARGER_INDEX) }
    }

    /// Returns whether larger indices are preferred.
    #[inline(always)]
    pub fn is_reversed(self) -> bool {
        self.is_reversed
    }

    /// Returns a mapping with the same direction for a sequence of `len` elements, such as the segment's
    /// vectors.
    #[inline(always)]
    #[must_use]
    pub fn with_len(self, len: u32) -> Self {
        Self { last_index: len.wrapping_sub(1), ..self }
    }

    /// Returns the preference of the item with the given index.
    #[inline(always)]
    pub fn for_index(self, index: u32) -> u32 {
        if self.is_reversed { self.last_index.wrapping_sub(index) } else { index }
    }

    /// Returns the preferences of the four consecutive indices that start at `index`.
    #[inline(always)]
    pub fn for_four_indices(self, index: u32) -> [u32; 4] {
        // With wrapping arithmetic, a step of `u32::MAX` is a step of −1.
        let (first, step) = (self.for_index(index), if self.is_reversed { u32::MAX } else { 1 });
        [0u32, 1, 2, 3].map(|i| first.wrapping_add(i.wrapping_mul(step)))
    }

    /// Returns the index of the item with the given preference.
    #[inline(always)]
    pub fn index_of(self, preference: u32) -> u32 {
        // The mapping is its own inverse.
        self.for_index(preference)
    }

    /// Finds the vectors that contain a key whose preference is at most `max_preference`. Each vector has
    /// `keys_per_vector` keys, and vector 0 starts at index `head_len`, after the keys that precede the first
    /// aligned address.
    ///
    /// Returns `(first, count)`. Vector `v` contains such a key if and only if
    /// `v.wrapping_sub(first) < count`. The range may extend past the segment's last vector.
    #[inline(always)]
    pub fn vectors_within(self, max_preference: u32, head_len: u32, keys_per_vector: u32) -> (u32, u32) {
        if self.is_reversed {
            // The most preferred key of a vector is its last one.
            let min_index = self.last_index.saturating_sub(max_preference);
            // A segment has fewer than 2^31 keys, so for every vector before `first`, `v - first` wraps
            // around to more than 2^31.
            (min_index.saturating_sub(head_len) / keys_per_vector, 1 << 31)
        } else if max_preference < head_len {
            (0, 0)
        } else {
            (0, (max_preference - head_len) / keys_per_vector + 1)
        }
    }

    /// Returns the bitmask of the lanes whose key is preferred to this lane's key, assuming that the lanes
    /// hold equal keys whose indices increase with the lane.
    pub fn preferred_lanes(self) -> u32 {
        let below = warp::lanes_below();
        if self.is_reversed { !below & !1u32.wrapping_shl(thread::lane()) } else { below }
    }

    /// Returns the largest preference value in the segment, which equals its last index. For
    /// [`SMALLER_INDEX`](Self::SMALLER_INDEX), the result is larger than any real preference.
    #[inline(always)]
    pub fn max_value(self) -> u32 {
        self.last_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_within_finds_the_vectors_with_a_preferred_key() {
        for flags in [Flags::empty(), Flags::PREFER_LARGER_INDEX] {
            for (len, keys_per_vector, head_len) in
                [(40, 4, 0), (41, 4, 3), (99, 16, 5), (i32::MAX as u32, 2, 1)]
            {
                let preference = TiePreference::from_flags(flags, len);
                let vector_count = (len - head_len) / keys_per_vector;
                let first_and_last_50 = |end: u32| (0..end.min(50)).flat_map(move |i| [i, end - 1 - i]);
                for max_preference in first_and_last_50(len) {
                    let (first, count) = preference.vectors_within(max_preference, head_len, keys_per_vector);
                    for vector in first_and_last_50(vector_count) {
                        let mut indices =
                            (0..keys_per_vector).map(|i| head_len + vector * keys_per_vector + i);
                        assert_eq!(
                            vector.wrapping_sub(first) < count,
                            indices.any(|index| preference.for_index(index) <= max_preference),
                            "vector {vector} of {len} keys, preferences up to {max_preference}, {flags:?}"
                        );
                    }
                }
            }
        }
    }
}
