//! A shortcut for batches in which every segment is already sorted, so that its best keys are at one end.

use super::segments::{Batch, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::segment::monotone::SortDirection;
use crate::key::Key;
use crate::validate::HostSegment;

/// From this `k` on, a batch is tested for segments that are sorted in either direction.
const MIN_K_FOR_SORTED_CHECK: usize = 12;
/// From this `k` on, a batch is tested for descending segments. That case is cheaper, because the result is
/// simply the first `k` indices.
const MIN_K_FOR_DESCENDING_CHECK: usize = 4;

impl<K: Key<Ordered: RankWithScratch>> Batch<'_, K> {
    /// Fills `indices` and returns true if it finds that all segments are sorted. Below
    /// [`MIN_K_FOR_SORTED_CHECK`] it recognises only descending segments whose ties go to the smaller index,
    /// and below [`MIN_K_FOR_DESCENDING_CHECK`] it tests nothing.
    #[inline(always)]
    pub(super) fn select_if_sorted(self, indices: &mut [PerSegment<u16>]) -> bool {
        match indices.len() {
            MIN_K_FOR_SORTED_CHECK.. => self.try_select_monotone(indices),
            MIN_K_FOR_DESCENDING_CHECK.. => self.try_select_descending(indices),
            _ => false,
        }
    }

    /// Fills `indices` in [selection order](super) and returns true if every segment is sorted in some
    /// direction. Otherwise it returns false, and `indices` may be partly written.
    #[inline(never)]
    fn try_select_monotone(self, indices: &mut [PerSegment<u16>]) -> bool {
        for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(self.segments) {
            let ranks = self.ranks(segment);
            let k = segment.k.min(segment.len);
            if k > 0 {
                let Some(direction) = SortDirection::detect(ranks) else { return false };
                let mut slot = 0;
                direction.select(ranks, k, self.ties, |range| {
                    let slots = &mut indices[slot..][..range.len()];
                    slot += range.len();
                    slots.iter_mut().zip(range).for_each(|(to, index)| to[lane] = index as u16);
                });
            }
        }
        if self.ties == PreferredTies::Last {
            // `SortDirection::select` lists equal keys in ascending index order, but selection order is
            // descending here. All methods must agree on that order, because the caller keeps it for unsorted
            // output, and reverses each run of equal keys for output that is sorted by key.
            self.reverse_ties(self.shape.item_counts, indices);
        }
        true
    }

    /// Fills `indices` and returns true if every segment is descending and ties go to the smaller index.
    #[inline(always)]
    fn try_select_descending(self, indices: &mut [PerSegment<u16>]) -> bool {
        let is_descending = |segment: &HostSegment| {
            segment.len == 0 || SortDirection::Descending.matches(self.ranks(segment))
        };
        let applies = self.ties == PreferredTies::First && self.segments.iter().all(is_descending);
        if applies {
            select_first_keys(indices);
        }
        applies
    }
}

/// Selects the indices 0, 1, 2, … for every segment.
#[inline(always)]
pub(super) fn select_first_keys(indices: &mut [PerSegment<u16>]) {
    (0..).zip(indices).for_each(|(index, indices)| *indices = [index; SEGMENTS_PER_BATCH]);
}
