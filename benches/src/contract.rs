//! A call's outputs and its guarantees on determinism and order, with the names that they have on the command
//! line and in result rows.

use clap::ValueEnum;
use cluster_topk::requirement::{self, Determinism, OutputOrdering, TieBreak};
use std::fmt;
use std::str::FromStr;

/// The outputs that a call writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Outputs {
    /// Only keys.
    Keys,
    /// Keys and their indices.
    Pairs,
    /// Only indices.
    Index,
}

impl Outputs {
    /// Returns the word for these outputs in the name of a result row.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Pairs => "pairs",
            Self::Index => "index",
        }
    }
}

/// A pair of determinism and tie-break. Weaker guarantees come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pair {
    /// (`NotGuaranteed`, `Unspecified`)
    Nondet,
    /// (`RunToRun`, `Unspecified`)
    RunToRun,
    /// (`GpuToGpu`, `Unspecified`)
    Det,
    /// (`GpuToGpu`, `PreferSmallerIndex`)
    Smaller,
    /// (`GpuToGpu`, `PreferLargerIndex`)
    Larger,
}

/// The order of the output. Weaker guarantees come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// `Unsorted`
    Unsorted,
    /// `Sorted`
    Sorted,
    /// `StableSorted`
    Stable,
}

/// A call's guarantees. Its name is `nondet`, `run-to-run`, `det`, `smaller` or `larger`, optionally followed
/// by `-sorted` or `-stable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contract {
    /// The guarantee on which items are selected.
    pub pair: Pair,
    /// The guarantee on the order of the items.
    pub order: Order,
}

impl Contract {
    /// Returns whether the contract specifies which of the tied items are selected.
    #[must_use]
    pub const fn pins_the_set(self) -> bool {
        matches!(self.pair, Pair::Smaller | Pair::Larger)
    }

    /// Converts the contract to the library's type.
    #[must_use]
    pub const fn requirement(self) -> requirement::Contract {
        let (determinism, tie_break) = match self.pair {
            Pair::Nondet => (Determinism::NotGuaranteed, TieBreak::Unspecified),
            Pair::RunToRun => (Determinism::RunToRun, TieBreak::Unspecified),
            Pair::Det => (Determinism::GpuToGpu, TieBreak::Unspecified),
            Pair::Smaller => (Determinism::GpuToGpu, TieBreak::PreferSmallerIndex),
            Pair::Larger => (Determinism::GpuToGpu, TieBreak::PreferLargerIndex),
        };
        let ordering = match self.order {
            Order::Unsorted => OutputOrdering::Unsorted,
            Order::Sorted => OutputOrdering::Sorted,
            Order::Stable => OutputOrdering::StableSorted,
        };
        requirement::Contract { determinism, tie_break, ordering }
    }

    /// Returns whether every result that meets this contract also meets `other`.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        let pair = self.pair == other.pair || (self.pair > other.pair && !other.pins_the_set());
        pair && self.order >= other.order
    }
}

impl FromStr for Contract {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let (pair, order) = if let Some(pair) = s.strip_suffix("-sorted") {
            (pair, Order::Sorted)
        } else if let Some(pair) = s.strip_suffix("-stable") {
            (pair, Order::Stable)
        } else {
            (s, Order::Unsorted)
        };
        let pair = match pair {
            "nondet" => Pair::Nondet,
            "run-to-run" => Pair::RunToRun,
            "det" => Pair::Det,
            "smaller" => Pair::Smaller,
            "larger" => Pair::Larger,
            _ => {
                return Err(format!(
                    "`{pair}` is not one of nondet, run-to-run, det, smaller, larger, with -sorted or -stable behind it or not"
                ));
            }
        };
        Ok(Self { pair, order })
    }
}

impl fmt::Display for Contract {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.pair {
            Pair::Nondet => "nondet",
            Pair::RunToRun => "run-to-run",
            Pair::Det => "det",
            Pair::Smaller => "smaller",
            Pair::Larger => "larger",
        })?;
        f.write_str(match self.order {
            Order::Unsorted => "",
            Order::Sorted => "-sorted",
            Order::Stable => "-stable",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stricter_contracts_include_others() {
        let includes = |a: &str, b: &str| a.parse::<Contract>().unwrap().includes(b.parse().unwrap());
        for (a, b) in
            [("nondet", "nondet"), ("smaller", "det"), ("larger", "nondet"), ("smaller-stable", "det-sorted")]
        {
            assert!(includes(a, b), "{a} {b}");
        }
        for (a, b) in [("nondet", "det"), ("larger", "smaller"), ("smaller", "larger"), ("det", "det-sorted")]
        {
            assert!(!includes(a, b), "{a} {b}");
        }
    }
}
