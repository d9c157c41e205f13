//! The policies and memory layouts of the gather kernels, in which every block finds candidates and a leader
//! selects from all of them.

mod cluster_lists;
mod grid;
mod sampled_cluster;

pub use cluster_lists::ClusterLists;
pub use grid::{GridMemory, GridPolicy, GridWorkspace, sample_rank};
pub use sampled_cluster::SampledClusterPolicy;
