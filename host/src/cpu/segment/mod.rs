//! The methods that select from one segment. [`select`] chooses among them. They all compare keys by
//! [rank](super#ranks), an integer that is larger for a better key.
//!
//! | case | method |
//! | --- | --- |
//! | a short segment, mostly with a small k | [`repeated_max`], [`counting`] or [`group_maxima`], which need no scratch memory |
//! | a segment that is already sorted | [`monotone`] |
//! | any other segment | find a lower bound on the k-th rank, and select among the few candidates that pass it. The bound comes from [`delegates`] for a small k, and from a [`key_sample`] for a large k |
//! | a long segment with an option such as a mask, or with too many candidates | [`streamed`] |
//! | a large k, if only the k-th key is output | [`kth`] |

mod bisection;
pub(super) mod candidate;
mod counting;
pub(super) mod delegates;
pub(super) mod filter;
mod group_maxima;
pub(super) mod key_sample;
pub(super) mod kth;
pub(super) mod monotone;
mod repeated_max;
pub(super) mod select;
pub(super) mod sort;
pub(super) mod streamed;
