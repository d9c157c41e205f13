//! Segments of which not every key may be selected, or not in its usual order.
//!
//! An ordinary selection runs on the keys between the ends that are always selected. With a mask or another order of NaNs it runs on a [`copy`].

mod copy;

use crate::call::Eligible;
use crate::cpu::Ties;
use crate::cpu::ranks::{Order, Ranks};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::segment::filter::count_equal;
use crate::key::{Direction, Key, KeyType};
use crate::memory::HostMemory;
use crate::validate::HostSegment;
use cluster_topk_abi::key_order::KeyBits;
pub(crate) use copy::{RankCopies, scratch_bytes};
use copy::{WORD, Word};
use core::ops::Range;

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

    /// Whether the selection runs on [`RankCopies`].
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

/// The keys that a selection ran on, for one segment. A *position* is an index into them.
pub(crate) struct Searched<'s, K: Key> {
    pub(crate) ranks: Ranks<'s, K>,
    /// With a mask, a word for every [`WORD`] positions. Otherwise none.
    pub(crate) words: &'s [Word],
}

/// The k-th key of a segment, and how it stands among the others.
pub(crate) struct Kth {
    /// The least position of the selected keys that tie with it.
    pub(crate) position: u32,
    /// The number of better keys.
    pub(crate) better: u32,
}

impl<K: Key<Ordered: Pooled>> Searched<'_, K> {
    /// Replaces positions by their indices in the segment.
    #[inline(always)]
    pub(crate) fn to_indices(&self, division: &Division, positions: &mut [u32]) {
        if self.words.is_empty() {
            positions.iter_mut().for_each(|position| *position += division.between.start as u32);
        } else {
            let index = |position: usize| self.words[position / WORD].first_index + (position % WORD) as u32;
            positions.iter_mut().for_each(|position| *position = index(*position as usize));
        }
    }

    /// Replaces selected positions that the mask excludes. They have rank zero, so they tie with the worst keys that it allows.
    #[inline(always)]
    pub(crate) fn replace_excluded(&self, positions: &mut [u32], ties: Ties) {
        let is_zero = |position: &u32| self.ranks.rank(*position as usize) == K::Ordered::ZERO;
        if self.words.is_empty() || !positions.iter().any(is_zero) {
            return;
        }
        // The other positions move to the front, and keep their order.
        let mut nonzero = 0;
        for from in 0..positions.len() {
            positions[nonzero] = positions[from];
            nonzero += usize::from(!is_zero(&positions[from]));
        }
        let mut missing = nonzero..positions.len();
        for step in 0..self.words.len() {
            let word = ties.nth(step, self.words.len());
            let mut bits = u64::from(self.words[word].bits);
            while bits != 0 {
                let position = (word * WORD + ties.take_bit(&mut bits)) as u32;
                if is_zero(&position) {
                    let offset = if ties == Ties::First { missing.next() } else { missing.next_back() };
                    let Some(offset) = offset else { return };
                    positions[offset] = position;
                }
            }
        }
    }

    /// The worst of the selected `positions`, if there are any.
    pub(crate) fn kth(&self, positions: &[u32]) -> Option<Kth> {
        let ranks = positions.iter().map(|&position| (self.ranks.rank(position as usize), position));
        let (worst, position) = ranks.clone().min()?;
        let better = ranks.filter(|&(rank, _)| rank > worst).count() as u32;
        Some(Kth { position, better })
    }

    /// The number of eligible keys that tie with the k-th, itself among them.
    pub(crate) fn count_ties(&self, kth: &Kth) -> u32 {
        let rank = self.ranks.rank(kth.position as usize);
        // Keys that the mask excludes have rank zero, too.
        if rank == K::Ordered::ZERO && !self.words.is_empty() {
            return self.words.iter().map(|word| word.bits.count_ones()).sum::<u32>() - kth.better;
        }
        count_equal(self.ranks, rank)
    }
}

/// Up to a batch of contiguous segments that a selection runs on. Each has exactly as many items as its `k`.
#[derive(Clone, Copy)]
pub(crate) struct Source<'s, K: Key> {
    pub(crate) keys: &'s [K],
    pub(crate) order: Order<K::Ordered>,
    pub(crate) segments: &'s [HostSegment],
    /// With a mask, a word for every [`WORD`] keys. Otherwise none.
    pub(crate) words: &'s [Word],
}

impl<'s, K: Key> Source<'s, K> {
    /// The keys of one of the segments.
    #[inline(always)]
    pub(crate) fn searched(self, &HostSegment { start, len, .. }: &HostSegment) -> Searched<'s, K> {
        // An empty segment may start beyond the buffer.
        let ranks = Ranks::new(self.keys.get(start..).unwrap_or_default(), self.order).prefix(len);
        Searched {
            ranks,
            words: self.words.get(start / WORD..(start + len).div_ceil(WORD)).unwrap_or_default(),
        }
    }
}
