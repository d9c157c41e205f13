//! *Compaction* applies the options that a selection kernel does not support itself.
//!
//! A first launch copies the eligible keys to the workspace ([`collect`]), or copies columns to rows there
//! ([`transpose`]). An ordinary call then selects from the copy. Further launches find the k-th key
//! ([`kth`]) and write the output ([`write_items`]).

pub mod collect;
pub mod kth;
mod selected;
mod short_columns;
pub mod transpose;
pub mod write_items;
