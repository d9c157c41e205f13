//! Batches of sorted segments, whose best keys lie at one end.

use super::segments::{Batch, LANES, PerSegment};
use crate::cpu::rules::Ties;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::segment::monotone::Run;
use crate::key::Key;
use crate::validate::HostSegment;

/// From this many items on, a batch is tested for keys that are sorted in either direction.
const MANY_ITEMS: usize = 12;
/// From this many items on, a batch is tested for descending keys. Selecting from these takes no search.
const FEW_ITEMS: usize = 4;

impl<K: Key<Ordered: Pooled>> Batch<'_, K> {
    /// Stores the indices of the best keys and returns true if the segments are sorted. For very few items it
    /// skips the test and returns false.
    #[inline(always)]
    pub(super) fn select_if_sorted(self, indices: &mut [PerSegment<u16>]) -> bool {
        match indices.len() {
            MANY_ITEMS.. => self.select_sorted(indices),
            FEW_ITEMS.. => self.select_descending(indices),
            _ => false,
        }
    }

    /// Stores the indices of the best keys in the order of the selection, if every segment is sorted.
    /// Otherwise it returns false.
    #[inline(never)]
    fn select_sorted(self, indices: &mut [PerSegment<u16>]) -> bool {
        for (lane, segment) in (0..LANES).zip(self.segments) {
            let (ranks, k) = (self.ranks(segment), segment.k.min(segment.len));
            if k > 0 {
                let Some(run) = Run::of(ranks) else { return false };
                let mut offset = 0;
                run.select(ranks, k, self.ties, |found| {
                    let rows = &mut indices[offset..][..found.len()];
                    offset += found.len();
                    rows.iter_mut().zip(found).for_each(|(to, index)| to[lane] = index as u16);
                });
            }
        }
        if self.ties == Ties::Last {
            // A run yields equal keys by ascending index, a tournament by descending. Unsorted output must
            // not depend on which one selected, and the output's order reverses equal keys.
            self.reverse_ties(self.extremes.items, indices);
        }
        true
    }

    /// Like [`select_sorted`](Self::select_sorted), but only if every segment is descending and ties go to
    /// the smaller index.
    #[inline(always)]
    fn select_descending(self, indices: &mut [PerSegment<u16>]) -> bool {
        let is_descending =
            |segment: &HostSegment| segment.len == 0 || Run::Falling.holds(self.ranks(segment));
        let applies = self.ties == Ties::First && self.segments.iter().all(is_descending);
        if applies {
            select_first(indices);
        }
        applies
    }
}

/// Selects the first keys of every segment.
#[inline(always)]
pub(super) fn select_first(indices: &mut [PerSegment<u16>]) {
    (0..).zip(indices).for_each(|(index, indices)| *indices = [index; LANES]);
}
