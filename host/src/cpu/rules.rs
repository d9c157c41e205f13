//! What a contract asks of a selection.

use crate::requirement::{Contract, TieBreak};

/// What a selection must respect, taken from the contract once per call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) ties: Ties,
    /// Whether the items are written by key, and equal keys by index. `Sorted` is served by the same order.
    pub(crate) ordered: bool,
    /// Whether the items are written by index.
    pub(crate) by_index: bool,
}

impl Rules {
    pub(crate) fn new(contract: Contract) -> Self {
        Self {
            ties: match contract.tie_break {
                TieBreak::PreferLargerIndex => Ties::Last,
                TieBreak::PreferSmallerIndex | TieBreak::Unspecified => Ties::First,
            },
            ordered: contract.is_sorted(),
            by_index: contract.is_by_index(),
        }
    }

    /// Whether items can be written in the order by which they are selected. They cannot if ties go to the
    /// larger index, but equal keys are written by the smaller one.
    pub(crate) const fn selects_in_output_order(self) -> bool {
        matches!(self.ties, Ties::First) || !self.ordered
    }
}

/// Which of the keys that tie for the last places are selected, by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ties {
    First,
    Last,
}

impl Ties {
    /// The position that is searched for ties in step `step`, of `count` positions.
    #[inline(always)]
    pub(crate) const fn nth(self, step: usize, count: usize) -> usize {
        match self {
            Self::First => step,
            Self::Last => count - 1 - step,
        }
    }

    /// Clears the preferred one of the set `bits`, and returns its position.
    #[inline(always)]
    pub(crate) const fn take_bit(self, bits: &mut u64) -> usize {
        let bit = match self {
            Self::First => bits.trailing_zeros(),
            Self::Last => bits.ilog2(),
        };
        *bits ^= 1 << bit;
        bit as usize
    }
}
