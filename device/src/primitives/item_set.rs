//! A subset of the elements (usually keys) of an array that a thread holds in registers, stored as a bitmask.
//! In this module, an *item* is the number of an element in that array, and not a key with its index.

use crate::arch::thread::WARP_SIZE;
use crate::arch::warp;

/// A subset of a thread's items, which are numbered from 0 to at most 63.
#[derive(Clone, Copy, Debug)]
pub struct ItemSet {
    /// The bits of items 0 to 31.
    low: u32,
    /// The bits of items 32 to 63. If a thread has at most 32 items, the compiler removes the code for this
    /// word.
    high: u32,
}

impl ItemSet {
    /// The empty set.
    pub const EMPTY: Self = Self { low: 0, high: 0 };

    /// Returns the set of the first `count` items, for a thread with `ITEMS` items.
    #[inline(always)]
    pub fn first_n<const ITEMS: usize>(count: u32) -> Self {
        let low_bits = |count: u32| if count < 32 { !u32::MAX.wrapping_shl(count) } else { u32::MAX };
        Self { low: low_bits(count), high: if ITEMS > 32 { low_bits(count.saturating_sub(32)) } else { 0 } }
    }

    /// Returns the set of the items whose entry in `values` passes `test`.
    #[inline(always)]
    pub fn matching<T: Copy, const ITEMS: usize>(values: &[T; ITEMS], test: impl Fn(T) -> bool) -> Self {
        let mut items = Self::EMPTY;
        for (item, &value) in values.iter().enumerate() {
            if test(value) {
                items.insert(item);
            }
        }
        items
    }

    /// Returns the bitmask of items 0 to 31.
    #[inline(always)]
    pub fn low_word(self) -> u32 {
        self.low
    }

    /// Adds `item` to the set.
    #[inline(always)]
    pub fn insert(&mut self, item: usize) {
        let (word, bit) = self.word_and_bit(item);
        *word |= bit;
    }

    /// Returns the word that holds the bit of `item`, and a mask with only that bit set.
    #[inline(always)]
    pub fn word_and_bit(&mut self, item: usize) -> (&mut u32, u32) {
        (if item < 32 { &mut self.low } else { &mut self.high }, 1u32.wrapping_shl(item as u32))
    }

    /// Returns whether the set contains `item`.
    #[inline(always)]
    pub fn contains(self, item: u32) -> bool {
        let word = if item < 32 { self.low } else { self.high };
        word.wrapping_shr(item) & 1 != 0
    }

    /// Returns the number of items in the set.
    #[inline(always)]
    pub fn count(self) -> u32 {
        self.low.count_ones() + self.high.count_ones()
    }

    /// Counts, for each item, the lanes of the warp whose set contains it. Each lane gets the count for item
    /// `first + lane`. `first` must be 0 or 32.
    ///
    /// The warp transposes its 32 × 32 bit matrix in five shuffles (Warren, *Hacker's Delight*, section 7-3),
    /// whereas one ballot per item would take 32 ballots.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, and each must pass its own index as `lane`.
    #[inline(always)]
    pub unsafe fn count_lanes_containing(self, first: u32, lane: u32) -> u32 {
        let mut bits = if first < 32 { self.low } else { self.high };
        let (mut distance, mut low_fields) = (WARP_SIZE / 2, 0xffff_u32);
        while distance > 0 {
            // SAFETY: the caller guarantees that all 32 lanes are here, and the trip count is a constant.
            let partner_bits = unsafe { warp::shuffle_xor(warp::FULL_MASK, bits, distance) };
            // The bits form pairs of fields, each `distance` bits wide. The lower of the two lanes trades the
            // high field of each pair for the other lane's low field.
            let (kept_mask, rotation) = if lane & distance == 0 {
                (low_fields, distance)
            } else {
                (!low_fields, WARP_SIZE - distance)
            };
            bits = (bits & kept_mask) | (partner_bits.rotate_left(rotation) & !kept_mask);
            distance /= 2;
            // Halve the width of the fields: 0x0000_ffff, 0x00ff_00ff, 0x0f0f_0f0f, and so on.
            low_fields ^= low_fields << distance;
        }
        bits.count_ones()
    }

    /// Returns the items that are in both sets.
    #[inline(always)]
    pub fn intersection(self, other: Self) -> Self {
        Self { low: self.low & other.low, high: self.high & other.high }
    }

    /// Returns the items that are in this set but not in `other`.
    #[inline(always)]
    pub fn difference(self, other: Self) -> Self {
        Self { low: self.low & !other.low, high: self.high & !other.high }
    }

    /// Returns the `count` lowest-numbered items of the set.
    #[inline(always)]
    pub fn take(self, count: u32) -> Self {
        let mut remaining = self;
        for _ in 0..count {
            // Remove the lowest item. The high word changes only once the low word is empty.
            remaining.high &= remaining.high.wrapping_sub(u32::from(remaining.low == 0));
            remaining.low &= remaining.low.wrapping_sub(1);
        }
        self.difference(remaining)
    }

    /// Calls `visit` for each item in the set, in ascending order.
    #[inline(always)]
    pub fn for_each(self, mut visit: impl FnMut(u32)) {
        self.for_each_while(|item| {
            visit(item);
            true
        });
    }

    /// Calls `visit` for the items in the set in ascending order. If `visit` returns `false`, the remaining
    /// items in the same word of the bitmask are skipped. So after a `false` for an item below 32, the visits
    /// continue with the items from 32 on.
    #[inline(always)]
    pub fn for_each_while(self, mut visit: impl FnMut(u32) -> bool) {
        for (mut word, first_item) in [(self.low, 0), (self.high, 32)].iter().copied() {
            while word != 0 && visit(first_item + word.trailing_zeros()) {
                word &= word.wrapping_sub(1);
            }
        }
    }
}
