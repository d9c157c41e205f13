//! A set of the items that a thread holds, as a bit mask.

use crate::arch::thread::WARP_SIZE;
use crate::arch::warp;

/// Some of a thread's up to 64 items.
#[derive(Clone, Copy, Debug)]
pub struct ItemSet {
    low: u32,
    /// Items 32 to 63. The compiler removes what concerns them where a thread has no more than 32.
    high: u32,
}

impl ItemSet {
    /// The empty set.
    pub const EMPTY: Self = Self { low: 0, high: 0 };

    /// Items 0 to `count - 1` of `ITEMS`.
    #[inline(always)]
    pub fn first_n<const ITEMS: usize>(count: u32) -> Self {
        let bits = |count: u32| if count < 32 { !u32::MAX.wrapping_shl(count) } else { u32::MAX };
        Self { low: bits(count), high: if ITEMS > 32 { bits(count.saturating_sub(32)) } else { 0 } }
    }

    /// The items whose values pass a test.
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

    /// The bit mask of items 0 to 31.
    #[inline(always)]
    pub fn low_word(self) -> u32 {
        self.low
    }

    /// Adds an item.
    #[inline(always)]
    pub fn insert(&mut self, item: usize) {
        let (flags, flag) = self.word_and_bit(item);
        *flags |= flag;
    }

    /// The word that has the flag of an item, and the flag.
    #[inline(always)]
    pub fn word_and_bit(&mut self, item: usize) -> (&mut u32, u32) {
        (if item < 32 { &mut self.low } else { &mut self.high }, 1u32.wrapping_shl(item as u32))
    }

    /// Whether it contains an item.
    #[inline(always)]
    pub fn contains(self, item: u32) -> bool {
        let half = if item < 32 { self.low } else { self.high };
        half.wrapping_shr(item) & 1 != 0
    }

    /// The number of its items.
    #[inline(always)]
    pub fn count(self) -> u32 {
        self.low.count_ones() + self.high.count_ones()
    }

    /// The number of the warp's lanes whose sets contain item `first + lane`, where `first` is 0 or 32.
    ///
    /// The warp transposes its 32 × 32 bits in five shuffles (Warren, *Hacker's Delight*, section 7-3). A
    /// ballot for each item would take 32.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, each with its own `lane`.
    #[inline(always)]
    pub unsafe fn count_lanes_containing(self, first: u32, lane: u32) -> u32 {
        let mut bits = if first < 32 { self.low } else { self.high };
        let (mut distance, mut lower) = (WARP_SIZE / 2, 0xffff_u32);
        while distance > 0 {
            // SAFETY: the caller's promise, and the trip count is a constant.
            let other = unsafe { warp::shuffle_xor(warp::FULL_MASK, bits, distance) };
            // Two lanes exchange blocks of `distance` bits: the upper ones of the lower lane for the lower
            // ones of the upper lane.
            let (kept, by) =
                if lane & distance == 0 { (lower, distance) } else { (!lower, WARP_SIZE - distance) };
            bits = (bits & kept) | (other.rotate_left(by) & !kept);
            distance /= 2;
            lower ^= lower << distance;
        }
        bits.count_ones()
    }

    /// The intersection with another set.
    #[inline(always)]
    pub fn intersection(self, other: Self) -> Self {
        Self { low: self.low & other.low, high: self.high & other.high }
    }

    /// The difference from another set.
    #[inline(always)]
    pub fn difference(self, other: Self) -> Self {
        Self { low: self.low & !other.low, high: self.high & !other.high }
    }

    /// Its first `count` items.
    #[inline(always)]
    pub fn take(self, count: u32) -> Self {
        let mut rest = self;
        for _ in 0..count {
            rest.high &= rest.high.wrapping_sub(u32::from(rest.low == 0));
            rest.low &= rest.low.wrapping_sub(1);
        }
        self.difference(rest)
    }

    /// Calls `each` with every item in ascending order.
    #[inline(always)]
    pub fn for_each(self, mut each: impl FnMut(u32)) {
        self.for_each_while(|item| {
            each(item);
            true
        });
    }

    /// Calls `each` with the items in ascending order, as long as it returns `true`.
    #[inline(always)]
    pub fn for_each_while(self, mut each: impl FnMut(u32) -> bool) {
        for (mut half, first) in [(self.low, 0), (self.high, 32)].iter().copied() {
            while half != 0 && each(first + half.trailing_zeros()) {
                half &= half.wrapping_sub(1);
            }
        }
    }
}
