//! Parameters for calls in which only some keys are *eligible* for selection.
//!
//! Unless the selection kernel handles eligibility itself, such a call takes three steps. One kernel
//! *collects* the eligible keys in the workspace (the *compaction*), an ordinary selection runs on the
//! collected keys, and a last kernel writes the items.

use super::{AxisStrides, KernelParams, TableRows};
use crate::key_order::Magnitude;

/// Which keys of a segment may be selected.
///
/// Keys at the beginning and at the end of a segment can be *forced*: they are always selected, regardless of
/// their values and of the mask. Forced keys are written first, unless the output is in index order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Eligibility {
    /// Device address of a packed bitmask, or 0 if there is no mask. Key `i` of a segment may be selected if
    /// bit `i % 32` of word `i / 32` is set in the segment's row of the mask.
    pub mask: u64,
    /// The layout of the mask's rows, and which row each segment uses. If a segment's row index is negative,
    /// the mask does not apply to that segment.
    pub rows: TableRows,
    /// Number of 32-bit words in a row of the mask. A key whose bit would be past the end of the row is never
    /// selected.
    pub words_per_row: u32,
    /// Number of forced keys at the beginning of each segment.
    pub forced_first: u32,
    /// Number of forced keys at the end of each segment.
    pub forced_last: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

impl Eligibility {
    /// Every key may be selected.
    pub const ALL: Self = Self {
        mask: 0,
        rows: TableRows::SHARED,
        words_per_row: 0,
        forced_first: 0,
        forced_last: 0,
        reserved: 0,
    };

    /// Returns the numbers of forced keys at the beginning and at the end of a segment of `len` keys. Their
    /// sum is at most `len`.
    #[must_use]
    #[inline(always)]
    pub const fn forced_counts(self, len: u32) -> (u32, u32) {
        let first = if self.forced_first < len { self.forced_first } else { len };
        let remaining = len - first;
        (first, if self.forced_last < remaining { self.forced_last } else { remaining })
    }

    /// Returns `bits`, which is word `word_index` of a mask row, with the bits of all keys outside
    /// `first..end` cleared.
    #[must_use]
    #[inline(always)]
    pub const fn clip_mask_word(bits: u32, word_index: u32, first: u32, end: u32) -> u32 {
        let word_start = word_index << 5;
        let (first_bit, end_bit) = (first.saturating_sub(word_start), end.saturating_sub(word_start));
        let bits_from_first = if first_bit < 32 { u32::MAX << first_bit } else { 0 };
        let bits_below_end = if end_bit < 32 { (1 << end_bit) - 1 } else { u32::MAX };
        bits & bits_from_first & bits_below_end
    }
}

/// The buffers in which the eligible keys of all segments are collected.
///
/// The keys stay in index order, and are [rewritten](super::KeyRewrite) if the call requires it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CollectedKeys {
    /// Device address of the collected keys.
    pub keys: u64,
    /// Device address of the original index of each collected key, as a `u32`. The address is 0 if each key's
    /// position among the collected keys equals its original index.
    pub indices: u64,
    /// Device address of two consecutive arrays with one `u64` per segment: first the offsets at which the
    /// segments' collected keys begin, then the offsets at which they end. The address is 0 if no key is
    /// dropped.
    pub spans: u64,
    /// Device address of one `u32` per segment: the `k` for the selection from the segment's collected keys.
    /// The address is 0 if `spans` is 0.
    pub ks: u64,
    /// Distance between the collected keys of consecutive segments, in keys.
    ///
    /// If the pitch is 0, a segment's collected keys begin at the same offset as the segment does in the key
    /// buffer. That suits segments which follow each other in the key buffer. If invalid offsets make such
    /// segments overlap, they overwrite each other's collected keys.
    pub pitch: u64,
}

impl CollectedKeys {
    /// No keys are collected, because the selection reads the original keys.
    pub const NONE: Self = Self { keys: 0, indices: 0, spans: 0, ks: 0, pitch: 0 };
}

/// Parameters of the kernel `collect`, which compacts the eligible keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CollectParams {
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// The strides of the segments, if they run along an axis.
    pub axis: AxisStrides,
    /// The buffers that receive the eligible keys.
    pub destination: CollectedKeys,
    /// Converts each key to its absolute value before it is rewritten, unless this is [`Magnitude::NONE`].
    pub magnitude: Magnitude,
    /// Device address of one `u32` per block: the number of eligible keys in the block's part of the segment.
    /// An earlier launch writes these counts, from which each block computes where its collected keys go. If
    /// the address is 0, each block instead counts the eligible keys in the earlier parts itself.
    pub counts: u64,
    /// Number of blocks per segment; at least 1. Each block handles a contiguous part of the segment.
    pub blocks_per_segment: u32,
    /// 1 if this launch only writes [`counts`](Self::counts), otherwise 0.
    pub is_count_only: u32,
}

/// Parameters of the kernel `write_items`, which writes the output rows for items that an earlier launch has
/// selected. With [`sorts_in_block`](Self::sorts_in_block), the kernel selects the items itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct WriteItemsParams {
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// The strides of the segments, if they run along an axis.
    pub axis: AxisStrides,
    /// The collected keys from which the items were selected.
    pub collected: CollectedKeys,
    /// Device address of one row of `u32` per segment. A row holds the positions of the selected items among
    /// the segment's collected keys.
    pub selected: u64,
    /// Distance between consecutive rows of [`selected`](Self::selected), in elements.
    pub selected_pitch: u64,
    /// Log2 of the number of threads per segment.
    pub threads_log2: u32,
    /// Log2 of the number of consecutive segments whose threads are interleaved, so that adjacent threads
    /// work on adjacent segments. For segments along an axis, adjacent threads then write adjacent elements
    /// of the output.
    pub interleaved_segments_log2: u32,
    /// Converts each key to its absolute value before it is sorted, unless this is [`Magnitude::NONE`]. It is
    /// used only if [`sorts_in_block`](Self::sorts_in_block) is set.
    pub magnitude: Magnitude,
    /// 1 if no selection kernel has run, so that each block must sort its segments itself; otherwise 0. If it
    /// is 1, a segment has at most two keys per thread, and each block has exactly
    /// 2^`interleaved_segments_log2` segments.
    pub sorts_in_block: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

impl WriteItemsParams {
    /// Threads per block.
    pub const THREADS: u32 = 256;
    /// Number of keys that a block can sort when [`sorts_in_block`](Self::sorts_in_block) is set.
    pub const SORT_SLOTS: u32 = 2 * Self::THREADS;
    /// Dynamic shared memory of a block that sorts, in bytes: a `u64` for each key, followed by a `u16` for
    /// each key's index.
    pub const SORT_SHARED_BYTES: u32 = 10 * Self::SORT_SLOTS;
}

#[cfg(test)]
mod tests {
    use super::Eligibility;

    #[test]
    fn clip_mask_word_keeps_only_the_bits_in_range() {
        for (word, first, end) in
            (0..3).flat_map(|w| (0..70).flat_map(move |f| (0..99).map(move |e| (w, f, e))))
        {
            let clipped = Eligibility::clip_mask_word(u32::MAX, word, first, end);
            let expected = (0..32).filter(|bit| (first..end).contains(&(32 * word + bit)));
            assert_eq!(clipped, expected.fold(0, |bits, bit| bits | 1 << bit), "{word} {first} {end}");
        }
        assert_eq!(Eligibility::clip_mask_word(0b1010, 0, 2, 9), 0b1000);
    }

    #[test]
    fn forced_counts_never_exceed_the_segment_length() {
        let counts = |forced_first, forced_last, len| {
            Eligibility { forced_first, forced_last, ..Eligibility::ALL }.forced_counts(len)
        };
        assert_eq!(
            [counts(2, 3, 9), counts(2, 3, 4), counts(2, 3, 1), counts(2, 3, 0)],
            [(2, 3), (2, 2), (1, 0), (0, 0)]
        );
        assert_eq!(counts(u32::MAX, u32::MAX, 7), (7, 0));
    }
}
