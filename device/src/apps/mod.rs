//! The kernels that apply top-k selection to a task, such as sampling or expert routing, and the auxiliary
//! kernels that run before or after a selection.

pub mod compact;
pub mod join_lists;
pub mod map_indices;
pub mod pack_mask;
pub mod route;
pub mod sampling;
pub mod scatter_and_pack;
pub mod shard_candidates;
