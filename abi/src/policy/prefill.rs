//! The shared memory layout of the prefill kernel.
//!
//! A key's *code* is the index of its histogram bucket, and the *splitter* is the bucket that contains the
//! k-th key. The kernel *ranks* the splitter's keys, by comparing each with all others. If there are too many
//! for that, it samples them to prepare another pass with finer buckets.

/// The byte offsets of the regions in the shared memory of a prefill block. The regions of a fixed size come
/// first, and no two regions overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillMemory {
    /// Offset of the codes: one byte per key, which holds the index of the key's bucket.
    pub codes: u32,
    /// Offset of the bitmap: one bit per key, which is set if the key is selected.
    pub bitmap: u32,
    /// Offset of the list of selected indices, which have 16 bits each.
    pub list: u32,
    /// Total size in bytes.
    pub bytes: u32,
    /// Maximum number of keys in a row that this layout can hold.
    pub max_len: u32,
}

impl PrefillMemory {
    /// Maximum row length. The indices of a longer row would not fit in the list's 16 bits.
    pub const MAX_LEN: u32 = 1 << 16;
    /// Number of histogram buckets, such that a bucket index fits in one byte.
    pub const BUCKETS: u32 = 256;
    /// Number of keys in a *chunk*: the keys that share one word of the bitmap.
    pub const KEYS_PER_CHUNK: u32 = 32;
    /// Maximum number of keys that are sampled from a splitter which has too many keys to rank.
    pub const MAX_SAMPLED_KEYS: u32 = 32;
    /// Number of the splitter's keys with which a key is compared in one step of the ranking. The last step
    /// may read past the last key, so the array of ranked keys has this many extra entries.
    pub const ITEMS_PER_COMPARE_STEP: u32 = 4;

    /// Offset of the histogram, which has one `u32` per bucket.
    pub const HISTOGRAM_OFFSET: u32 = 0;
    /// Offset of the `u32` that counts the splitter's keys while they are collected or sampled.
    pub const COLLECTED_COUNT_OFFSET: u32 = Self::HISTOGRAM_OFFSET + 4 * Self::BUCKETS;
    /// Offset of the `u32` that counts the threads which have seen a NaN.
    pub const NAN_COUNT_OFFSET: u32 = Self::COLLECTED_COUNT_OFFSET + 4;
    /// Offset of the two `f32` coefficients (a scale and an offset) with which the first pass maps a key to
    /// its bucket.
    pub const FLOAT_CODE_OFFSET: u32 = Self::NAN_COUNT_OFFSET + 4;
    /// Offset of the scratch memory for prefix sums: one `u32` for each of up to eight warps.
    pub const WARP_SUMS_OFFSET: u32 = Self::FLOAT_CODE_OFFSET + 8;
    /// Offset of the ordered keys that are sampled from a splitter which has too many keys to rank.
    pub const SAMPLE_OFFSET: u32 = Self::WARP_SUMS_OFFSET + 32;
    /// Offset of the splitter's keys while they are ranked. Each key takes 64 bits, together with its
    /// position.
    pub const RANKED_ITEMS_OFFSET: u32 = Self::SAMPLE_OFFSET + 4 * Self::MAX_SAMPLED_KEYS;

    /// Returns the maximum number of splitter keys that a block of `threads` threads ranks. Ranking takes
    /// quadratic time, so for more keys another pass over the row is faster. Larger blocks are given longer
    /// rows, for which another pass takes longer, so they rank more keys.
    #[must_use]
    #[inline(always)]
    pub const fn max_ranked_keys(threads: u32) -> u32 {
        if threads < 256 { 64 + threads } else { 256 }
    }

    /// Returns the layout for a block of `threads` threads that selects up to `items` items from a row of up
    /// to `max_len` keys.
    #[must_use]
    pub const fn new(threads: u32, max_len: u32, items: u32) -> Self {
        // The first chunk starts at an aligned vector of up to eight keys, so up to seven unused positions
        // precede the row's first key.
        let chunks = (max_len + 7).div_ceil(Self::KEYS_PER_CHUNK);
        let codes =
            Self::RANKED_ITEMS_OFFSET + 8 * (Self::max_ranked_keys(threads) + Self::ITEMS_PER_COMPARE_STEP);
        let bitmap = codes + Self::KEYS_PER_CHUNK * chunks;
        let list = bitmap + 4 * chunks;
        Self { codes, bitmap, list, bytes: (list + 2 * items).next_multiple_of(16), max_len }
    }
}
