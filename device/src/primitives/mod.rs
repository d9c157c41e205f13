//! Building blocks that the kernels share: segments, ordered keys, and warp-wide and block-wide algorithms.
//! They are built on [`crate::arch`].
//!
//! | topic | modules |
//! | --- | --- |
//! | reading a segment | [`segment`], [`options`], [`vectors`] |
//! | per-row arguments and page tables (GPU only) | `scalars`, `page_translation` |
//! | ordering keys | [`ordered_key`], [`signs`], [`interval`], [`ties`] |
//! | selecting among the keys in a warp's registers | `warp_bound`, `warp_tile` |
//! | arrays of keys with their indices | [`items`], [`records`] |
//! | sorting | [`sort`], [`warp_sort`], [`distribution`], [`bucket_sort`], [`interpolation_sort`] |
//! | shared memory | [`region`] |
//! | reductions, scans, searches and loops | the functions of this module, [`extremes`], [`item_set`], [`subwarp`] |
//! | reducing register pressure | [`rematerialize`] |
//!
//! # Conventions
//!
//! * `K` is the unsigned integer type that holds a key's raw bits.
//! * An [*ordered key*](ordered_key) is an unsigned integer that compares in the order of the call, so that
//!   the best key is the smallest. `W` is its type, and a variable named `ordered` holds one.
//! * *Item* has two meanings. Usually it is a key with its index. But where a thread holds an array of keys
//!   in registers, the thread's *item `i`* is element `i` of that array, and `ITEMS` is the array's length.
//! * A *vector* is 16 bytes, which one instruction loads or stores.
//! * A function named `carve` creates a handle to a part of the block's dynamic shared memory.
//!
//! Any thread may call a function on its own, unless the function's documentation says otherwise.
//!
//! Block-wide functions take scratch space in shared memory. Other threads may still be reading the scratch
//! when such a function returns, so no thread may write to it before the next block barrier.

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
