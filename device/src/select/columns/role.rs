//! Derives from a thread's index which segment it works on, and which of that segment's keys its block reads.

use crate::arch::{opaque, thread};
use crate::primitives::options::SegmentMask;
use crate::primitives::ordered_key::Key;
use crate::primitives::rematerialize;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{ColumnBlock, ColumnParams, ColumnPass, Flags};

/// A thread's segment, and its index among the threads that share that segment.
#[derive(Clone, Copy)]
pub(super) struct ThreadRole {
    /// The index of the segment. It is 0 for an inactive thread, so it is always valid.
    pub(super) segment: u32,
    /// Which *part* of the segment the thread's block works on. A part is a range of `keys_per_block` keys.
    pub(super) part: u32,
    /// The thread's index among the threads of its block that share the segment.
    pub(super) slice: u32,
    /// An inactive thread has no keys, and only takes part in barriers.
    pub(super) is_active: bool,
}

impl ThreadRole {
    #[inline(always)]
    pub(super) fn new(params: &ColumnParams) -> Self {
        let ColumnBlock { strips, slices, width } = params.block;
        // The block's threads form an array of shape `[strips, slices, width]`; see `ColumnBlock`.
        // `rematerialize` and `opaque` make the compiler recompute the role at each call, instead of keeping
        // it in registers.
        let (strip_and_slice, column) = width.div_rem(rematerialize::thread_index());
        let (strip, slice) = slices.div_rem(strip_and_slice);
        // Consecutive blocks take consecutive segments of one part, whose keys are close together.
        let (part, block_in_part) = params.blocks_per_part.div_rem(opaque(thread::block_index()));
        let segment = (block_in_part * strips + strip) * width.get() + column;
        let is_active = (strip < strips) & (segment < params.call.num_segments);
        Self { segment: if is_active { segment } else { 0 }, part, slice, is_active }
    }

    /// Returns the thread's segment. If the call has a bitmask, the segment includes its row of the bitmask.
    /// A segment that is longer than its bitmask is shortened, because the keys past the end of the bitmask
    /// cannot be selected.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and the role must have been derived from it.
    #[inline(always)]
    pub(super) unsafe fn segment<K: Key>(self, params: &ColumnParams) -> Segment<'_, K> {
        // `without_window` returns the whole segment. `Segment::new` would also leave out the keys that an
        // option forces into the result, but this kernel has no such option.
        let mut segment = Segment::without_window(&params.call, self.segment.into());
        // If the call selects along a middle dimension, the segment is a column, and `axis` locates its first
        // key.
        if params.axis.inner_size.get() > 1 {
            segment.range.first = params.axis.offset(self.segment);
        }
        segment.mask = SegmentMask::for_segment(&params.call, segment.id);
        if segment.mask.is_present {
            segment.range.len = segment.len().min((segment.mask.words.len() as u32).saturating_mul(32));
        }
        segment
    }

    /// Returns the keys that the thread's block reads from a segment of `segment_len` keys.
    #[inline(always)]
    pub(super) fn walk(self, params: &ColumnParams, segment_len: u32) -> Walk {
        let start = self.part * params.keys_per_block;
        // The launch that merges the parts reads all of the segment's slots in the workspace, however long
        // the segment is.
        let available =
            if params.pass == ColumnPass::Merge { u32::MAX } else { segment_len.saturating_sub(start) };
        let len = if self.is_active { available.min(params.keys_per_block) } else { 0 };
        if params.call.flags.contains(Flags::PREFER_LARGER_INDEX) {
            Walk { first: (start + len).wrapping_sub(1), direction: -1, len }
        } else {
            Walk { first: start, direction: 1, len }
        }
    }
}

/// A range of keys, walked from the end that the tie-break prefers. A key's *position* is its distance from
/// that end, so the smaller position wins a tie.
///
/// The range consists of indices in the segment or, in [`ColumnPass::Merge`], of slots in the workspace.
#[derive(Clone, Copy)]
pub(super) struct Walk {
    /// The index at position 0.
    pub(super) first: u32,
    /// 1, or −1 if the call prefers larger indices.
    pub(super) direction: i32,
    pub(super) len: u32,
}

impl Walk {
    /// Returns the index at `position`.
    #[inline(always)]
    pub(super) fn index(self, position: u32) -> u32 {
        self.first.wrapping_add(position.wrapping_mul(self.direction as u32))
    }
}
