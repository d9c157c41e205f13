//! What the host can check of a call whose numbers may lie in device memory.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, IndexerOptions, IntRegion, KthRegions, PageTableRegion,
    PayloadRegions, SegmentsForm,
};
use crate::error::{ArgumentName, BufferName, Error};
use crate::validate::{
    IndexRange, OutputRows, check_bounds, check_buffer_len, checked_axis_output_rows,
    checked_full_pitch_rows, checked_k, checked_mask_width, checked_max_length, checked_page_table_width,
    checked_segment_count, checked_segment_size, elements_spanned_by_axis, elements_spanned_by_rows,
    implied_pitch, required_size_count, resolve_axis,
};
use cluster_topk_abi::params::{AxisStrides, ValueKind};

/// The checked shape of a call. What lies in device memory counts as its upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceShape {
    /// Number of segments.
    pub num_segments: u64,
    /// Keys of the longest segment there can be.
    pub max_segment_size: u64,
    /// The largest `k` there can be.
    pub max_k: u64,
    /// The most items that are selected or filled in an output row.
    pub(crate) output_len: u64,
    /// Elements between neighbouring output rows.
    pub output_pitch: u64,
    /// Elements between neighbouring rows of keys.
    pub keys_pitch: u64,
    /// How segments and output rows lie, if along an axis.
    pub(crate) axis: AxisStrides,
    /// Words of the mask for each segment, or for all that share them; 0 without one.
    pub(in crate::gpu) mask_words: u64,
    /// Elements that the longest output must hold; 0 where nothing is written.
    pub output_elements: u128,
    /// Elements between the first keys of neighbouring rows; 0 for segments of other forms.
    pub(in crate::gpu) row_pitch: u64,
    /// Elements of the key buffer that a kernel may read. Values are read at the same places, so it is at
    /// most their number.
    pub(crate) readable_elements: u64,
}

impl DeviceShape {
    /// Checks lengths, strides and bounds.
    ///
    /// # Errors
    ///
    /// [`Error`] names the argument or the buffer, what was required and what was given.
    pub(crate) fn from_call(call: &DeviceCall) -> Result<Self, Error> {
        let KeyExtent { num_segments, max_segment_size, row_pitch, axis, required_elements } =
            KeyExtent::from_call(call)?;
        let max_k = checked_upper_bound(ArgumentName::K, BufferName::Ks, &call.k, num_segments)?;
        if let Some(offset) = &call.index_offset {
            check_scalar_buffer(BufferName::IndexOffsets, offset, num_segments)?;
        }
        let known_size = if required_elements > 0 { max_segment_size } else { 0 };
        let covered = match &call.page_table {
            Some(PageTableRegion { entries, rows, page_size }) => {
                let length = if call.index_offset.is_none() { known_size } else { 0 };
                let pages =
                    checked_page_table_width((entries.region.len, *rows), *page_size, num_segments, length)?;
                // Whatever a row map names, a kernel reads a row.
                if num_segments > 0 && max_k > 0 && max_segment_size > 0 {
                    check_buffer_len(BufferName::PageTable, pages.into(), entries.region.len)?;
                }
                Some(IndexRange::for_page_table(pages, *page_size))
            }
            None => None,
        };
        call.eligible.mask_check?;
        let mask_words = match &call.eligible.mask {
            Some((words, rows)) => checked_mask_width((words.region.len, *rows), num_segments, known_size)?,
            None => 0,
        };
        let is_filled = call.fill.is_some();
        if call.indexer.fills_to_pitch && !is_filled {
            return Err(Error::FillMissing);
        }
        let rows = |name, pitch| {
            if call.indexer.fills_to_pitch {
                checked_full_pitch_rows(num_segments, max_k, name, pitch)
            } else {
                checked_axis_output_rows(axis, num_segments, max_k, max_segment_size, name, pitch, is_filled)
            }
        };
        let OutputRows { row_len, pitch, required_elements } =
            rows(ArgumentName::OutputPitch, call.output_pitch)?;
        let keys_out = rows(ArgumentName::KeysPitch, call.keys_pitch.or(call.output_pitch))?;
        if let Some(out) = &call.keys_out {
            check_buffer_len(BufferName::KeysOut, keys_out.required_elements, out.len)?;
        }
        let values = check_buffer_lengths(call, num_segments, required_elements, required_elements)?;
        if num_segments > 0 && max_segment_size > 0 {
            check_index_offset(call, covered, known_size)?;
        }
        Ok(Self {
            num_segments,
            max_segment_size,
            max_k,
            output_len: row_len.max(keys_out.row_len),
            output_pitch: pitch,
            keys_pitch: keys_out.pitch,
            axis,
            mask_words,
            output_elements: required_elements.max(keys_out.required_elements),
            row_pitch,
            readable_elements: call.keys.len.min(values) as u64,
        })
    }
}

/// How the segments of a call lie in its key buffer. [`DeviceShape`] has most of these fields, too.
struct KeyExtent {
    num_segments: u64,
    max_segment_size: u64,
    row_pitch: u64,
    axis: AxisStrides,
    /// The elements that the segments are known to reach: none if sizes or offsets lie in device memory.
    required_elements: u128,
}

impl KeyExtent {
    fn from_call(call: &DeviceCall) -> Result<Self, Error> {
        if call.element_stride == 0 {
            return Err(Error::ZeroStride);
        }
        match &call.segments {
            SegmentsForm::Rows { count, size, pitch } => Self::for_rows(call, *count, size, *pitch),
            SegmentsForm::Axis { shape, element_stride, max_length } => {
                let (num_segments, axis) = resolve_axis(*shape, *element_stride, *max_length)?;
                let max_segment_size = shape[1] as u64;
                let required_elements = elements_spanned_by_axis(axis, num_segments, max_segment_size);
                check_buffer_len(BufferName::Keys, required_elements, call.keys.len)?;
                Ok(Self { num_segments, max_segment_size, row_pitch: 0, axis, required_elements })
            }
            SegmentsForm::Ragged { offsets, max_length } => {
                let num_segments = checked_segment_count(offsets.region.len.saturating_sub(1) as i128, 1)?;
                Self::for_delimited_segments(call, num_segments, *max_length)
            }
            SegmentsForm::Windows { begins, ends, max_length } => {
                let num_segments = checked_segment_count(begins.region.len as i128, 1)?;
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
        let num_segments = checked_segment_count(count, 1)?;
        let rule = call.indexer.size_rule;
        let sizes = required_size_count(
            num_segments,
            rule.next_n,
            matches!(size.source, DeviceScalarSource::Sequence(_)),
        )?;
        let bound = checked_upper_bound(ArgumentName::SegmentSize, rule.buffer_name(), size, sizes)?;
        let row_pitch = match (pitch, size.source) {
            (Some(pitch), _) => pitch as u64,
            (None, DeviceScalarSource::Immediate(_)) => bound,
            (None, _) => implied_pitch(num_segments, bound, call.keys.len)?,
        };
        let mut required_elements = 0;
        if let DeviceScalarSource::Immediate(_) = size.source {
            required_elements = elements_spanned_by_rows(num_segments, row_pitch, bound, call.element_stride);
            check_buffer_len(BufferName::Keys, required_elements, call.keys.len)?;
        }
        Ok(Self {
            num_segments,
            max_segment_size: size.source.max_value(bound),
            row_pitch,
            axis: AxisStrides::NONE,
            required_elements,
        })
    }

    /// Segments whose ends lie in device memory. None is longer than the key buffer.
    fn for_delimited_segments(
        call: &DeviceCall,
        num_segments: u64,
        max_length: Option<i128>,
    ) -> Result<Self, Error> {
        let all_keys = call.keys.len.div_ceil(call.element_stride) as u64;
        let max_segment_size = checked_max_length(max_length)?.min(all_keys);
        Ok(Self {
            num_segments,
            max_segment_size,
            row_pitch: 0,
            axis: AxisStrides::NONE,
            required_elements: 0,
        })
    }
}

impl DeviceCall {
    /// The same call, with lengths in device memory bounded by the slots of its page table. A kernel would
    /// give further keys those of the last page again. An offset in device memory counts as 0.
    pub(super) fn clamp_to_page_table(mut self) -> Self {
        let Some(PageTableRegion { entries, rows, page_size }) = self.page_table else { return self };
        // A call that is refused keeps its numbers for the message.
        let Ok(KeyExtent { max_segment_size, row_pitch, required_elements: 0, .. }) =
            KeyExtent::from_call(&self)
        else {
            return self;
        };
        let covered = IndexRange::for_page_table(rows.width(entries.region.len) as u64, page_size).range;
        let offset = immediate_index_offset(&self).unwrap_or(0);
        let keys = if covered.contains(&offset) { covered.end() + 1 - offset } else { 0 };
        match &mut self.segments {
            _ if keys >= max_segment_size.into() => {}
            SegmentsForm::Rows {
                size: DeviceScalar { source: DeviceScalarSource::Immediate(_), .. },
                ..
            }
            | SegmentsForm::Axis { .. } => {}
            SegmentsForm::Rows { size, pitch, .. } => {
                (size.lo, size.hi, *pitch) = (size.lo.min(keys), keys, Some(row_pitch as usize));
            }
            SegmentsForm::Ragged { max_length, .. } | SegmentsForm::Windows { max_length, .. } => {
                *max_length = Some(keys);
            }
        }
        self
    }
}

fn immediate_index_offset(call: &DeviceCall) -> Option<i128> {
    if let DeviceScalarSource::Immediate(offset) = call.index_offset?.source { Some(offset) } else { None }
}

/// Refuses an offset that the host knows, if a key has no place in the page table, or gets an index that the
/// output cannot hold. `checked_segment_size` is 0 where only the device knows the lengths. The first key of a segment
/// then counts, though all segments may be empty.
fn check_index_offset(call: &DeviceCall, covered: Option<IndexRange>, known_size: u64) -> Result<(), Error> {
    let Some(offset) = immediate_index_offset(call) else { return Ok(()) };
    let sums = covered.unwrap_or(match &call.payload {
        PayloadRegions::Index { kind: ValueKind::IndexU32, .. } => IndexRange::U32,
        PayloadRegions::Index { kind: ValueKind::IndexI32, .. } => IndexRange::I32,
        _ if call.has_unsigned_indices => IndexRange::U64,
        _ => IndexRange::I64,
    });
    sums.check_contains_range(0, offset, known_size.max(1))
}

/// Checks the lengths of values and of outputs other than keys, and returns the number of values, or
/// `usize::MAX` without values.
///
/// Starts, row maps, counts and k-th keys need an element for each segment, the others `elements`. There must
/// be a value for each of the `reached` elements of the key buffer.
fn check_buffer_lengths(
    call: &DeviceCall,
    segments: u64,
    reached: u128,
    elements: u128,
) -> Result<usize, Error> {
    let KthRegions { keys, better_counts, tie_counts } = &call.kth;
    let IndexerOptions { starts, mask_row_map, page_row_map, raw_indices, item_counts, .. } = &call.indexer;
    let region = |integers: &Option<IntRegion>| integers.map(|integers| integers.region);
    if let Some(out) = raw_indices {
        check_buffer_len(BufferName::RawIndices, elements, out.len)?;
    }
    for (buffer, out) in [
        (BufferName::Starts, region(starts)),
        (BufferName::PageTableRowMap, region(page_row_map)),
        (BufferName::MaskRowMap, region(mask_row_map)),
        (BufferName::KthKeys, *keys),
        (BufferName::BetterCounts, *better_counts),
        (BufferName::TieCounts, *tie_counts),
        (BufferName::ItemCounts, *item_counts),
    ] {
        if let Some(out) = out {
            check_buffer_len(buffer, segments.into(), out.len)?;
        }
    }
    match &call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { output, .. } => {
            check_buffer_len(BufferName::IndicesOut, elements, output.len)?
        }
        PayloadRegions::Values { width, input, output } => {
            let values = input.len / width;
            check_buffer_len(BufferName::Values, reached, values)?;
            check_buffer_len(BufferName::ValuesOut, elements, output.len / width)?;
            return Ok(values);
        }
    }
    Ok(usize::MAX)
}

/// The upper bound of a number that may lie in device memory, its buffer checked for length.
fn checked_upper_bound(
    argument: ArgumentName,
    buffer: BufferName,
    number: &DeviceScalar,
    segments: u64,
) -> Result<u64, Error> {
    check_scalar_buffer(buffer, number, segments)?;
    let bound = check_bounds(argument, number.lo, number.hi)?;
    match number.source {
        DeviceScalarSource::Immediate(value) => {
            let check = if argument == ArgumentName::K { checked_k } else { checked_segment_size };
            Ok(check(None, value, number.lo, number.hi)? as u64)
        }
        DeviceScalarSource::Deferred(_) | DeviceScalarSource::Sequence(_) => Ok(bound),
    }
}

/// The buffer of a number in device memory holds one for all segments, or one for each.
fn check_scalar_buffer(buffer: BufferName, number: &DeviceScalar, segments: u64) -> Result<(), Error> {
    match number.source {
        DeviceScalarSource::Immediate(_) => Ok(()),
        DeviceScalarSource::Deferred(one) => {
            check_buffer_len(buffer, u128::from(segments > 0), one.region.len)
        }
        DeviceScalarSource::Sequence(each) => check_buffer_len(buffer, segments.into(), each.region.len),
    }
}
