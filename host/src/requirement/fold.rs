//! Folds a tuple of requirement tokens into one contract, at compile time.
//!
//! A *token* is a unit struct such as `Sorted`. It sets one of the three *axes* of a contract: determinism,
//! tie-break or output ordering. The fold takes three steps:
//!
//! 1. It starts with an empty [`Given`], which has one slot per axis.
//! 2. [`Insert`] puts each token into the slot of its axis. The order of the tokens therefore does not
//!    matter, and a second token for the same axis is a compile error.
//! 3. [`Selection`] checks that the filled slots are a legal combination, and converts them to values.
//!
//! The legal pairs of determinism and tie-break are listed one by one, instead of in a blanket
//! implementation. rustc reports the deepest bound that fails, and that must be [`PairsWith`] for its error
//! message to appear.

use super::axis::{Determinism, OutputOrdering, TieBreak};
use super::sealed::Sealed;
use super::token_types as token;
use cluster_topk_abi::requirement::{self as plain, Contract};
use core::marker::PhantomData;

/// The content of the determinism slot if the tuple has no determinism token.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoDeterminism;
/// The content of the tie-break slot if the tuple has no tie-break token.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTieBreak;
/// The content of the ordering slot if the tuple has no ordering token.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoOrdering;

/// The tokens of a requirement, sorted into three slots: determinism, tie-break and output ordering.
///
/// This type is part of the compile-time check of a requirement. You may see it in compiler messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Given<D, T, O>(PhantomData<(D, T, O)>);

impl Sealed for NoDeterminism {}
impl Sealed for NoTieBreak {}
impl Sealed for NoOrdering {}
impl<D, T, O> Sealed for Given<D, T, O> {}

mod tuples {
    /// Seals `Requirements`. It accepts any tuple of up to three elements, because the implementations of
    /// `Requirements` check that the elements are tokens.
    pub trait Sealed {}
    impl Sealed for () {}
    impl<A> Sealed for (A,) {}
    impl<A, B> Sealed for (A, B) {}
    impl<A, B, C> Sealed for (A, B, C) {}
}

/// The initial state of the fold, in which all slots are empty.
type Nothing = Given<NoDeterminism, NoTieBreak, NoOrdering>;

/// The parts of a contract that a tuple of tokens sets. Determinism and tie-break are only set together, so
/// applying the overrides to a legal contract always gives a legal contract.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct ContractOverrides {
    determinism_and_tie_break: Option<(plain::Determinism, plain::TieBreak)>,
    ordering: Option<plain::OutputOrdering>,
}

impl ContractOverrides {
    const fn apply_to(self, mut contract: Contract) -> Contract {
        if let Some(pair) = self.determinism_and_tie_break {
            (contract.determinism, contract.tie_break) = pair;
        }
        if let Some(ordering) = self.ordering {
            contract.ordering = ordering;
        }
        contract
    }
}

/// A valid combination of requirement tokens.
///
/// This trait is implemented for `()`, for a single ordering token, and for tuples of up to three tokens in
/// any order. For a choice that the tuple leaves out, [`amend`](Self::amend) keeps the current setting, and
/// [`CONTRACT`](Self::CONTRACT) uses the default. The defaults are `(GpuToGpu, PreferSmallerIndex)` and
/// `StableSorted`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a top-k requirement",
    label = "not a tuple of requirement tokens",
    note = "write a tuple of at most three tokens, one per axis, in any order: `require((GpuToGpu, PreferSmallerIndex, Sorted))`",
    note = "a determinism and a tie-break are named together, within one tuple; an ordering may stand alone: `require(Sorted)`",
    note = "determinism: NotGuaranteed, RunToRun, GpuToGpu; tie-break: Unspecified, PreferSmallerIndex, \
            PreferLargerIndex; ordering: Unsorted, Sorted, StableSorted, SortedByIndex"
)]
pub trait Requirements: tuples::Sealed + Copy {
    /// The contract that these tokens describe, with defaults for anything that they leave out.
    const CONTRACT: Contract = Self::OVERRIDES.apply_to(Contract::DEFAULT);

    #[doc(hidden)]
    const OVERRIDES: ContractOverrides;

    /// Returns `contract` with the choices that these tokens name replaced.
    #[must_use]
    fn amend(self, contract: Contract) -> Contract {
        Self::OVERRIDES.apply_to(contract)
    }
}

/// Adds a token to its slot during the compile-time check of a requirement. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be added to this requirement: it is no token, or its axis is already named",
    label = "no token, or the second one of its axis",
    note = "name each axis at most once, the tokens side by side in one tuple: one determinism \
            (NotGuaranteed, RunToRun, GpuToGpu), one tie-break (Unspecified, PreferSmallerIndex, \
            PreferLargerIndex), one ordering (Unsorted, Sorted, StableSorted, SortedByIndex)"
)]
pub trait Insert<State: Sealed>: Sealed {
    /// The slots after the token has been added.
    type Out: Sealed;
}

/// Implemented for each valid pair of a determinism level and a tie-break, and for the absence of both. This
/// trait is sealed.
#[diagnostic::on_unimplemented(
    message = "determinism `{Self}` and tie-break `{T}` do not make a request",
    label = "no determinism and tie-break that go together",
    note = "name both or neither: (NotGuaranteed, Unspecified), (RunToRun, Unspecified), (GpuToGpu, \
            Unspecified), (GpuToGpu, PreferSmallerIndex) or (GpuToGpu, PreferLargerIndex)",
    note = "PreferSmallerIndex and PreferLargerIndex pin the set on every device: write GpuToGpu beside \
            them, or Unspecified instead of them"
)]
pub trait PairsWith<T: Sealed>: Sealed {
    #[doc(hidden)]
    const PAIR: Option<(plain::Determinism, plain::TieBreak)>;
}

/// Implemented for each [`Given`] whose tokens are a valid combination. This trait is sealed.
pub trait Selection: Sealed {
    // This default improves the error for a user who tries to implement the trait. The compiler then only
    // says that the trait is sealed, and does not ask for the hidden constant.
    #[doc(hidden)]
    const OVERRIDES: ContractOverrides =
        ContractOverrides { determinism_and_tie_break: None, ordering: None };
}

/// The content of the ordering slot: an ordering token, or [`NoOrdering`].
#[doc(hidden)]
pub trait OrderingSlot: Sealed {
    const ORDERING: Option<plain::OutputOrdering>;
}

impl OrderingSlot for NoOrdering {
    const ORDERING: Option<plain::OutputOrdering> = None;
}

/// Lets each ordering token be inserted into an empty ordering slot.
macro_rules! orderings {
    ($($token:ident)*) => {$(
        impl OrderingSlot for token::$token {
            const ORDERING: Option<plain::OutputOrdering> = Some(<token::$token as OutputOrdering>::VALUE);
        }
        impl<D, T> Insert<Given<D, T, NoOrdering>> for token::$token {
            type Out = Given<D, T, token::$token>;
        }
    )*};
}
orderings!(Unsorted Sorted StableSorted SortedByIndex);

/// Lets each determinism token be inserted into an empty determinism slot.
macro_rules! determinisms {
    ($($token:ident)*) => {$(
        impl<T, O> Insert<Given<NoDeterminism, T, O>> for token::$token {
            type Out = Given<token::$token, T, O>;
        }
    )*};
}
determinisms!(NotGuaranteed RunToRun GpuToGpu);

/// Lets each tie-break token be inserted into an empty tie-break slot.
macro_rules! tie_breaks {
    ($($token:ident)*) => {$(
        impl<D, O> Insert<Given<D, NoTieBreak, O>> for token::$token {
            type Out = Given<D, token::$token, O>;
        }
    )*};
}
tie_breaks!(Unspecified PreferSmallerIndex PreferLargerIndex);

/// Declares the legal pairs of a determinism token and a tie-break token.
macro_rules! pairs {
    ($(($d:ident, $t:ident))*) => {$(
        impl PairsWith<token::$t> for token::$d {
            const PAIR: Option<(plain::Determinism, plain::TieBreak)> =
                Some((<token::$d as Determinism>::VALUE, <token::$t as TieBreak>::VALUE));
        }
    )*};
}
pairs! {
    (NotGuaranteed, Unspecified)
    (RunToRun, Unspecified)
    (GpuToGpu, Unspecified)
    (GpuToGpu, PreferSmallerIndex)
    (GpuToGpu, PreferLargerIndex)
}
impl PairsWith<NoTieBreak> for NoDeterminism {
    const PAIR: Option<(plain::Determinism, plain::TieBreak)> = None;
}

impl<D: PairsWith<T>, T: Sealed, O: OrderingSlot> Selection for Given<D, T, O> {
    const OVERRIDES: ContractOverrides =
        ContractOverrides { determinism_and_tie_break: D::PAIR, ordering: O::ORDERING };
}

impl Requirements for () {
    const OVERRIDES: ContractOverrides = <Nothing as Selection>::OVERRIDES;
}

/// Lets each of the listed tokens be passed without a tuple, with the same meaning as `(token,)`.
macro_rules! impl_requirements_for_tokens {
    ($($token:ident)*) => {$(
        impl tuples::Sealed for token::$token {}
        impl Requirements for token::$token
        where
            (token::$token,): Requirements,
        {
            const OVERRIDES: ContractOverrides = <(token::$token,) as Requirements>::OVERRIDES;
        }
    )*};
}
// A determinism or tie-break token is never legal on its own, so only an ordering may be passed without a
// tuple.
impl_requirements_for_tokens!(Unsorted Sorted StableSorted SortedByIndex);

#[doc(hidden)]
impl<A> Requirements for (A,)
where
    A: Insert<Nothing> + Copy,
    A::Out: Selection,
{
    const OVERRIDES: ContractOverrides = <A::Out as Selection>::OVERRIDES;
}

#[doc(hidden)]
impl<A, B> Requirements for (A, B)
where
    A: Insert<Nothing> + Copy,
    B: Insert<A::Out> + Copy,
    B::Out: Selection,
{
    const OVERRIDES: ContractOverrides = <B::Out as Selection>::OVERRIDES;
}

#[doc(hidden)]
impl<A, B, C> Requirements for (A, B, C)
where
    A: Insert<Nothing> + Copy,
    B: Insert<A::Out> + Copy,
    C: Insert<B::Out> + Copy,
    C::Out: Selection,
{
    const OVERRIDES: ContractOverrides = <C::Out as Selection>::OVERRIDES;
}
