//! The constants that are used both by the policies and by the device crate's table of kernels.
//!
//! A `…_BLOCKS_PER_SM` constant is a launch bound: that many blocks must fit on an SM at once, which limits
//! the number of registers per thread.

/// Threads per block of `sampled_cluster`, the gather kernel with clusters: a power of two, up to 1,024.
pub const SAMPLED_CLUSTER_THREADS: u32 = 512;
/// Number of `sampled_cluster` blocks that must fit on an SM at once.
pub const SAMPLED_CLUSTER_BLOCKS_PER_SM: u32 = 2;

/// Threads per block of the grid versions of gather (`sampled_cooperative`) and of the sort (`sort_grid`):
/// 512 or 1,024. Each block has an SM to itself.
pub const GRID_THREADS: u32 = 1024;

/// Threads per block of the cluster radix kernels: 512 or 1,024.
pub const RADIX_THREADS: u32 = 512;
/// Number of cluster radix blocks that must fit on an SM at once.
pub const RADIX_BLOCKS_PER_SM: u32 = 2;
/// Size of the chunks in which cluster radix loads a segment, in bytes; a multiple of 128.
pub const CHUNK_BYTES: u32 = 16_384;
