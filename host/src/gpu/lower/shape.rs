//! What the host can check of a call whose numbers may lie in device memory.

use super::{
    DeviceCall, Indexer, Integers, KthRegions, Number, NumberSource, PageTable, PayloadRegions, SegmentsForm,
};
use crate::error::{ArgumentName, BufferName, Error};
use crate::validate::{
    IndexRange, OutputRows, along_axis, declared_length, elements_along, implied_pitch, known_k, known_size,
    long_enough, mask_words, output_along, pages_per_segment, row_elements, segment_count, shared_sizes,
    usable_bounds, whole_rows,
};
use cluster_topk_abi::params::{AxisStrides, ValueKind};

/// The checked shape of a call. What lies in device memory counts as its upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceShape {
    /// Number of segments.
    pub num_segments: u64,
    /// Keys of the longest segment there can be.
    pub max_size: u64,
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
    pub(crate) fn of(call: &DeviceCall) -> Result<Self, Error> {
        let Extent { num_segments, max_size, row_pitch, axis, reached } = Extent::of(call)?;
        let max_k = upper_bound(ArgumentName::K, BufferName::Ks, &call.k, num_segments)?;
        if let Some(offset) = &call.index_offset {
            one_or_each(BufferName::IndexOffsets, offset, num_segments)?;
        }
        let known_size = if reached > 0 { max_size } else { 0 };
        let covered = match &call.page_table {
            Some(PageTable { entries, rows, page_size }) => {
                let length = if call.index_offset.is_none() { known_size } else { 0 };
                let pages = pages_per_segment((entries.region.len, *rows), *page_size, num_segments, length)?;
                // Whatever a row map names, a kernel reads a row.
                if num_segments > 0 && max_k > 0 && max_size > 0 {
                    long_enough(BufferName::PageTable, pages.into(), entries.region.len)?;
                }
                Some(IndexRange::of_pages(pages, *page_size))
            }
            None => None,
        };
        call.eligible.mask_fit?;
        let mask_words = match &call.eligible.mask {
            Some((words, rows)) => mask_words((words.region.len, *rows), num_segments, known_size)?,
            None => 0,
        };
        let is_filled = call.fill.is_some();
        if call.indexer.fills_to_pitch && !is_filled {
            return Err(Error::FillMissing);
        }
        let rows = |name, pitch| {
            if call.indexer.fills_to_pitch {
                whole_rows(num_segments, max_k, name, pitch)
            } else {
                output_along(axis, num_segments, max_k, max_size, name, pitch, is_filled)
            }
        };
        let OutputRows { len, pitch, elements } = rows(ArgumentName::OutputPitch, call.output_pitch)?;
        let keys_out = rows(ArgumentName::KeysPitch, call.keys_pitch.or(call.output_pitch))?;
        if let Some(out) = &call.keys_out {
            long_enough(BufferName::KeysOut, keys_out.elements, out.len)?;
        }
        let values = check_buffers(call, num_segments, reached, elements)?;
        if num_segments > 0 && max_size > 0 {
            check_offset(call, covered, known_size)?;
        }
        Ok(Self {
            num_segments,
            max_size,
            max_k,
            output_len: len.max(keys_out.len),
            output_pitch: pitch,
            keys_pitch: keys_out.pitch,
            axis,
            mask_words,
            output_elements: elements.max(keys_out.elements),
            row_pitch,
            readable_elements: call.keys.len.min(values) as u64,
        })
    }
}

/// How the segments of a call lie in its key buffer. [`DeviceShape`] has most of these fields, too.
struct Extent {
    num_segments: u64,
    max_size: u64,
    row_pitch: u64,
    axis: AxisStrides,
    /// The elements that the segments are known to reach: none if sizes or offsets lie in device memory.
    reached: u128,
}

impl Extent {
    fn of(call: &DeviceCall) -> Result<Self, Error> {
        if call.element_stride == 0 {
            return Err(Error::ZeroStride);
        }
        match &call.segments {
            SegmentsForm::Rows { count, size, pitch } => Self::of_rows(call, *count, size, *pitch),
            SegmentsForm::Axis { shape, element_stride, max_length } => {
                let (num_segments, axis) = along_axis(*shape, *element_stride, *max_length)?;
                let max_size = shape[1] as u64;
                let reached = elements_along(axis, num_segments, max_size);
                long_enough(BufferName::Keys, reached, call.keys.len)?;
                Ok(Self { num_segments, max_size, row_pitch: 0, axis, reached })
            }
            SegmentsForm::Ragged { offsets, max_length } => {
                let num_segments = segment_count(offsets.region.len.saturating_sub(1) as i128, 1)?;
                Self::of_delimited(call, num_segments, *max_length)
            }
            SegmentsForm::Windows { begins, ends, max_length } => {
                let num_segments = segment_count(begins.region.len as i128, 1)?;
                long_enough(BufferName::Ends, num_segments.into(), ends.region.len)?;
                Self::of_delimited(call, num_segments, *max_length)
            }
        }
    }

    fn of_rows(call: &DeviceCall, count: i128, size: &Number, pitch: Option<usize>) -> Result<Self, Error> {
        let num_segments = segment_count(count, 1)?;
        let rule = call.indexer.sizes;
        let sizes =
            shared_sizes(num_segments, rule.next_n, matches!(size.source, NumberSource::Sequence(_)))?;
        let bound = upper_bound(ArgumentName::SegmentSize, rule.buffer(), size, sizes)?;
        let row_pitch = match (pitch, size.source) {
            (Some(pitch), _) => pitch as u64,
            (None, NumberSource::Immediate(_)) => bound,
            (None, _) => implied_pitch(num_segments, bound, call.keys.len)?,
        };
        let mut reached = 0;
        if let NumberSource::Immediate(_) = size.source {
            reached = row_elements(num_segments, row_pitch, bound, call.element_stride);
            long_enough(BufferName::Keys, reached, call.keys.len)?;
        }
        Ok(Self {
            num_segments,
            max_size: size.source.at_most(bound),
            row_pitch,
            axis: AxisStrides::NONE,
            reached,
        })
    }

    /// Segments whose ends lie in device memory. None is longer than the key buffer.
    fn of_delimited(call: &DeviceCall, num_segments: u64, max_length: Option<i128>) -> Result<Self, Error> {
        let all_keys = call.keys.len.div_ceil(call.element_stride) as u64;
        let max_size = declared_length(max_length)?.min(all_keys);
        Ok(Self { num_segments, max_size, row_pitch: 0, axis: AxisStrides::NONE, reached: 0 })
    }
}

impl DeviceCall {
    /// The same call, with lengths in device memory bounded by the slots of its page table. A kernel would
    /// give further keys those of the last page again. An offset in device memory counts as 0.
    pub(super) fn cut_to_pages(mut self) -> Self {
        let Some(PageTable { entries, rows, page_size }) = self.page_table else { return self };
        // A call that is refused keeps its numbers for the message.
        let Ok(Extent { max_size, row_pitch, reached: 0, .. }) = Extent::of(&self) else { return self };
        let covered = IndexRange::of_pages(rows.width(entries.region.len) as u64, page_size).range;
        let offset = known_offset(&self).unwrap_or(0);
        let keys = if covered.contains(&offset) { covered.end() + 1 - offset } else { 0 };
        match &mut self.segments {
            _ if keys >= max_size.into() => {}
            SegmentsForm::Rows { size: Number { source: NumberSource::Immediate(_), .. }, .. }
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

fn known_offset(call: &DeviceCall) -> Option<i128> {
    if let NumberSource::Immediate(offset) = call.index_offset?.source { Some(offset) } else { None }
}

/// Refuses an offset that the host knows, if a key has no place in the page table, or gets an index that the
/// output cannot hold. `known_size` is 0 where only the device knows the lengths. The first key of a segment
/// then counts, though all segments may be empty.
fn check_offset(call: &DeviceCall, covered: Option<IndexRange>, known_size: u64) -> Result<(), Error> {
    let Some(offset) = known_offset(call) else { return Ok(()) };
    let sums = covered.unwrap_or(match &call.payload {
        PayloadRegions::Index { kind: ValueKind::IndexU32, .. } => IndexRange::U32,
        PayloadRegions::Index { kind: ValueKind::IndexI32, .. } => IndexRange::I32,
        _ if call.has_unsigned_indices => IndexRange::U64,
        _ => IndexRange::I64,
    });
    sums.holds_run(0, offset, known_size.max(1))
}

/// Checks the lengths of values and of outputs other than keys, and returns the number of values, or
/// `usize::MAX` without values.
///
/// Starts, row maps, counts and k-th keys need an element for each segment, the others `elements`. There must
/// be a value for each of the `reached` elements of the key buffer.
fn check_buffers(call: &DeviceCall, segments: u64, reached: u128, elements: u128) -> Result<usize, Error> {
    let KthRegions { keys, better, ties } = &call.kth;
    let Indexer { starts, mask_rows, page_rows, raw_indices, item_counts, .. } = &call.indexer;
    let region = |integers: &Option<Integers>| integers.map(|integers| integers.region);
    if let Some(out) = raw_indices {
        long_enough(BufferName::RawIndices, elements, out.len)?;
    }
    for (buffer, out) in [
        (BufferName::Starts, region(starts)),
        (BufferName::PageTableRowMap, region(page_rows)),
        (BufferName::MaskRowMap, region(mask_rows)),
        (BufferName::KthKeys, *keys),
        (BufferName::BetterCounts, *better),
        (BufferName::TieCounts, *ties),
        (BufferName::ItemCounts, *item_counts),
    ] {
        if let Some(out) = out {
            long_enough(buffer, segments.into(), out.len)?;
        }
    }
    match &call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { output, .. } => long_enough(BufferName::IndicesOut, elements, output.len)?,
        PayloadRegions::Values { width, input, output } => {
            let values = input.len / width;
            long_enough(BufferName::Values, reached, values)?;
            long_enough(BufferName::ValuesOut, elements, output.len / width)?;
            return Ok(values);
        }
    }
    Ok(usize::MAX)
}

/// The upper bound of a number that may lie in device memory, its buffer checked for length.
fn upper_bound(
    argument: ArgumentName,
    buffer: BufferName,
    number: &Number,
    segments: u64,
) -> Result<u64, Error> {
    one_or_each(buffer, number, segments)?;
    let bound = usable_bounds(argument, number.lo, number.hi)?;
    match number.source {
        NumberSource::Immediate(value) => {
            let check = if argument == ArgumentName::K { known_k } else { known_size };
            Ok(check(None, value, number.lo, number.hi)? as u64)
        }
        NumberSource::Deferred(_) | NumberSource::Sequence(_) => Ok(bound),
    }
}

/// The buffer of a number in device memory holds one for all segments, or one for each.
fn one_or_each(buffer: BufferName, number: &Number, segments: u64) -> Result<(), Error> {
    match number.source {
        NumberSource::Immediate(_) => Ok(()),
        NumberSource::Deferred(one) => long_enough(buffer, u128::from(segments > 0), one.region.len),
        NumberSource::Sequence(each) => long_enough(buffer, segments.into(), each.region.len),
    }
}
