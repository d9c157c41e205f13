//! Lays out the workspace for *compaction*, and derives the calls that run within it.
//!
//! Compaction applies the options that a call's selection kernel does not support. It takes up to five steps,
//! which pass their results through the workspace:
//!
//! 1. If the call has a mask, magnitudes, k-th keys or similar options, a kernel *collects* the eligible
//!    keys: it copies them to the workspace without gaps. If the segments are columns and all their keys are
//!    eligible, a kernel transposes them into rows instead.
//! 2. An *inner call*, which has no options, selects from the copy, or from the original keys if there is no
//!    copy. It writes only the *positions* of the selected keys in their segments.
//! 3. For `SortedByIndex`, a second inner call sorts the positions, by selecting all of them in ascending
//!    order.
//! 4. If the call asks for them, kernels write the k-th keys, and count the better keys and the ties.
//! 5. A kernel writes the items. If the key output has its own pitch, a second launch writes the keys.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceSegmentLayout, DeviceShape, EligibleKeys,
    IndexerOptions, IntRegion, KthRegions, PayloadRegions, Region,
};
use crate::key::{Direction, KeyType};
use crate::requirement::{Contract, OutputOrdering};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{AxisStrides, ScalarType, ValueKind};
use cluster_topk_abi::policy::{CollectMemory, SortWorkspace};

/// The contract of the inner call that sorts the positions. Positions are distinct, so there are no ties.
const INDEX_SORT_CONTRACT: Contract = Contract { ordering: OutputOrdering::Sorted, ..Contract::WEAKEST };

/// The segment length above which a mask needs a separate counting launch, if several blocks collect a
/// segment. It is the number of keys that a block of 256 threads processes in 16 iterations.
///
/// Each collecting block copies one *part* of a segment, and needs the number of eligible keys before that
/// part to know where to write. Up to this length, the block counts those keys itself.
const MAX_LEN_WITHOUT_COUNT_LAUNCH: u64 = 16 * CollectMemory::keys_per_tile(256) as u64;

/// The number of selected items that each block examines in the search for the k-th key.
const ITEMS_PER_FIND_BLOCK: u64 = 4096;

/// The minimum total number of keys for which interleaved rows are transposed. With fewer keys, the launches
/// that transpose the keys and write the items would cost more than they save.
const MIN_KEYS_TO_TRANSPOSE: u64 = 1 << 18;

/// The maximum number of blocks that collect one segment's keys, or search for its k-th key. More would not
/// help, because a GPU cannot run even this many at once.
const MAX_BLOCKS_PER_SEGMENT: u64 = 1024;

/// Returns the number of blocks that collect the keys of one segment. `total_keys` is the maximum number of
/// keys in all segments together.
///
/// A *tile* is the keys that a block processes per iteration, and the longest segment could use one block per
/// tile. If the lengths are in device memory, however, most segments may be much shorter, so the result is
/// limited to avoid launching too many idle blocks.
fn collect_blocks_per_segment(shape: &DeviceShape, total_keys: u64) -> u64 {
    /// Up to this many blocks cost little, even if they have nothing to do.
    const MAX_IDLE_BLOCKS: u64 = 4096;
    let keys_per_tile =
        u64::from(CollectMemory::keys_per_tile(CollectMemory::block_threads(shape.max_segment_size)));
    let segments = shape.num_segments.max(1);
    let mean_tiles = (total_keys / segments).div_ceil(keys_per_tile);
    let max_tiles = shape.max_segment_size.div_ceil(keys_per_tile);
    let affordable_blocks = mean_tiles.max(MAX_IDLE_BLOCKS / segments);
    max_tiles.min(affordable_blocks).clamp(1, MAX_BLOCKS_PER_SEGMENT)
}

/// Assigns consecutive, aligned offsets to the arrays in a workspace.
#[derive(Default)]
struct LayoutBuilder {
    /// The byte offset of the next array. It saturates on overflow, which gives a size that no workspace has.
    end: u64,
}

impl LayoutBuilder {
    /// Adds an array of `count` elements, and returns its byte offset.
    const fn add(&mut self, count: u64, element_bytes: u64) -> u64 {
        const ALIGN_MASK: u64 = SortWorkspace::ALIGN - 1;
        let start = self.end;
        let end = start.saturating_add(count.saturating_mul(element_bytes));
        self.end = end.saturating_add(ALIGN_MASK) & !ALIGN_MASK;
        start
    }

    /// Adds an array that has `count` elements if `is_needed`, and is empty otherwise. Returns its byte
    /// offset.
    const fn add_if(&mut self, is_needed: bool, count: u64, element_bytes: u64) -> u64 {
        self.add(if is_needed { count } else { 0 }, element_bytes)
    }
}

/// How the keys are copied to the workspace before the selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) enum KeyCopy {
    /// The selection reads the original keys.
    None,
    /// The eligible keys are copied without gaps. Only the device knows how many there are.
    Collected,
    /// All keys are transposed into contiguous rows. The strides describe the original segments.
    Transposed(AxisStrides),
}

/// The layout of the workspace of a call that uses compaction. All offsets are in bytes.
///
/// If keys are collected, the workspace starts with their *spans*: the offsets at which each segment's
/// collected keys begin and end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct CompactionLayout {
    pub(in crate::gpu) key_copy: KeyCopy,
    /// The number of blocks that collect the keys of one segment, or count its better keys and ties.
    pub(in crate::gpu) blocks_per_segment: u64,
    /// The distance between the copies of consecutive segments, in keys. It is 0 if there is no copy, and for
    /// ragged segments, whose copies begin at the same offsets as the originals.
    pub(in crate::gpu) collected_pitch: u64,
    /// The capacity of the copy, in keys, for all segments together.
    pub(in crate::gpu) max_collected_keys: u64,
    /// The offset of one `u32` per segment: the number of collected keys to select.
    pub(in crate::gpu) ks_offset: u64,
    /// The offset of the copy of the keys.
    pub(in crate::gpu) keys_offset: u64,
    /// The offset of the collected keys' original indices. This array is empty unless some keys are masked,
    /// skipped or always selected.
    pub(in crate::gpu) indices_offset: u64,
    /// The distance between consecutive rows of selected positions, in elements.
    pub(in crate::gpu) selected_pitch: u64,
    /// The offset of the selected positions, which have one row of `u32` per segment.
    pub(in crate::gpu) selected_offset: u64,
    /// The offset of the selected positions after sorting. This array is empty unless the call sorts by
    /// index.
    pub(in crate::gpu) sorted_offset: u64,
    /// The offset of one `u64` per segment: its k-th key, as an ordered key.
    pub(in crate::gpu) kth_keys_offset: u64,
    /// The offset of one `u32` per collecting block: the number of eligible keys in its part of the segment.
    /// It is `None` if there is no counting launch, so that each block counts the keys before its part
    /// itself.
    pub(in crate::gpu) counts_offset: Option<u64>,
    /// The number of blocks that search for a segment's k-th key. If there are several, each finds its worst
    /// item, and a second launch finds the worst of those items.
    pub(in crate::gpu) find_kth_blocks: u64,
    /// The offset of one `u32` per searching block: the position of its worst item.
    pub(in crate::gpu) worst_items_offset: u64,
    /// The offset of the inner calls' own workspace, which is also the total size of the arrays above.
    pub(in crate::gpu) inner_workspace_offset: u64,
}

impl CompactionLayout {
    /// Returns the layout that `call` uses if its selection kernel cannot handle the call alone. Returns
    /// `None` if the call writes no items, or if it neither selects along an inner axis nor has an option
    /// that compaction applies.
    pub(in crate::gpu) fn for_call(call: &DeviceCall, shape: &DeviceShape) -> Option<Self> {
        let is_along_axis = shape.axis.inner_size > 1;
        let collects = call.kth != KthRegions::NONE
            || !call.eligible.is_unfiltered()
            || call.eligible.by_magnitude
            || call.indexer.derives_lengths();
        let key_copy = if is_along_axis && call.eligible.is_unfiltered() {
            KeyCopy::Transposed(shape.axis)
        } else if collects {
            KeyCopy::Collected
        } else {
            KeyCopy::None
        };
        let needs_compaction = key_copy != KeyCopy::None
            || call.contract.is_by_index()
            || call.indexer.has_extra_outputs()
            || writes_keys_separately(call, shape);
        (needs_compaction && shape.output_elements > 0).then(|| Self::new(key_copy, call, shape))
    }

    /// Returns a layout that transposes interleaved rows, such as the columns of a row-major matrix. Returns
    /// `None` if the rows are not interleaved, cannot be transposed, or have too few keys to benefit.
    ///
    /// The transposition is optional. The rows can be read in place, but the GPU then fetches a whole 32-byte
    /// sector of memory for each key.
    pub(in crate::gpu) fn for_interleaved_rows(call: &DeviceCall, shape: &DeviceShape) -> Option<Self> {
        let uses_whole_rows =
            !call.has_device_lengths() && call.indexer.starts.is_none() && call.eligible.is_unfiltered();
        let is_worthwhile = shape.num_segments.saturating_mul(shape.max_segment_size)
            >= MIN_KEYS_TO_TRANSPOSE
            && shape.output_elements > 0;
        // Interleaved rows are the columns of one matrix, so they can be described as segments along an axis.
        let axis =
            AxisStrides { inner_stride: 1, inner_size: shape.num_segments as u32, ..AxisStrides::NONE };
        (shape.has_interleaved_rows(call) && uses_whole_rows && is_worthwhile)
            .then(|| Self::new(KeyCopy::Transposed(axis), call, shape))
    }

    fn new(key_copy: KeyCopy, call: &DeviceCall, shape: &DeviceShape) -> Self {
        let has_kth_outputs = call.kth != KthRegions::NONE;
        let by_index = call.contract.is_by_index();
        let collects = key_copy == KeyCopy::Collected;
        let segments = shape.num_segments;
        let (collected_pitch, max_collected_keys) = match call.segments {
            _ if key_copy == KeyCopy::None => (0, 0),
            DeviceSegmentLayout::Ragged { .. } => (0, call.keys.len.div_ceil(call.element_stride) as u64),
            DeviceSegmentLayout::Axis { .. }
            | DeviceSegmentLayout::Rows { .. }
            | DeviceSegmentLayout::Windows { .. } => {
                // The declared maximum may be far too large, but no segment is longer than the key buffer.
                let longest = shape.max_segment_size.min(call.keys.len.div_ceil(call.element_stride) as u64);
                (longest, longest.saturating_mul(segments))
            }
        };
        let blocks_per_segment = collect_blocks_per_segment(shape, max_collected_keys);
        // Without a counting launch, each block has to count the eligible keys before its part. That is slow
        // for a long mask, and if the call skips −∞, the block would even have to read all of those keys.
        let has_long_mask =
            call.eligible.mask.is_some() && shape.max_segment_size > MAX_LEN_WITHOUT_COUNT_LAUNCH;
        let has_count_launch = blocks_per_segment > 1 && (has_long_mask || call.eligible.skipped_key != 0);
        let selected_pitch = shape.max_k.min(shape.max_segment_size);
        let find_kth_blocks = if has_kth_outputs {
            selected_pitch.div_ceil(ITEMS_PER_FIND_BLOCK).min(MAX_BLOCKS_PER_SEGMENT)
        } else {
            1
        };

        let key_bytes = call.key_type.width().bytes().into();
        let selected_count = segments.saturating_mul(selected_pitch);
        let mut arrays = LayoutBuilder::default();
        // The spans: two `u64` per segment.
        arrays.add_if(collects, segments, 16);
        let ks_offset = arrays.add_if(collects, segments, 4);
        let keys_offset = arrays.add(max_collected_keys, key_bytes);
        let indices_offset = arrays.add_if(!call.eligible.is_unfiltered(), max_collected_keys, 4);
        let selected_offset = arrays.add(selected_count, 4);
        let sorted_offset = arrays.add_if(by_index, selected_count, 4);
        let kth_keys_offset = arrays.add_if(has_kth_outputs, segments, 8);
        let counts_offset = arrays.add_if(has_count_launch, segments.saturating_mul(blocks_per_segment), 4);
        let worst_items_offset =
            arrays.add_if(find_kth_blocks > 1, segments.saturating_mul(find_kth_blocks), 4);
        Self {
            key_copy,
            blocks_per_segment,
            collected_pitch,
            max_collected_keys,
            ks_offset,
            keys_offset,
            indices_offset,
            selected_pitch,
            selected_offset,
            sorted_offset,
            kth_keys_offset,
            counts_offset: has_count_launch.then_some(counts_offset),
            find_kth_blocks,
            worst_items_offset,
            inner_workspace_offset: arrays.end,
        }
    }

    pub(in crate::gpu) const fn transposes(&self) -> bool {
        matches!(self.key_copy, KeyCopy::Transposed(_))
    }

    /// Returns the inner call that selects from the copy of the keys, or from the original keys if there is
    /// no copy. It writes the positions of the selected keys to the workspace.
    ///
    /// `workspace` is the workspace of the whole call. It may be `None` if the result is only used for
    /// planning.
    pub(in crate::gpu) fn selection_call(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        workspace: Option<Region>,
    ) -> DeviceCall {
        let position_count = shape.num_segments.saturating_mul(self.selected_pitch);
        let output = self.region(workspace, self.selected_offset, position_count);
        let ordering =
            if call.contract.is_by_index() { OutputOrdering::Unsorted } else { call.contract.ordering };
        // The inner call has no values, but must not select a key that lacks one in the whole call.
        let keys = Region { len: call.keys.len.min(shape.readable_elements as usize), ..call.keys };
        let selection = DeviceCall {
            keys,
            contract: Contract { ordering, ..call.contract },
            keys_out: None,
            payload: PayloadRegions::Index { kind: ValueKind::IndexU32, output },
            kth: KthRegions::NONE,
            eligible: EligibleKeys { nan_order: call.eligible.nan_order, ..EligibleKeys::ALL },
            index_offset: None,
            page_table: None,
            output_pitch: Some(self.selected_pitch as usize),
            keys_pitch: None,
            fill: None,
            indexer: IndexerOptions { starts: call.indexer.starts, ..IndexerOptions::NONE },
            workspace: self.inner_workspace(workspace),
            ..*call
        };
        if self.key_copy == KeyCopy::None {
            return selection;
        }
        // If the call skips −∞ (`skipped_key` is not 0), the collecting kernel rewrites each key as an
        // unsigned integer, such that the best key is the smallest.
        let (key_type, direction) = match call.eligible {
            EligibleKeys { skipped_key: 1.., .. } => {
                (unsigned_key_type(call.key_type.width()), Direction::Smallest)
            }
            EligibleKeys { by_magnitude: true, .. } => (call.key_type.of_magnitudes(), call.direction),
            _ => (call.key_type, call.direction),
        };
        let call_on_copy = DeviceCall {
            key_type,
            direction,
            indexer: IndexerOptions::NONE,
            keys: self.region(workspace, self.keys_offset, self.max_collected_keys),
            element_stride: 1,
            ..selection
        };
        if self.transposes() {
            let hi = shape.max_segment_size.into();
            let size = DeviceScalar { source: DeviceScalarSource::Immediate(hi), lo: 0, hi };
            let segments = DeviceSegmentLayout::Rows { count: shape.num_segments.into(), size, pitch: None };
            return DeviceCall { segments, ..call_on_copy };
        }
        let per_segment_array = |offset, element_type| IntRegion {
            region: self.region(workspace, offset, shape.num_segments),
            element_type,
        };
        DeviceCall {
            // The spans at the start of the workspace: all begins, followed by all ends.
            segments: DeviceSegmentLayout::Windows {
                begins: per_segment_array(0, ScalarType::U64),
                ends: per_segment_array(8 * shape.num_segments, ScalarType::U64),
                max_length: Some(shape.max_segment_size.into()),
            },
            k: DeviceScalar {
                source: DeviceScalarSource::Sequence(per_segment_array(self.ks_offset, ScalarType::U32)),
                lo: 0,
                hi: self.selected_pitch.into(),
            },
            ..call_on_copy
        }
    }

    /// Returns the inner call that sorts the selected positions, or `None` unless `call` sorts by index.
    ///
    /// The inner call selects every slot of each row, so unused slots must have been filled with `u32::MAX`.
    pub(in crate::gpu) fn index_sort_call(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        workspace: Option<Region>,
    ) -> Option<DeviceCall> {
        if !call.contract.is_by_index() {
            return None;
        }
        let hi = self.selected_pitch.into();
        let row_len = DeviceScalar { source: DeviceScalarSource::Immediate(hi), lo: 0, hi };
        let position_count = shape.num_segments.saturating_mul(self.selected_pitch);
        Some(DeviceCall {
            key_type: KeyType::U32,
            direction: Direction::Smallest,
            contract: INDEX_SORT_CONTRACT,
            keys: self.region(workspace, self.selected_offset, position_count),
            element_stride: 1,
            segments: DeviceSegmentLayout::Rows {
                count: shape.num_segments.into(),
                size: row_len,
                pitch: None,
            },
            k: row_len,
            keys_out: Some(self.region(workspace, self.sorted_offset, position_count)),
            payload: PayloadRegions::None,
            kth: KthRegions::NONE,
            eligible: EligibleKeys::ALL,
            has_unsigned_indices: false,
            index_offset: None,
            page_table: None,
            output_pitch: None,
            keys_pitch: None,
            fill: None,
            indexer: IndexerOptions::NONE,
            workspace: self.inner_workspace(workspace),
        })
    }

    /// Returns the region of `len` elements that starts at byte `offset` of the workspace.
    fn region(&self, workspace: Option<Region>, offset: u64, len: u64) -> Region {
        Region {
            address: workspace.map_or(0, |workspace| workspace.address).wrapping_add(offset),
            len: len as usize,
        }
    }

    /// Returns the part of the workspace after the compaction's arrays, which the inner calls use as their
    /// own workspace.
    fn inner_workspace(&self, workspace: Option<Region>) -> Option<Region> {
        let remaining_bytes = workspace?.len.saturating_sub(self.inner_workspace_offset as usize);
        Some(self.region(workspace, self.inner_workspace_offset, remaining_bytes as u64))
    }
}

/// Returns whether the keys need a launch of their own, because their output has another pitch than the
/// payload's output. A kernel supports only one output pitch.
pub(in crate::gpu) fn writes_keys_separately(call: &DeviceCall, shape: &DeviceShape) -> bool {
    let has_both_outputs = call.keys_out.is_some() && call.payload != PayloadRegions::None;
    // With a single output row, the pitch matters only as the length up to which the row is padded. Segments
    // that are interleaved along an axis count as one row here.
    let pitch_matters = shape.num_segments > shape.axis.inner_size.into() || call.indexer.fills_to_pitch;
    has_both_outputs && pitch_matters && shape.keys_pitch != shape.output_pitch
}

const fn unsigned_key_type(width: KeyWidth) -> KeyType {
    match width {
        KeyWidth::W8 => KeyType::U8,
        KeyWidth::W16 => KeyType::U16,
        KeyWidth::W32 => KeyType::U32,
        KeyWidth::W64 => KeyType::U64,
    }
}
