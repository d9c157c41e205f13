//! Options that the selecting kernel does not serve itself. A launch [`collect`]s the eligible keys in the
//! workspace, an ordinary call selects from the collected keys, and further launches find the [`kth`] key and
//! [`write_items`].

pub mod collect;
pub mod kth;
mod selected;
pub mod write_items;
