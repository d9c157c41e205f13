//! Segments of which not every key may be selected.
//!
//! An ordinary selection runs on the keys between the ends that are always selected. If the keys must be
//! changed for it, it runs on a [`copy`] of a short segment; of a long one it reads the keys that are
//! [`allowed`] where they lie.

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

/// The keys that one word of a mask stands for.
const KEYS_PER_WORD: usize = 32;

/// Replaces the keys whose bit is not set. The words cover them.
#[inline(always)]
pub(crate) fn replace_masked<K: Copy>(keys: &mut [K], words: &[u32], replacement: K) {
    for (keys, &word) in keys.chunks_mut(KEYS_PER_WORD).zip(words).filter(|&(_, &word)| word != u32::MAX) {
        for (bit, key) in keys.iter_mut().enumerate() {
            *key = core::hint::select_unpredictable(word >> bit & 1 == 1, *key, replacement);
        }
    }
}

/// Which keys of a call may be selected.
pub(crate) struct HostEligibility<'a> {
    /// The number of keys at the start of a segment that are always selected.
    always_first: usize,
    /// The same at its end.
    always_last: usize,
    mask: Option<Mask<'a, HostMemory>>,
    /// The number of segments of the call.
    segment_count: usize,
    /// The bits of the keys that are skipped, if any are.
    pub(crate) skipped_key_bits: Option<u64>,
    /// Whether no key is worse than those. They can then be taken out after a selection from all keys.
    skips_worst_key: bool,
    pub(crate) magnitude: Option<Magnitude>,
}

/// How the keys of a segment and its `k` are divided.
pub(crate) struct SegmentRegions {
    /// The indices of the items at the start and at the end that are always selected.
    pub(crate) always_selected: [Range<usize>; 2],
    /// The indices of the keys between the ends.
    interior: Range<usize>,
    /// The most items that are selected from these.
    pub(crate) interior_k: usize,
}

impl<'a> HostEligibility<'a> {
    pub(crate) fn for_call<K: Key>(
        call: &Call<'a, '_, K, HostMemory>,
        key: KeyType,
        segment_count: usize,
    ) -> Self {
        let eligible @ EligibilityOptions { mask, always_first, always_last, nan_order, .. } =
            call.eligibility;
        let (skipped_key_bits, magnitude) =
            (eligible.skipped_key_bits(key), eligible.magnitude_transform(key));
        let skips_worst_key = skipped_key_bits.is_some()
            && call.direction == Direction::Largest
            && nan_order == NanOrder::Largest
            && magnitude.is_none();
        Self {
            always_first: always_first,
            always_last: always_last,
            mask,
            segment_count,
            skipped_key_bits,
            skips_worst_key,
            magnitude,
        }
    }

    /// Whether a selection must see other keys between the ends than those that lie there.
    pub(crate) const fn changes_keys(&self) -> bool {
        self.mask.is_some()
            || (self.skipped_key_bits.is_some() && !self.skips_worst_key)
            || self.magnitude.is_some()
    }

    /// Whether keys between the ends may be absent.
    pub(crate) const fn may_exclude_keys(&self) -> bool {
        self.mask.is_some() || self.skipped_key_bits.is_some()
    }

    pub(crate) const fn skips_worst_key(&self) -> bool {
        self.skips_worst_key
    }

    /// The numbers of keys at the start and at the end that are always selected.
    pub(crate) const fn always_selected_counts(&self) -> [usize; 2] {
        [self.always_first, self.always_last]
    }

    pub(crate) const fn has_always_selected(&self) -> bool {
        self.always_first > 0 || self.always_last > 0
    }

    /// Whether the items are those of a selection from all keys of a segment, as they are.
    pub(crate) const fn is_plain_selection(&self) -> bool {
        !self.may_exclude_keys() && self.magnitude.is_none() && !self.has_always_selected()
    }

    /// The [`words`](Self::words) of every segment, if they are the same.
    #[inline(always)]
    pub(crate) fn shared_mask_words(&self) -> Option<Option<&'a [u32]>> {
        match &self.mask {
            None => Some(None),
            Some(mask) => {
                (mask.rows == TableLayout::Shared && mask.row_map.is_none()).then(|| Some(mask.words()))
            }
        }
    }

    /// The words of the mask of segment `number`, which has keys and a `k`.
    #[inline(always)]
    pub(crate) fn mask_words(&self, number: usize) -> Option<&'a [u32]> {
        self.mask.as_ref()?.words_for_segment(number)
    }

    /// The keys that may be selected between the ends of segment `number`, which starts with `keys`.
    pub(crate) fn allowed_keys<'k, K: Key>(
        &'k self,
        number: usize,
        keys: SegmentRanks<'k, K>,
        division: &SegmentRegions,
    ) -> AllowedKeys<'k, K> {
        AllowedKeys {
            ranks: keys.truncated(division.interior.end),
            first_index: division.interior.start,
            magnitude: self.magnitude,
            mask: self.mask_words(number),
            skipped_rank: self
                .skipped_key_bits
                .map(|bits| keys.order.rank::<K>(bytemuck::cast(K::Ordered::from_u64(bits)))),
        }
    }

    /// Whether there is a mask that allows at most an eighth of the keys, by a sample of its words. With a
    /// row map they would say little.
    pub(crate) fn has_sparse_mask(&self) -> bool {
        self.mask.filter(|mask| mask.row_map.is_none()).is_some_and(|mask| {
            let (words, pitch) = (mask.words(), mask.rows.pitch());
            // Spare rows would mislead.
            let words = if pitch > 0 { &words[..words.len().min(self.segment_count * pitch)] } else { words };
            // An odd step does not sample the same word of every row, if rows have a power of two of words.
            let sample = words.iter().step_by((words.len() / 128) | 1);
            let most = sample.len() * KEYS_PER_WORD / 8;
            sample.map(|word| word.count_ones() as usize).sum::<usize>() <= most
        })
    }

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

    /// The contiguous keys between the ends of `segment`, and how many of them are selected if there is no
    /// mask.
    #[inline(always)]
    pub(crate) fn interior_segment(&self, segment: HostSegment) -> HostSegment {
        let SegmentRegions { interior, interior_k, .. } = self.segment_regions(segment);
        HostSegment { start: segment.start + interior.start, len: interior.len(), k: interior_k }
    }
}
