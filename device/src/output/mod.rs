//! What is written for a segment. A plain kernel writes each item where it finds it, by the [`writer`]. One
//! with options leaves them in a [`list`], and then writes the whole [`row`].

pub mod index_map;
pub mod list;
pub mod row;
mod sorted;
pub(crate) mod team;
pub mod writer;
