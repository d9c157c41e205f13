//! Writes the results of a selection to the output buffers.
//!
//! A kernel without options writes each selected item directly, with the methods in [`writer`]. A kernel with
//! options first collects the items' indices in a [`list`], and then writes the whole output [`row`].

pub mod index_map;
pub mod list;
pub mod row;
mod sorted;
pub(crate) mod team;
pub mod writer;
