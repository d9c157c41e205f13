//! The parts of a contract that affect a selection on the CPU: the tie-break and the output order.

use crate::requirement::{Contract, TieBreak};

/// The tie-break and the output order of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SelectionRules {
    pub(crate) ties: PreferredTies,
    /// Whether the output is sorted best key first, with equal keys in ascending index order. The engine also
    /// uses this order for `Sorted`, which would allow equal keys in any order.
    pub(crate) sorts_by_key: bool,
    /// Whether the output is sorted by index. The methods in `segment` ignore this, and leave that sort to
    /// their callers.
    pub(crate) sorts_by_index: bool,
}

impl SelectionRules {
    pub(crate) fn new(contract: Contract) -> Self {
        Self {
            ties: match contract.tie_break {
                TieBreak::PreferLargerIndex => PreferredTies::Last,
                TieBreak::PreferSmallerIndex | TieBreak::Unspecified => PreferredTies::First,
            },
            sorts_by_key: contract.is_sorted(),
            sorts_by_index: contract.is_by_index(),
        }
    }

    /// Returns whether items can be written in *selection order*: best key first, and among equal keys the
    /// preferred index first. They cannot if the output is sorted by key and ties go to the larger index,
    /// because that output lists equal keys in ascending index order.
    pub(crate) const fn selects_in_output_order(self) -> bool {
        matches!(self.ties, PreferredTies::First) || !self.sorts_by_key
    }
}

/// Which ties are selected if there are more ties than free slots: those with the smallest indices (`First`),
/// or those with the largest (`Last`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PreferredTies {
    First,
    Last,
}

impl PreferredTies {
    /// Returns the position to visit in step `step` of a loop over `0..count` that starts at the preferred
    /// end. The loop runs forwards for `First`, and backwards for `Last`.
    #[inline(always)]
    pub(crate) const fn position_at_step(self, step: usize, count: usize) -> usize {
        match self {
            Self::First => step,
            Self::Last => count - 1 - step,
        }
    }

    /// Clears the lowest set bit for `First`, or the highest for `Last`, and returns that bit's position.
    /// `bits` must not be zero.
    #[inline(always)]
    pub(crate) const fn pop_preferred_bit(self, bits: &mut u64) -> usize {
        let bit = match self {
            Self::First => bits.trailing_zeros(),
            Self::Last => bits.ilog2(),
        };
        *bits ^= 1 << bit;
        bit as usize
    }
}
