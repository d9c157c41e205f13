//! Segments of which not every key may be selected, or not in its usual order.
//!
//! An ordinary selection runs on the keys between the ends that are always selected. With a mask or another order of NaNs it runs on a [`copy`].

pub(crate) mod copy;
pub(crate) mod searched;

use crate::call::Eligible;
use crate::key::{Direction, KeyType};
use crate::memory::HostMemory;
use crate::validate::HostSegment;
use core::ops::Range;

/// The keys that one word of a mask stands for.
const WORD: usize = 32;

/// Which keys of a call may be selected, and how they rank.
pub(crate) struct Eligibility<'a> {
    /// The number of keys at the start of a segment that are always selected.
    always_first: usize,
    /// The same at its end.
    always_last: usize,
    /// The words of the mask, if there is one.
    words: Option<&'a [u32]>,
    /// Words from a segment's row of the mask to the next.
    pitch: usize,
    /// What is added to ordered keys, so that NaNs stand where they should.
    shift: u64,
}

/// How the keys of a segment and its `k` are divided.
pub(crate) struct Division {
    /// The indices of the items at the start and at the end that are always selected.
    pub(crate) always: [Range<usize>; 2],
    /// The indices of the keys between the ends.
    between: Range<usize>,
    /// The most items that are selected from these.
    k: usize,
}

impl<'a> Eligibility<'a> {
    pub(crate) fn of(
        Eligible { mask, first, last, nans }: Eligible<'a, HostMemory>,
        (key, direction): (KeyType, Direction),
        segments: usize,
    ) -> Self {
        let pitch = mask.map_or(0, |mask| mask.rows.pitch(mask.words.len(), segments));
        // Spare rows would mislead `is_sparse`.
        let words = mask.map(|mask| if pitch > 0 { &mask.words()[..segments * pitch] } else { mask.words() });
        Self { always_first: first, always_last: last, words, pitch, shift: nans.shift(key, direction) }
    }

    /// Whether the selection runs on all keys of a segment. Then a position is an index.
    pub(crate) const fn has_all_keys(&self) -> bool {
        self.words.is_none() && self.always_first == 0 && self.always_last == 0
    }

    /// Whether the selection runs on a [`copy`].
    pub(crate) const fn needs_copies(&self) -> bool {
        self.words.is_some() || self.shift != 0
    }

    /// Whether there is a mask that allows at most an eighth of the keys, by a sample of its words.
    pub(crate) fn is_sparse(&self) -> bool {
        self.words.is_some_and(|words| {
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

    /// The contiguous keys between the ends of `segment`, and how many of them are selected if there is no mask.
    #[inline(always)]
    pub(crate) fn between_ends(&self, segment: HostSegment) -> HostSegment {
        let Division { between, k, .. } = self.divide(segment);
        HostSegment { start: segment.start + between.start, len: between.len(), k }
    }
}
