//! *Compaction* applies the options that a selection kernel does not support itself.
//!
//! A first launch copies the *eligible* keys, which are those that may be selected, to the workspace
//! ([`collect`]), or copies columns to rows there ([`transpose`]). An inner call without options then selects
//! from these *collected* keys. Further launches find the k-th key ([`kth`]) and write the output
//! ([`write_items`]).
//!
//! The options that make a key ineligible are:
//!
//! * a mask, which excludes the keys whose bits are clear;
//! * *forced* keys: the first and last few keys of a segment, which are always written to the output, and so
//!   take no part in the selection;
//! * a *skipped* key: a value (−∞) that must never be selected.

pub mod collect;
pub mod kth;
mod selected;
mod short_columns;
pub mod transpose;
pub mod write_items;
