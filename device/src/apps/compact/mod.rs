//! Options that the selecting kernel does not serve itself. A launch [`collect`]s the eligible keys in the
//! workspace, or [`transpose`]s all keys to rows there. An ordinary call selects from these, and further
//! launches find the [`kth`] key and [`write_items`].

pub mod collect;
pub mod kth;
mod selected;
mod short_columns;
pub mod transpose;
pub mod write_items;
