//! The agents (as in CUB): the code of the kernels. The first ten select the k best keys of each segment; most others prepare or finish
//! their work.
//!
//! | module | threads per segment | used for |
//! | --- | --- | --- |
//! | [`subwarp_select`] | 4 or 8 lanes of a warp | k up to 8 of many segments of up to 256 keys |
//! | [`warp_select`] | a warp | up to 1,024 keys |
//! | [`block_select`] | a thread block | up to 16,384 keys |
//! | `block_pipeline` | a thread block | the same, for many segments (sm_90) |
//! | [`grid`] | any number of thread blocks | any number of keys |
//! | [`grid_tile`] | any number of thread blocks | small k of few segments that fit their registers |
//! | [`grid_prefilter`] | any number of thread blocks | k up to 4,096 of few longer segments |
//! | `cluster` | a thread-block cluster | any number of keys (sm_90) |
//! | `cluster_filter` | a thread-block cluster | k up to 4,096 of many segments (sm_90) |
//! | `cluster_tile` | a thread-block cluster | k up to 4,096 of few segments that fit their registers (sm_90) |
//! | [`order`] | a thread block | sorting the items that `cluster` or [`grid`] has selected |
//! | [`group_order`] | several thread blocks | the same, for few segments with many selected items each |
//! | [`collect`] | one or more thread blocks | compacting the eligible keys, for example under a mask |
//! | [`write_items`] | any number of threads | writing the items selected from these |
//! | [`kth`] | one or more thread blocks | finding the k-th key, and counting better and equal ones |
//! | [`map_indices`] | any number of threads | adding offsets to indices, and translating them through a page table |
//! | [`place_candidates`] | one or more thread blocks | copying what one of several GPUs sends to the others |
//! | [`route`] | a warp | expert routing |
//! | [`nearest`] | a thread block | an example of a kernel with a [top-k of its own](crate::top_k) |
//! | [`probe`] | a thread block or a cluster | testing a toolchain or a GPU |
//!
//! A *segment* is one of the arrays of keys in a call: the k best keys of each are selected, and written to its *output row*. The *workspace* is
//! device memory for results that one kernel leaves for the next.
//!
//! The *best* keys are the smallest or the largest, as the call asks. *Ties* are keys that equal the k-th best. An *item* is a key with its
//! index. An *ordered key* is a key mapped to an unsigned integer, so that the best key is the least.
//!
//! [`grid`], [`grid_prefilter`] and `cluster_filter` are built from the [`stages`](crate::stages), which are the same for every group of blocks; [`grid_tile`] and
//! `cluster_tile` end with them, and [`block_select`] and `block_pipeline` sort with one. The other selecting kernels have steps of their own.

mod best_candidates;
mod block_candidates;
mod block_pass;
#[cfg(feature = "cluster")]
pub mod block_pipeline;
pub mod block_select;
mod block_sort;
mod block_tile;
mod candidates;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(feature = "cluster")]
pub mod cluster_filter;
#[cfg(feature = "cluster")]
mod cluster_rows;
#[cfg(feature = "cluster")]
pub mod cluster_tile;
pub mod collect;
pub mod grid;
pub mod grid_prefilter;
mod grid_rows;
pub mod grid_tile;
pub mod group_order;
pub mod kth;
pub mod map_indices;
pub mod nearest;
pub mod order;
mod own_best;
pub mod place_candidates;
pub mod probe;
pub mod route;
mod select_candidates;
mod selected_row;
pub mod subwarp_select;
pub mod warp_bound;
pub mod warp_select;
mod warp_tile;
pub mod write_items;
