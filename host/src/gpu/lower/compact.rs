//! Calls whose selecting kernel does not serve their options. They take several steps, with intermediate
//! results in the workspace: pure functions over plain numbers.
//!
//! 1. For masks, magnitudes, k-th keys and segments along an axis, a kernel compacts the eligible keys. If
//!    all are eligible and the segments lie side by side, another copies them to rows, tile by tile.
//! 2. An ordinary call selects among the compacted keys, or among all keys, and writes their places.
//! 3. For `SortedByIndex` another ordinary call sorts the places: it selects all of them, the smallest first.
//! 4. If they are asked for, kernels write the k-th keys and count better and equal ones.
//! 5. A kernel writes the items: keys and the other output one after the other if their pitches differ.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceShape, EligibleKeys, IndexerOptions, IntRegion,
    KthRegions, PayloadRegions, Region, SegmentsForm,
};
use crate::key::{Direction, KeyType};
use crate::requirement::{Contract, OutputOrdering};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{AxisStrides, ScalarType, ValueKind};
use cluster_topk_abi::policy::{CollectMemory, SortWorkspace};

/// The requirement of the call that sorts places: no two are equal.
const INDEX_SORT_CONTRACT: Contract = Contract { ordering: OutputOrdering::Sorted, ..Contract::WEAKEST };

/// Segments of more keys have their eligible ones counted by a launch of its own.
const MAX_LEN_WITHOUT_COUNT_PASS: u64 = 16 * CollectMemory::keys_per_tile(256) as u64;

/// Items among which one block looks for the k-th.
const ITEMS_PER_FIND_BLOCK: u64 = 4096;

/// Interleaved rows with fewer keys in all are read in place: two more launches would take longer.
const MIN_KEYS_TO_TRANSPOSE: u64 = 1 << 18;

/// Blocks for a segment, at most: more than run at once.
const MAX_BLOCKS_PER_SEGMENT: u64 = 1024;

/// Blocks that collect the keys of a segment: one for each tile, unless that would leave too many idle. Where
/// the lengths are not known, a segment may be much longer than most. All segments together have `all_keys`
/// keys.
fn collect_blocks_per_segment(shape: &DeviceShape, all_keys: u64) -> u64 {
    /// So many blocks cost little if they find nothing to do.
    const MAX_IDLE_BLOCKS: u64 = 4096;
    let keys = u64::from(CollectMemory::keys_per_tile(CollectMemory::block_threads(shape.max_segment_size)));
    let segments = shape.num_segments.max(1);
    let of_a_mean = (all_keys / segments).div_ceil(keys);
    let of_longest = shape.max_segment_size.div_ceil(keys);
    let affordable = of_a_mean.max(MAX_IDLE_BLOCKS / segments);
    of_longest.min(affordable).clamp(1, MAX_BLOCKS_PER_SEGMENT)
}

/// Lays out the parts of a workspace, one behind the other.
#[derive(Default)]
struct LayoutBuilder {
    /// Where the next one starts. Where a sum exceeds 64 bits, it exceeds every device.
    end: u64,
}

impl LayoutBuilder {
    /// Adds `count` elements of so many `bytes`, and returns where they start.
    const fn add(&mut self, count: u64, bytes: u64) -> u64 {
        const ALIGN_MASK: u64 = SortWorkspace::ALIGN - 1;
        let start = self.end;
        let end = start.saturating_add(count.saturating_mul(bytes));
        self.end = end.saturating_add(ALIGN_MASK) & !ALIGN_MASK;
        start
    }

    /// The same for a part that is empty unless it `is_needed`.
    const fn add_if(&mut self, is_needed: bool, count: u64, bytes: u64) -> u64 {
        self.add(if is_needed { count } else { 0 }, bytes)
    }
}

/// How the keys come to the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) enum KeyCopy {
    /// They do not.
    None,
    /// The eligible ones are collected. Only the device knows their number.
    Collected,
    /// All become plain rows. So the segments lie in the key buffer.
    Transposed(AxisStrides),
}

/// The workspace of an indirect call: where its parts start, in bytes, and how many elements they have. The
/// spans of the collected keys are at its front.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct CompactionLayout {
    pub(in crate::gpu) key_copy: KeyCopy,
    /// Blocks that collect the keys of a segment.
    pub(in crate::gpu) blocks_per_segment: u64,
    /// Collected keys from the first of a segment to that of the next; 0 if segments lie one behind the
    /// other.
    pub(in crate::gpu) collected_pitch: u64,
    /// Collected keys of all segments, at most.
    pub(in crate::gpu) max_collected_keys: u64,
    /// How many of the collected keys of each segment are to be selected.
    pub(in crate::gpu) ks_offset: u64,
    pub(in crate::gpu) keys_offset: u64,
    /// The collected keys' indices, if they are not those of their places.
    pub(in crate::gpu) indices_offset: u64,
    /// Items from a row of selected ones to the next.
    pub(in crate::gpu) selected_pitch: u64,
    pub(in crate::gpu) selected_offset: u64,
    /// The selected places in order, if the items are written by index.
    pub(in crate::gpu) sorted_offset: u64,
    /// The ordered key of the k-th of each segment.
    pub(in crate::gpu) kth_keys_offset: u64,
    /// The collecting blocks' counts of eligible keys. None if each block counts the keys before its part
    /// itself.
    pub(in crate::gpu) counts_offset: Option<u64>,
    /// Blocks that look for the k-th key of a segment. If there are several, another block looks among the
    /// keys that they find.
    pub(in crate::gpu) find_kth_blocks: u64,
    /// The place of the worst item of each of these blocks.
    pub(in crate::gpu) worst_items_offset: u64,
    /// Where the workspace of the ordinary calls starts.
    pub(in crate::gpu) inner_workspace_offset: u64,
}

impl CompactionLayout {
    /// The layout for a call of that shape; `None` if a plain selecting kernel writes its items.
    pub(in crate::gpu) fn for_call(call: &DeviceCall, shape: &DeviceShape) -> Option<Self> {
        let is_along_axis = shape.axis.inner_size > 1;
        let collects = call.kth != KthRegions::NONE
            || !call.eligible.is_unfiltered()
            || call.eligible.by_magnitude
            || call.indexer.derives_lengths();
        let copy = if is_along_axis && call.eligible.is_unfiltered() {
            KeyCopy::Transposed(shape.axis)
        } else if collects {
            KeyCopy::Collected
        } else {
            KeyCopy::None
        };
        let is_indirect = copy != KeyCopy::None
            || call.contract.is_by_index()
            || call.indexer.has_extra_outputs()
            || writes_keys_separately(call, shape);
        (is_indirect && shape.output_elements > 0).then(|| Self::new(copy, call, shape))
    }

    /// The layout that copies interleaved rows, such as those of a transposed matrix; `None` for other calls.
    /// In place each key of these costs a sector, but the call can do without the copy.
    pub(in crate::gpu) fn for_interleaved_rows(call: &DeviceCall, shape: &DeviceShape) -> Option<Self> {
        let are_interleaved = shape.row_pitch == 1 && shape.num_segments > 1 && call.element_stride > 1;
        let are_whole =
            !call.has_device_lengths() && call.indexer.starts.is_none() && call.eligible.is_unfiltered();
        let pays = shape.num_segments.saturating_mul(shape.max_segment_size) >= MIN_KEYS_TO_TRANSPOSE
            && shape.output_elements > 0;
        let axis =
            AxisStrides { inner_stride: 1, inner_size: shape.num_segments as u32, ..AxisStrides::NONE };
        (are_interleaved && are_whole && pays).then(|| Self::new(KeyCopy::Transposed(axis), call, shape))
    }

    fn new(key_copy: KeyCopy, call: &DeviceCall, shape: &DeviceShape) -> Self {
        let (tells_kth, by_index) = (call.kth != KthRegions::NONE, call.contract.is_by_index());
        let (collects, segments) = (key_copy == KeyCopy::Collected, shape.num_segments);
        let (collected_pitch, max_collected_keys) = match call.segments {
            _ if key_copy == KeyCopy::None => (0, 0),
            SegmentsForm::Ragged { .. } => (0, call.keys.len.div_ceil(call.element_stride) as u64),
            SegmentsForm::Axis { .. } | SegmentsForm::Rows { .. } | SegmentsForm::Windows { .. } => {
                // Where lengths are not known, no segment is longer than the key buffer.
                let longest = shape.max_segment_size.min(call.keys.len.div_ceil(call.element_stride) as u64);
                (longest, longest.saturating_mul(segments))
            }
        };
        let blocks_per_segment = collect_blocks_per_segment(shape, max_collected_keys);
        // Each block counts the words before its part, of which there are many in long segments. To find
        // skipped keys it would read all.
        let has_long_mask =
            call.eligible.mask.is_some() && shape.max_segment_size > MAX_LEN_WITHOUT_COUNT_PASS;
        let counts_first = blocks_per_segment > 1 && (has_long_mask || call.eligible.skipped_key != 0);
        let selected_pitch = shape.max_k.min(shape.max_segment_size);
        let find_kth_blocks = if tells_kth {
            selected_pitch.div_ceil(ITEMS_PER_FIND_BLOCK).min(MAX_BLOCKS_PER_SEGMENT)
        } else {
            1
        };

        let key_bytes = call.key_type.width().bytes().into();
        let selected = segments.saturating_mul(selected_pitch);
        let mut parts = LayoutBuilder::default();
        // The spans: a begin and an end of 64 bits for each segment.
        parts.add_if(collects, segments, 16);
        let ks_offset = parts.add_if(collects, segments, 4);
        let keys_offset = parts.add(max_collected_keys, key_bytes);
        let indices_offset = parts.add_if(!call.eligible.is_unfiltered(), max_collected_keys, 4);
        let selected_offset = parts.add(selected, 4);
        let sorted_offset = parts.add_if(by_index, selected, 4);
        let kth_keys_offset = parts.add_if(tells_kth, segments, 8);
        let counts_offset = parts.add_if(counts_first, segments.saturating_mul(blocks_per_segment), 4);
        let worst_items_offset =
            parts.add_if(find_kth_blocks > 1, segments.saturating_mul(find_kth_blocks), 4);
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
            counts_offset: counts_first.then_some(counts_offset),
            find_kth_blocks,
            worst_items_offset,
            inner_workspace_offset: parts.end,
        }
    }

    /// Whether the keys become plain rows.
    pub(in crate::gpu) const fn transposes(&self) -> bool {
        matches!(self.key_copy, KeyCopy::Transposed(_))
    }

    /// The ordinary call: it writes the places of the selected keys among those that were collected, or among
    /// all. The workspace is `workspace`.
    pub(in crate::gpu) fn selection_call(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        workspace: Option<Region>,
    ) -> DeviceCall {
        let rows = shape.num_segments.saturating_mul(self.selected_pitch);
        let output = self.region(workspace, self.selected_offset, rows);
        let ordering =
            if call.contract.is_by_index() { OutputOrdering::Unsorted } else { call.contract.ordering };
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
        let (key_type, direction) = match call.eligible {
            EligibleKeys { skipped_key: 1.., .. } => {
                (unsigned_key_type(call.key_type.width()), Direction::Smallest)
            }
            EligibleKeys { by_magnitude: true, .. } => (call.key_type.of_magnitudes(), call.direction),
            _ => (call.key_type, call.direction),
        };
        let of_copy = DeviceCall {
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
            let segments = SegmentsForm::Rows { count: shape.num_segments.into(), size, pitch: None };
            return DeviceCall { segments, ..of_copy };
        }
        let integers = |offset, element_type| IntRegion {
            region: self.region(workspace, offset, shape.num_segments),
            element_type,
        };
        DeviceCall {
            segments: SegmentsForm::Windows {
                begins: integers(0, ScalarType::U64),
                ends: integers(8 * shape.num_segments, ScalarType::U64),
                max_length: Some(shape.max_segment_size.into()),
            },
            k: DeviceScalar {
                source: DeviceScalarSource::Sequence(integers(self.ks_offset, ScalarType::U32)),
                lo: 0,
                hi: self.selected_pitch.into(),
            },
            ..of_copy
        }
    }

    /// The call that sorts the places, if the items are written by index: it selects all of them. Rows are
    /// filled up by `u32::MAX`.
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
        let items = DeviceScalar { source: DeviceScalarSource::Immediate(hi), lo: 0, hi };
        let rows = shape.num_segments.saturating_mul(self.selected_pitch);
        Some(DeviceCall {
            key_type: KeyType::U32,
            direction: Direction::Smallest,
            contract: INDEX_SORT_CONTRACT,
            keys: self.region(workspace, self.selected_offset, rows),
            element_stride: 1,
            segments: SegmentsForm::Rows { count: shape.num_segments.into(), size: items, pitch: None },
            k: items,
            keys_out: Some(self.region(workspace, self.sorted_offset, rows)),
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

    /// So many elements from an offset of the workspace on.
    fn region(&self, workspace: Option<Region>, offset: u64, len: u64) -> Region {
        Region {
            address: workspace.map_or(0, |workspace| workspace.address).wrapping_add(offset),
            len: len as usize,
        }
    }

    fn inner_workspace(&self, workspace: Option<Region>) -> Option<Region> {
        let rest = workspace?.len.saturating_sub(self.inner_workspace_offset as usize);
        Some(self.region(workspace, self.inner_workspace_offset, rest as u64))
    }
}

/// Whether the key output has another pitch than the other output. A kernel writes with one pitch.
pub(in crate::gpu) fn writes_keys_separately(call: &DeviceCall, shape: &DeviceShape) -> bool {
    let has_two = call.keys_out.is_some() && call.payload != PayloadRegions::None;
    let pitch_matters = shape.num_segments > shape.axis.inner_size.into() || call.indexer.fills_to_pitch;
    has_two && pitch_matters && shape.keys_pitch != shape.output_pitch
}

/// Rewritten keys of a width.
const fn unsigned_key_type(width: KeyWidth) -> KeyType {
    match width {
        KeyWidth::W8 => KeyType::U8,
        KeyWidth::W16 => KeyType::U16,
        KeyWidth::W32 => KeyType::U32,
        KeyWidth::W64 => KeyType::U64,
    }
}
