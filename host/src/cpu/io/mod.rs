//! How keys reach a selection, and items the outputs.
//!
//! Long strided segments are first copied ([`gather`]), and so are short segments with a mask ([`eligible`]).
//! Outputs along an [`axis`] are first written as [rows](output). Fill, counts and mapped indices [`finish`]
//! a row.

pub(super) mod axis;
pub(super) mod eligible;
pub(super) mod finish;
pub(super) mod gather;
pub(super) mod output;
