//! Lengths, starts, row maps and entries of page tables, of 32 or 64 bits. They are loaded in halves, so that
//! a step which needs only 32 bits takes the same instructions for either width.

use crate::arch::global::Global;
use cluster_topk_abi::params::ScalarArray;

/// A [`ScalarArray`] in live device memory. Any thread.
#[derive(Clone, Copy, Debug)]
pub struct ScalarReader {
    array: ScalarArray,
    is_in_memory: bool,
}

impl ScalarReader {
    /// # Safety
    ///
    /// Unless the host knows the number, the array lies in live device memory, and has each one that is
    /// loaded. None of these lies 2^31 numbers or more behind the first.
    #[inline(always)]
    pub unsafe fn new(array: ScalarArray) -> Self {
        Self { array, is_in_memory: array.address != 0 }
    }

    /// The same, without a test whether the host knows the number.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new), and the host does not.
    #[inline(always)]
    pub unsafe fn in_memory(array: ScalarArray) -> Self {
        Self { array: ScalarArray { immediate: 0, ..array }, is_in_memory: true }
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
        Self { array: ScalarArray { address, ..self.array }, ..self }
    }

    #[inline(always)]
    fn words(self) -> Global<u32> {
        // SAFETY: the promise made with `new`.
        unsafe { Global::new(self.array.address, u64::MAX) }
    }

    /// Starts the load of the lower half of number `nth`, if that `is_wanted`.
    #[inline(always)]
    pub fn load_lower_half_if(self, nth: u32, is_wanted: bool) -> u32 {
        let ScalarArray { word_shift, immediate, .. } = self.array;
        self.words().load_eagerly_if(
            nth.wrapping_shl(word_shift),
            self.is_in_memory && is_wanted,
            immediate as u32,
        )
    }

    /// Likewise of the upper half. A number of 32 bits has 0 there.
    #[inline(always)]
    pub fn load_upper_half_if(self, nth: u32, is_wanted: bool) -> u32 {
        let known = (self.array.immediate >> 32) as u32;
        self.words().slice(1, u64::MAX).load_eagerly_if(2 * nth, self.array.is_wide() && is_wanted, known)
    }

    /// Starts the loads of both halves.
    #[inline(always)]
    pub fn load_halves_if(self, nth: u32, is_wanted: bool) -> [u32; 2] {
        [self.load_lower_half_if(nth, is_wanted), self.load_upper_half_if(nth, is_wanted)]
    }

    /// The number with these halves, modulo 2^64.
    #[inline(always)]
    pub fn join_halves(self, [lower, upper]: [u32; 2]) -> u64 {
        let narrow_sign = if self.array.is_wide() { 0 } else { self.array.sign_mask };
        let extension = ((lower & narrow_sign) as i32 >> 31) as u32;
        u64::from(upper | extension) << 32 | u64::from(lower)
    }

    /// The same, but 0 if it is negative.
    #[inline(always)]
    pub fn join_non_negative(self, halves: [u32; 2]) -> u64 {
        let value = self.join_halves(halves);
        if (value >> 32) as u32 & self.array.sign_mask == 0 { value } else { 0 }
    }

    /// Likewise of a number that is known to have 32 bits.
    #[inline(always)]
    pub fn non_negative_word(self, word: u32) -> u32 {
        if word & self.array.sign_mask == 0 { word } else { 0 }
    }

    /// Number `nth` as a row of a table, whose rows end with `last`. Its `lower` half has been loaded, so the
    /// upper one is in the cache.
    #[inline(always)]
    pub fn table_row(self, nth: u32, lower: u32, last: u32) -> u32 {
        if !self.array.is_wide() {
            return self.non_negative_word(lower).min(last);
        }
        self.join_non_negative([lower, self.load_upper_half_if(nth, true)]).min(last.into()) as u32
    }

    /// The numbers in a sector of 32 bytes.
    #[inline(always)]
    pub fn scalars_per_sector(self) -> u32 {
        8u32.wrapping_shr(self.array.word_shift)
    }

    /// Asks for number `nth` to be brought to the caches.
    #[inline(always)]
    pub fn prefetch(self, nth: u32) {
        self.words().prefetch(nth.wrapping_shl(self.array.word_shift).into());
    }
}

/// The start and the length of row `number`, in 64 bits. It has `subtracted_keys` than length `nth` says, which
/// also counts the keys before the start if these `are_ends`. All loads are in flight together.
#[inline(always)]
pub fn load_start_and_len(
    [starts, lengths]: [ScalarReader; 2],
    number: u32,
    (nth, keys_less): (u32, u32),
    are_ends: bool,
) -> [u64; 2] {
    let (length, start) = (lengths.load_halves_if(nth, true), starts.load_halves_if(number, true));
    let start = starts.join_non_negative(start);
    let in_front = if are_ends { start } else { 0 };
    [start, lengths.join_non_negative(length).saturating_sub(keys_less.into()).saturating_sub(in_front)]
}
