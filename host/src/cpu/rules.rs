//! What a contract asks of a selection.

use crate::requirement::{Contract, TieBreak};

/// What a selection must respect, taken from the contract once per call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SelectionRules {
    pub(crate) ties: PreferredTies,
    /// Whether the items are written by key, and equal keys by index. `Sorted` is served by the same order.
    pub(crate) sorts_by_key: bool,
    /// Whether the items are written by index.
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

    /// Whether items can be written in the order by which they are selected. They cannot if ties go to the
    /// larger index, but equal keys are written by the smaller one.
    pub(crate) const fn selects_in_output_order(self) -> bool {
        matches!(self.ties, PreferredTies::First) || !self.sorts_by_key
    }
}

/// Which of the keys that tie for the last places are selected, by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PreferredTies {
    First,
    Last,
}

impl PreferredTies {
    /// The position that is searched for ties in step `step`, of `count` positions.
    #[inline(always)]
    pub(crate) const fn position_at_step(self, step: usize, count: usize) -> usize {
        match self {
            Self::First => step,
            Self::Last => count - 1 - step,
        }
    }

    /// Clears the preferred one of the set `bits`, and returns its position.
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
