//! Kernels that run before a selection, after one, or instead of one.

pub mod compact;
pub mod join_lists;
pub mod map_indices;
pub mod pack_mask;
pub mod route;
pub mod sampling;
pub mod scatter_and_pack;
pub mod shard_candidates;
