//! What the kernels share: a segment, keys as ordered integers, and what a warp or a block computes together,
//! in terms of [`crate::arch`].
//!
//! | for | modules |
//! | --- | --- |
//! | a segment | [`segment`], what [`options`] do to its keys, and its [`vectors`] |
//! | its length and its indices, on a GPU only | `scalars`, `page_translation` |
//! | its keys | [`ordered_key`], their [`signs`], the [`interval`] that holds the k-th, [`ties`] |
//! | the k-th of the values in a warp's registers | `warp_bound`, `warp_tile` |
//! | sorting | [`items`], [`records`], [`sort`], [`warp_sort`], [`distribution`], [`bucket_sort`], [`interpolation_sort`] |
//! | shared memory | a [`region`] of it |
//! | sums, searches and loops | the functions of this module, [`extremes`], [`item_set`], [`subwarp`], [`rematerialize`] |
//!
//! Each function says who must call it. The functions of a block take scratch in shared memory. Other threads
//! may still read it after the function returns, so nobody may write it before the next block barrier.

mod bucket;
pub mod bucket_sort;
mod clear;
pub mod distribution;
pub mod extremes;
pub mod interpolation_sort;
pub mod interval;
pub mod item_set;
pub mod items;
pub mod options;
pub mod ordered_key;
#[cfg(target_arch = "nvptx64")]
pub mod page_translation;
pub mod records;
mod reduce;
pub mod region;
pub mod rematerialize;
#[cfg(target_arch = "nvptx64")]
pub mod scalars;
mod scan;
pub mod segment;
pub mod signs;
pub mod sort;
mod strided;
pub mod subwarp;
pub mod ties;
pub mod vectors;
pub(crate) mod warp_bound;
pub mod warp_sort;
pub(crate) mod warp_tile;

pub use bucket::{HistogramBucket, clear_bucket_result, find_bucket, find_bucket_scratch_words};
pub use clear::clear_shared;
pub use reduce::{
    block_reduce_add, block_reduce_scratch_words, subwarp_reduce, warp_reduce, warps_per_block,
};
pub use scan::{
    block_exclusive_sum, block_exclusive_sum_no_total, block_scan_scratch_words, warp_exclusive_sum,
    warp_inclusive_sum,
};
pub use strided::{Strided, strided};
