//! Lengths, starts, row maps and entries of page tables, of 32 or 64 bits. They are loaded in halves, so that
//! a step which needs only 32 bits takes the same instructions for either width.

use crate::arch::global::Global;
use cluster_topk_abi::params::NumberArray;

/// A [`NumberArray`] in live device memory. Any thread.
#[derive(Clone, Copy, Debug)]
pub struct Numbers {
    array: NumberArray,
    is_in_memory: bool,
}

impl Numbers {
    /// # Safety
    ///
    /// Unless the host knows the number, the array lies in live device memory, and has each one that is
    /// loaded. None of these lies 2^31 numbers or more behind the first.
    #[inline(always)]
    pub unsafe fn new(array: NumberArray) -> Self {
        Self { array, is_in_memory: array.address != 0 }
    }

    /// The same, without a test whether the host knows the number.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new), and the host does not.
    #[inline(always)]
    pub unsafe fn in_memory(array: NumberArray) -> Self {
        Self { array: NumberArray { known: 0, ..array }, is_in_memory: true }
    }

    /// Whether they must be loaded.
    #[inline(always)]
    pub fn is_in_memory(self) -> bool {
        self.is_in_memory
    }

    /// Those from number `first` on.
    #[inline(always)]
    #[must_use]
    pub fn skip(self, first: u64) -> Self {
        self.skip_words(first.wrapping_shl(self.array.word_shift))
    }

    /// Those that lie behind so many `words` of 32 bits.
    #[inline(always)]
    #[must_use]
    pub fn skip_words(self, words: u64) -> Self {
        let address = self.array.address.wrapping_add(words.wrapping_mul(4));
        Self { array: NumberArray { address, ..self.array }, ..self }
    }

    #[inline(always)]
    fn words(self) -> Global<u32> {
        // SAFETY: the promise made with `new`.
        unsafe { Global::new(self.array.address, u64::MAX) }
    }

    /// Starts the load of the lower half of number `nth`, if that `is_wanted`.
    #[inline(always)]
    pub fn lower_half_if(self, nth: u32, is_wanted: bool) -> u32 {
        let NumberArray { word_shift, known, .. } = self.array;
        self.words().load_here_if(nth.wrapping_shl(word_shift), self.is_in_memory && is_wanted, known as u32)
    }

    /// Likewise of the upper half. A number of 32 bits has 0 there.
    #[inline(always)]
    pub fn upper_half_if(self, nth: u32, is_wanted: bool) -> u32 {
        let known = (self.array.known >> 32) as u32;
        self.words().slice(1, u64::MAX).load_here_if(2 * nth, self.array.is_wide() && is_wanted, known)
    }

    /// Starts the loads of both halves.
    #[inline(always)]
    pub fn halves_if(self, nth: u32, is_wanted: bool) -> [u32; 2] {
        [self.lower_half_if(nth, is_wanted), self.upper_half_if(nth, is_wanted)]
    }

    /// The number with these halves, modulo 2^64.
    #[inline(always)]
    pub fn value(self, [lower, upper]: [u32; 2]) -> u64 {
        let narrow_sign = if self.array.is_wide() { 0 } else { self.array.sign };
        let extension = ((lower & narrow_sign) as i32 >> 31) as u32;
        u64::from(upper | extension) << 32 | u64::from(lower)
    }

    /// The same, but 0 if it is negative.
    #[inline(always)]
    pub fn at_least_zero(self, halves: [u32; 2]) -> u64 {
        let value = self.value(halves);
        if (value >> 32) as u32 & self.array.sign == 0 { value } else { 0 }
    }

    /// Likewise of a number that is known to have 32 bits.
    #[inline(always)]
    pub fn word_at_least_zero(self, word: u32) -> u32 {
        if word & self.array.sign == 0 { word } else { 0 }
    }

    /// Number `nth` as a row of a table, whose rows end with `last`. Its `lower` half has been loaded, so the
    /// upper one is in the cache.
    #[inline(always)]
    pub fn table_row(self, nth: u32, lower: u32, last: u32) -> u32 {
        if !self.array.is_wide() {
            return self.word_at_least_zero(lower).min(last);
        }
        self.at_least_zero([lower, self.upper_half_if(nth, true)]).min(last.into()) as u32
    }

    /// The numbers in a sector of 32 bytes.
    #[inline(always)]
    pub fn in_sector(self) -> u32 {
        8u32.wrapping_shr(self.array.word_shift)
    }

    /// Asks for number `nth` to be brought to the caches.
    #[inline(always)]
    pub fn prefetch(self, nth: u32) {
        self.words().prefetch(nth.wrapping_shl(self.array.word_shift).into());
    }
}

/// The start and the length of row `number`, in 64 bits. It has `keys_less` than length `nth` says, which
/// also counts the keys before the start if these `are_ends`. All loads are in flight together.
#[inline(always)]
pub fn wide_extent(
    [starts, lengths]: [Numbers; 2],
    number: u32,
    (nth, keys_less): (u32, u32),
    are_ends: bool,
) -> [u64; 2] {
    let (length, start) = (lengths.halves_if(nth, true), starts.halves_if(number, true));
    let start = starts.at_least_zero(start);
    let in_front = if are_ends { start } else { 0 };
    [start, lengths.at_least_zero(length).saturating_sub(keys_less.into()).saturating_sub(in_front)]
}
