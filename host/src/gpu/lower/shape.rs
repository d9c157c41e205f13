//! Validates the lengths, strides and bounds of a call. The host cannot read arguments that are in device
//! memory, so it checks their declared bounds instead.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceSegmentLayout, IndexerOptions, IntRegion, KthRegions,
    PageTableRegion, PayloadRegions,
};
use crate::error::{ArgumentName, BufferName, Error};
use crate::validate::{
    IndexRange, check_bounds, check_buffer_len, checked_axis_output_rows, checked_full_pitch_rows, checked_k,
    checked_mask_width, checked_max_length, checked_page_table_width, checked_segment_count,
    checked_segment_size, elements_spanned_by_axis, elements_spanned_by_rows, implied_pitch,
    required_size_count, resolve_axis,
};
use cluster_topk_abi::params::{AxisStrides, ValueKind};

/// The cluster width with which `checked_segment_count` checks only the general limit. Wider clusters allow
/// fewer segments, which the planner checks.
const ONE_BLOCK_PER_SEGMENT: u32 = 1;

/// The validated dimensions of a call. An argument in device memory is represented by its upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceShape {
    pub num_segments: u64,
    /// An upper bound of the number of keys in a segment.
    pub max_segment_size: u64,
    pub max_k: u64,
    /// The maximum number of slots that are written in an output row, including padding.
    pub(crate) output_len: u64,
    /// The distance between consecutive output rows, in elements. For segments along an axis, the output has
    /// the shape `[outer, pitch, inner]`.
    pub output_pitch: u64,
    /// The distance between consecutive rows of the key output, in elements.
    pub keys_pitch: u64,
    /// The strides of the segments if they run along an axis, and [`AxisStrides::NONE`] otherwise. The latter
    /// has an `inner_size` of 1, so `inner_size > 1` tests for an axis other than the last.
    pub(crate) axis: AxisStrides,
    /// The number of words in a row of the mask; 0 without a packed mask.
    pub(in crate::gpu) mask_words: u64,
    /// The number of elements that the longest output buffer must have; 0 if no slot is written.
    pub output_elements: u128,
    /// The distance between the first keys of consecutive rows, in elements; 0 unless the segments are
    /// [rows](DeviceSegmentLayout::Rows).
    pub(in crate::gpu) row_pitch: u64,
    /// The number of elements of the key buffer that a kernel may read. A value is read at the same offset as
    /// its key, so this is also limited by the number of values.
    pub(crate) readable_elements: u64,
}

impl DeviceShape {
    /// Returns whether consecutive rows start at consecutive elements, like the columns of a row-major matrix.
    pub(in crate::gpu) const fn has_interleaved_rows(&self, call: &DeviceCall) -> bool {
        self.row_pitch == 1 && self.num_segments > 1 && call.element_stride > 1
    }

    /// Validates the lengths, strides and bounds of `call`, and returns its dimensions.
    ///
    /// # Errors
    ///
    /// The error names the argument or the buffer, what was required and what was given.
    pub(crate) fn from_call(call: &DeviceCall) -> Result<Self, Error> {
        let KeyExtent { num_segments, max_segment_size, row_pitch, axis, required_keys } =
            KeyExtent::from_call(call)?;
        let max_k = checked_upper_bound(ArgumentName::K, BufferName::Ks, &call.k, num_segments)?;
        if let Some(offset) = &call.index_offset {
            check_scalar_buffer(BufferName::IndexOffsets, offset, num_segments)?;
        }
        // The segment length if the host knows it, and 0 otherwise. `required_keys` is 0 if the lengths are
        // in device memory.
        let known_size = if required_keys > 0 { max_segment_size } else { 0 };
        let page_table_range = match &call.page_table {
            Some(PageTableRegion { entries, rows, page_size }) => {
                // An offset changes which pages the keys need. `check_index_offset` checks that case, if the
                // host knows the offset.
                let keys_to_cover = if call.index_offset.is_none() { known_size } else { 0 };
                let pages_per_row = checked_page_table_width(
                    (entries.region.len, *rows),
                    *page_size,
                    num_segments,
                    keys_to_cover,
                )?;
                // A kernel reads some row of the table whatever the row map contains, so one must exist.
                if num_segments > 0 && max_k > 0 && max_segment_size > 0 {
                    check_buffer_len(BufferName::PageTable, pages_per_row.into(), entries.region.len)?;
                }
                Some(IndexRange::for_page_table(pages_per_row, *page_size))
            }
            None => None,
        };
        call.eligible.mask_check?;
        let mask_words = match (call.eligible.mask, call.eligible.booleans) {
            (Some((bytes, _)), Some(booleans)) => {
                let [outer, inner, len] = booleans.shape;
                check_buffer_len(BufferName::Mask, num_segments.into(), outer.saturating_mul(inner))?;
                check_buffer_len(BufferName::Mask, max_segment_size.into(), len)?;
                check_buffer_len(BufferName::Mask, booleans.required_bytes(), bytes.region.len)?;
                0
            }
            (Some((words, rows)), None) => {
                checked_mask_width((words.region.len, rows), num_segments, known_size)?
            }
            (None, _) => 0,
        };
        let is_filled = call.fill.is_some();
        if call.indexer.fills_to_pitch && !is_filled {
            return Err(Error::FillMissing);
        }
        let checked_rows = |name, pitch| {
            if call.indexer.fills_to_pitch {
                checked_full_pitch_rows(num_segments, max_k, name, pitch)
            } else {
                checked_axis_output_rows(axis, num_segments, max_k, max_segment_size, name, pitch, is_filled)
            }
        };
        let output_rows = checked_rows(ArgumentName::OutputPitch, call.output_pitch)?;
        let key_output_rows = checked_rows(ArgumentName::KeysPitch, call.keys_pitch.or(call.output_pitch))?;
        if let Some(out) = &call.keys_out {
            check_buffer_len(BufferName::KeysOut, key_output_rows.required_elements, out.len)?;
        }
        let value_count =
            check_buffer_lengths(call, num_segments, required_keys, output_rows.required_elements)?;
        if num_segments > 0 && max_segment_size > 0 {
            check_index_offset(call, page_table_range, known_size)?;
        }
        Ok(Self {
            num_segments,
            max_segment_size,
            max_k,
            output_len: output_rows.row_len.max(key_output_rows.row_len),
            output_pitch: output_rows.pitch,
            keys_pitch: key_output_rows.pitch,
            axis,
            mask_words,
            output_elements: output_rows.required_elements.max(key_output_rows.required_elements),
            row_pitch,
            readable_elements: call.keys.len.min(value_count) as u64,
        })
    }
}

/// The positions of a call's segments in its key buffer. The first four fields become the [`DeviceShape`]
/// fields with the same names.
struct KeyExtent {
    num_segments: u64,
    max_segment_size: u64,
    row_pitch: u64,
    axis: AxisStrides,
    /// The number of elements that the key buffer must have. It is 0 if there are no keys to read, or if the
    /// lengths or offsets are in device memory, where the host cannot check them.
    required_keys: u128,
}

impl KeyExtent {
    fn from_call(call: &DeviceCall) -> Result<Self, Error> {
        if call.element_stride == 0 {
            return Err(Error::ZeroStride);
        }
        match &call.segments {
            DeviceSegmentLayout::Rows { count, size, pitch } => Self::for_rows(call, *count, size, *pitch),
            DeviceSegmentLayout::Axis { shape, element_stride, max_length } => {
                let (num_segments, axis) = resolve_axis(*shape, *element_stride, *max_length)?;
                let max_segment_size = shape[1] as u64;
                let required_keys = elements_spanned_by_axis(axis, num_segments, max_segment_size);
                check_buffer_len(BufferName::Keys, required_keys, call.keys.len)?;
                Ok(Self { num_segments, max_segment_size, row_pitch: 0, axis, required_keys })
            }
            DeviceSegmentLayout::Ragged { offsets, max_length } => {
                let num_segments = checked_segment_count(
                    offsets.region.len.saturating_sub(1) as i128,
                    ONE_BLOCK_PER_SEGMENT,
                )?;
                Self::for_delimited_segments(call, num_segments, *max_length)
            }
            DeviceSegmentLayout::Windows { begins, ends, max_length } => {
                let num_segments = checked_segment_count(begins.region.len as i128, ONE_BLOCK_PER_SEGMENT)?;
                check_buffer_len(BufferName::Ends, num_segments.into(), ends.region.len)?;
                Self::for_delimited_segments(call, num_segments, *max_length)
            }
        }
    }

    fn for_rows(
        call: &DeviceCall,
        count: i128,
        size: &DeviceScalar,
        pitch: Option<usize>,
    ) -> Result<Self, Error> {
        let num_segments = checked_segment_count(count, ONE_BLOCK_PER_SEGMENT)?;
        let rule = call.indexer.size_rule;
        let size_count = required_size_count(
            num_segments,
            rule.next_n,
            matches!(size.source, DeviceScalarSource::Sequence(_)),
        )?;
        let bound = checked_upper_bound(ArgumentName::SegmentSize, rule.buffer_name(), size, size_count)?;
        let row_pitch = match (pitch, size.source) {
            (Some(pitch), _) => pitch as u64,
            (None, DeviceScalarSource::Immediate(_)) => bound,
            (None, _) => implied_pitch(num_segments, bound, call.keys.len)?,
        };
        let mut required_keys = 0;
        if let DeviceScalarSource::Immediate(_) = size.source {
            required_keys = elements_spanned_by_rows(num_segments, row_pitch, bound, call.element_stride);
            check_buffer_len(BufferName::Keys, required_keys, call.keys.len)?;
        }
        Ok(Self {
            num_segments,
            max_segment_size: size.source.max_value(bound),
            row_pitch,
            axis: AxisStrides::NONE,
            required_keys,
        })
    }

    /// Returns the extent of segments that are delimited by offsets, or by begins and ends, in device memory.
    /// No segment can be longer than the key buffer.
    fn for_delimited_segments(
        call: &DeviceCall,
        num_segments: u64,
        max_length: Option<i128>,
    ) -> Result<Self, Error> {
        let total_keys = call.keys.len.div_ceil(call.element_stride) as u64;
        let max_segment_size = checked_max_length(max_length)?.min(total_keys);
        Ok(Self { num_segments, max_segment_size, row_pitch: 0, axis: AxisStrides::NONE, required_keys: 0 })
    }
}

impl DeviceCall {
    /// Limits the upper bound of lengths in device memory to the number of keys that the page table covers.
    /// Without this limit, a kernel would map any further keys to the last page. An index offset in device
    /// memory is assumed to be 0.
    pub(super) fn clamp_to_page_table(mut self) -> Self {
        let Some(PageTableRegion { entries, rows, page_size }) = self.page_table else { return self };
        // Lengths that the host knows are validated later instead. An invalid call also stays unchanged, so
        // that its error reports the caller's own arguments.
        let Ok(KeyExtent { max_segment_size, row_pitch, required_keys: 0, .. }) = KeyExtent::from_call(&self)
        else {
            return self;
        };
        let page_table_range =
            IndexRange::for_page_table(rows.width(entries.region.len) as u64, page_size).range;
        let offset = immediate_index_offset(&self).unwrap_or(0);
        // The number of indices from `offset` to the last index that the table covers.
        let max_keys =
            if page_table_range.contains(&offset) { page_table_range.end() + 1 - offset } else { 0 };
        match &mut self.segments {
            _ if max_keys >= max_segment_size.into() => {}
            DeviceSegmentLayout::Rows {
                size: DeviceScalar { source: DeviceScalarSource::Immediate(_), .. },
                ..
            }
            | DeviceSegmentLayout::Axis { .. } => {}
            DeviceSegmentLayout::Rows { size, pitch, .. } => {
                // The pitch defaults to the upper bound, so it has to be made explicit when the bound
                // changes.
                (size.lo, size.hi, *pitch) = (size.lo.min(max_keys), max_keys, Some(row_pitch as usize));
            }
            DeviceSegmentLayout::Ragged { max_length, .. }
            | DeviceSegmentLayout::Windows { max_length, .. } => {
                *max_length = Some(max_keys);
            }
        }
        self
    }
}

fn immediate_index_offset(call: &DeviceCall) -> Option<i128> {
    if let DeviceScalarSource::Immediate(offset) = call.index_offset?.source { Some(offset) } else { None }
}

/// Checks that the indices are still in range after an immediate index offset is added. With a page table
/// they must be in `page_table_range`, and without one they must fit the index type.
///
/// `known_size` is 0 if the lengths are in device memory. Index 0 is then checked anyway, although every
/// segment may turn out to be empty.
fn check_index_offset(
    call: &DeviceCall,
    page_table_range: Option<IndexRange>,
    known_size: u64,
) -> Result<(), Error> {
    let Some(offset) = immediate_index_offset(call) else { return Ok(()) };
    let valid_range = page_table_range.unwrap_or(match &call.payload {
        PayloadRegions::Index { kind: ValueKind::IndexU32, .. } => IndexRange::U32,
        PayloadRegions::Index { kind: ValueKind::IndexI32, .. } => IndexRange::I32,
        _ if call.has_unsigned_indices => IndexRange::U64,
        _ => IndexRange::I64,
    });
    // All segments have the same offset, so an error names the first segment.
    let segment = 0;
    valid_range.check_contains_range(segment, offset, known_size.max(1))
}

/// Checks the lengths of the values, the starts, the row maps and all outputs except `keys_out`. Returns the
/// number of values, or `usize::MAX` if the call has none.
///
/// Starts, row maps, counts and k-th keys need one element per segment. The other outputs need
/// `output_elements`, and there must be at least `required_keys` values.
fn check_buffer_lengths(
    call: &DeviceCall,
    segments: u64,
    required_keys: u128,
    output_elements: u128,
) -> Result<usize, Error> {
    let KthRegions { keys, better_counts, tie_counts } = &call.kth;
    let IndexerOptions { starts, mask_row_map, page_row_map, raw_indices, item_counts, .. } = &call.indexer;
    let region = |integers: &Option<IntRegion>| integers.map(|integers| integers.region);
    if let Some(out) = raw_indices {
        check_buffer_len(BufferName::RawIndices, output_elements, out.len)?;
    }
    for (buffer, region) in [
        (BufferName::Starts, region(starts)),
        (BufferName::PageTableRowMap, region(page_row_map)),
        (BufferName::MaskRowMap, region(mask_row_map)),
        (BufferName::KthKeys, *keys),
        (BufferName::BetterCounts, *better_counts),
        (BufferName::TieCounts, *tie_counts),
        (BufferName::ItemCounts, *item_counts),
    ] {
        if let Some(region) = region {
            check_buffer_len(buffer, segments.into(), region.len)?;
        }
    }
    match &call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { output, .. } => {
            check_buffer_len(BufferName::IndicesOut, output_elements, output.len)?
        }
        PayloadRegions::Values { width, input, output } => {
            let value_count = input.len / width;
            check_buffer_len(BufferName::Values, required_keys, value_count)?;
            check_buffer_len(BufferName::ValuesOut, output_elements, output.len / width)?;
            return Ok(value_count);
        }
    }
    Ok(usize::MAX)
}

/// Validates a scalar argument and the length of its buffer. Returns its value if the host knows it, and its
/// upper bound otherwise.
fn checked_upper_bound(
    argument: ArgumentName,
    buffer: BufferName,
    scalar: &DeviceScalar,
    segments: u64,
) -> Result<u64, Error> {
    check_scalar_buffer(buffer, scalar, segments)?;
    let bound = check_bounds(argument, scalar.lo, scalar.hi)?;
    match scalar.source {
        DeviceScalarSource::Immediate(value) => {
            let check = if argument == ArgumentName::K { checked_k } else { checked_segment_size };
            Ok(check(None, value, scalar.lo, scalar.hi)? as u64)
        }
        DeviceScalarSource::Deferred(_) | DeviceScalarSource::Sequence(_) => Ok(bound),
    }
}

/// Checks that a scalar in device memory has enough elements: one for all segments, or one per segment.
fn check_scalar_buffer(buffer: BufferName, scalar: &DeviceScalar, segments: u64) -> Result<(), Error> {
    match scalar.source {
        DeviceScalarSource::Immediate(_) => Ok(()),
        DeviceScalarSource::Deferred(value) => {
            check_buffer_len(buffer, u128::from(segments > 0), value.region.len)
        }
        DeviceScalarSource::Sequence(values) => check_buffer_len(buffer, segments.into(), values.region.len),
    }
}
