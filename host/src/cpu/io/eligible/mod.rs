//! The options that change which keys can be selected, or how they compare: a mask, skipping −∞, selecting by
//! magnitude, and always selecting the first and last keys of a segment.
//!
//! An ordinary selection runs on the *interior*, which is the segment without its always-selected ends. If
//! the options change the interior's keys, the selection runs on a modified [`copy`] of a short segment. For
//! a long segment, it applies the options while it reads the keys ([`allowed`]), unless they are strided and
//! the mask is sparse, in which case it uses the copy too.

pub(crate) mod allowed;
pub(crate) mod copy;
pub(crate) mod searched;
mod skip;

use crate::call::{Call, EligibilityOptions};
use crate::cpu::ranks::SegmentRanks;
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::HostMemory;
use crate::table::{Mask, TableLayout};
use crate::validate::HostSegment;
use allowed::AllowedKeys;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use core::ops::Range;

/// The number of keys that one word of a mask covers.
const KEYS_PER_WORD: usize = 32;

/// Replaces each key whose bit in `words` is clear. `words` must have a bit for every key.
#[inline(always)]
pub(crate) fn replace_masked<K: Copy>(keys: &mut [K], words: &[u32], replacement: K) {
    for (keys, &word) in keys.chunks_mut(KEYS_PER_WORD).zip(words).filter(|&(_, &word)| word != u32::MAX) {
        for (bit, key) in keys.iter_mut().enumerate() {
            *key = core::hint::select_unpredictable(word >> bit & 1 == 1, *key, replacement);
        }
    }
}

/// The options of a call that decide which keys can be selected, and whether they compare by magnitude.
pub(crate) struct HostEligibility<'a> {
    /// The number of keys at the start of a segment that are always selected.
    always_first: usize,
    /// The number of keys at the end of a segment that are always selected.
    always_last: usize,
    mask: Option<Mask<'a, HostMemory>>,
    segment_count: usize,
    /// The bit pattern of −∞, if the call skips that key.
    pub(crate) skipped_key_bits: Option<u64>,
    /// Whether the call skips −∞ and no key is worse than −∞. Skipping then needs no change to the keys,
    /// because any selected −∞ can be dropped afterwards.
    skips_worst_key: bool,
    /// The transform that turns keys into their magnitudes, if the call needs one.
    pub(crate) magnitude: Option<Magnitude>,
}

/// The division of a segment into its always-selected ends and its interior.
pub(crate) struct SegmentRegions {
    /// The indices of the always-selected items at the start and at the end. Together they are limited to `k`
    /// items.
    pub(crate) always_selected: [Range<usize>; 2],
    /// The indices of the keys between the always-selected ends.
    interior: Range<usize>,
    /// The maximum number of items that are selected from the interior.
    pub(crate) interior_k: usize,
}

impl<'a> HostEligibility<'a> {
    pub(crate) fn for_call<K: Key>(
        call: &Call<'a, '_, K, HostMemory>,
        key_type: KeyType,
        segment_count: usize,
    ) -> Self {
        let options @ EligibilityOptions { mask, always_first, always_last, nan_order, .. } =
            call.eligibility;
        let skipped_key_bits = options.skipped_key_bits(key_type);
        let magnitude = options.magnitude_transform(key_type);
        let skips_worst_key = skipped_key_bits.is_some()
            && call.direction == Direction::Largest
            && nan_order == NanOrder::Largest
            && magnitude.is_none();
        Self { always_first, always_last, mask, segment_count, skipped_key_bits, skips_worst_key, magnitude }
    }

    /// Returns whether the options must be applied to the interior's keys before a selection can compare
    /// them.
    pub(crate) const fn changes_keys(&self) -> bool {
        self.mask.is_some()
            || (self.skipped_key_bits.is_some() && !self.skips_worst_key)
            || self.magnitude.is_some()
    }

    /// Returns whether a mask or skipping can exclude keys of the interior.
    pub(crate) const fn may_exclude_keys(&self) -> bool {
        self.mask.is_some() || self.skipped_key_bits.is_some()
    }

    pub(crate) const fn skips_worst_key(&self) -> bool {
        self.skips_worst_key
    }

    /// Returns how many keys are always selected at the start and at the end of a segment.
    pub(crate) const fn always_selected_counts(&self) -> [usize; 2] {
        [self.always_first, self.always_last]
    }

    pub(crate) const fn has_always_selected(&self) -> bool {
        self.always_first > 0 || self.always_last > 0
    }

    /// Returns whether none of these options is in use, so that the selection runs on all of a segment's
    /// unmodified keys.
    pub(crate) const fn is_plain_selection(&self) -> bool {
        !self.may_exclude_keys() && self.magnitude.is_none() && !self.has_always_selected()
    }

    /// Returns `Some` with the result of [`mask_words`](Self::mask_words) if that is the same for all
    /// segments, because they share one row of the mask or there is no mask. Otherwise it returns `None`.
    #[inline(always)]
    pub(crate) fn shared_mask_words(&self) -> Option<Option<&'a [u32]>> {
        match &self.mask {
            None => Some(None),
            Some(mask) => {
                (mask.rows == TableLayout::Shared && mask.row_map.is_none()).then(|| Some(mask.words()))
            }
        }
    }

    /// Returns a segment's row of the mask, or `None` if the call has no mask. The segment must have a length
    /// and a `k` above 0, because the rows of other segments have not been validated.
    #[inline(always)]
    pub(crate) fn mask_words(&self, segment_index: usize) -> Option<&'a [u32]> {
        self.mask.as_ref()?.words_for_segment(segment_index)
    }

    /// Returns a view of a segment's allowed keys. `keys` must begin at the segment's first key.
    pub(crate) fn allowed_keys<'k, K: Key>(
        &'k self,
        segment_index: usize,
        keys: SegmentRanks<'k, K>,
        regions: &SegmentRegions,
    ) -> AllowedKeys<'k, K> {
        AllowedKeys {
            ranks: keys.truncated(regions.interior.end),
            first_index: regions.interior.start,
            magnitude: self.magnitude,
            mask: self.mask_words(segment_index),
            skipped_rank: self
                .skipped_key_bits
                .map(|bits| keys.order.rank::<K>(bytemuck::cast(K::Ordered::from_u64(bits)))),
        }
    }

    /// Estimates from a sample of the mask's words whether the mask allows at most an eighth of the keys.
    /// Returns false if there is no mask. It also returns false if the mask has a row map, because the sample
    /// might then come from rows that no segment uses.
    pub(crate) fn has_sparse_mask(&self) -> bool {
        self.mask.filter(|mask| mask.row_map.is_none()).is_some_and(|mask| {
            let (words, pitch) = (mask.words(), mask.rows.pitch());
            // Ignore any rows after those of the last segment, because they would distort the estimate.
            let words = if pitch > 0 { &words[..words.len().min(self.segment_count * pitch)] } else { words };
            // Sample about 128 words. The step is odd, so that it does not hit the same word of every row if
            // the pitch is a power of two.
            let sample = words.iter().step_by((words.len() / 128) | 1);
            let max_set_bits = sample.len() * KEYS_PER_WORD / 8;
            sample.map(|word| word.count_ones() as usize).sum::<usize>() <= max_set_bits
        })
    }

    /// Divides a segment into its ends and its interior. If `k` is too small for both ends, the keys at the
    /// start are selected first.
    #[inline(always)]
    pub(crate) fn segment_regions(&self, HostSegment { len, k, .. }: HostSegment) -> SegmentRegions {
        let first = self.always_first.min(len);
        let last = self.always_last.min(len - first);
        let at_start = first.min(k);
        let at_end = last.min(k - at_start);
        let interior = first..len - last;
        let interior_k = (k - at_start - at_end).min(interior.len());
        SegmentRegions { always_selected: [0..at_start, len - at_end..len], interior, interior_k }
    }

    /// Returns the interior of a contiguous segment as a segment of its own. Its `k` does not account for
    /// masked or skipped keys.
    #[inline(always)]
    pub(crate) fn interior_segment(&self, segment: HostSegment) -> HostSegment {
        let SegmentRegions { interior, interior_k, .. } = self.segment_regions(segment);
        HostSegment { start: segment.start + interior.start, len: interior.len(), k: interior_k }
    }
}
