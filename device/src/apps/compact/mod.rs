//! Applies the options that the selection kernel does not support itself. A first launch [`collect`]s the
//! eligible keys in the workspace, or [`transpose`]s all keys into rows there. An ordinary call selects from
//! that copy. Further launches then find the [`kth`] key, and write the output ([`write_items`]).

pub mod collect;
pub mod kth;
mod selected;
mod short_columns;
pub mod transpose;
pub mod write_items;
