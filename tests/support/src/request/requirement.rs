//! Describes the requirement of a request: its determinism, its tie-break and its output order.

use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};

/// A valid combination of a determinism level and a tie-break.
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
    /// The items may be in any order.
    Unsorted,
    /// The items are sorted by key.
    Sorted,
    /// The items are sorted by key, and equal keys by index.
    StableSorted,
    /// The items are sorted by index.
    SortedByIndex,
}

/// A requirement as the caller writes it. A field that is `None` is left to the library's default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// Determinism and tie-break.
    pub pair: Option<Pair>,
    /// Output ordering.
    pub order: Option<Order>,
}

/// Which of the ties are selected, if the contract specifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// The ties with the smallest indices.
    Smaller,
    /// The ties with the largest indices.
    Larger,
}

impl Requirement {
    /// The requirement of a caller who specifies nothing.
    pub const DEFAULT: Self = Self { pair: None, order: None };

    /// Returns a requirement that specifies both the pair and the order.
    #[must_use]
    pub const fn of(pair: Pair, order: Order) -> Self {
        Self { pair: Some(pair), order: Some(order) }
    }

    /// Returns all 24 ways to write a requirement that does not sort by index, including those that rely on a
    /// default.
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

    /// Returns the 15 [spellings](Self::spellings) that specify both the pair and the order. Each is a
    /// different contract.
    pub fn meanings() -> impl Iterator<Item = Self> {
        Self::spellings().filter(|requirement| requirement.pair.is_some() && requirement.order.is_some())
    }

    /// Returns which ties must be selected, or `None` if the requirement allows any.
    #[must_use]
    pub const fn tie(self) -> Option<Tie> {
        match self.pair {
            None | Some(Pair::Smaller) => Some(Tie::Smaller),
            Some(Pair::Larger) => Some(Tie::Larger),
            Some(_) => None,
        }
    }

    /// Returns the output order, with the default applied.
    #[must_use]
    pub const fn ordering(self) -> Order {
        match self.order {
            None => Order::StableSorted,
            Some(order) => order,
        }
    }

    /// Returns the library's contract for this requirement.
    #[must_use]
    pub const fn contract(self) -> Contract {
        let (determinism, tie_break) = match self.effective_pair() {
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

    /// Returns the pair of determinism and tie-break, with the default applied.
    #[must_use]
    pub const fn effective_pair(self) -> Pair {
        match self.pair {
            None => Pair::Smaller,
            Some(pair) => pair,
        }
    }
}
