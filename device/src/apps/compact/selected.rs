//! The items that a selecting kernel has left in the workspace, each as its position among the
//! [collected](super::collect) keys.

use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::CollectedKeys;

/// The items of a segment that were selected by their keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedPositions {
    /// The place of the segment's first collected key.
    pub(super) collected_start: u64,
    /// The number of its collected keys.
    pub(super) collected_count: u32,
    /// The items that were selected by their keys: the place of each among the collected keys of the
    /// segment.
    pub(super) positions: Global<u32>,
    original_indices: Global<u32>,
    has_indices: bool,
}

impl SelectedPositions {
    /// The items of segment `number`. Those selected by their keys are in row `number` of `rows`, and rows
    /// are `pitch` places apart. Any thread.
    ///
    /// # Safety
    ///
    /// The numbers are those of a call that has selected from `from`.
    #[inline(always)]
    pub(super) unsafe fn for_segment<K: Key>(
        segment: &Segment<'_, K>,
        number: u64,
        from: &CollectedKeys,
        (rows, pitch): (u64, u64),
    ) -> Self {
        let segments = u64::from(segment.num_segments());
        let (collected_start, end) = if from.spans == 0 {
            let start = number.wrapping_mul(from.pitch);
            (start, start.wrapping_add(segment.len().into()))
        } else {
            // SAFETY: the collecting kernel has written two numbers for each segment.
            let spans = unsafe { Global::<u64>::new(from.spans, 2 * segments) };
            (spans.load(number), spans.load(segments + number))
        };
        let (count, row_len) = (end.wrapping_sub(collected_start) as u32, segment.output_len());
        let (first, last) = segment.params.options.eligibility.forced_counts(segment.len());
        let by_key = count.min(row_len.saturating_sub(first + last));
        let row = rows.wrapping_add(number.wrapping_mul(pitch).wrapping_mul(4));
        // SAFETY: the selecting kernel has written so many places.
        let positions = unsafe { Global::new(row, by_key.into()) };
        // SAFETY: the collecting kernel has written an index beside each key, if the address is not 0.
        let original_indices = unsafe { Global::new(from.indices, u64::MAX) };
        let has_indices = from.indices != 0;
        Self { collected_start, collected_count: count, positions, original_indices, has_indices }
    }

    /// The index of the key that was collected at place `place` of the segment.
    #[inline(always)]
    pub(super) fn original_index(&self, place: u32) -> u32 {
        if self.has_indices {
            self.original_indices.load(self.collected_start.wrapping_add(place.into()))
        } else {
            place
        }
    }
}
