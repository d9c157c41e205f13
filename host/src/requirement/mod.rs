//! The two questions a top-k request answers, as types.
//!
//! *Which items?* is answered by a determinism level and a tie-break, given together or not at all. *In what
//! order?* is answered by an output ordering. [`Env::require`](crate::Env::require) takes a tuple of these
//! tokens, in any order; an invalid combination does not compile. The [manual](crate::manual::requirements)
//! explains the model with an example.

mod fold;
#[cfg(feature = "serde")]
pub mod text;

use cluster_topk_abi::requirement as plain;

pub use fold::{Given, Insert, PairsWith, Requirements, Selection};
// Public because compiler messages name them, by a private path otherwise.
#[doc(hidden)]
pub use fold::{NoDeterminism, NoOrdering, NoTieBreak};
pub use plain::{Contract, Determinism, OutputOrdering, TieBreak};

mod sealed {
    pub trait Sealed {}
}

macro_rules! tokens {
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

macro_rules! axis {
    ($(#[$doc:meta])* $trait:ident, $value:ty) => {
        $(#[$doc])*
        pub trait $trait: sealed::Sealed + Copy + 'static {
            /// The same answer as a plain value.
            const VALUE: $value;
        }
    };
}

mod axes {
    use super::{plain, sealed};
    axis! {
        /// How far the *set* of selected items is reproducible.
        Determinism, plain::Determinism
    }
    axis! {
        /// Which of the items that tie for the last places are selected.
        TieBreak, plain::TieBreak
    }
    axis! {
        /// In what order the selected items are written.
        OutputOrdering, plain::OutputOrdering
    }
}

/// The traits of the three axes, for code generic over a requirement.
pub mod axis {
    pub use super::axes::{Determinism, OutputOrdering, TieBreak};
}

mod token_types {
    use super::axes::{Determinism, OutputOrdering, TieBreak};
    use super::{plain, sealed};

    tokens! {
        /// Of the items that tie for the last places any may be selected, different ones each time.
        ///
        /// Pairs with [`Unspecified`] only.
        NotGuaranteed: Determinism = plain::Determinism::NotGuaranteed;
        /// The same input on the same device gives the same set, every time.
        ///
        /// The set of a segment depends on that segment's keys alone, not on the batch it came in. Pairs with
        /// [`Unspecified`] only: a tie-break by index fixes the set on every device, which is [`GpuToGpu`].
        RunToRun: Determinism = plain::Determinism::RunToRun;
        /// The same input gives the same set on every device of an architecture.
        ///
        /// The only level that goes with a tie-break by index, which makes the set the same on every device and engine.
        GpuToGpu: Determinism = plain::Determinism::GpuToGpu;

        /// The library chooses among the items that tie for the last places.
        ///
        /// Goes with every determinism level.
        Unspecified: TieBreak = plain::TieBreak::Unspecified;
        /// Of the items that tie for the last places, those with the smallest indices are selected.
        ///
        /// Requires [`GpuToGpu`].
        PreferSmallerIndex: TieBreak = plain::TieBreak::PreferSmallerIndex;
        /// Of the items that tie for the last places, those with the largest indices are selected.
        ///
        /// Requires [`GpuToGpu`].
        PreferLargerIndex: TieBreak = plain::TieBreak::PreferLargerIndex;

        /// The items are written in any order.
        Unsorted: OutputOrdering = plain::OutputOrdering::Unsorted;
        /// The items are written best first; equal keys in any order.
        Sorted: OutputOrdering = plain::OutputOrdering::Sorted;
        /// The items are written best first; equal keys by ascending index, whatever the tie-break.
        StableSorted: OutputOrdering = plain::OutputOrdering::StableSorted;
        /// The items are written by ascending index, whatever their keys are.
        SortedByIndex: OutputOrdering = plain::OutputOrdering::SortedByIndex;
    }
}
pub use token_types::{
    GpuToGpu, NotGuaranteed, PreferLargerIndex, PreferSmallerIndex, RunToRun, Sorted, SortedByIndex,
    StableSorted, Unsorted, Unspecified,
};
