//! The policies and memory layouts of the gather kernels, in which every block finds candidates and a leader
//! selects from all of them.
//!
//! The kernel `sampled_cluster` gives each segment a cluster. The *grid kernel*, `sampled_cooperative`, gives
//! it a *group* of blocks that exchange results through the workspace. The [parent module](super) defines
//! other terms, such as *ordered key*.

mod cluster_lists;
mod grid;
mod sampled_cluster;

pub use cluster_lists::ClusterLists;
pub use grid::{GridMemory, GridPolicy, GridWorkspace, sample_rank};
pub use sampled_cluster::SampledClusterPolicy;
