//! The memory of the kernels in which each block finds candidates, and one selects from all.

mod cluster_lists;
mod grid;
mod sampled_cluster;

pub use cluster_lists::ClusterLists;
pub use grid::{GridMemory, GridPolicy, GridWorkspace, sample_rank};
pub use sampled_cluster::SampledClusterPolicy;
