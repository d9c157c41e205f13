//! The block sizes and shared memory layouts of the kernels that collect the eligible keys, and of the
//! kernels that find the k-th key.
//!
//! A key is *eligible* if no option, such as a mask, excludes it. A *mask word* holds the eligibility bits of
//! 32 keys, and a *tile* is the keys that a block processes in one iteration.

/// The byte offsets of the shared memory regions of the kernel `collect`, which copies the eligible keys to
/// consecutive positions in the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CollectMemory {
    /// Offset of an array with one `u32` per mask word: the output position of the word's first eligible key.
    pub output_offsets: u32,
    /// Offset of the scratch memory for prefix sums: one `u32` per warp.
    pub warp_sums: u32,
    /// Total size in bytes.
    pub bytes: u32,
}

impl CollectMemory {
    /// Returns the threads per block for segments of up to `max_len` keys. If one warp's tile holds a whole
    /// segment, a block has a single warp. The kernels that find the k-th key use the same block size.
    #[must_use]
    pub const fn block_threads(max_len: u64) -> u32 {
        if max_len <= Self::keys_per_tile(32) as u64 { 32 } else { 256 }
    }

    /// Offset of the current tile's mask words, one per thread.
    pub const MASK_WORDS_OFFSET: u32 = 0;

    /// Returns the layout for a block of `threads` threads.
    #[must_use]
    pub const fn new(threads: u32) -> Self {
        let (output_offsets, warp_sums) = (4 * threads, 8 * threads);
        Self { output_offsets, warp_sums, bytes: warp_sums + 4 * threads.div_ceil(32) }
    }

    /// Returns the bytes of shared memory that a block of `threads` threads needs in the kernels `find_kth`
    /// and `count_kth`. Each warp stores two ordered keys of up to 8 bytes, and two `u32` values.
    #[must_use]
    pub const fn kth_shared_bytes(threads: u32) -> u32 {
        24 * threads.div_ceil(32)
    }

    /// Returns the number of keys that a block of `threads` threads processes per iteration. Each thread
    /// takes one mask word, which covers 32 keys.
    #[must_use]
    pub const fn keys_per_tile(threads: u32) -> u32 {
        32 * threads
    }
}
