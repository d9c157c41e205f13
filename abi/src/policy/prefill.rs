//! The shared memory of a block of the prefill kernel.

/// Where its regions start, in bytes. Those of a fixed size come first, and no two overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PrefillMemory {
    /// A byte for each key: its code.
    pub codes: u32,
    /// A bit for each key: whether it is selected.
    pub bitmap: u32,
    /// The indices of the selected keys, of 16 bits.
    pub list: u32,
    /// All of it.
    pub bytes: u32,
    /// The most keys of a row.
    pub max_len: u32,
}

impl PrefillMemory {
    /// The longest row whose indices fit the list.
    pub const MAX_LEN: u32 = 1 << 16;
    /// The buckets of the histogram. A code is the number of one.
    pub const BUCKETS: u32 = 256;
    /// The keys that share a word of the bitmap.
    pub const KEYS_PER_CHUNK: u32 = 32;
    /// The keys that are sampled of a crowded splitter, at most.
    pub const MAX_SAMPLED_KEYS: u32 = 32;
    /// The items that are compared at once. The last of them may be padding.
    pub const ITEMS_PER_COMPARE_STEP: u32 = 4;

    /// The histogram.
    pub const HISTOGRAM_OFFSET: u32 = 0;
    /// A word that counts the splitter's keys while they are collected or sampled.
    pub const COLLECTED_COUNT_OFFSET: u32 = Self::HISTOGRAM_OFFSET + 4 * Self::BUCKETS;
    /// A word that counts the threads which have seen a NaN.
    pub const NAN_COUNT_OFFSET: u32 = Self::COLLECTED_COUNT_OFFSET + 4;
    /// The two numbers that give a key its code in the first pass.
    pub const FLOAT_CODE_OFFSET: u32 = Self::NAN_COUNT_OFFSET + 4;
    /// A word for each of up to eight warps, for prefix sums.
    pub const WARP_SUMS_OFFSET: u32 = Self::FLOAT_CODE_OFFSET + 8;
    /// The ordered keys that are sampled of a crowded splitter.
    pub const SAMPLE_OFFSET: u32 = Self::WARP_SUMS_OFFSET + 32;
    /// The items of a splitter that is ranked, of 64 bits.
    pub const RANKED_ITEMS_OFFSET: u32 = Self::SAMPLE_OFFSET + 4 * Self::MAX_SAMPLED_KEYS;

    /// The most keys of a splitter that so many threads rank. Ranking takes quadratic time, and beyond this
    /// longer than another pass over the rows that such blocks get.
    #[must_use]
    #[inline(always)]
    pub const fn max_ranked_keys(threads: u32) -> u32 {
        if threads < 256 { 64 + threads } else { 256 }
    }

    /// For rows of up to `longest` keys, of which up to `items` are selected.
    #[must_use]
    pub const fn new(threads: u32, max_len: u32, items: u32) -> Self {
        // A row may begin with the last key of a vector of eight.
        let chunks = (max_len + 7).div_ceil(Self::KEYS_PER_CHUNK);
        let codes =
            Self::RANKED_ITEMS_OFFSET + 8 * (Self::max_ranked_keys(threads) + Self::ITEMS_PER_COMPARE_STEP);
        let bitmap = codes + Self::KEYS_PER_CHUNK * chunks;
        let list = bitmap + 4 * chunks;
        Self { codes, bitmap, list, bytes: (list + 2 * items).next_multiple_of(16), max_len }
    }
}
