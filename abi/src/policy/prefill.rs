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
    pub longest: u32,
}

impl PrefillMemory {
    /// The longest row whose indices fit the list.
    pub const MAX_LEN: u32 = 1 << 16;
    /// The buckets of the histogram. A code is the number of one.
    pub const BUCKETS: u32 = 256;
    /// The keys that share a word of the bitmap.
    pub const CHUNK: u32 = 32;
    /// The keys that are sampled of a crowded splitter, at most.
    pub const SAMPLED: u32 = 32;
    /// The items that are compared at once. The last of them may be padding.
    pub const ITEMS_AT_ONCE: u32 = 4;

    /// The histogram.
    pub const COUNTS: u32 = 0;
    /// A word that counts the splitter's keys while they are collected.
    pub const COLLECTED: u32 = Self::COUNTS + 4 * Self::BUCKETS;
    /// A word that counts the threads which have seen a NaN.
    pub const NANS: u32 = Self::COLLECTED + 4;
    /// The two numbers that give a key its code in the first pass.
    pub const FLOAT_CODE: u32 = Self::NANS + 4;
    /// A word for each of up to eight warps, for prefix sums.
    pub const SUMS: u32 = Self::FLOAT_CODE + 8;
    /// The ordered keys that are sampled of a crowded splitter.
    pub const SAMPLE: u32 = Self::SUMS + 32;
    /// The items of a splitter that is ranked, of 64 bits.
    pub const ITEMS: u32 = Self::SAMPLE + 4 * Self::SAMPLED;

    /// The most keys of a splitter that so many threads rank. Ranking takes quadratic time, and beyond this
    /// longer than another pass over the rows that such blocks get.
    #[must_use]
    #[inline(always)]
    pub const fn ranked(threads: u32) -> u32 {
        if threads < 256 { 64 + threads } else { 256 }
    }

    /// For rows of up to `longest` keys, of which up to `items` are selected.
    #[must_use]
    pub const fn of(threads: u32, longest: u32, items: u32) -> Self {
        // A row may begin with the last key of a vector of eight.
        let chunks = (longest + 7).div_ceil(Self::CHUNK);
        let codes = Self::ITEMS + 8 * (Self::ranked(threads) + Self::ITEMS_AT_ONCE);
        let bitmap = codes + Self::CHUNK * chunks;
        let list = bitmap + 4 * chunks;
        Self { codes, bitmap, list, bytes: (list + 2 * items).next_multiple_of(16), longest }
    }
}
