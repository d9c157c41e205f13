//! The selected items of a segment: the first and the last keys, if the call always selects these, and the items that a selecting kernel has chosen.
//! That kernel leaves the latter in the workspace, each as its position among the [collected](super::collect) keys.

use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{Collected, Eligibility};

/// The items of a segment: those at its ends that are always selected, and those that were selected by their keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedRow {
    /// The place of the segment's first collected key.
    pub(super) start: u64,
    /// The number of its collected keys.
    pub(super) collected: u32,
    /// The number of always selected items at the front of the segment.
    pub(super) always_first: u32,
    /// The number of always selected items at its end.
    pub(super) always_last: u32,
    /// The items that were selected by their keys: the place of each among the collected keys of the segment.
    pub(super) by_key: Global<u32>,
    indices: Global<u32>,
    has_indices: bool,
}

impl SelectedRow {
    /// The items of segment `number`. Those selected by their keys are in row `number` of `rows`, and rows are `pitch` places apart. Any thread.
    ///
    /// # Safety
    ///
    /// The numbers are those of a call that has selected from `from`.
    #[inline(always)]
    pub(super) unsafe fn of<K: Key>(
        segment: &Segment<'_, K>,
        number: u64,
        eligible: &Eligibility,
        from: &Collected,
        (rows, pitch): (u64, u64),
    ) -> Self {
        let segments = u64::from(segment.num_segments());
        let (start, end) = if from.spans == 0 {
            (0, segment.len().into())
        } else {
            // SAFETY: the collecting kernel has written two numbers for each segment.
            let spans = unsafe { Global::<u64>::new(from.spans, 2 * segments) };
            (spans.load(number), spans.load(segments + number))
        };
        let (count, row_len) = (end.wrapping_sub(start) as u32, segment.row_len());
        let (first, last) = eligible.ends(segment.len());
        let always_first = first.min(row_len);
        let always_last = last.min(row_len - always_first);
        let by_key = count.min(row_len - always_first - always_last);
        let row = rows.wrapping_add(number.wrapping_mul(pitch).wrapping_mul(4));
        // SAFETY: the selecting kernel has written so many places.
        let by_key = unsafe { Global::new(row, by_key.into()) };
        // SAFETY: the collecting kernel has written an index beside each key, if the address is not 0.
        let indices = unsafe { Global::new(from.indices, u64::MAX) };
        let has_indices = from.indices != 0;
        Self { start, collected: count, always_first, always_last, by_key, indices, has_indices }
    }

    /// The index of the key that was collected at place `place` of the segment.
    #[inline(always)]
    pub(super) fn index_of(&self, place: u32) -> u32 {
        if self.has_indices { self.indices.load(self.start.wrapping_add(place.into())) } else { place }
    }
}
