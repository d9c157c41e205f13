//! The direction of a selection.

use core::fmt;

/// Whether a call selects the largest or the smallest keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Direction {
    /// Selects the `k` largest keys, which come last in ascending order.
    Largest = 0,
    /// Selects the `k` smallest keys, which come first in ascending order.
    Smallest = 1,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Largest, Self::Smallest];

    /// Returns a bitmask with all bits set for [`Largest`](Self::Largest), and 0 for
    /// [`Smallest`](Self::Smallest).
    ///
    /// The mask applies to keys that have been mapped to unsigned integers in an order-preserving way. After
    /// an XOR with the mask, the better of two keys has the smaller value in either direction.
    #[must_use]
    pub const fn mask(self) -> u64 {
        match self {
            Self::Largest => u64::MAX,
            Self::Smallest => 0,
        }
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Largest => "largest",
            Self::Smallest => "smallest",
        })
    }
}
