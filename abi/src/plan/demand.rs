//! What a launch is planned for.

use crate::arith;
use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::partition::SegmentSplit;
use crate::policy::{ClusterPolicy, OrderMemory, word_bytes};

/// How the keys of a segment get into shared memory, which decides how many chunks they make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loads {
    /// In bulk: adjacent keys, edges kept apart ([`SegmentSplit::aligned`]).
    Bulk,
    /// One by one, with any stride ([`SegmentSplit::generic`]).
    Plain,
}

impl Loads {
    /// How keys with a stride of `key_element_stride` elements are loaded.
    #[must_use]
    pub const fn of_stride(key_element_stride: u64) -> Self {
        if key_element_stride == 1 { Self::Bulk } else { Self::Plain }
    }
}

/// The launches that serve the options of a call around a plain selecting kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Around {
    /// None are needed.
    Nothing,
    /// One behind it translates the indices.
    MapIndices,
    /// The items go through the workspace. Its selections are calls of their own.
    Compaction {
        /// What it takes of the workspace.
        bytes: u64,
        /// Whether the eligible keys are collected there first. Only the device then knows their number.
        collects: bool,
        /// Whether a second selection sorts the items by index.
        orders: bool,
    },
}

/// What a launch is planned for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Demand {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// The longest segment that there may be, in keys: up to 2^31 − 1, and what is above counts as that.
    pub max_segment_size: u64,
    /// Number of segments.
    pub num_segments: u64,
    /// How keys are loaded.
    pub loads: Loads,
    /// The most items that a segment gives.
    pub max_k: u64,
    /// Whether they are sorted. For one family: whether its kernel sorts them.
    pub sorts: bool,
    /// Whether the host knows every length and k. Otherwise the numbers above are upper bounds.
    pub is_known: bool,
    /// Whether only the device knows the lengths.
    pub lengths_vary: bool,
    /// Their mean, if the host knows it all the same.
    pub mean_length: Option<u64>,
    /// Whether there are options that a selecting kernel could serve. For one family: whether its kernel
    /// does.
    pub has_options: bool,
    /// Whether one of these is `SortedByIndex`.
    pub by_index: bool,
    /// Whether one of these leaves keys out: a mask, or skipping −∞.
    pub has_absent_keys: bool,
    /// Whether one of these is the order of magnitudes.
    pub by_magnitude: bool,
    /// Whether there are options, but none beside `SortedByIndex` and the order of magnitudes.
    pub has_only_orders: bool,
    /// Whether there are options, but none beside those that the grid kernel serves: the order of
    /// magnitudes, the k-th key, and the number of better keys.
    pub has_only_grid_options: bool,
    /// Whether the call has [`FastRows`](crate::params::FastRows): among other things, float keys, one `k`
    /// and no mask. No later step checks this or the next again, and the kernels' bounds rest on them.
    pub has_fast_rows: bool,
    /// Whether the prefill kernel can take its rows, options and outputs: among other things, floats at any
    /// alignment, all of which may be selected.
    pub has_prefill_rows: bool,
    /// What serves the options if the selecting kernel does not.
    pub around: Around,
}

impl Demand {
    /// Unsorted output of rows of adjacent keys, whose length and k the host knows.
    pub const fn rows(key_width: KeyWidth, num_segments: u64, max_segment_size: u64, max_k: u64) -> Self {
        Self {
            key_width,
            max_segment_size,
            num_segments,
            loads: Loads::Bulk,
            max_k,
            sorts: false,
            is_known: true,
            lengths_vary: false,
            mean_length: None,
            has_options: false,
            by_index: false,
            has_absent_keys: false,
            by_magnitude: false,
            has_only_orders: false,
            has_only_grid_options: false,
            has_fast_rows: false,
            has_prefill_rows: false,
            around: Around::Nothing,
        }
    }

    /// The most items of a segment.
    pub const fn items(&self) -> u32 {
        arith::min(self.max_k, self.len() as u64) as u32
    }

    /// As many if they are sorted, otherwise 0.
    pub const fn sorted(&self) -> u32 {
        if self.sorts { self.items() } else { 0 }
    }

    /// The most chunks that a segment has, wherever it starts.
    #[must_use]
    pub const fn worst_case_chunks(&self, geometry: &TileGeometry) -> u32 {
        let len = self.len();
        match self.loads {
            Loads::Bulk => geometry.worst_case_chunks(len as u64) as u32,
            Loads::Plain => SegmentSplit::generic(geometry, len).chunks,
        }
    }

    /// Bytes of shared memory behind the stages, for sorting.
    #[must_use]
    pub const fn order_bytes(&self, policy: &ClusterPolicy) -> u32 {
        if !self.sorts {
            return 0;
        }
        // Rounded up, so that calls that differ in k alone have few shapes between them: the driver is asked
        // about each.
        let items = self.items().next_power_of_two();
        let items = arith::min(items as u64, policy.order().capacity() as u64) as u32;
        OrderMemory::of(policy.order(), word_bytes(self.key_width), items).bytes.next_multiple_of(16)
    }

    /// The length that launches are sized and estimated for, if they serve longer segments, too.
    pub(super) fn usual_len(&self) -> u32 {
        let Some(mean) = self.mean_length else { return self.len() };
        let well_above_mean = mean.saturating_mul(4).max(1 << 15);
        well_above_mean.min(self.len().into()) as u32
    }

    /// Whether a large share of many rows is selected. Only for such calls has the prefill kernel been timed
    /// with mixed lengths, and only there does its small sample seldom miss the k-th key.
    pub(super) const fn is_like_a_prefill(&self) -> bool {
        self.num_segments >= 512 && self.selects_large_share()
    }

    /// Whether at least one key in 32 is selected.
    pub(super) const fn selects_large_share(&self) -> bool {
        32 * self.items() as u64 >= self.len() as u64
    }

    /// Whether all keys are selected in any order, so that a kernel only copies them.
    pub(super) const fn only_copies(&self) -> bool {
        self.max_k >= self.max_segment_size && !self.sorts
    }

    /// The blocks of a launch that gives each segment `width` of them. None if a grid cannot have so many.
    pub(super) fn blocks(&self, width: u32) -> Option<u32> {
        let blocks = self.num_segments.checked_mul(width.into())?;
        if blocks > crate::MAX_GRID_BLOCKS {
            return None;
        }
        Some(blocks as u32)
    }

    /// The longest segment, in keys.
    pub(super) const fn len(&self) -> u32 {
        arith::min(self.max_segment_size, crate::MAX_SEGMENT_SIZE) as u32
    }
}
