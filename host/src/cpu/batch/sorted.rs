//! Batches of sorted segments, whose best keys lie at one end.

use super::segments::{Batch, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::segment::monotone::SortDirection;
use crate::key::Key;
use crate::validate::HostSegment;

/// From this many items on, a batch is tested for keys that are sorted in either direction.
const MIN_K_FOR_SORTED_CHECK: usize = 12;
/// From this many items on, a batch is tested for descending keys. Selecting from these takes no search.
const MIN_K_FOR_DESCENDING_CHECK: usize = 4;

impl<K: Key<Ordered: RankWithScratch>> Batch<'_, K> {
    /// Stores the indices of the best keys and returns true if the segments are sorted. For very few items it
    /// skips the test and returns false.
    #[inline(always)]
    pub(super) fn select_if_sorted(self, indices: &mut [PerSegment<u16>]) -> bool {
        match indices.len() {
            MIN_K_FOR_SORTED_CHECK.. => self.try_select_monotone(indices),
            MIN_K_FOR_DESCENDING_CHECK.. => self.try_select_descending(indices),
            _ => false,
        }
    }

    /// Stores the indices of the best keys in the order of the selection, if every segment is sorted.
    /// Otherwise it returns false.
    #[inline(never)]
    fn try_select_monotone(self, indices: &mut [PerSegment<u16>]) -> bool {
        for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(self.segments) {
            let (ranks, k) = (self.ranks(segment), segment.k.min(segment.len));
            if k > 0 {
                let Some(run) = SortDirection::detect(ranks) else { return false };
                let mut offset = 0;
                run.select(ranks, k, self.ties, |found| {
                    let rows = &mut indices[offset..][..found.len()];
                    offset += found.len();
                    rows.iter_mut().zip(found).for_each(|(to, index)| to[lane] = index as u16);
                });
            }
        }
        if self.ties == PreferredTies::Last {
            // A run yields equal keys by ascending index, a tournament by descending. Unsorted output must
            // not depend on which one selected, and the output's order reverses equal keys.
            self.reverse_ties(self.shape.item_counts, indices);
        }
        true
    }

    /// Like [`try_select_monotone`](Self::try_select_monotone), but only if every segment is descending and ties go to
    /// the smaller index.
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

/// Selects the first keys of every segment.
#[inline(always)]
pub(super) fn select_first_keys(indices: &mut [PerSegment<u16>]) {
    (0..).zip(indices).for_each(|(index, indices)| *indices = [index; SEGMENTS_PER_BATCH]);
}
