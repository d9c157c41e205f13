//! Calls in which not every key may be selected: the eligible keys are collected first, another call selects
//! from the collected keys, and a last kernel writes the items.

use super::{AxisStrides, KernelParams, TableRows};
use crate::key_order::Magnitude;

/// Which keys of a segment may be selected.
///
/// The first and the last keys of a segment may be *always selected*, whatever their value and the mask: they
/// are written first, unless items are written by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Eligibility {
    /// Device address of the mask: bit `i % 32` of word `i / 32` of a segment's row says whether key `i` may
    /// be selected. 0 if all may be.
    pub mask: u64,
    /// Its rows. A segment whose row is negative has no mask.
    pub rows: TableRows,
    /// Words of a row. Keys beyond them may not be selected.
    pub words_per_row: u32,
    /// The number of keys at the front of a segment that are always selected.
    pub forced_first: u32,
    /// The same at its end.
    pub forced_last: u32,
    /// Zero.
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

    /// How many keys at the front and at the end of a segment of `len` keys are always selected. Together at
    /// most `len`.
    #[must_use]
    #[inline(always)]
    pub const fn forced_counts(self, len: u32) -> (u32, u32) {
        let first = if self.forced_first < len { self.forced_first } else { len };
        let left = len - first;
        (first, if self.forced_last < left { self.forced_last } else { left })
    }

    /// The bits of the mask's word `word`, as `bits` has them, that stand for keys from `first` on and below
    /// `end`.
    #[must_use]
    #[inline(always)]
    pub const fn clip_mask_word(bits: u32, word: u32, first: u32, end: u32) -> u32 {
        let start = word << 5;
        let (before, through) = (first.saturating_sub(start), end.saturating_sub(start));
        let from_first = if before < 32 { u32::MAX << before } else { 0 };
        let below_end = if through < 32 { (1 << through) - 1 } else { u32::MAX };
        bits & from_first & below_end
    }
}

/// Where the eligible keys of all segments are collected. 40 bytes.
///
/// Keys are [rewritten](super::KeyRewrite) if the call asks for it, and stay in the order of their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CollectedKeys {
    /// Device address of the keys.
    pub keys: u64,
    /// Device address of their indices, a `u32` beside each key; 0 if each key lies at its index.
    pub indices: u64,
    /// Device address of a `u64` for each segment, the place of its first key; behind these one for each
    /// segment, the place behind its last. 0 if all keys are there.
    pub spans: u64,
    /// Device address of a `u32` for each segment: how many of the collected keys are to be selected. 0
    /// without spans.
    pub ks: u64,
    /// Keys from the first place of a segment to that of the next. 0 if each segment begins at the place
    /// where it does in the key buffer, which is for segments that lie one behind the other. If their
    /// offsets are wrong and they overlap, they overwrite each other's keys.
    pub pitch: u64,
}

impl CollectedKeys {
    /// Nothing is collected: the other call has selected from the keys themselves.
    pub const NONE: Self = Self { keys: 0, indices: 0, spans: 0, ks: 0, pitch: 0 };
}

/// Parameters of the kernel `collect`, which compacts the eligible keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CollectParams {
    /// The call.
    pub call: KernelParams,
    /// How its segments lie, if along an axis.
    pub axis: AxisStrides,
    /// Where they go.
    pub destination: CollectedKeys,
    /// What becomes of each key before it is rewritten.
    pub magnitude: Magnitude,
    /// Device address of a `u32` for each block: the number of eligible keys in its part of the segment. 0
    /// if each block counts the keys before its part itself.
    pub counts: u64,
    /// Blocks for each segment, at least 1. Each takes a part of the segment.
    pub blocks_per_segment: u32,
    /// 1 if the launch only writes the counts, else 0.
    pub is_count_only: u32,
}

/// Parameters of the kernel `write_items`, which writes the items that another call has selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct WriteItemsParams {
    /// The call.
    pub call: KernelParams,
    /// How its segments lie, if along an axis.
    pub axis: AxisStrides,
    /// Where they were collected.
    pub collected: CollectedKeys,
    /// Device address of the selected items' places among the collected keys of their segment, a `u32` each.
    pub selected: u64,
    /// Items from a segment's row there to the next.
    pub selected_pitch: u64,
    /// The threads that share a segment: two to this power.
    pub threads_log2: u32,
    /// Neighbouring threads take so many neighbouring segments: two to this power. Along an axis the items
    /// of these lie side by side.
    pub interleaved_segments_log2: u32,
    /// What becomes of each key before it is sorted.
    pub magnitude: Magnitude,
    /// 1 if no launch has selected, and each block sorts its segments itself. A segment then has at most two
    /// keys for each of its threads, and those side by side are all of a block.
    pub sorts_in_block: u32,
    /// Zero.
    pub reserved: u32,
}

impl WriteItemsParams {
    /// Threads of a block.
    pub const THREADS: u32 = 256;
    /// The places for keys in a block that [`sorts_in_block`](Self::sorts_in_block).
    pub const SORT_SLOTS: u32 = 2 * Self::THREADS;
    /// Its dynamic shared memory: a `u64` for each place, and behind these a `u16` for each.
    pub const SORT_SHARED_BYTES: u32 = 10 * Self::SORT_SLOTS;
}

#[cfg(test)]
mod tests {
    use super::Eligibility;

    #[test]
    fn masks_are_cut_to_the_keys_between_the_ends() {
        for (word, first, end) in
            (0..3).flat_map(|w| (0..70).flat_map(move |f| (0..99).map(move |e| (w, f, e))))
        {
            let found = Eligibility::clip_mask_word(u32::MAX, word, first, end);
            let expected = (0..32).filter(|bit| (first..end).contains(&(32 * word + bit)));
            assert_eq!(found, expected.fold(0, |bits, bit| bits | 1 << bit), "{word} {first} {end}");
        }
        assert_eq!(Eligibility::clip_mask_word(0b1010, 0, 2, 9), 0b1000);
    }

    #[test]
    fn ends_share_the_keys() {
        let of = |first, forced_last, len| {
            Eligibility { forced_first: first, forced_last, ..Eligibility::ALL }.forced_counts(len)
        };
        assert_eq!([of(2, 3, 9), of(2, 3, 4), of(2, 3, 1), of(2, 3, 0)], [(2, 3), (2, 2), (1, 0), (0, 0)]);
        assert_eq!(of(u32::MAX, u32::MAX, 7), (7, 0));
    }
}
