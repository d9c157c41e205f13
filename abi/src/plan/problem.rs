//! [`Problem`], the planner's description of a call.
//!
//! Two terms recur here. A *compaction* applies options with additional launches, which pass keys or items
//! through the workspace. An *indexer* is the part of sparse attention that selects the tokens to attend to.

use crate::arith;
use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::partition::SegmentSplit;
use crate::policy::{BucketSortLayout, ClusterPolicy, word_bytes};

/// Whether the keys of a segment are contiguous, which decides how a kernel can load them. The variants are
/// named after the methods of cluster radix. That kernel loads the keys in *chunks* of a fixed size, and the
/// number of chunks depends on the method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoadMethod {
    /// The keys are contiguous, so cluster radix can use bulk copies. It loads the unaligned keys at both
    /// ends of the segment separately ([`SegmentSplit::aligned`]).
    Bulk,
    /// The keys have any other stride, so each key needs its own load ([`SegmentSplit::without_edges`]).
    Strided,
}

impl LoadMethod {
    /// Returns the method for keys that are `key_element_stride` elements apart.
    #[must_use]
    pub const fn for_stride(key_element_stride: u64) -> Self {
        if key_element_stride == 1 { Self::Bulk } else { Self::Strided }
    }
}

/// The additional launches that apply a call's options if the selection kernel does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AuxiliaryLaunches {
    /// No additional launch is needed.
    None,
    /// One launch after the selection kernel translates the selected indices.
    MapIndices,
    /// The selection kernel writes the items to the workspace, and a final launch writes them to the outputs.
    /// If a compaction contains a second selection, the host plans that selection as a separate call.
    Compaction {
        /// The bytes of workspace that the compaction itself needs.
        workspace_bytes: u64,
        /// Whether a first launch copies the keys that may be selected to the workspace. In that case only
        /// the device knows how many keys the selection reads.
        collects_keys: bool,
        /// Whether a second selection sorts the items by index.
        sorts_by_index: bool,
    },
}

bitflags::bitflags! {
    /// The properties of a call other than its size. [`Problem::new`] derives from them which kernels support
    /// the call.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct CallFlags: u32 {
        /// The items are sorted by key.
        const SORTED = 1;
        /// The items are sorted by index.
        const BY_INDEX = 1 << 1;
        /// A segment length or k is in device memory, so the host knows only an upper bound.
        const SIZES_ON_DEVICE = 1 << 2;
        /// The segment lengths are in device memory.
        const LENGTHS_ON_DEVICE = 1 << 3 | Self::SIZES_ON_DEVICE.bits();
        /// The types and layouts of the keys and outputs meet the requirements of the serving kernel's fast
        /// path ([`FastPathParams`](crate::params::FastPathParams)).
        const SUPPORTS_FAST_PATH = 1 << 4;
        /// The types and layouts of the keys and outputs meet the requirements of the prefill kernel.
        const SUPPORTS_PREFILL = 1 << 5;
        /// A mask excludes some keys.
        const MASK = 1 << 6;
        /// Keys equal to −∞ are excluded.
        const SKIPS_NEG_INFINITY = 1 << 7;
        /// The first or last keys of each segment are always selected.
        const FORCED_KEYS = 1 << 8;
        /// Keys are ordered by their magnitudes.
        const BY_MAGNITUDE = 1 << 9;
        /// The call outputs each segment's k-th key, or counts the keys that are better than it or tie with
        /// it.
        const KTH_OUTPUTS = 1 << 10;
        /// Offsets or a page table translate the indices.
        const MAPS_INDICES = 1 << 11;
        /// The call has at least one argument that is meant for an *indexer*, the part of sparse attention
        /// that selects the tokens to attend to. This flag alone does not mean that the call has options,
        /// because kernels without options support some indexer arguments, such as row starts.
        const INDEXER_ARGUMENTS = 1 << 12;
        /// The segment lengths must be computed from indexer arguments, such as each row's start and end.
        const DERIVES_LENGTHS = 1 << 13;
        /// The indexer arguments ask for additional output, such as the untranslated indices.
        const INDEXER_OUTPUTS = 1 << 14;
        /// The call has an option that no selection kernel supports, so it always needs a compaction.
        const ALWAYS_COMPACTS = 1 << 15;
        /// The segments are columns, which are first transposed into rows.
        const TRANSPOSES = 1 << 16 | Self::ALWAYS_COMPACTS.bits();
        /// The keys are floats.
        const FLOAT_KEYS = 1 << 17;
    }
}

impl CallFlags {
    /// The flags of a call with float keys in ordinary contiguous rows.
    pub const PLAIN_FLOAT_ROWS: Self =
        Self::FLOAT_KEYS.union(Self::SUPPORTS_FAST_PATH).union(Self::SUPPORTS_PREFILL);
}

/// The dimensions of a call. Where a dimension is in device memory, this type holds its upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProblemSize {
    /// The number of segments.
    pub num_segments: u64,
    /// The maximum length of a segment, in keys.
    pub max_segment_size: u64,
    /// The maximum number of items to select from a segment.
    pub max_k: u64,
}

/// The planner's description of a call. The fields depend on each other, so other crates must build it with
/// [`Problem::new`].
///
/// [`Choice::problem`](super::Choice::problem) uses the same type for the part of a call that the selection
/// kernel handles. There, `is_sorted` and the fields about options describe only what that kernel does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Problem {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// Whether the keys are floats. Integer keys are usually small and so have the same high bits, which
    /// slows some kernels down.
    pub has_float_keys: bool,
    /// The maximum length of a segment, in keys. [`Planner::choose`](super::Planner::choose) rejects values
    /// above 2^31 − 1. The functions that only size a launch treat them as 2^31 − 1.
    pub max_segment_size: u64,
    /// The number of segments.
    pub num_segments: u64,
    /// How the keys are loaded, which follows from their stride.
    pub load_method: LoadMethod,
    /// The maximum number of items to select from a segment.
    pub max_k: u64,
    /// Whether the items are sorted by key.
    pub is_sorted: bool,
    /// Whether the host knows every length and k. Otherwise `max_segment_size` and `max_k` are upper bounds.
    pub are_sizes_known: bool,
    /// Whether the segment lengths are in device memory.
    pub has_device_lengths: bool,
    /// The mean segment length, if the lengths are in device memory but the host knows their sum.
    pub mean_length: Option<u64>,
    /// Whether the call has options that a selection kernel could apply by itself. It is false for a call
    /// that [always needs a compaction](CallFlags::ALWAYS_COMPACTS).
    ///
    /// If it is false, so are `is_sorted_by_index`, `excludes_keys`, `is_by_magnitude`,
    /// `has_only_network_options` and `has_only_grid_options`.
    pub has_options: bool,
    /// Whether the options include sorting the items by index.
    pub is_sorted_by_index: bool,
    /// Whether the options exclude some keys, by a mask or by skipping −∞.
    pub excludes_keys: bool,
    /// Whether the options include selection by magnitude.
    pub is_by_magnitude: bool,
    /// Whether the call has options, and they are limited to those that the network kernel supports: sorting
    /// by index, and selection by magnitude.
    pub has_only_network_options: bool,
    /// Whether the call has options, and they are limited to those that the grid kernel supports: selection
    /// by magnitude, the k-th key, and the number of better keys.
    pub has_only_grid_options: bool,
    /// Whether the call meets the requirements of [`FastPathParams`](crate::params::FastPathParams), which
    /// include float keys, one `k` for all rows, and no mask. No later step checks them again, and the kernel
    /// relies on them to stay within its buffers.
    pub supports_fast_path: bool,
    /// Whether the prefill kernel supports the call's rows, options and outputs. Among other things, the keys
    /// must be floats (at any alignment), and no option may exclude any of them. No later step checks these
    /// requirements again, and the kernel relies on them to stay within its buffers.
    pub supports_prefill: bool,
    /// The launches that apply the options if the selection kernel does not.
    pub auxiliary_launches: AuxiliaryLaunches,
}

impl Problem {
    /// Describes a call whose keys have a stride of 1. If the call needs a compaction, the caller must fill
    /// in the compaction's `workspace_bytes`, which starts at 0.
    pub fn new(key_width: KeyWidth, size: ProblemSize, flags: CallFlags) -> Self {
        use CallFlags as F;
        let ProblemSize { num_segments, max_segment_size, max_k } = size;
        let (has, has_any) = (|subset| flags.contains(subset), |subset| flags.intersects(subset));
        let eligibility_options = F::MASK | F::SKIPS_NEG_INFINITY | F::FORCED_KEYS;
        // The host's `CompactionLayout::for_call` makes the same decision, and a debug assertion in
        // `problem_for_call` compares the two.
        let collects_keys = !has(F::TRANSPOSES)
            && has_any(eligibility_options | F::BY_MAGNITUDE | F::KTH_OUTPUTS | F::DERIVES_LENGTHS);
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
        let unsupported_by_network_and_grid =
            eligibility_options | F::MAPS_INDICES | F::DERIVES_LENGTHS | F::INDEXER_OUTPUTS;
        // These options rule out the fast path and the prefill kernel. The library never combines them with
        // `SUPPORTS_FAST_PATH` or `SUPPORTS_PREFILL`, but the tools that fit the cost model and write
        // `plans.txt` may, because they set those two flags from the key type alone.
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
            excludes_keys: has_options && has_any(F::MASK | F::SKIPS_NEG_INFINITY),
            is_by_magnitude: has_options && has(F::BY_MAGNITUDE),
            has_only_network_options: has_options
                && !has_any(unsupported_by_network_and_grid | F::KTH_OUTPUTS | F::INDEXER_ARGUMENTS),
            has_only_grid_options: has_options && !has_any(unsupported_by_network_and_grid | F::BY_INDEX),
            supports_fast_path: has(F::SUPPORTS_FAST_PATH) && !needs_general_path,
            supports_prefill: has(F::SUPPORTS_PREFILL)
                && !needs_general_path
                && !has_any(F::SKIPS_NEG_INFINITY | F::SORTED),
            auxiliary_launches,
        }
    }

    /// Describes a call with integer keys, unsorted output, no options, a stride of 1, and a length and k
    /// that the host knows.
    pub fn for_plain_rows(key_width: KeyWidth, num_segments: u64, max_segment_size: u64, max_k: u64) -> Self {
        Self::new(key_width, ProblemSize { num_segments, max_segment_size, max_k }, CallFlags::empty())
    }

    /// Returns the maximum number of items of a segment: the smaller of k and the segment length.
    pub const fn max_items(&self) -> u32 {
        arith::min(self.max_k, self.max_len() as u64) as u32
    }

    /// Returns [`max_items`](Self::max_items) if the output is sorted by key, and 0 otherwise.
    pub const fn max_sorted_items(&self) -> u32 {
        if self.is_sorted { self.max_items() } else { 0 }
    }

    /// Returns the maximum number of chunks into which cluster radix divides a segment, for any start
    /// address.
    #[must_use]
    pub const fn worst_case_chunks(&self, geometry: &TileGeometry) -> u32 {
        let len = self.max_len();
        match self.load_method {
            LoadMethod::Bulk => geometry.worst_case_chunks(len as u64) as u32,
            LoadMethod::Strided => SegmentSplit::without_edges(geometry, len).chunks,
        }
    }

    /// Returns the bytes of shared memory that a cluster radix block needs to sort the items, or 0 for
    /// unsorted output. This memory follows the block's buffers for chunks of keys.
    #[must_use]
    pub const fn sort_smem_bytes(&self, policy: &ClusterPolicy) -> u32 {
        if !self.is_sorted {
            return 0;
        }
        // Rounding up lets calls that differ only in k share a few launch shapes.
        let items = self.max_items().next_power_of_two();
        let sort_policy = policy.sort_policy();
        let items = arith::min(items as u64, sort_policy.capacity() as u64) as u32;
        let ordered_key_bytes = word_bytes(self.key_width);
        BucketSortLayout::new(sort_policy, ordered_key_bytes, items).bytes.next_multiple_of(16)
    }

    /// Returns the segment length for which the planner sizes a launch and estimates its time. This is the
    /// maximum length, unless the mean is known. The result is then limited to four times the mean, or to
    /// 32,768 if that is more. Some segments may be longer than that, so it must not be used to decide
    /// whether a kernel supports the call.
    pub(super) fn typical_len(&self) -> u32 {
        const MULTIPLE_OF_MEAN: u64 = 4;
        const MIN_TYPICAL_LEN: u64 = 1 << 15;
        let Some(mean) = self.mean_length else { return self.max_len() };
        let well_above_mean = mean.saturating_mul(MULTIPLE_OF_MEAN).max(MIN_TYPICAL_LEN);
        well_above_mean.min(self.max_len().into()) as u32
    }

    /// Returns whether the call has many rows and selects a large fraction of each.
    ///
    /// The prefill kernel competes only for these calls, for two reasons. No other calls have been timed on
    /// it with rows of mixed lengths. And it estimates the range of its histogram from a small key sample,
    /// which would miss the k-th key too often in other calls.
    pub(super) const fn is_prefill_shaped(&self) -> bool {
        self.num_segments >= 512 && self.selects_large_fraction()
    }

    /// Returns whether at least one key in 32 is selected.
    pub(super) const fn selects_large_fraction(&self) -> bool {
        32 * self.max_items() as u64 >= self.max_len() as u64
    }

    /// Returns whether all keys are selected and need not be sorted by key, so that a kernel only copies
    /// them.
    pub(super) const fn is_copy_only(&self) -> bool {
        self.max_k >= self.max_segment_size && !self.is_sorted
    }

    /// Returns the number of blocks in a launch that gives each segment a cluster of `width` blocks, or
    /// `None` if a grid cannot have that many blocks.
    pub(super) fn blocks_at_cluster_width(&self, width: u32) -> Option<u32> {
        let blocks = self.num_segments.checked_mul(width.into())?;
        if blocks > crate::MAX_GRID_BLOCKS {
            return None;
        }
        Some(blocks as u32)
    }

    /// Returns the maximum length of a segment, clamped to the longest that the kernels support.
    pub(super) const fn max_len(&self) -> u32 {
        arith::min(self.max_segment_size, crate::MAX_SEGMENT_SIZE) as u32
    }
}
