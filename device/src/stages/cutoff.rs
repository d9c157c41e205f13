//! [`Cutoff`], the threshold that the stages pass to each other and compare items with.

use crate::primitives::ordered_key::OrderedKey;

/// An inclusive threshold on items, which are ordered by ordered key and then by tie-break preference. For
/// both, smaller is better. The cutoff admits the items that are selected, or that are kept as candidates. It
/// need not equal any item: it may lie between the last item that it admits and the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoff<W> {
    /// The largest ordered key that the cutoff admits.
    pub ordered: W,
    /// The largest [tie-break preference](crate::primitives::ties) that the cutoff admits among the items
    /// whose key equals [`ordered`](Self::ordered). `u32::MAX` admits all of these items.
    pub preference: u32,
}

impl<W: OrderedKey> Cutoff<W> {
    /// The cutoff that admits every item.
    pub const ALL: Self = Self { ordered: W::WORST, preference: u32::MAX };

    /// Returns whether the item with this ordered key and preference is at least as good as the cutoff.
    #[inline(always)]
    pub fn admits(self, ordered: W, preference: u32) -> bool {
        ordered < self.ordered || (ordered == self.ordered && preference <= self.preference)
    }
}
