//! The cutoff: the worst item that is still selected (or kept as a candidate). The stages pass it on, and compare items with it.
//!
//! Items are ordered by their ordered key, and items with equal keys by *preference*, a number of which lower values are selected first. It is the
//! index, or, if the call prefers larger indices, the index counted from the other end. No two items are equal in this order. So a segment of equal
//! keys is as easy to select from as any other, and the selected set is the same each time.

use crate::primitives::ordered_key::OrderedKey;
use cluster_topk_abi::params::Flags;

/// The map from indices to preferences: the item with the least preference is selected first among equal keys.
#[derive(Clone, Copy, Debug)]
pub struct Preference {
    /// The greatest index.
    last: u32,
    is_reversed: bool,
}

impl Preference {
    /// What the call asks for, for a segment of `len` keys, at least 1. A call that asks for nothing gets the smaller indices.
    #[inline(always)]
    pub fn of(flags: Flags, len: u32) -> Self {
        Self { last: len.wrapping_sub(1), is_reversed: flags.contains(Flags::PREFER_LARGER_INDEX) }
    }

    /// Whether larger indices are preferred.
    #[inline(always)]
    pub fn is_reversed(self) -> bool {
        self.is_reversed
    }

    /// The preference of the item of key `index`.
    #[inline(always)]
    pub fn of_index(self, index: u32) -> u32 {
        if self.is_reversed { self.last.wrapping_sub(index) } else { index }
    }

    /// The index of the item of this preference.
    #[inline(always)]
    pub fn index_of(self, preference: u32) -> u32 {
        self.of_index(preference)
    }

    /// The vectors of `count` keys, the first of which begins with key `head`, that have a key of preference `greatest` or less: the number of the
    /// first, and an upper bound on how many there are.
    #[inline(always)]
    pub fn vectors_within(self, greatest: u32, head: u32, count: u32) -> (u32, u32) {
        if self.is_reversed {
            // The last key of a vector is preferred to its others.
            let least = self.last.saturating_sub(greatest);
            (least.saturating_sub(head) / count, u32::MAX)
        } else if greatest < head {
            (0, 0)
        } else {
            (0, (greatest - head) / count + 1)
        }
    }

    /// The greatest preference.
    #[inline(always)]
    pub fn greatest(self) -> u32 {
        self.last
    }
}

/// The last item of some number of best ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoff<W> {
    /// Its ordered key.
    pub ordered: W,
    /// Its preference among equal keys. Greater than any if all of these are within the cutoff.
    pub preference: u32,
}

impl<W: OrderedKey> Cutoff<W> {
    /// A cutoff that all items are within.
    pub const ALL: Self = Self { ordered: W::WORST, preference: u32::MAX };

    /// Whether all items within `other` are within this.
    #[inline(always)]
    pub fn includes(self, other: Self) -> bool {
        self.admits(other.ordered, other.preference)
    }

    /// Whether an item is within the cutoff.
    #[inline(always)]
    pub fn admits(self, ordered: W, preference: u32) -> bool {
        ordered < self.ordered || (ordered == self.ordered && preference <= self.preference)
    }
}
