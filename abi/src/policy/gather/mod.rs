//! The memory of the kernels in which each block finds candidates, and one selects from all.

mod cluster_lists;
mod cooperative;
mod sampled;

pub use cluster_lists::ClusterLists;
pub use cooperative::{GridMemory, GridPolicy, GridWorkspace, sample_rank};
pub use sampled::ClusterFilter;
