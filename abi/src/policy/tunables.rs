//! The numbers that the table of kernels and the policies share.
//!
//! A number of blocks says how many fit a multiprocessor at once, which limits the registers of a thread.

/// Threads of a block of `sampled_cluster`: a power of two, up to 1,024.
pub const SAMPLED_CLUSTER_THREADS: u32 = 512;
/// Its blocks.
pub const SAMPLED_CLUSTER_BLOCKS_PER_SM: u32 = 2;

/// Threads of a block of `sampled_cooperative` and of `sort_grid`: 512 or 1,024. Each block has a
/// multiprocessor to itself.
pub const GRID_THREADS: u32 = 1024;

/// Threads of a block of the kernels of cluster radix: 512 or 1,024.
pub const RADIX_THREADS: u32 = 512;
/// Their blocks.
pub const RADIX_BLOCKS_PER_SM: u32 = 2;
/// Bytes of a chunk: a multiple of 128.
pub const CHUNK_BYTES: u32 = 16_384;
