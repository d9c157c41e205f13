//! Tokens (unit structs) that specify determinism, tie-breaking and output order.
//!
//! A determinism level and a tie-break control *which* items are selected. Specify both or neither. An output
//! ordering controls the *order* in which the items are written.
//!
//! Pass a tuple of tokens, in any order, to [`Env::require`](crate::Env::require). An invalid combination is
//! a compile error. The [manual](crate::manual::requirements) explains the guarantees with a worked example.

mod fold;
#[cfg(feature = "serde")]
pub mod text;

// The run-time enums and `Contract`, as opposed to the token types of this module.
use cluster_topk_abi::requirement as plain;

pub use fold::{Given, Insert, PairsWith, Requirements, Selection};
// These types appear in compiler messages. Without this export, the messages would show a private path.
#[doc(hidden)]
pub use fold::{NoDeterminism, NoOrdering, NoTieBreak};
pub use plain::{Contract, Determinism, OutputOrdering, TieBreak};

mod sealed {
    pub trait Sealed {}
}

/// Defines a unit struct for each token. `$kind` names both the token's trait in [`axis`], and the run-time
/// enum of `$value`.
macro_rules! define_tokens {
    ($($(#[$doc:meta])* $token:ident: $kind:ident = $value:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        pub struct $token;
        impl sealed::Sealed for $token {}
        impl $kind for $token {
            const VALUE: plain::$kind = $value;
        }
    )*};
}

/// Defines the trait that the tokens of one *axis* implement. The axes of a contract are determinism,
/// tie-break and output ordering.
macro_rules! define_axis_trait {
    ($(#[$doc:meta])* $trait:ident, $value:ty) => {
        $(#[$doc])*
        pub trait $trait: sealed::Sealed + Copy + 'static {
            /// The run-time value that corresponds to this token.
            const VALUE: $value;
        }
    };
}

mod axis_traits {
    use super::{plain, sealed};
    define_axis_trait! {
        /// A token that says how reproducible the *set* of selected items is.
        Determinism, plain::Determinism
    }
    define_axis_trait! {
        /// A token that says which keys are selected when several tie with the k-th key.
        TieBreak, plain::TieBreak
    }
    define_axis_trait! {
        /// A token that says in which order the selected items are written.
        OutputOrdering, plain::OutputOrdering
    }
}

/// One trait for each *axis* of a contract (determinism, tie-break and output ordering), for code that is
/// generic over requirements.
pub mod axis {
    pub use super::axis_traits::{Determinism, OutputOrdering, TieBreak};
}

mod token_types {
    use super::axis_traits::{Determinism, OutputOrdering, TieBreak};
    use super::{plain, sealed};

    define_tokens! {
        /// Nondeterministic selection: the choice among keys that tie with the k-th key may change between
        /// runs.
        ///
        /// Can only be combined with [`Unspecified`].
        NotGuaranteed: Determinism = plain::Determinism::NotGuaranteed;
        /// The same input on the same device always selects the same set of items.
        ///
        /// The items of a segment do not depend on the rest of the batch. Can only be combined with
        /// [`Unspecified`]. For a tie-break by index, use [`GpuToGpu`].
        RunToRun: Determinism = plain::Determinism::RunToRun;
        /// The same input selects the same set of items on all GPUs of one architecture.
        ///
        /// This is the only level that can be combined with a tie-break by index. That combination selects
        /// the same set on every device and engine, including the CPU.
        GpuToGpu: Determinism = plain::Determinism::GpuToGpu;

        /// The library chooses among the keys that tie with the k-th key.
        ///
        /// Can be combined with any determinism level.
        Unspecified: TieBreak = plain::TieBreak::Unspecified;
        /// Among the keys that tie with the k-th key, selects those with the smallest indices.
        ///
        /// Requires [`GpuToGpu`].
        PreferSmallerIndex: TieBreak = plain::TieBreak::PreferSmallerIndex;
        /// Among the keys that tie with the k-th key, selects those with the largest indices.
        ///
        /// Requires [`GpuToGpu`].
        PreferLargerIndex: TieBreak = plain::TieBreak::PreferLargerIndex;

        /// Writes the items in any order.
        Unsorted: OutputOrdering = plain::OutputOrdering::Unsorted;
        /// Writes the best item first. Equal keys may be in any order.
        Sorted: OutputOrdering = plain::OutputOrdering::Sorted;
        /// Writes the best item first. Equal keys are in ascending index order, under any tie-break.
        StableSorted: OutputOrdering = plain::OutputOrdering::StableSorted;
        /// Writes the items in ascending index order, regardless of their keys.
        SortedByIndex: OutputOrdering = plain::OutputOrdering::SortedByIndex;
    }
}
pub use token_types::{
    GpuToGpu, NotGuaranteed, PreferLargerIndex, PreferSmallerIndex, RunToRun, Sorted, SortedByIndex,
    StableSorted, Unsorted, Unspecified,
};
