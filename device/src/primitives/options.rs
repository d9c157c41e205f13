//! Applies a call's options to the keys of a segment, as a selection kernel loads them.
//!
//! A *kernel with options* is a form of a kernel that is compiled with the `options` feature (see
//! [`has_options`]). It differs from the form without options in three ways:
//!
//! * It selects only from the segment's *window*. An option can *force* the first and last few keys of a
//!   segment into the result, whatever their values, and the window consists of the keys between them.
//! * It replaces each *absent* key with the worst possible key. A key is absent if the options exclude it,
//!   for example by a mask.
//! * It leaves the selected items in a [list](crate::output::list). A last step removes any absent keys from
//!   the list, and writes the output.
//!
//! If the call must never select −∞, the kernel also [*rewrites*](cluster_topk_abi::params::KeyRewrite) each
//! key to an integer of the same order, in which −∞ is the worst possible key.
//!
//! The serving kernel uses windows and masks too, but has its own code for applying them.

use super::ordered_key::{Key, KeyOrder};
use super::segment::{Segment, read_segment_scalar};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;
use cluster_topk_abi::params::{Eligibility, Flags, KernelParams, ScalarForm, TableRows};

/// Returns whether this is a [kernel with options](self). On a GPU this is a compile-time constant, so the
/// kernels without options contain none of the code for options.
#[inline(always)]
pub fn has_options(params: &KernelParams) -> bool {
    if cfg!(target_arch = "nvptx64") {
        cfg!(feature = "options")
    } else {
        params.flags.contains(Flags::FUSED_OPTIONS)
    }
}

/// Looks up the row of a mask or of a page table that belongs to segment `segment`. The call may have a *row
/// map*, which is an array with a row number for each segment. Without one, segment `s` uses row `s`.
///
/// Returns the offset of the row's first element, and whether the row map's entry is negative. An entry
/// outside the table is clamped to the nearest row.
#[inline(always)]
pub fn table_row(rows: &TableRows, segment: u64) -> (u64, bool) {
    let row = if rows.row_map.form == ScalarForm::Immediate {
        segment as i64
    } else {
        read_segment_scalar(&rows.row_map, segment)
    };
    ((row.max(0) as u64).min(rows.count.saturating_sub(1)).wrapping_mul(rows.pitch), row < 0)
}

/// A segment's packed bitmask of the keys that may be selected.
#[derive(Clone, Copy, Debug)]
pub struct SegmentMask {
    /// Whether the segment has a mask. If so, keys past the end of the mask cannot be selected.
    pub is_present: bool,
    /// The words of the segment's row of the mask.
    pub words: Global<u32>,
    /// The position in the mask of the bit that belongs to key 0 of the window.
    pub(crate) first_bit: u32,
}

impl SegmentMask {
    /// Returns the value for a segment without a mask.
    #[inline(always)]
    pub(super) fn none() -> Self {
        // SAFETY: the array is empty, so it refers to no memory.
        Self { is_present: false, words: unsafe { Global::new(0, 0) }, first_bit: 0 }
    }

    /// Returns the mask of the whole segment `segment`. A segment has no mask if the call has none, or if its
    /// entry in the row map is negative.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `segment` must be below the number of segments.
    #[inline(always)]
    pub unsafe fn for_segment(params: &KernelParams, segment: u64) -> Self {
        let eligibility = &params.options.eligibility;
        if eligibility.mask == 0 {
            return Self::none();
        }
        let (first_word, has_negative_row) = table_row(&eligibility.rows, segment);
        Self { is_present: !has_negative_row, first_bit: 0, ..Self::for_window(params, Some(first_word)) }
    }

    /// Returns the mask of a segment's window. `first_word` is the offset of the segment's row in the call's
    /// mask, or `None` if the segment has no mask.
    #[inline(always)]
    pub(crate) fn for_window(params: &KernelParams, first_word: Option<u64>) -> Self {
        let Eligibility { mask, words_per_row, forced_first, .. } = params.options.eligibility;
        // SAFETY: the host has checked that each row of the mask has `words_per_row` words.
        let words = unsafe {
            Global::new(mask.wrapping_add(first_word.unwrap_or(0).wrapping_mul(4)), words_per_row.into())
        };
        Self { is_present: first_word.is_some(), words, first_bit: forced_first }
    }

    /// Returns whether the mask allows key `index` of the window to be selected. The mask must be
    /// [present](Self::is_present).
    #[inline(always)]
    pub fn allows(&self, index: u32) -> bool {
        self.load_bits(index, 1) & 1 != 0
    }

    /// Loads the mask bits of the `count` keys that start at key `index` of the window. The mask must be
    /// [present](Self::is_present), `count` must be from 1 to 32, and all of these keys must be in the
    /// window. The higher bits of the result are arbitrary.
    #[inline(always)]
    pub fn load_bits(&self, index: u32, count: u32) -> u32 {
        let first = self.first_bit + index;
        // The bits may span two words. If they do not, the same word is loaded twice.
        let [low_word, high_word] = [first, first + count - 1].map(|bit| self.words.load((bit / 32).into()));
        ((u64::from(high_word) << 32 | u64::from(low_word)) >> (first % 32)) as u32
    }
}

impl<K: Key> Segment<'_, K> {
    /// Narrows a whole segment to its *window*, and attaches the mask. The window excludes the forced keys at
    /// both ends and any keys past the end of the mask. Its output length is reduced by the number of forced
    /// keys.
    ///
    /// # Safety
    ///
    /// The call's parameters must describe live device memory.
    #[inline(always)]
    pub(crate) unsafe fn window(mut self) -> Self {
        // The numbers of forced keys at the start and at the end of the segment.
        let (forced_first, forced_last) = self.params.options.eligibility.forced_counts(self.len());
        self.mask = SegmentMask { first_bit: forced_first, ..SegmentMask::for_segment(self.params, self.id) };
        let mask_len = if self.mask.is_present {
            self.params.options.eligibility.words_per_row.saturating_mul(32)
        } else {
            u32::MAX
        };
        self.range.first = self.range.element(forced_first);
        self.range.len = (self.len() - forced_last).min(mask_len).saturating_sub(forced_first);
        self.output_len = self.output_len.saturating_sub(forced_first + forced_last);
        self
    }

    /// Returns whether the kernel [rewrites](cluster_topk_abi::params::KeyRewrite) the keys as it loads them.
    #[inline(always)]
    pub fn rewrites_keys(&self) -> bool {
        has_options(self.params) && !self.params.options.rewrite.is_identity()
    }

    /// Returns whether a mask or a rewrite may replace some of the loaded keys.
    #[inline(always)]
    pub fn changes_keys(&self) -> bool {
        self.mask.is_present || self.rewrites_keys()
    }

    /// Rewrites `keys` if the call requires it, and replaces `keys[i]` with the worst key unless
    /// `is_allowed(i)`.
    #[inline(always)]
    fn apply_options_to_all<const N: usize>(&self, keys: &mut [K; N], is_allowed: impl Fn(usize) -> bool) {
        if self.rewrites_keys() {
            keys.iter_mut().for_each(|key| *key = self.params.options.rewrite.apply(*key));
        }
        let worst = KeyOrder::from_params(self.params).worst_key();
        for (i, key) in keys.iter_mut().enumerate() {
            *key = if is_allowed(i) { *key } else { worst };
        }
    }

    /// Applies the options to `key`, which is key `index` of the window. Returns the worst key if the mask
    /// excludes it, and otherwise the key after any rewrite.
    #[inline(always)]
    pub fn apply_options(&self, key: K, index: u32) -> K {
        let mut keys = [key];
        if self.changes_keys() {
            self.apply_options_to_all(&mut keys, |_| !self.mask.is_present || self.mask.allows(index));
        }
        keys[0]
    }

    /// Loads this lane's keys with `load`, and applies the options to them.
    ///
    /// *Item `i`* is element `i` of the array that `load` returns. In lane `l`, it must be key
    /// `first_index(i) + l` of the window. For items past the end, `load` must return the worst key, and so
    /// does this function.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same segment and the same `first_index`. If
    /// the segment has a mask or its keys are rewritten, `ITEMS` must be at most 32.
    #[inline(always)]
    pub unsafe fn load_with_options<const ITEMS: usize>(
        &self,
        first_index: impl Fn(u32) -> u32,
        load: impl FnOnce() -> [K; ITEMS],
    ) -> [K; ITEMS] {
        // Lane `i` loads the mask bits for item `i` of all 32 lanes. This takes fewer loads and registers
        // than loading a word of the mask for each key.
        let mut allowed_bits = 0;
        if self.changes_keys() && thread::lane() < ITEMS as u32 {
            let (index, count) = (
                first_index(thread::lane()),
                self.remaining_from(first_index(thread::lane())).min(WARP_SIZE),
            );
            let bits =
                if self.mask.is_present && count > 0 { self.mask.load_bits(index, count) } else { u32::MAX };
            // Only the lowest `count` bits belong to keys of the window.
            allowed_bits = bits & u32::MAX.checked_shr(WARP_SIZE - count).unwrap_or(0);
        }
        let mut keys = load();
        if self.changes_keys() {
            // SAFETY: the branch depends only on the segment, so all lanes take it.
            let item_bits =
                |item: usize| unsafe { warp::shuffle(warp::FULL_MASK, allowed_bits, item as u32) };
            self.apply_options_to_all(&mut keys, |item| {
                item_bits(item) & 1u32.wrapping_shl(thread::lane()) != 0
            });
        }
        keys
    }
}
