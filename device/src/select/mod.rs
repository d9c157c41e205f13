//! The eight algorithms that select the k best keys of each segment. Each opens with a page that explains it.
//!
//! | algorithm | threads on a segment | serves |
//! | --- | --- | --- |
//! | [`network`] | a part of a lane, or up to 16 lanes | any k of up to 256 keys, if the host knows their number |
//! | [`subwarp`] | 4 or 8 lanes | k up to 8 of up to 256 keys |
//! | [`warp`] | a warp | up to 1,024 keys |
//! | [`block`] | a thread block | up to 16,384 keys |
//! | [`gather`] | any number of blocks | longer segments with k up to 4,096, and the longest with any k |
//! | `cluster_radix` | a thread-block cluster (sm_90) | longer segments, mostly with larger k |
//! | `serving` | a thread block or a cluster | long rows of floats, lengths on the device and options, with k up to 4,096 |
//! | `prefill` | a small thread block | thousands of rows of up to 65,536 floats, with k up to 4,096 |
//!
//! A *segment* is one of the arrays of keys in a call. Its *best* keys, the smallest or the largest, go to
//! its *output row*. An *item* is a key with its index. An *ordered key* is a key mapped to an unsigned
//! integer, so that the best key is the least. *Ties* are keys that equal the k-th best. The *workspace* is
//! device memory for what one launch leaves for the next.

pub mod block;
#[cfg(feature = "cluster")]
pub mod cluster_radix;
pub mod gather;
pub mod network;
#[cfg(target_arch = "nvptx64")]
pub mod prefill;
#[cfg(target_arch = "nvptx64")]
pub mod serving;
pub mod subwarp;
pub mod warp;
