//! The nine algorithms that select the k best keys of each segment. Each module starts with an explanation
//! of its algorithm.
//!
//! | algorithm | threads per segment | handles |
//! | --- | --- | --- |
//! | [`network`] | up to 16 lanes; one lane can hold several short rows | up to 256 keys with any k, if the host knows the length |
//! | [`subwarp`] | 4 or 8 lanes | up to 256 keys with k up to 8 |
//! | [`warp`] | a warp | up to 1,024 keys |
//! | [`block`] | a thread block | up to 16,384 keys |
//! | [`gather`] | any number of blocks | longer segments with k up to 4,096, and the longest with any k |
//! | `cluster_radix` | a thread-block cluster (sm_90) | longer segments, mostly with larger k |
//! | `serving` | a thread block or a cluster | long rows of floats, lengths in device memory, and options such as a mask or a page table, with k up to 4,096 |
//! | `columns` | a thread, or threads of any number of blocks | k up to 16 along an inner axis, and short rows with a mask or 64-bit keys |
//! | `prefill` | a small thread block | thousands of rows of up to 65,536 floats, with k up to 4,096 |
//!
//! The algorithms share these terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | segment | one of the arrays of keys in a call |
//! | best keys | the smallest or the largest keys, depending on the call |
//! | output row | the part of the output that receives a segment's best keys |
//! | item | a key together with its index. A thread's "item `i`" is the `i`-th key in its registers |
//! | ordered key | a key mapped to an unsigned integer, such that the best key is the smallest |
//! | ties | the keys that equal the k-th best key |
//! | bound | a threshold that at least k keys should *pass*, by being equal to it or better |
//! | candidates | the keys that pass the bound |
//! | leader | the block that combines the results of all blocks that work on a segment |
//! | workspace | device memory in which blocks leave data for each other, or for the next launch |

pub mod block;
#[cfg(feature = "cluster")]
pub mod cluster_radix;
#[cfg(target_arch = "nvptx64")]
pub mod columns;
pub mod gather;
pub mod network;
#[cfg(target_arch = "nvptx64")]
pub mod prefill;
#[cfg(target_arch = "nvptx64")]
pub mod serving;
pub mod subwarp;
pub mod warp;
