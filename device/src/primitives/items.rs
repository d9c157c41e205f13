//! Arrays of items in shared memory, for ranking and sorting. An item is an ordered key with its index.

use super::ordered_key::OrderedKey;
use super::ties::TiePreference;
use crate::arch::Scalar;
use crate::arch::shared::Shared;

/// An array of items in shared memory. `W` is the type of the ordered keys. If they have 64 bits, the indices
/// are stored separately, as values of type `I`.
#[derive(Clone, Copy, Debug)]
pub struct SharedItems<W, I = u16> {
    /// One word per item. It holds either a 64-bit ordered key, or a 32-bit ordered key in the high half and
    /// the index in the low half. In the second case, one comparison orders items by both key and index.
    words: Shared<u64>,
    /// The indices, which are stored separately only for 64-bit ordered keys.
    indices: Shared<I>,
    marker: core::marker::PhantomData<W>,
}

impl<W: OrderedKey, I: Scalar> SharedItems<W, I> {
    /// Returns an array of `capacity` items at the given byte offsets in shared memory.
    ///
    /// `words_offset` must be a multiple of 8, or of 16 if [`rank_among_best`](Self::rank_among_best) is
    /// used. `indices_offset` must be a multiple of the size of `I`. The memory at `indices_offset` is used
    /// only for 64-bit ordered keys.
    ///
    /// # Safety
    ///
    /// The launch must provide 8 bytes per item at `words_offset`, and for 64-bit ordered keys, one `I` per
    /// item at `indices_offset`. Nothing else may use this memory.
    #[inline(always)]
    pub unsafe fn carve(words_offset: u32, indices_offset: u32, capacity: u32) -> Self {
        let words = Shared::carve(words_offset, capacity);
        let indices_len = if W::BYTES == 4 { 0 } else { capacity };
        // SAFETY: the caller provides this memory for 64-bit ordered keys. For 32-bit keys, the handle is
        // empty.
        let indices = unsafe { Shared::carve(indices_offset, indices_len) };
        Self { words, indices, marker: core::marker::PhantomData }
    }

    /// Returns the items as raw words. For 32-bit ordered keys, a word has the key in its high half and the
    /// index in its low half.
    #[cfg(target_arch = "nvptx64")]
    #[inline(always)]
    pub fn words(self) -> Shared<u64> {
        self.words
    }

    /// Returns the part of the array that starts at position `first`.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    #[must_use]
    pub fn skip(self, first: u32) -> Self {
        let words = self.words.slice(first, self.words.len().wrapping_sub(first));
        let indices = if W::BYTES == 4 {
            self.indices
        } else {
            self.indices.slice(first, self.indices.len().wrapping_sub(first))
        };
        Self { words, indices, ..self }
    }

    /// Stores an item at `position`, which must be below the capacity. For 64-bit ordered keys, `index` must
    /// fit in an `I`.
    #[inline(always)]
    pub fn set(self, position: u32, ordered: W, index: u32) {
        if W::BYTES == 4 {
            self.words.store(position, ordered.widen() << 32 | u64::from(index));
        } else {
            self.words.store(position, ordered.widen());
            self.indices.store(position, I::truncate(index.into()));
        }
    }

    /// Stores an item like [`set`](Self::set), but in the corresponding array of the block with rank
    /// `block_rank` in the cluster.
    ///
    /// # Safety
    ///
    /// The conditions of [`Shared::map_to_rank`] apply to this store.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn set_in_block(self, block_rank: u32, position: u32, ordered: W, index: u32) {
        let words = self.words.map_to_rank(block_rank);
        if W::BYTES == 4 {
            words.store(position, ordered.widen() << 32 | u64::from(index));
        } else {
            words.store(position, ordered.widen());
            self.indices.map_to_rank(block_rank).store(position, I::truncate(index.into()));
        }
    }

    /// Loads the ordered key of the item at `position`.
    #[inline(always)]
    pub fn ordered(self, position: u32) -> W {
        let word = self.words.load(position);
        W::truncate(if W::BYTES == 4 { word >> 32 } else { word })
    }

    /// Loads the index of the item at `position`.
    #[inline(always)]
    pub fn index(self, position: u32) -> u32 {
        if W::BYTES == 4 {
            self.words.load(position) as u32
        } else {
            self.indices.load(position).widen() as u32
        }
    }

    /// Loads the item at `position`, in a form that compares by ordered key and then by index.
    #[inline(always)]
    pub fn item(self, position: u32) -> W::Item {
        let word = self.words.load(position);
        if W::BYTES == 4 {
            W::truncate(word >> 32).with_index(word as u32)
        } else {
            W::truncate(word).with_index(self.index(position))
        }
    }

    /// Returns how many of the items at the positions `start..end` precede the item at `position`, when
    /// ordered by key and then by index.
    #[inline(always)]
    pub fn rank_within(self, position: u32, start: u32, end: u32) -> u32 {
        let word = self.words.load(position);
        let mut rank = 0;
        let mut i = start;
        while i < end {
            let other_word = self.words.load(i);
            rank += u32::from(other_word < word);
            if W::BYTES != 4 && other_word == word {
                rank += u32::from(self.index(i) < self.index(position));
            }
            i += 1;
        }
        rank
    }

    /// Returns how many of the first `count` items precede the item at `position`, when ordered by key and
    /// then by index. The ordered keys must have 32 bits, so that each item is a single word.
    #[inline(always)]
    fn rank_packed(self, position: u32, count: u32) -> u32 {
        let word = self.words.load(position);
        let (mut rank, mut i) = (0, 0);
        while i + 1 < count {
            // One 16-byte load fetches two items.
            let pair = self.words.load16(i);
            rank += u32::from(pair.get::<u64>(0) < word) + u32::from(pair.get::<u64>(1) < word);
            i += 2;
        }
        rank + u32::from(i < count && self.words.load(i) < word)
    }

    /// Returns the rank of the item at `position` among the `k` best of the first `count` items, when those
    /// `k` are ordered by key and then by index. If the item is not among them, the result is at least `k`.
    ///
    /// `preference` decides which of the items that tie with the `k`-th key are selected. It does not affect
    /// their order in the output.
    #[inline(always)]
    pub fn rank_among_best(self, position: u32, count: u32, k: u32, preference: TiePreference) -> u32 {
        if W::BYTES == 4 && !preference.is_reversed() {
            return self.rank_packed(position, count);
        }
        let (ordered, index) = (self.ordered(position), self.index(position));
        let (mut better_count, mut tie_count, mut ties_with_lower_index) = (0u32, 0u32, 0u32);
        let mut i = 0;
        while i < count {
            let (other_key, other_index) = (self.ordered(i), self.index(i));
            better_count += u32::from(other_key < ordered);
            tie_count += u32::from(other_key == ordered);
            ties_with_lower_index += u32::from(other_key == ordered && other_index < index);
            i += 1;
        }
        // The counts of *ties* refer to the key at `position`, which need not be the `k`-th key. They include
        // the item at `position` itself.
        let selected_ties = k.saturating_sub(better_count).min(tie_count);
        // If larger indices are preferred, the ties with the smallest indices are the ones that are not
        // selected.
        let skipped_ties = if preference.is_reversed() { tie_count.wrapping_sub(selected_ties) } else { 0 };
        if ties_with_lower_index < skipped_ties {
            u32::MAX
        } else {
            better_count.wrapping_add(ties_with_lower_index).wrapping_sub(skipped_ties)
        }
    }

    /// Swaps the items at the positions `low` and `high` if they are out of order by key and index. No other
    /// thread may access either item at the same time.
    #[inline(always)]
    pub fn compare_and_swap(self, low: u32, high: u32) {
        let (low_word, high_word) = (self.words.load(low), self.words.load(high));
        if W::BYTES == 4 {
            if high_word < low_word {
                self.words.store(low, high_word);
                self.words.store(high, low_word);
            }
            return;
        }
        let (low_index, high_index) = (self.indices.load(low), self.indices.load(high));
        if high_word < low_word || (high_word == low_word && high_index.widen() < low_index.widen()) {
            self.words.store(low, high_word);
            self.words.store(high, low_word);
            self.indices.store(low, high_index);
            self.indices.store(high, low_index);
        }
    }
}
