//! The arithmetic of sampling. The CPU engine and the kernels share it, so they produce the same tokens. Many
//! conditions use `&` and `|` instead of `&&` and `||`, so that they need no branches.
//!
//! | question | type |
//! | --- | --- |
//! | which tokens survive the filters, and how likely is each | [`SamplingRule`], [`FilterRule`] |
//! | which token is sampled | [`ExponentialRace`], [`ScoreBounds`] |
//! | does a sampled token survive the filters | [`SurvivalCheck`] |
//! | what is a token's log-probability | [`Softmax`] |
//!
//! # Terms
//!
//! | term | meaning |
//! | --- | --- |
//! | token | the index of a logit in its row |
//! | best token | the token with the largest logit, or the first of several such tokens |
//! | greedy | always sampling the best token, as with a temperature of 0 |
//! | [weight](SamplingRule::weight) | a token's probability, relative to that of the most likely token |
//! | [exponent](SamplingRule::exponent) | the natural logarithm of a weight |
//! | [fixed-point weight](SamplingRule::fixed_weight) | a weight as an integer, in units of 2^−63 |
//! | [sort key](SamplingRule::sort_key) | an integer that orders tokens by descending logit, and then by index. "Before" and "after" refer to this order |
//! | candidates | the tokens that top-k keeps |
//! | survivors | the tokens that all filters keep |
//! | cutoff | the largest sort key that top-k and top-p keep |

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
