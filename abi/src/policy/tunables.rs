//! The numbers that `cargo xtask sweep` varies. The table of kernels and the policies read them from here.
//!
//! A number of blocks says how many fit a multiprocessor at once, which limits the registers of a thread.

/// Threads of a block of the cluster kernel that filters: a power of two, up to 1,024.
pub const FILTER_THREADS: u32 = 512;
/// Its blocks.
pub const FILTER_BLOCKS: u32 = 2;

/// Threads of a block of the grid kernel for few segments, and of the kernel that sorts with several blocks: 512 or 1,024. Each block has a
/// multiprocessor to itself.
pub const GRID_THREADS: u32 = 1024;

/// Threads of a block of the grid kernel for many segments: a power of two below [`GRID_THREADS`].
pub const BATCH_THREADS: u32 = 256;
/// Its blocks.
pub const BATCH_BLOCKS: u32 = 4;

/// Threads of a block of the cluster kernels that stage chunks: 512 or 1,024.
pub const STAGING_THREADS: u32 = 512;
/// Their blocks.
pub const STAGING_BLOCKS: u32 = 2;
/// Bytes of a chunk: a multiple of 128.
pub const CHUNK_BYTES: u32 = 16_384;

// The number of threads tells the two grid kernels apart.
const _: () = assert!(BATCH_THREADS < GRID_THREADS);
