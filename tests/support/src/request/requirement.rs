//! The requirement: which items, in what order.

use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};

/// A determinism level with its tie-break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pair {
    /// `NotGuaranteed`, `Unspecified`.
    NotGuaranteed,
    /// `RunToRun`, `Unspecified`.
    RunToRun,
    /// `GpuToGpu`, `Unspecified`.
    GpuToGpu,
    /// `GpuToGpu`, `PreferSmallerIndex`.
    Smaller,
    /// `GpuToGpu`, `PreferLargerIndex`.
    Larger,
}

/// An output ordering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Any.
    Unsorted,
    /// By key.
    Sorted,
    /// By key, then by index.
    StableSorted,
    /// By index.
    SortedByIndex,
}

/// The requirement as it is spelled: what is `None` is not named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// Determinism and tie-break.
    pub pair: Option<Pair>,
    /// Output ordering.
    pub order: Option<Order>,
}

/// Which tied items are kept, where the contract pins it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// Those with the smaller index.
    Smaller,
    /// Those with the larger index.
    Larger,
}

impl Requirement {
    /// The default: nothing named.
    pub const DEFAULT: Self = Self { pair: None, order: None };

    /// A requirement that names both.
    #[must_use]
    pub const fn of(pair: Pair, order: Order) -> Self {
        Self { pair: Some(pair), order: Some(order) }
    }

    /// All 24 spellings but those that sort by index.
    pub fn spellings() -> impl Iterator<Item = Self> {
        use {Order as O, Pair as P};
        let pairs = [
            None,
            Some(P::NotGuaranteed),
            Some(P::RunToRun),
            Some(P::GpuToGpu),
            Some(P::Smaller),
            Some(P::Larger),
        ];
        let orders = [None, Some(O::Unsorted), Some(O::Sorted), Some(O::StableSorted)];
        pairs.into_iter().flat_map(move |pair| orders.into_iter().map(move |order| Self { pair, order }))
    }

    /// Those of them that name both: 15 meanings.
    pub fn meanings() -> impl Iterator<Item = Self> {
        Self::spellings().filter(|requirement| requirement.pair.is_some() && requirement.order.is_some())
    }

    /// The tie rule, if it is pinned.
    #[must_use]
    pub const fn tie(self) -> Option<Tie> {
        match self.pair {
            None | Some(Pair::Smaller) => Some(Tie::Smaller),
            Some(Pair::Larger) => Some(Tie::Larger),
            Some(_) => None,
        }
    }

    /// The order in force.
    #[must_use]
    pub const fn ordering(self) -> Order {
        match self.order {
            None => Order::StableSorted,
            Some(order) => order,
        }
    }

    /// What the library is asked for.
    #[must_use]
    pub const fn contract(self) -> Contract {
        let (determinism, tie_break) = match self.membership() {
            Pair::NotGuaranteed => (Determinism::NotGuaranteed, TieBreak::Unspecified),
            Pair::RunToRun => (Determinism::RunToRun, TieBreak::Unspecified),
            Pair::GpuToGpu => (Determinism::GpuToGpu, TieBreak::Unspecified),
            Pair::Smaller => (Determinism::GpuToGpu, TieBreak::PreferSmallerIndex),
            Pair::Larger => (Determinism::GpuToGpu, TieBreak::PreferLargerIndex),
        };
        let ordering = match self.ordering() {
            Order::Unsorted => OutputOrdering::Unsorted,
            Order::Sorted => OutputOrdering::Sorted,
            Order::StableSorted => OutputOrdering::StableSorted,
            Order::SortedByIndex => OutputOrdering::SortedByIndex,
        };
        Contract { determinism, tie_break, ordering }
    }

    /// The pair in force.
    #[must_use]
    pub const fn membership(self) -> Pair {
        match self.pair {
            None => Pair::Smaller,
            Some(pair) => pair,
        }
    }
}
