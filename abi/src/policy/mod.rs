//! The kernels' tuning constants and memory layouts: block sizes, chunk sizes, thresholds and offsets.
//!
//! A *policy* holds the values that a kernel is compiled with, and the limits within which a launch is
//! configured. The [planner](crate::plan) chooses the kernel for each call, along with the cluster width and
//! the amount of shared memory.
//!
//! The layouts share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | ordered key | a key mapped to an unsigned integer, such that the best key is the smallest. It takes 4 or 8 bytes ([`word_bytes`]) |
//! | ranking | finding the position of an item by comparing it with all other items of a small set, such as its bucket |
//! | [backend](crate::selector::Backend) | a class of kernels: *baseline* (usually at most a block per segment), *cluster* or *grid* |
//! | portable | within the limits that every GPU with clusters supports: 8 blocks per cluster, and 48 KiB of shared memory per block |

mod block_memory;
mod cluster_radix;
mod compact;
mod gather;
mod network;
mod prefill;
mod route;
mod select;
mod serving;
mod sort;
mod sort_memory;
mod subwarp;
mod transpose;
pub mod tunables;

pub use block_memory::{BlockMemory, WarpMemory, word_bytes};
pub use cluster_radix::{ClusterPolicy, ClusterShape, ClusterSizing, PolicyError, Streaming};
pub use compact::CollectMemory;
pub use gather::*;
pub use network::NetworkPolicy;
pub use prefill::PrefillMemory;
pub use route::RouterBlockPolicy;
pub use select::SelectMemory;
pub use serving::{ServingMemory, ServingOutputOrder};
pub use sort::{BucketSortLayout, BucketSortPolicy, MAX_FUSED_SORT_ITEMS, SortWorkspace, SortedBy};
pub use sort_memory::{GridSortLayout, InterpolationSortLayout};
pub use subwarp::SubwarpPolicy;
pub use transpose::TransposeTile;
