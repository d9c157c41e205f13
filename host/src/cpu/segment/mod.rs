//! The methods for one segment. [`select`] chooses among them.
//!
//! Few items of a short segment are found without scratch memory ([`repeated_max`], [`counting`], [`group_maxima`]). Sorted
//! segments are recognised ([`monotone`]). For the others the k-th key is bounded from below, by
//! [`delegates`] for a small k and by a [`key_sample`] for a large one, so that few keys are left to select from.
//! Long segments with a mask, and those that mislead the sample, are [`streamed`]. A large k without items
//! needs only the [`kth`] key.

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
