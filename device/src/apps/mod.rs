//! Kernels that run before a selection, after one, or instead of one.

pub mod compact;
pub mod draw;
pub mod join_lists;
pub mod map_indices;
pub mod pack_mask;
pub mod place;
pub mod route;
pub mod shard_candidates;
