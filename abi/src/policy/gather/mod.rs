//! The memory of the kernels in which each block finds candidates, and one selects from all.

mod cluster_lists;
mod cooperative;
mod delegates;
mod held;
mod lines;
mod sampled;

pub use cluster_lists::ClusterLists;
pub use cooperative::{GridMemory, GridPolicy, GridWorkspace, GroupOrderMemory, sample_rank};
pub use delegates::Prefilter;
pub use held::HeldTile;
pub use lines::{GridTileWorkspace, SegmentLines};
pub use sampled::ClusterFilter;
