//! Divides the keys of a segment among the blocks of a cluster, for the cluster radix kernel.
//!
//! ```text
//!      | head | chunk 0 | chunk 1 | … | chunk c−1 | tail |
//!      ^      ^                                   ^
//!      start  aligned                             aligned
//! ```
//!
//! Bulk copies need chunks that start and end at a multiple of the load alignment. The memory between two
//! consecutive multiples is called a *line*. The keys before the first line boundary form the *head*, and the
//! keys after the last one form the *tail*. These two *edges* are each shorter than a line, and are handled
//! separately from the chunks ([`SegmentSplit`]). A segment that contains no whole line has no chunks.
//!
//! Each block, identified by its *rank* in the cluster, gets a contiguous run of chunks. The runs are in
//! index order and as equal as possible ([`ClusterPartition`]). The number of blocks that work on the segment
//! is the *effective width*, and any further blocks are idle. The first working block also takes the head,
//! and the last one takes the tail.
//!
//! The host and the device call the same functions, so they agree on all of these decisions. The code uses
//! wrapping and saturating arithmetic even where nothing can overflow, so that the kernels have no panic
//! path.

mod bound;
mod cluster;
mod split;

pub use bound::{BoundSource, DelegateGroups, keys_per_delegate};
pub use cluster::{
    ClusterPartition, RankChunks, ScanOrder, effective_width, fits_single_block, max_chunks_per_rank,
};
pub use split::{KeyRange, SegmentSplit};
