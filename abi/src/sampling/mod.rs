//! The arithmetic of sampling. The CPU engine and the kernels share it, so they produce the same tokens.
//!
//! | question | type |
//! | --- | --- |
//! | which tokens survive the filters, and how likely is each | [`DrawRule`], [`FilterRule`] |
//! | which token is sampled | [`Race`], [`ScoreBounds`] |
//! | does a sampled token survive the filters | [`Check`] |
//! | what is a token's log-probability | [`Softmax`] |

mod check;
mod filter;
mod race;
mod rule;
mod softmax;

pub use check::{Check, RoughSums, Verdict};
pub use filter::FilterRule;
pub use race::{Race, ScoreBounds};
pub use rule::{DrawRule, Limit, Mass, Selections, Sums};
pub use softmax::{LogSoftmax, MOST_TERMS, Softmax};
