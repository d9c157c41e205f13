//! The arithmetic of sampling. The CPU engine and the kernels share it, so they produce the same tokens.
//!
//! | question | type |
//! | --- | --- |
//! | which tokens survive the filters, and how likely is each | [`SamplingRule`], [`FilterRule`] |
//! | which token is sampled | [`ExponentialRace`], [`ScoreBounds`] |
//! | does a sampled token survive the filters | [`SurvivalCheck`] |
//! | what is a token's log-probability | [`Softmax`] |

mod check;
mod filter;
mod race;
mod rule;
mod softmax;

pub use check::{ApproximateSums, CheckOutcome, SurvivalCheck};
pub use filter::FilterRule;
pub use race::{ExponentialRace, ScoreBounds};
pub use rule::{CutoffFinder, CutoffLimit, SamplingRule, TokenSums, WideSum};
pub use softmax::{LogSoftmax, MAX_SOFTMAX_TERMS, Softmax};
