//! The guarantees that a call asks for: which items are selected, and in what order they are written.
//!
//! Users state these guarantees with types of the host library. This module has the equivalent run-time
//! values, which the CPU engine, the planner and the kernel parameters share.

use core::fmt;

/// How reproducible the *set* of selected items is. [`OutputOrdering`] controls their order separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Determinism {
    /// Nondeterministic selection: any of the keys that tie with the k-th key may be selected, and the choice
    /// may change between runs.
    NotGuaranteed = 0,
    /// The same input on the same device always selects the same set of items.
    RunToRun = 1,
    /// The same input selects the same set of items on all GPUs of one architecture.
    GpuToGpu = 2,
}

/// Which keys are selected when several keys tie with the k-th key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum TieBreak {
    /// The library chooses among the tied keys.
    Unspecified = 0,
    /// Selects the tied keys with the smallest indices in their segment.
    PreferSmallerIndex = 1,
    /// Selects the tied keys with the largest indices in their segment.
    PreferLargerIndex = 2,
}

/// The order in which the selected items are written to the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum OutputOrdering {
    /// Writes the items in any order.
    Unsorted = 0,
    /// Writes the best item first. Equal keys may be in any order.
    Sorted = 1,
    /// Writes the best item first. Equal keys are in ascending index order, under any tie-break.
    StableSorted = 2,
    /// Writes the items in ascending index order, regardless of their keys.
    SortedByIndex = 3,
}

macro_rules! impl_variant_names {
    ($type:ident: $count:literal { $($variant:ident => $word:literal),* $(,)? }) => {
        impl $type {
            /// All variants of this enum.
            pub const ALL: [Self; $count] = [$(Self::$variant),*];

            /// The name of this variant in snake case, as `Display` prints it.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word),*
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.word())
            }
        }
    };
}

impl_variant_names!(Determinism: 3 { NotGuaranteed => "not_guaranteed", RunToRun => "run_to_run", GpuToGpu => "gpu_to_gpu" });
impl_variant_names!(TieBreak: 3 {
    Unspecified => "unspecified",
    PreferSmallerIndex => "prefer_smaller_index",
    PreferLargerIndex => "prefer_larger_index",
});
impl_variant_names!(OutputOrdering: 4 {
    Unsorted => "unsorted",
    Sorted => "sorted",
    StableSorted => "stable_sorted",
    SortedByIndex => "sorted_by_index",
});

/// The guarantees that a call must provide, as a run-time value.
///
/// The determinism level and the tie-break control which items are selected. The ordering controls the order
/// in which those items are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Contract {
    /// How reproducible the set of selected items is.
    pub determinism: Determinism,
    /// Which keys are selected when several keys tie with the k-th key.
    pub tie_break: TieBreak,
    /// The order in which the selected items are written to the output.
    pub ordering: OutputOrdering,
}

impl Contract {
    /// The contract of a request that states no requirements. The selection is deterministic across GPUs,
    /// ties go to the smaller index, and the output is stably sorted.
    pub const DEFAULT: Self = Self {
        determinism: Determinism::GpuToGpu,
        tie_break: TieBreak::PreferSmallerIndex,
        ordering: OutputOrdering::StableSorted,
    };

    /// The weakest and fastest contract: nondeterministic selection, no tie-break and unsorted output.
    pub const WEAKEST: Self = Self {
        determinism: Determinism::NotGuaranteed,
        tie_break: TieBreak::Unspecified,
        ordering: OutputOrdering::Unsorted,
    };

    /// Returns whether the three fields form a valid combination.
    ///
    /// A tie-break by index selects the same set on every device, so it requires
    /// [`GpuToGpu`](Determinism::GpuToGpu). Any ordering is allowed.
    #[must_use]
    pub const fn is_legal(self) -> bool {
        matches!(self.tie_break, TieBreak::Unspecified) || matches!(self.determinism, Determinism::GpuToGpu)
    }

    /// Returns whether the *set* of selected items must be reproducible.
    ///
    /// The ordering has no effect on the answer, because sorting does not change which items are selected.
    #[must_use]
    pub const fn needs_deterministic_set(self) -> bool {
        !matches!((self.determinism, self.tie_break), (Determinism::NotGuaranteed, TieBreak::Unspecified))
    }

    /// Returns the tie-break that an engine applies.
    ///
    /// This is the requested tie-break, with one exception: if the set must be reproducible and the tie-break
    /// is unspecified, the smaller index is preferred.
    #[must_use]
    pub const fn effective_tie_break(self) -> TieBreak {
        match self.tie_break {
            TieBreak::Unspecified if self.needs_deterministic_set() => TieBreak::PreferSmallerIndex,
            tie_break => tie_break,
        }
    }

    /// Returns whether the output is sorted by key.
    #[must_use]
    pub const fn is_sorted(self) -> bool {
        matches!(self.ordering, OutputOrdering::Sorted | OutputOrdering::StableSorted)
    }

    /// Returns whether the output is in ascending index order.
    #[must_use]
    pub const fn is_by_index(self) -> bool {
        matches!(self.ordering, OutputOrdering::SortedByIndex)
    }

    /// Returns whether the output is stably sorted: by key, with equal keys in ascending index order.
    #[must_use]
    pub const fn is_stable(self) -> bool {
        matches!(self.ordering, OutputOrdering::StableSorted)
    }
}

impl Default for Contract {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Display for Contract {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}", self.determinism, self.tie_break, self.ordering)
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::string::ToString;
    use std::vec::Vec;

    fn all_contracts() -> Vec<Contract> {
        let mut contracts = Vec::new();
        for determinism in Determinism::ALL {
            for tie_break in TieBreak::ALL {
                for ordering in OutputOrdering::ALL {
                    contracts.push(Contract { determinism, tie_break, ordering });
                }
            }
        }
        contracts
    }

    #[test]
    fn legal_contracts_are_five_selection_rules_with_any_ordering() {
        let legal: Vec<_> = all_contracts().into_iter().filter(|contract| contract.is_legal()).collect();
        assert_eq!(legal.len(), 20);
        let selection_rules: Vec<_> = legal
            .iter()
            .filter(|contract| contract.ordering == OutputOrdering::Unsorted)
            .map(|contract| std::format!("{} {}", contract.determinism, contract.tie_break))
            .collect();
        assert_eq!(
            selection_rules,
            [
                "not_guaranteed unspecified",
                "run_to_run unspecified",
                "gpu_to_gpu unspecified",
                "gpu_to_gpu prefer_smaller_index",
                "gpu_to_gpu prefer_larger_index",
            ]
        );
    }

    #[test]
    fn every_determinism_guarantee_needs_a_deterministic_set() {
        for contract in all_contracts().into_iter().filter(|contract| contract.is_legal()) {
            let is_nondeterministic = contract.determinism == Determinism::NotGuaranteed;
            assert_eq!(contract.needs_deterministic_set(), !is_nondeterministic, "{contract}");
            assert_eq!(
                contract.effective_tie_break() == TieBreak::Unspecified,
                is_nondeterministic,
                "{contract}"
            );
        }
        assert!(Contract::DEFAULT.needs_deterministic_set());
    }

    #[test]
    fn is_sorted_and_is_stable_follow_the_ordering() {
        let contract = |ordering| Contract { ordering, ..Contract::WEAKEST };
        let sorted_and_stable = OutputOrdering::ALL
            .map(|ordering| (contract(ordering).is_sorted(), contract(ordering).is_stable()));
        assert_eq!(sorted_and_stable, [(false, false), (true, false), (true, true), (false, false)]);
    }

    #[test]
    fn display_lists_the_variant_names() {
        assert_eq!(Contract::default().to_string(), "gpu_to_gpu, prefer_smaller_index, stable_sorted");
        assert_eq!(Contract::WEAKEST.to_string(), "not_guaranteed, unspecified, unsorted");
    }
}
