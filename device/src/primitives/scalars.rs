//! Reads a call's arrays of 32-bit or 64-bit integers: the lengths and starts of rows, page tables, and *row
//! maps*, which say which row of a page table or a mask belongs to each row of keys.
//!
//! Each element is loaded as two 32-bit halves. Code that needs only the lower half therefore runs the same
//! instructions for both widths.
//!
//! A function that *starts loading* a value issues the load at once. The thread waits for the load only when
//! it first uses the result.

use crate::arch::global::Global;
use cluster_topk_abi::params::ScalarArray;

/// Reads the elements of a [`ScalarArray`]. That is either an array in device memory, or an *immediate*: a
/// single value in the kernel's parameters that stands for every element.
#[derive(Clone, Copy, Debug)]
pub struct ScalarReader {
    array: ScalarArray,
    is_in_memory: bool,
}

impl ScalarReader {
    /// Returns a reader for `array`.
    ///
    /// # Safety
    ///
    /// Unless `array` is an immediate, it must be in live device memory and must contain every element that
    /// is loaded. The index of each loaded element must be below 2^31.
    #[inline(always)]
    pub unsafe fn new(array: ScalarArray) -> Self {
        Self { array, is_in_memory: array.address != 0 }
    }

    /// Returns a reader for an `array` that is known to be in device memory, which saves the test for an
    /// immediate.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply, and `array` must not be an immediate.
    #[inline(always)]
    pub unsafe fn in_memory(array: ScalarArray) -> Self {
        Self { array: ScalarArray { immediate: 0, ..array }, is_in_memory: true }
    }

    /// Returns whether the elements are in device memory, as opposed to being an immediate.
    #[inline(always)]
    pub fn is_in_memory(self) -> bool {
        self.is_in_memory
    }

    /// Returns a reader whose element 0 is element `first` of this one.
    #[inline(always)]
    #[must_use]
    pub fn skip(self, first: u64) -> Self {
        // `word_shift` is 0 for 32-bit elements, and 1 for 64-bit elements.
        self.skip_words(first.wrapping_shl(self.array.word_shift))
    }

    /// Returns a reader that starts `words` 32-bit words after this one.
    #[inline(always)]
    #[must_use]
    pub fn skip_words(self, words: u64) -> Self {
        let address = self.array.address.wrapping_add(words.wrapping_mul(4));
        Self { array: ScalarArray { address, ..self.array }, ..self }
    }

    /// Returns the array as 32-bit words.
    #[inline(always)]
    fn words(self) -> Global<u32> {
        // SAFETY: the caller of `new` guarantees that the array contains every element that is loaded.
        unsafe { Global::new(self.array.address, u64::MAX) }
    }

    /// Starts loading the lower half of element `index` if `condition` is true. If nothing is loaded, returns
    /// the lower half of the immediate, which is 0 for an array in memory.
    #[inline(always)]
    pub fn load_lower_half_if(self, index: u32, condition: bool) -> u32 {
        let ScalarArray { word_shift, immediate, .. } = self.array;
        self.words().load_eagerly_if(
            index.wrapping_shl(word_shift),
            self.is_in_memory && condition,
            immediate as u32,
        )
    }

    /// Starts loading the upper half of element `index` if `condition` is true and the elements have 64 bits.
    /// If nothing is loaded, returns the upper half of the immediate, which is 0 for an array in memory.
    #[inline(always)]
    pub fn load_upper_half_if(self, index: u32, condition: bool) -> u32 {
        let immediate_upper = (self.array.immediate >> 32) as u32;
        // The upper half is word `2 * index + 1`.
        self.words().slice(1, u64::MAX).load_eagerly_if(
            2 * index,
            self.array.is_wide() && condition,
            immediate_upper,
        )
    }

    /// Starts loading the lower and the upper half of element `index` if `condition` is true.
    #[inline(always)]
    pub fn load_halves_if(self, index: u32, condition: bool) -> [u32; 2] {
        [self.load_lower_half_if(index, condition), self.load_upper_half_if(index, condition)]
    }

    /// Combines the two halves of an element into its value modulo 2^64. A signed 32-bit element is
    /// sign-extended.
    #[inline(always)]
    pub fn join_halves(self, [lower, upper]: [u32; 2]) -> u64 {
        let sign_bit_to_extend = if self.array.is_wide() { 0 } else { self.array.sign_mask };
        // The arithmetic shift gives all ones for a negative 32-bit element, and 0 for any other element.
        let extension = ((lower & sign_bit_to_extend) as i32 >> 31) as u32;
        u64::from(upper | extension) << 32 | u64::from(lower)
    }

    /// Combines the two halves of an element like [`join_halves`](Self::join_halves), but returns 0 if the
    /// element is negative.
    #[inline(always)]
    pub fn join_non_negative(self, halves: [u32; 2]) -> u64 {
        let value = self.join_halves(halves);
        // `sign_mask` is bit 31 for signed elements, and 0 for unsigned ones.
        if (value >> 32) as u32 & self.array.sign_mask == 0 { value } else { 0 }
    }

    /// Returns the 32-bit element `word`, or 0 if it is negative. The array's elements must have 32 bits.
    #[inline(always)]
    pub fn non_negative_word(self, word: u32) -> u32 {
        if word & self.array.sign_mask == 0 { word } else { 0 }
    }

    /// Returns element `index` of a row map, clamped to the table rows `0..=last_row`.
    ///
    /// `lower` is the element's lower half. The caller has already loaded it, so the load of the upper half
    /// hits the cache.
    #[inline(always)]
    pub fn table_row(self, index: u32, lower: u32, last_row: u32) -> u32 {
        if !self.array.is_wide() {
            return self.non_negative_word(lower).min(last_row);
        }
        self.join_non_negative([lower, self.load_upper_half_if(index, true)]).min(last_row.into()) as u32
    }

    /// Returns the number of elements in a 32-byte memory sector.
    #[inline(always)]
    pub fn scalars_per_sector(self) -> u32 {
        8u32.wrapping_shr(self.array.word_shift)
    }

    /// Prefetches element `index` into the caches.
    #[inline(always)]
    pub fn prefetch(self, index: u32) {
        self.words().prefetch(index.wrapping_shl(self.array.word_shift).into());
    }
}

/// Loads the start and the length of row `row` as 64-bit values. All loads are in flight at the same time.
///
/// The length is element `length_index` of `lengths`, minus `length_deficit`. These two arguments let
/// [several rows share one length](cluster_topk_abi::params::KernelParams::next_n). For example, three rows
/// that share the length 10 have the deficits 2, 1 and 0, and so the lengths 8, 9 and 10.
///
/// If `lengths_are_ends` is set, `lengths` holds the ends of the rows, so the start is subtracted from the
/// length too. A negative start or length becomes 0.
#[inline(always)]
pub fn load_start_and_len(
    [starts, lengths]: [ScalarReader; 2],
    row: u32,
    (length_index, length_deficit): (u32, u32),
    lengths_are_ends: bool,
) -> [u64; 2] {
    let (length, start) = (lengths.load_halves_if(length_index, true), starts.load_halves_if(row, true));
    let start = starts.join_non_negative(start);
    let skipped_keys = if lengths_are_ends { start } else { 0 };
    [
        start,
        lengths.join_non_negative(length).saturating_sub(length_deficit.into()).saturating_sub(skipped_keys),
    ]
}
