//! Writes the results of a selection to the output buffers.
//!
//! A kernel without options writes each selected item directly, with the methods in [`writer`]. A *kernel
//! with options*, which is a warp kernel compiled with the feature `options`, first collects the items'
//! indices in a [`list`], and then writes the whole output [`row`]. The serving kernel and some of the
//! [`apps`](crate::apps) use [`row`] too.
//!
//! A call has up to two main outputs: the *keys*, and the *values*. An item's value is its index, or a
//! *payload* that the caller has attached to the key. An *element* is a position in a whole input or output
//! buffer, whereas an *index* counts from the start of a segment, and an *offset* or *slot* from the start of
//! an output row.

pub mod index_map;
pub mod list;
pub mod row;
mod sorted;
pub(crate) mod team;
pub mod writer;
