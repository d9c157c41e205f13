//! Segments of which not every key may be selected.
//!
//! An ordinary selection runs on the keys between the ends that are always selected. If the keys must be
//! changed for it, it runs on a [`copy`] of a short segment; of a long one it reads the keys that are
//! [`allowed`] where they lie.

pub(crate) mod allowed;
pub(crate) mod copy;
pub(crate) mod searched;
mod skip;

use crate::call::{Call, Eligible};
use crate::cpu::ranks::Ranks;
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::HostMemory;
use crate::table::{Mask, TableRows};
use crate::validate::HostSegment;
use allowed::Allowed;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use core::ops::Range;

/// The keys that one word of a mask stands for.
const WORD: usize = 32;

/// Replaces the keys whose bit is not set. The words cover them.
#[inline(always)]
pub(crate) fn replace_masked<K: Copy>(keys: &mut [K], words: &[u32], replacement: K) {
    for (keys, &word) in keys.chunks_mut(WORD).zip(words).filter(|&(_, &word)| word != u32::MAX) {
        for (bit, key) in keys.iter_mut().enumerate() {
            *key = core::hint::select_unpredictable(word >> bit & 1 == 1, *key, replacement);
        }
    }
}

/// Which keys of a call may be selected.
pub(crate) struct Eligibility<'a> {
    /// The number of keys at the start of a segment that are always selected.
    always_first: usize,
    /// The same at its end.
    always_last: usize,
    mask: Option<Mask<'a, HostMemory>>,
    /// The number of segments of the call.
    segments: usize,
    /// The bits of the keys that are skipped, if any are.
    pub(crate) skipped: Option<u64>,
    /// Whether no key is worse than those. They can then be taken out after a selection from all keys.
    are_skipped_worst: bool,
    pub(crate) magnitude: Option<Magnitude>,
}

/// How the keys of a segment and its `k` are divided.
pub(crate) struct Division {
    /// The indices of the items at the start and at the end that are always selected.
    pub(crate) always: [Range<usize>; 2],
    /// The indices of the keys between the ends.
    between: Range<usize>,
    /// The most items that are selected from these.
    pub(crate) k: usize,
}

impl<'a> Eligibility<'a> {
    pub(crate) fn of<K: Key>(call: &Call<'a, '_, K, HostMemory>, key: KeyType, segments: usize) -> Self {
        let eligible @ Eligible { mask, first, last, nans, .. } = call.eligible;
        let (skipped, magnitude) = (eligible.skipped_bits(key), eligible.magnitude(key));
        let are_skipped_worst = skipped.is_some()
            && call.direction == Direction::Largest
            && nans == NanOrder::Largest
            && magnitude.is_none();
        Self { always_first: first, always_last: last, mask, segments, skipped, are_skipped_worst, magnitude }
    }

    /// Whether a selection must see other keys between the ends than those that lie there.
    pub(crate) const fn changes_keys(&self) -> bool {
        self.mask.is_some() || (self.skipped.is_some() && !self.are_skipped_worst) || self.magnitude.is_some()
    }

    /// Whether keys between the ends may be absent.
    pub(crate) const fn leaves_keys_out(&self) -> bool {
        self.mask.is_some() || self.skipped.is_some()
    }

    pub(crate) const fn skips_the_worst(&self) -> bool {
        self.are_skipped_worst
    }

    /// The numbers of keys at the start and at the end that are always selected.
    pub(crate) const fn ends(&self) -> [usize; 2] {
        [self.always_first, self.always_last]
    }

    pub(crate) const fn has_ends(&self) -> bool {
        self.always_first > 0 || self.always_last > 0
    }

    /// Whether the items are those of a selection from all keys of a segment, as they are.
    pub(crate) const fn has_all_keys(&self) -> bool {
        !self.leaves_keys_out() && self.magnitude.is_none() && !self.has_ends()
    }

    /// The [`words`](Self::words) of every segment, if they are the same.
    #[inline(always)]
    pub(crate) fn shared_words(&self) -> Option<Option<&'a [u32]>> {
        match &self.mask {
            None => Some(None),
            Some(mask) => {
                (mask.rows == TableRows::Shared && mask.row_map.is_none()).then(|| Some(mask.words()))
            }
        }
    }

    /// The words of the mask of segment `number`, which has keys and a `k`.
    #[inline(always)]
    pub(crate) fn words(&self, number: usize) -> Option<&'a [u32]> {
        self.mask.as_ref()?.row(number)
    }

    /// The keys that may be selected between the ends of segment `number`, which starts with `keys`.
    pub(crate) fn allowed<'k, K: Key>(
        &'k self,
        number: usize,
        keys: Ranks<'k, K>,
        division: &Division,
    ) -> Allowed<'k, K> {
        Allowed {
            ranks: keys.prefix(division.between.end),
            first: division.between.start,
            magnitude: self.magnitude,
            mask: self.words(number),
            skipped: self
                .skipped
                .map(|bits| keys.order.rank::<K>(bytemuck::cast(K::Ordered::from_u64(bits)))),
        }
    }

    /// Whether there is a mask that allows at most an eighth of the keys, by a sample of its words. With a
    /// row map they would say little.
    pub(crate) fn is_sparse(&self) -> bool {
        self.mask.filter(|mask| mask.row_map.is_none()).is_some_and(|mask| {
            let (words, pitch) = (mask.words(), mask.rows.pitch());
            // Spare rows would mislead.
            let words = if pitch > 0 { &words[..words.len().min(self.segments * pitch)] } else { words };
            // An odd step does not sample the same word of every row, if rows have a power of two of words.
            let sample = words.iter().step_by((words.len() / 128) | 1);
            let most = sample.len() * WORD / 8;
            sample.map(|word| word.count_ones() as usize).sum::<usize>() <= most
        })
    }

    #[inline(always)]
    pub(crate) fn divide(&self, HostSegment { len, k, .. }: HostSegment) -> Division {
        let first = self.always_first.min(len);
        let last = self.always_last.min(len - first);
        let at_start = first.min(k);
        let at_end = last.min(k - at_start);
        let between = first..len - last;
        let k = (k - at_start - at_end).min(between.len());
        Division { always: [0..at_start, len - at_end..len], between, k }
    }

    /// The contiguous keys between the ends of `segment`, and how many of them are selected if there is no
    /// mask.
    #[inline(always)]
    pub(crate) fn between_ends(&self, segment: HostSegment) -> HostSegment {
        let Division { between, k, .. } = self.divide(segment);
        HostSegment { start: segment.start + between.start, len: between.len(), k }
    }
}
