//! Segments of which not every key may be selected, or not in its usual order.
//!
//! The eligible keys are copied, as ranks with their indices, and an ordinary selection runs on the copy. The output row starts with the keys at
//! both ends that are always selected; the selected keys follow.

use super::Workers;
use super::indices::select_indices;
use super::ranks::{Order, Ranks};
use super::scratch::Pooled;
use super::select::Rules;
use crate::call::Eligible;
use crate::key::{Direction, Key, KeyType};
use crate::mask::{Mask, MaskRows};
use crate::memory::HostMemory;
use cluster_topk_abi::params::Eligibility;

/// Which keys of a call may be selected, and how they rank.
pub(super) struct EligibleRanks<'a, R> {
    eligible: Eligible<'a, HostMemory>,
    /// The words of the mask; none if all keys are eligible.
    words: Option<&'a [u32]>,
    /// Words from a segment's row to the next.
    pitch: usize,
    /// What is added to ordered keys, so that NaNs stand where they should.
    shift: R,
    tells_kth: bool,
}

impl<'a, R: Pooled> EligibleRanks<'a, R> {
    /// `None` if all keys are eligible in their usual order, and the k-th is not asked for.
    pub(super) fn of(
        eligible: Eligible<'a, HostMemory>,
        (key, direction): (KeyType, Direction),
        segments: usize,
        tells_kth: bool,
    ) -> Option<Self> {
        if eligible.is_all(key) && !tells_kth {
            return None;
        }
        let words = eligible.mask.as_ref().map(Mask::words);
        let pitch = match (&eligible.mask, &words) {
            (Some(Mask { rows: MaskRows::Each, .. }), Some(words)) => words.len() / segments.max(1),
            _ => 0,
        };
        let shift = R::from_u64(eligible.nans.shift(key, direction));
        Some(Self { eligible, words, pitch, shift, tells_kth })
    }

    /// Calls `each` with the index of every key of segment `segment` that may be selected, from `first` on and below `end`.
    fn each_index(&self, segment: usize, first: usize, end: usize, mut each: impl FnMut(usize)) {
        let Some(words) = &self.words else { return (first..end).for_each(each) };
        let row = if self.pitch == 0 { words } else { &words[segment * self.pitch..][..self.pitch] };
        for (word, &bits) in row.iter().enumerate().take(end.div_ceil(32)).skip(first / 32) {
            let mut bits = Eligibility::within(bits, word as u32, first as u32, end as u32);
            while bits != 0 {
                each(word * 32 + bits.trailing_zeros() as usize);
                bits &= bits - 1;
            }
        }
    }

    /// Selects from a segment. `key` gives the keys of its `len`.
    pub(super) fn select<K: Key<Ordered = R>>(
        &self,
        segment: usize,
        (len, k): (usize, usize),
        (order, rules, workers): (Order<R>, Rules, Workers),
        key: impl Fn(usize) -> K,
    ) -> Selected {
        let first = self.eligible.first.min(len);
        let last = self.eligible.last.min(len - first);
        let most = len - first - last;
        let (mut ranks, mut indices) = (Vec::with_capacity(most), Vec::with_capacity(most));
        self.each_index(segment, first, len - last, |index| {
            let shifted = key(index).ordered().to_u64().wrapping_add(self.shift.to_u64());
            ranks.push(order.directed(R::from_u64(shifted)));
            indices.push(index as u32);
        });
        let at_front = first.min(k);
        let at_end = last.min(k - at_front);
        let mut out: Vec<u32> = (0..at_front).chain(len - at_end..len).map(|index| index as u32).collect();
        let others = (k - out.len()).min(ranks.len());
        let mut kth = None;
        if others > 0 {
            let places = select_indices(Ranks::new(&ranks, Order::PLAIN), others, rules, workers);
            if self.tells_kth {
                let worst = places.iter().map(|&place| (ranks[place as usize], place)).min();
                kth = worst.map(|(rank, place)| Kth {
                    index: indices[place as usize],
                    better: ranks.iter().filter(|&&other| other > rank).count() as u32,
                    ties: ranks.iter().filter(|&&other| other == rank).count() as u32,
                });
            }
            out.extend(places.iter().map(|&place| indices[place as usize]));
        }
        if rules.by_index {
            out.sort_unstable();
        }
        Selected { indices: out, kth }
    }
}

/// What is selected from a segment.
pub(super) struct Selected {
    /// The indices of the items, in the order in which they are written.
    pub(super) indices: Vec<u32>,
    /// The k-th key, if the call asks for it, unless all items are always selected.
    pub(super) kth: Option<Kth>,
}

/// The k-th key of a segment, and how it stands among the others.
pub(super) struct Kth {
    /// The index of the first key that is selected and ties with it.
    pub(super) index: u32,
    pub(super) better: u32,
    pub(super) ties: u32,
}
