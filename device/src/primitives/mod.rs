//! What the kernels share: a segment, keys as ordered integers, and what a warp or a block computes together,
//! in terms of [`crate::arch`].
//!
//! | for | modules |
//! | --- | --- |
//! | a segment | [`segment`], what [`options`] do to its keys, and its [`vectors`] |
//! | its length and its indices, on a GPU only | `numbers`, `translation` |
//! | its keys | [`ordered_key`], their [`signs`], the [`interval`] that holds the k-th, [`ties`] |
//! | the k-th of the values in a warp's registers | `warp_bound`, `warp_tile` |
//! | sorting | [`items`], [`records`], [`sort`], [`warp_sort`], [`distribution`], [`bucket_sort`], [`interpolation_sort`] |
//! | shared memory | a [`region`] of it |
//! | sums, searches and loops | the functions of this module, [`extremes`], [`set`], [`subwarp`], [`afresh`] |
//!
//! Each function says who must call it. The functions of a block take scratch in shared memory. Other threads
//! may still read it after the function returns, so nobody may write it before the next block barrier.

pub mod afresh;
mod bucket;
pub mod bucket_sort;
mod clear;
pub mod distribution;
pub mod extremes;
pub mod interpolation_sort;
pub mod interval;
pub mod items;
#[cfg(target_arch = "nvptx64")]
pub mod numbers;
pub mod options;
pub mod ordered_key;
pub mod records;
mod reduce;
pub mod region;
mod scan;
pub mod segment;
pub mod set;
pub mod signs;
pub mod sort;
mod strided;
pub mod subwarp;
pub mod ties;
#[cfg(target_arch = "nvptx64")]
pub mod translation;
pub mod vectors;
pub(crate) mod warp_bound;
pub mod warp_sort;
pub(crate) mod warp_tile;

pub use bucket::{Bucket, clear_result, find_bucket, find_bucket_scratch};
pub use clear::clear;
pub use reduce::{block_reduce_add, block_reduce_scratch, subwarp_reduce, warp_reduce, warps};
pub use scan::{
    block_exclusive_sum, block_scan_scratch, block_sum_before, warp_exclusive_sum, warp_inclusive_sum,
};
pub use strided::{Strided, strided};
