//! Reads the result that a selection kernel has left in the workspace. Each selected item is stored as its
//! *position* among the segment's [collected](super::collect) keys.

use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::CollectedKeys;

/// The items that the selection kernel has selected from one segment. They do not include the *forced* keys,
/// which are the first and last keys of the segment if an option forces those into the output.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedPositions {
    /// The offset of the segment's first key in the buffer of collected keys.
    pub(super) collected_start: u64,
    /// The number of keys that were collected from the segment.
    pub(super) collected_count: u32,
    /// The position of each selected item, relative to `collected_start`.
    pub(super) positions: Global<u32>,
    /// The original index of each collected key. It is valid only if `has_indices` is true.
    original_indices: Global<u32>,
    has_indices: bool,
}

impl SelectedPositions {
    /// Locates the selected items of segment `segment_index`. `rows_address` is the device address of the
    /// positions, which have one row per segment, and `pitch` is the distance between rows in elements.
    ///
    /// # Safety
    ///
    /// `segment` must be segment `segment_index` of the call, and `collected` must describe live device
    /// memory. Before any element of `positions` is loaded, a selection from `collected` must have written
    /// its positions to `rows_address`, with this pitch.
    #[inline(always)]
    pub(super) unsafe fn for_segment<K: Key>(
        segment: &Segment<'_, K>,
        segment_index: u64,
        collected: &CollectedKeys,
        (rows_address, pitch): (u64, u64),
    ) -> Self {
        let segments = u64::from(segment.num_segments());
        // `spans` holds the starts of all segments' collected keys, followed by their ends. Its address is 0
        // if the call drops no keys, so that each segment keeps its length.
        let (collected_start, collected_end) = if collected.spans == 0 {
            let start = segment_index.wrapping_mul(collected.pitch);
            (start, start.wrapping_add(segment.len().into()))
        } else {
            // SAFETY: `collect` has written a start and an end for each segment.
            let spans = unsafe { Global::<u64>::new(collected.spans, 2 * segments) };
            (spans.load(segment_index), spans.load(segments + segment_index))
        };
        let (collected_count, output_len) =
            (collected_end.wrapping_sub(collected_start) as u32, segment.output_len());
        let (forced_first, forced_last) = segment.params.options.eligibility.forced_counts(segment.len());
        let selected_count = collected_count.min(output_len.saturating_sub(forced_first + forced_last));
        let row_address = rows_address.wrapping_add(segment_index.wrapping_mul(pitch).wrapping_mul(4));
        // SAFETY: the caller loads from this row only if the selection kernel has written its
        // `selected_count` positions there.
        let positions = unsafe { Global::new(row_address, selected_count.into()) };
        // SAFETY: the array is read only if its address is not 0, and it then has one index per collected
        // key.
        let original_indices = unsafe { Global::new(collected.indices, u64::MAX) };
        let has_indices = collected.indices != 0;
        Self { collected_start, collected_count, positions, original_indices, has_indices }
    }

    /// Returns the index in the original segment of the collected key at `position`.
    #[inline(always)]
    pub(super) fn original_index(&self, position: u32) -> u32 {
        if self.has_indices {
            self.original_indices.load(self.collected_start.wrapping_add(position.into()))
        } else {
            position
        }
    }
}
