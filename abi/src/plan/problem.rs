//! What a launch is planned for.

use crate::arith;
use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::partition::SegmentSplit;
use crate::policy::{BucketSortLayout, ClusterPolicy, word_bytes};

/// How the keys of a segment get into shared memory, which decides how many chunks they make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoadMethod {
    /// In bulk: adjacent keys, edges kept apart ([`SegmentSplit::aligned`]).
    Bulk,
    /// One by one, with any stride ([`SegmentSplit::without_edges`]).
    Strided,
}

impl LoadMethod {
    /// How keys with a stride of `key_element_stride` elements are loaded.
    #[must_use]
    pub const fn for_stride(key_element_stride: u64) -> Self {
        if key_element_stride == 1 { Self::Bulk } else { Self::Strided }
    }
}

/// The launches that serve the options of a call around a plain selecting kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AuxiliaryLaunches {
    /// None are needed.
    None,
    /// One behind it translates the indices.
    MapIndices,
    /// The items go through the workspace. Its selections are calls of their own.
    Compaction {
        /// What it takes of the workspace.
        workspace_bytes: u64,
        /// Whether the eligible keys are collected there first. Only the device then knows their number.
        collects_keys: bool,
        /// Whether a second selection sorts the items by index.
        sorts_by_index: bool,
    },
}

bitflags::bitflags! {
    /// What a call asks for and offers, beside its shape. [`Problem::new`] derives what that means for kernels.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct CallFlags: u32 {
        /// The items are sorted by their keys.
        const SORTED = 1;
        /// They are sorted by index.
        const BY_INDEX = 1 << 1;
        /// Only the device knows a length or k.
        const SIZES_ON_DEVICE = 1 << 2;
        /// Only the device knows the lengths.
        const LENGTHS_ON_DEVICE = 1 << 3 | Self::SIZES_ON_DEVICE.bits();
        /// The type and the layout of the keys and the outputs allow [`FastPathParams`](crate::params::FastPathParams).
        const SUPPORTS_FAST_PATH = 1 << 4;
        /// They allow the prefill kernel.
        const SUPPORTS_PREFILL = 1 << 5;
        /// A mask leaves keys out.
        const MASK = 1 << 6;
        /// Keys of −∞ are left out.
        const SKIPS_NEG_INFINITY = 1 << 7;
        /// The first or the last keys are always selected.
        const FORCED_KEYS = 1 << 8;
        /// Keys are ordered by their magnitudes.
        const BY_MAGNITUDE = 1 << 9;
        /// It wants the k-th keys, or counts of keys beside them.
        const KTH_OUTPUTS = 1 << 10;
        /// Offsets or a page table translate the indices.
        const MAPS_INDICES = 1 << 11;
        /// It has any of an indexer's arguments, such as the starts of rows, which every plain kernel takes.
        const INDEXER_ARGUMENTS = 1 << 12;
        /// Among them are some from which the lengths are derived.
        const DERIVES_LENGTHS = 1 << 13;
        /// Among them are further outputs.
        const INDEXER_OUTPUTS = 1 << 14;
        /// It has an option that no selecting kernel serves.
        const ALWAYS_COMPACTS = 1 << 15;
        /// Its segments lie side by side, and are copied to rows.
        const TRANSPOSES = 1 << 16 | Self::ALWAYS_COMPACTS.bits();
        /// Its keys are floats.
        const FLOAT_KEYS = 1 << 17;
    }
}

impl CallFlags {
    /// What floats in plain rows offer.
    pub const PLAIN_FLOAT_ROWS: Self =
        Self::FLOAT_KEYS.union(Self::SUPPORTS_FAST_PATH).union(Self::SUPPORTS_PREFILL);
}

/// What a launch is planned for. Other crates get one from [`Problem::new`], since its flags depend on each
/// other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Problem {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// Whether keys are floats. Integers are mostly small, and then share their high bits, which slows some kernels.
    pub has_float_keys: bool,
    /// The longest segment that there may be, in keys: up to 2^31 − 1, and what is above counts as that.
    pub max_segment_size: u64,
    /// Number of segments.
    pub num_segments: u64,
    /// How keys are loaded.
    pub load_method: LoadMethod,
    /// The most items that a segment gives.
    pub max_k: u64,
    /// Whether they are sorted. For one family: whether its kernel sorts them.
    pub is_sorted: bool,
    /// Whether the host knows every length and k. Otherwise the numbers above are upper bounds.
    pub are_sizes_known: bool,
    /// Whether only the device knows the lengths.
    pub has_device_lengths: bool,
    /// Their mean, if the host knows it all the same.
    pub mean_length: Option<u64>,
    /// Whether there are options that a selecting kernel could serve. For one family: whether its kernel
    /// does.
    pub has_options: bool,
    /// Whether one of these is `SortedByIndex`.
    pub is_sorted_by_index: bool,
    /// Whether one of these leaves keys out: a mask, or skipping −∞.
    pub has_absent_keys: bool,
    /// Whether one of these is the order of magnitudes.
    pub is_by_magnitude: bool,
    /// Whether there are options, but none beside `SortedByIndex` and the order of magnitudes.
    pub has_only_order_options: bool,
    /// Whether there are options, but none beside those that the grid kernel serves: the order of
    /// magnitudes, the k-th key, and the number of better keys.
    pub has_only_grid_options: bool,
    /// Whether the call has [`FastPathParams`](crate::params::FastPathParams): among other things, float keys, one `k`
    /// and no mask. No later step checks this or the next again, and the kernels' bounds rest on them.
    pub supports_fast_path: bool,
    /// Whether the prefill kernel can take its rows, options and outputs: among other things, floats at any
    /// alignment, all of which may be selected.
    pub supports_prefill: bool,
    /// What serves the options if the selecting kernel does not.
    pub auxiliary_launches: AuxiliaryLaunches,
}

impl Problem {
    /// That of a call with adjacent keys. A compaction takes no workspace until the caller says how much.
    pub fn new(
        key_width: KeyWidth,
        [num_segments, max_segment_size, max_k]: [u64; 3],
        flags: CallFlags,
    ) -> Self {
        use CallFlags as F;
        let (has, has_any) = (|all| flags.contains(all), |any| flags.intersects(any));
        let of_eligible_keys = F::MASK | F::SKIPS_NEG_INFINITY | F::FORCED_KEYS;
        // The library's `WorkspaceLayout::new` decides the same, and a debug assertion compares the two.
        let collects_keys = !has(F::TRANSPOSES)
            && has_any(of_eligible_keys | F::BY_MAGNITUDE | F::KTH_OUTPUTS | F::DERIVES_LENGTHS);
        let auxiliary_launches =
            if collects_keys || has_any(F::BY_INDEX | F::INDEXER_OUTPUTS | F::ALWAYS_COMPACTS) {
                AuxiliaryLaunches::Compaction {
                    workspace_bytes: 0,
                    collects_keys,
                    sorts_by_index: has(F::BY_INDEX),
                }
            } else if has(F::MAPS_INDICES) {
                AuxiliaryLaunches::MapIndices
            } else {
                AuxiliaryLaunches::None
            };
        let has_options = auxiliary_launches != AuxiliaryLaunches::None && !has(F::ALWAYS_COMPACTS);
        // Neither the sorting network nor the grid's kernel serves these.
        let beyond_both = of_eligible_keys | F::MAPS_INDICES | F::DERIVES_LENGTHS | F::INDEXER_OUTPUTS;
        // The library sets neither flag of rows for such calls. The fit and the map of plans set them by the
        // type of the keys alone.
        let needs_general_path = has_any(F::MASK | F::FORCED_KEYS | F::BY_MAGNITUDE | F::KTH_OUTPUTS);
        Self {
            key_width,
            has_float_keys: has(F::FLOAT_KEYS),
            max_segment_size,
            num_segments,
            load_method: LoadMethod::Bulk,
            max_k,
            is_sorted: has(F::SORTED),
            are_sizes_known: !has(F::SIZES_ON_DEVICE),
            has_device_lengths: has(F::LENGTHS_ON_DEVICE),
            mean_length: None,
            has_options,
            is_sorted_by_index: has_options && has(F::BY_INDEX),
            has_absent_keys: has_options && has_any(F::MASK | F::SKIPS_NEG_INFINITY),
            is_by_magnitude: has_options && has(F::BY_MAGNITUDE),
            has_only_order_options: has_options
                && !has_any(beyond_both | F::KTH_OUTPUTS | F::INDEXER_ARGUMENTS),
            has_only_grid_options: has_options && !has_any(beyond_both | F::BY_INDEX),
            supports_fast_path: has(F::SUPPORTS_FAST_PATH) && !needs_general_path,
            supports_prefill: has(F::SUPPORTS_PREFILL)
                && !needs_general_path
                && !has_any(F::SKIPS_NEG_INFINITY | F::SORTED),
            auxiliary_launches,
        }
    }

    /// Unsorted output of rows of adjacent keys, whose length and k the host knows.
    pub fn for_plain_rows(key_width: KeyWidth, num_segments: u64, max_segment_size: u64, max_k: u64) -> Self {
        Self::new(key_width, [num_segments, max_segment_size, max_k], CallFlags::empty())
    }

    /// The most items of a segment.
    pub const fn max_items(&self) -> u32 {
        arith::min(self.max_k, self.max_len() as u64) as u32
    }

    /// As many if they are sorted, otherwise 0.
    pub const fn max_sorted_items(&self) -> u32 {
        if self.is_sorted { self.max_items() } else { 0 }
    }

    /// The most chunks that a segment has, wherever it starts.
    #[must_use]
    pub const fn worst_case_chunks(&self, geometry: &TileGeometry) -> u32 {
        let len = self.max_len();
        match self.load_method {
            LoadMethod::Bulk => geometry.worst_case_chunks(len as u64) as u32,
            LoadMethod::Strided => SegmentSplit::without_edges(geometry, len).chunks,
        }
    }

    /// Bytes of shared memory behind the stages, for sorting.
    #[must_use]
    pub const fn sort_smem_bytes(&self, policy: &ClusterPolicy) -> u32 {
        if !self.is_sorted {
            return 0;
        }
        // Rounded up, so that calls that differ in k alone have few shapes between them: the driver is asked
        // about each.
        let items = self.max_items().next_power_of_two();
        let items = arith::min(items as u64, policy.order().capacity() as u64) as u32;
        BucketSortLayout::new(policy.order(), word_bytes(self.key_width), items).bytes.next_multiple_of(16)
    }

    /// The length that launches are sized and estimated for, if they serve longer segments, too.
    pub(super) fn typical_len(&self) -> u32 {
        let Some(mean) = self.mean_length else { return self.max_len() };
        let well_above_mean = mean.saturating_mul(4).max(1 << 15);
        well_above_mean.min(self.max_len().into()) as u32
    }

    /// Whether a large share of many rows is selected. Only for such calls has the prefill kernel been timed
    /// with mixed lengths, and only there does its small sample seldom miss the k-th key.
    pub(super) const fn is_prefill_shaped(&self) -> bool {
        self.num_segments >= 512 && self.selects_large_fraction()
    }

    /// Whether at least one key in 32 is selected.
    pub(super) const fn selects_large_fraction(&self) -> bool {
        32 * self.max_items() as u64 >= self.max_len() as u64
    }

    /// Whether all keys are selected in any order, so that a kernel only copies them.
    pub(super) const fn is_copy_only(&self) -> bool {
        self.max_k >= self.max_segment_size && !self.is_sorted
    }

    /// The blocks of a launch that gives each segment `width` of them. None if a grid cannot have so many.
    pub(super) fn grid_blocks(&self, width: u32) -> Option<u32> {
        let blocks = self.num_segments.checked_mul(width.into())?;
        if blocks > crate::MAX_GRID_BLOCKS {
            return None;
        }
        Some(blocks as u32)
    }

    /// The longest segment, in keys.
    pub(super) const fn max_len(&self) -> u32 {
        arith::min(self.max_segment_size, crate::MAX_SEGMENT_SIZE) as u32
    }
}
