//! Items in shared memory: ordered keys with the indices of their keys, to be ranked or sorted.

use super::ordered_key::OrderedKey;
use super::ties::TiePreference;
use crate::arch::Scalar;
use crate::arch::shared::Shared;

/// An array of items, each an ordered key of type `W` and an index.
#[derive(Clone, Copy, Debug)]
pub struct SharedItems<W, I = u16> {
    /// An ordered key of 32 bits above its index, so that one comparison orders by both; or an ordered key
    /// of 64 bits.
    words: Shared<u64>,
    /// The indices of 64-bit ordered keys.
    indices: Shared<I>,
    marker: core::marker::PhantomData<W>,
}

impl<W: OrderedKey, I: Scalar> SharedItems<W, I> {
    /// An array of `capacity` items, `front` bytes into the block's shared memory, a multiple of 8, or of 16
    /// for [`rank_among_best`](Self::rank_among_best). The indices of 64-bit ordered keys lie `indices`
    /// bytes into it, a multiple of their size.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes: eight for each item, and those of an `I` for
    /// each index. Nobody else uses them.
    #[inline(always)]
    pub unsafe fn carve(front: u32, indices: u32, capacity: u32) -> Self {
        let words = Shared::carve(front, capacity);
        let apart = if W::BYTES == 4 { 0 } else { capacity };
        // SAFETY: where there is no memory for them the handle is empty.
        let indices = unsafe { Shared::carve(indices, apart) };
        Self { words, indices, marker: core::marker::PhantomData }
    }

    /// For ordered keys of 32 bits, each above its index.
    #[cfg(target_arch = "nvptx64")]
    #[inline(always)]
    pub fn words(self) -> Shared<u64> {
        self.words
    }

    /// The items from number `first` on.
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

    /// Sets item `at`, below the capacity, to an index that fits an `I`. Any thread.
    #[inline(always)]
    pub fn set(self, at: u32, ordered: W, index: u32) {
        if W::BYTES == 4 {
            self.words.store(at, ordered.widen() << 32 | u64::from(index));
        } else {
            self.words.store(at, ordered.widen());
            self.indices.store(at, I::truncate(index.into()));
        }
    }

    /// Sets item `at` of the same array in the cluster's block `rank`, like [`set`](Self::set).
    ///
    /// # Safety
    ///
    /// As for [`Shared::at`], whose handle is used at once.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn set_in_block(self, rank: u32, at: u32, ordered: W, index: u32) {
        let words = self.words.map_to_rank(rank);
        if W::BYTES == 4 {
            words.store(at, ordered.widen() << 32 | u64::from(index));
        } else {
            words.store(at, ordered.widen());
            self.indices.map_to_rank(rank).store(at, I::truncate(index.into()));
        }
    }

    /// The ordered key of item `at`. Any thread.
    #[inline(always)]
    pub fn ordered(self, at: u32) -> W {
        let word = self.words.load(at);
        W::truncate(if W::BYTES == 4 { word >> 32 } else { word })
    }

    /// The index of item `at`. Any thread.
    #[inline(always)]
    pub fn index(self, at: u32) -> u32 {
        if W::BYTES == 4 { self.words.load(at) as u32 } else { self.indices.load(at).widen() as u32 }
    }

    /// Item `at`, in a form that compares by ordered key and index. Any thread.
    #[inline(always)]
    pub fn item(self, at: u32) -> W::Item {
        let word = self.words.load(at);
        if W::BYTES == 4 {
            W::truncate(word >> 32).with_index(word as u32)
        } else {
            W::truncate(word).with_index(self.index(at))
        }
    }

    /// The number of items among `from..to` that precede item `own` in the order of ordered key and index.
    /// Any thread.
    #[inline(always)]
    pub fn rank_within(self, own: u32, from: u32, to: u32) -> u32 {
        let mine = self.words.load(own);
        let mut before = 0;
        let mut at = from;
        while at < to {
            let its = self.words.load(at);
            before += u32::from(its < mine);
            if W::BYTES != 4 && its == mine {
                before += u32::from(self.index(at) < self.index(own));
            }
            at += 1;
        }
        before
    }

    /// The number of the first `count` items that precede item `own` in the order of ordered key and index,
    /// which share a word. Any thread.
    #[inline(always)]
    fn rank_packed(self, own: u32, count: u32) -> u32 {
        let mine = self.words.load(own);
        let (mut before, mut at) = (0, 0);
        while at + 1 < count {
            let pair = self.words.load16(at);
            before += u32::from(pair.get::<u64>(0) < mine) + u32::from(pair.get::<u64>(1) < mine);
            at += 2;
        }
        before + u32::from(at < count && self.words.load(at) < mine)
    }

    /// The place of item `own` among the `k` best of the first `count` items, in the order of ordered key and
    /// index; `k` or more if it is not one of them. Of the items that tie at the `k`-th ordered key those
    /// that `ties` prefers are selected. Any thread.
    #[inline(always)]
    pub fn rank_among_best(self, own: u32, count: u32, k: u32, preference: TiePreference) -> u32 {
        if W::BYTES == 4 && !preference.is_reversed() {
            return self.rank_packed(own, count);
        }
        let (ordered, index) = (self.ordered(own), self.index(own));
        let (mut better, mut equal, mut smaller) = (0u32, 0u32, 0u32);
        let mut at = 0;
        while at < count {
            let (its, at_index) = (self.ordered(at), self.index(at));
            better += u32::from(its < ordered);
            equal += u32::from(its == ordered);
            smaller += u32::from(its == ordered && at_index < index);
            at += 1;
        }
        let selected = k.saturating_sub(better).min(equal);
        // The ties with the smallest indices are left out where larger ones are preferred.
        let left_out = if preference.is_reversed() { equal.wrapping_sub(selected) } else { 0 };
        if smaller < left_out { u32::MAX } else { better.wrapping_add(smaller).wrapping_sub(left_out) }
    }

    /// Swaps the items at `low` and `high` if they are not in the order of ordered key and index. One thread
    /// for both.
    #[inline(always)]
    pub fn compare_and_swap(self, low: u32, high: u32) {
        let (at_low, at_high) = (self.words.load(low), self.words.load(high));
        if W::BYTES == 4 {
            if at_high < at_low {
                self.words.store(low, at_high);
                self.words.store(high, at_low);
            }
            return;
        }
        let (index_low, index_high) = (self.indices.load(low), self.indices.load(high));
        if at_high < at_low || (at_high == at_low && index_high.widen() < index_low.widen()) {
            self.words.store(low, at_high);
            self.words.store(high, at_low);
            self.indices.store(low, index_high);
            self.indices.store(high, index_low);
        }
    }
}
