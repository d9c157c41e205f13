//! What the options of a call do to the keys of a segment, as a selecting kernel sees them.
//!
//! A kernel with options is the plain one, compiled again. It selects from the *window* between the keys that
//! are always selected. It loads a key that is absent as the worst there can be, and leaves its items in a
//! [list](crate::output::list), which drops the absent keys.

use super::ordered_key::{Key, KeyOrder};
use super::segment::{Segment, read_segment_scalar};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;
use cluster_topk_abi::params::{Eligibility, Flags, KernelParams, ScalarForm, TableRows};

/// Whether the selecting kernel serves the options. On a GPU that is a constant, so that plain kernels have
/// none of this code.
#[inline(always)]
pub fn has_options(params: &KernelParams) -> bool {
    if cfg!(target_arch = "nvptx64") {
        cfg!(feature = "options")
    } else {
        params.flags.contains(Flags::FUSED_OPTIONS)
    }
}

/// The first element of the row that segment `number` has in a table, and whether the map names a negative
/// row. Any thread.
#[inline(always)]
pub fn table_row(rows: &TableRows, number: u64) -> (u64, bool) {
    let row = if rows.row_map.form == ScalarForm::Immediate {
        number as i64
    } else {
        read_segment_scalar(&rows.row_map, number)
    };
    ((row.max(0) as u64).min(rows.count.saturating_sub(1)).wrapping_mul(rows.pitch), row < 0)
}

/// The mask of a segment.
#[derive(Clone, Copy, Debug)]
pub struct SegmentMask {
    /// Whether it has one. Keys beyond its words are absent then.
    pub is_present: bool,
    /// Its words.
    pub words: Global<u32>,
    /// The bit of the window's first key.
    pub(crate) first_bit: u32,
}

impl SegmentMask {
    /// That of a segment without one.
    #[inline(always)]
    pub(super) fn none() -> Self {
        // SAFETY: there are no elements.
        Self { is_present: false, words: unsafe { Global::new(0, 0) }, first_bit: 0 }
    }

    /// That of segment `number`. Any thread.
    ///
    /// # Safety
    ///
    /// The parameters describe live device memory.
    #[inline(always)]
    pub unsafe fn for_segment(params: &KernelParams, number: u64) -> Self {
        let eligible = &params.options.eligibility;
        if eligible.mask == 0 {
            return Self::none();
        }
        let (first, is_negative) = table_row(&eligible.rows, number);
        Self { is_present: !is_negative, first_bit: 0, ..Self::for_window(params, Some(first)) }
    }

    /// That of a window whose `row` of the mask begins with this word, if it has one.
    #[inline(always)]
    pub(crate) fn for_window(params: &KernelParams, row: Option<u64>) -> Self {
        let Eligibility { mask, words_per_row, forced_first, .. } = params.options.eligibility;
        // SAFETY: the host checked that the buffer holds so many words in each row.
        let words =
            unsafe { Global::new(mask.wrapping_add(row.unwrap_or(0).wrapping_mul(4)), words_per_row.into()) };
        Self { is_present: row.is_some(), words, first_bit: forced_first }
    }

    /// Whether key `index` of the window may be selected.
    #[inline(always)]
    pub fn allows(&self, index: u32) -> bool {
        self.load_bits(index, 1) & 1 != 0
    }

    /// The bits of the `count` keys from `index` on, 1 to 32 of the window, and any others above them.
    #[inline(always)]
    pub fn load_bits(&self, index: u32, count: u32) -> u32 {
        let first = self.first_bit + index;
        let [low, high] = [first, first + count - 1].map(|bit| self.words.load((bit / 32).into()));
        ((u64::from(high) << 32 | u64::from(low)) >> (first % 32)) as u32
    }
}

impl<K: Key> Segment<'_, K> {
    /// The window of a whole segment, with the items that are left to select from it.
    ///
    /// # Safety
    ///
    /// The parameters describe live device memory.
    #[inline(always)]
    pub(crate) unsafe fn window(mut self) -> Self {
        let (first_bit, last) = self.params.options.eligibility.forced_counts(self.len());
        self.mask = SegmentMask { first_bit, ..SegmentMask::for_segment(self.params, self.id) };
        let covered = if self.mask.is_present {
            self.params.options.eligibility.words_per_row.saturating_mul(32)
        } else {
            u32::MAX
        };
        self.range.first = self.range.element(first_bit);
        self.range.len = (self.len() - last).min(covered).saturating_sub(first_bit);
        self.output_len = self.output_len.saturating_sub(first_bit + last);
        self
    }

    /// Whether keys are [rewritten](cluster_topk_abi::params::KeyRewrite).
    #[inline(always)]
    pub fn rewrites_keys(&self) -> bool {
        has_options(self.params) && !self.params.options.rewrite.is_identity()
    }

    /// Whether the kernel sees any key as another.
    #[inline(always)]
    pub fn changes_keys(&self) -> bool {
        self.mask.is_present || self.rewrites_keys()
    }

    /// The keys as the kernel sees them. Key `nth` is absent unless `is_there` says otherwise.
    #[inline(always)]
    fn apply_options_to_all<const N: usize>(&self, keys: &mut [K; N], is_there: impl Fn(usize) -> bool) {
        if self.rewrites_keys() {
            keys.iter_mut().for_each(|key| *key = self.params.options.rewrite.apply(*key));
        }
        let worst = KeyOrder::from_params(self.params).worst_key();
        for (nth, key) in keys.iter_mut().enumerate() {
            *key = if is_there(nth) { *key } else { worst };
        }
    }

    /// Key `index` as the kernel sees it. Any thread.
    #[inline(always)]
    pub fn apply_options(&self, key: K, index: u32) -> K {
        let mut keys = [key];
        if self.changes_keys() {
            self.apply_options_to_all(&mut keys, |_| !self.mask.is_present || self.mask.allows(index));
        }
        keys[0]
    }

    /// Loads keys by `load`, and returns them as the kernel sees them. Item `i` of the lanes are adjacent
    /// keys, the first of which is `first(i)`. Those beyond the end are the worst key, before and after.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together with the same numbers.
    #[inline(always)]
    pub unsafe fn load_with_options<const ITEMS: usize>(
        &self,
        first: impl Fn(u32) -> u32,
        load: impl FnOnce() -> [K; ITEMS],
    ) -> [K; ITEMS] {
        // A lane loads the bits of an item of all lanes, which takes fewer loads and registers than a word
        // for each key.
        let mut line = 0;
        if self.changes_keys() && thread::lane() < ITEMS as u32 {
            let (index, count) =
                (first(thread::lane()), self.remaining_from(first(thread::lane())).min(WARP_SIZE));
            let bits =
                if self.mask.is_present && count > 0 { self.mask.load_bits(index, count) } else { u32::MAX };
            line = bits & u32::MAX.checked_shr(WARP_SIZE - count).unwrap_or(0);
        }
        let mut keys = load();
        if self.changes_keys() {
            // SAFETY: the branch is the same for the whole segment.
            let bits = |item: usize| unsafe { warp::shuffle(warp::FULL_MASK, line, item as u32) };
            self.apply_options_to_all(&mut keys, |item| bits(item) & 1u32.wrapping_shl(thread::lane()) != 0);
        }
        keys
    }
}
