//! The cutoff: the worst item that is still selected, or kept as a candidate. The stages pass it on, and
//! compare items with it.

use crate::primitives::ordered_key::OrderedKey;

/// The last item of some number of best ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoff<W> {
    /// Its ordered key.
    pub ordered: W,
    /// Its [preference](crate::primitives::ties) among equal keys. Greater than any if all of these are
    /// within the cutoff.
    pub preference: u32,
}

impl<W: OrderedKey> Cutoff<W> {
    /// A cutoff that all items are within.
    pub const ALL: Self = Self { ordered: W::WORST, preference: u32::MAX };

    /// Whether an item is within the cutoff.
    #[inline(always)]
    pub fn admits(self, ordered: W, preference: u32) -> bool {
        ordered < self.ordered || (ordered == self.ordered && preference <= self.preference)
    }
}
