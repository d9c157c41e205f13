//! The kernel that collects the keys which may be selected.

/// Shared memory of a block of the collecting kernel; offsets in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CollectMemory {
    /// Where the places start that the first keys of the mask's words go to.
    pub output_offsets: u32,
    /// Where the sums of the warps start.
    pub warp_sums: u32,
    /// All of it.
    pub bytes: u32,
}

impl CollectMemory {
    /// Threads of a block of the kernels that collect keys, and of those that find the k-th, for segments of
    /// up to `longest` keys: a warp for short ones.
    #[must_use]
    pub const fn block_threads(longest: u64) -> u32 {
        if longest <= Self::keys_per_tile(32) as u64 { 32 } else { 256 }
    }

    /// Where the words of the mask start, one for each thread.
    pub const MASK_WORDS_OFFSET: u32 = 0;

    /// The memory of a block of `threads` threads.
    #[must_use]
    pub const fn new(threads: u32) -> Self {
        let (output_offsets, warp_sums) = (4 * threads, 8 * threads);
        Self { output_offsets, warp_sums, bytes: warp_sums + 4 * threads.div_ceil(32) }
    }

    /// Shared memory of a block of `threads` threads that finds the k-th key or counts the others, in bytes:
    /// two ordered keys of up to 8 bytes and two numbers for each warp.
    #[must_use]
    pub const fn kth_shared_bytes(threads: u32) -> u32 {
        24 * threads.div_ceil(32)
    }

    /// Keys that a block of `threads` threads collects at a time: those of one word of the mask for each
    /// thread.
    #[must_use]
    pub const fn keys_per_tile(threads: u32) -> u32 {
        32 * threads
    }
}
