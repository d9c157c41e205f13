//! Validates a call whose buffers are all in host memory, and builds its [`HostShape`].
//!
//! The entry point is [`HostShape::resolve`]. It checks the segments and `k` first, then the output pitches,
//! the page table and the mask, then the lengths of the input and output buffers, and last the translated
//! indices.

use super::{DerivedLengths, HostSegment, HostShape, ResolvedLayout, RowGrid, SegmentValues, window_range};
use crate::args::{ArgSource, IntView, LoweredArg};
use crate::call::{Call, KthOut, PageMapping, PayloadOut, SegmentLayout, SizeRule};
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::table::{DeclaredLengths, Mask};
use crate::validate::{
    OutputRows, check_bounds, check_buffer_len, checked_axis_output_rows, checked_full_pitch_rows, checked_k,
    checked_mask_width, checked_max_length, checked_page_table_width, checked_segment_count,
    checked_segment_size, elements_spanned_by_axis, elements_spanned_by_rows, implied_pitch,
    required_size_count, resolve_axis,
};
use cluster_topk_abi::params::AxisStrides;

/// Validates the values of a length or `k` argument for `segments` segments, and returns them.
///
/// `check` receives the segment's index (if there is one value per segment), the value, and its lower and
/// upper bounds. `buffer` is the argument's name in errors.
fn resolve_values<'a>(
    argument: &LoweredArg<'a, HostMemory>,
    segments: usize,
    buffer: BufferName,
    check: fn(Option<usize>, i128, i128, i128) -> Result<usize, Error>,
) -> Result<SegmentValues<'a>, Error> {
    let LoweredArg { source, lo, hi } = *argument;
    match source {
        ArgSource::Immediate(value) => Ok(SegmentValues::Uniform(check(None, value, lo, hi)?)),
        ArgSource::Deferred(view) => match view.get(0) {
            Some(value) => Ok(SegmentValues::Uniform(check(None, value, lo, hi)?)),
            None if segments == 0 => Ok(SegmentValues::Uniform(0)),
            None => Err(Error::BufferTooShort { buffer, required: 1, given: 0 }),
        },
        ArgSource::Sequence(view) => {
            check_buffer_len(buffer, segments as u128, view.len())?;
            view.try_for_each(0..segments, |segment, value| check(Some(segment), value, lo, hi).map(drop))?;
            Ok(SegmentValues::PerSegment(view))
        }
    }
}

/// Validates the row lengths that follow from `size` under `rule`, and returns them.
fn resolve_sizes<'a>(
    size: &LoweredArg<'a, HostMemory>,
    rule: SizeRule,
    starts: Option<IntView<'a, HostMemory>>,
    segments: usize,
) -> Result<SegmentValues<'a>, Error> {
    let required_sizes =
        required_size_count(segments as u64, rule.next_n, matches!(size.source, ArgSource::Sequence(_)))?;
    let sizes = match size.source {
        ArgSource::Sequence(sizes) if rule.are_ends || rule.next_n != 1 => sizes,
        // Each size is simply the length of a row.
        _ => return resolve_values(size, segments, BufferName::Sizes, checked_segment_size),
    };
    check_buffer_len(rule.buffer_name(), required_sizes.into(), sizes.len())?;
    check_buffer_len(BufferName::Starts, segments as u128, starts.map_or(segments, |starts| starts.len()))?;
    let lengths = DerivedLengths { sizes, next_n: rule.next_n, starts: starts.filter(|_| rule.are_ends) };
    (0..segments)
        .try_for_each(|i| checked_segment_size(Some(i), lengths.get(i), size.lo, size.hi).map(drop))?;
    Ok(SegmentValues::Derived(lengths))
}

impl<'a> HostShape<'a> {
    /// Validates the segments and their `k`, for a key buffer of `buffer_len` elements.
    ///
    /// `stride` is the distance between adjacent keys of a segment, in elements.
    ///
    /// Returns the shape and an upper bound of the segment length. That is the length itself if it is
    /// immediate, and otherwise the declared bound, reduced to what the lengths' integer type or (for ragged
    /// segments and windows) the key buffer allows. The shape's output rows and `total_keys` are not set yet.
    /// Outputs are checked against the bound instead of the actual lengths, so that their required size does
    /// not depend on the data.
    #[inline]
    pub(super) fn resolve_segments(
        layout: &SegmentLayout<'a, HostMemory>,
        k: &LoweredArg<'a, HostMemory>,
        buffer_len: usize,
        stride: usize,
    ) -> Result<(Self, u64), Error> {
        if stride == 0 {
            return Err(Error::ZeroStride);
        }
        // Only every `stride`-th element is a key.
        let key_count = buffer_len.div_ceil(stride) as u64;

        let max_k = check_bounds(ArgumentName::K, k.lo, k.hi)?;
        let mut axis = AxisStrides::NONE;
        // Checking ragged offsets also finds the longest segment, which saves a pass over them below.
        let mut known_max_size = None;
        // A width of 1 checks only the general limit of 2^31 − 1 segments.
        let cluster_width = 1;
        let (num_segments, length_bound, layout) = match layout {
            SegmentLayout::Axis { outer, length, inner, element_stride, max_length } => {
                let segments;
                (segments, axis) = resolve_axis([*outer, *length, *inner], *element_stride, *max_length)?;
                let length = *length as usize;
                (segments as usize, length as u64, ResolvedLayout::Axis { axis, length })
            }
            SegmentLayout::Rows { count, size, pitch, starts, size_rule } => {
                let segments = checked_segment_count(*count, cluster_width)? as usize;
                let mut length_bound = check_bounds(ArgumentName::SegmentSize, size.lo, size.hi)?;
                let sizes = resolve_sizes(size, *size_rule, *starts, segments)?;
                if let ArgSource::Immediate(_) = size.source {
                    length_bound = sizes.get(0) as u64;
                }
                let pitch = match (*pitch, size.source) {
                    (Some(pitch), _) => pitch,
                    (None, ArgSource::Immediate(_)) => length_bound as usize,
                    (None, _) => implied_pitch(segments as u64, length_bound, buffer_len)? as usize,
                };
                let layout = match *starts {
                    None => ResolvedLayout::Rows { pitch, size: sizes },
                    Some(starts) => {
                        let limit = size_rule.span.unwrap_or_else(|| pitch.div_ceil(stride));
                        check_starts(&starts, &sizes, segments, limit as u64)?;
                        ResolvedLayout::RowsWithStarts { pitch, size: sizes, starts, stride }
                    }
                };
                (segments, size.source.clamp_bound_to_type(length_bound), layout)
            }
            SegmentLayout::Ragged { offsets, max_length } => {
                let segments =
                    checked_segment_count(offsets.len().saturating_sub(1) as i128, cluster_width)? as usize;
                let length_bound = checked_max_length(*max_length)?;
                known_max_size = Some(check_offsets(offsets, key_count, length_bound)?);
                (segments, length_bound.min(key_count), ResolvedLayout::Ragged { offsets: *offsets, stride })
            }
            SegmentLayout::Windows { begins, ends, max_length } => {
                let segments = checked_segment_count(begins.len() as i128, cluster_width)? as usize;
                check_buffer_len(BufferName::Ends, segments as u128, ends.len())?;
                let length_bound = checked_max_length(*max_length)?;
                check_windows(begins, ends, key_count, length_bound)?;
                let layout = ResolvedLayout::Windows { begins: *begins, ends: *ends, stride };
                (segments, length_bound.min(key_count), layout)
            }
        };
        let is_immediate = matches!(k.source, ArgSource::Immediate(_));
        let k = resolve_values(k, num_segments, BufferName::Ks, checked_k)?;
        // For an immediate `k`, the value itself is a tighter bound than any declared one.
        let max_k = if is_immediate { k.get(0) as u64 } else { max_k };
        let no_rows = OutputRows { row_len: 0, pitch: 0, required_elements: 0 };
        let mut shape = Self {
            num_segments,
            max_segment_size: 0,
            max_k,
            total_keys: 0,
            output_rows: no_rows,
            key_output_rows: no_rows,
            axis,
            layout,
            k,
        };
        shape.max_segment_size = known_max_size.unwrap_or_else(|| shape.find_max_segment_size()) as u64;
        Ok((shape, length_bound))
    }

    /// Runs all checks on a call in host memory, and returns its shape.
    pub(crate) fn resolve<K: Key>(call: &Call<'a, '_, K, HostMemory>) -> Result<Self, Error> {
        let (mut shape, length_bound) =
            Self::resolve_segments(&call.layout, &call.k, call.keys.len(), call.element_stride)?;
        let Self { num_segments, max_k, axis, .. } = shape;
        match call.index_map.offset.map(|offset| offset.source) {
            None | Some(ArgSource::Immediate(_)) => {}
            Some(ArgSource::Deferred(buffer)) => {
                check_buffer_len(BufferName::IndexOffsets, u128::from(num_segments > 0), buffer.len())?;
            }
            Some(ArgSource::Sequence(buffer)) => {
                check_buffer_len(BufferName::IndexOffsets, num_segments as u128, buffer.len())?;
            }
        }
        let is_filled = call.effective_fill().is_some();
        let checked_rows = |pitch_name, pitch| match call.fills_to_pitch {
            false => checked_axis_output_rows(
                axis,
                num_segments as u64,
                max_k,
                length_bound,
                pitch_name,
                pitch,
                is_filled,
            ),
            true if is_filled => checked_full_pitch_rows(num_segments as u64, max_k, pitch_name, pitch),
            true => Err(Error::FillMissing),
        };
        shape.output_rows = checked_rows(ArgumentName::OutputPitch, call.output_pitch)?;
        shape.key_output_rows = call
            .keys_pitch
            .map_or(Ok(shape.output_rows), |pitch| checked_rows(ArgumentName::KeysPitch, Some(pitch)))?;

        if let Some(PageMapping { table, page_size }) = &call.index_map.pages {
            // With index offsets, the segment length alone does not say which pages are used. `check_indices`
            // checks that case.
            let length = if call.index_map.offset.is_none() { shape.max_segment_size } else { 0 };
            checked_page_table_width(
                (table.entries.len(), table.rows),
                *page_size,
                num_segments as u64,
                length,
            )?;
            if let Some(map) = &table.row_map {
                check_buffer_len(BufferName::PageTableRowMap, num_segments as u128, map.len())?;
            }
        }
        if let Some(mask @ Mask { words, rows, row_map, .. }) = &call.eligibility.mask {
            mask.check_is_packed()?;
            let declared_lengths = call.layout.declared_lengths();
            mask.check_declared_lengths(declared_lengths)?;
            if mask.length_range.is_some() && !matches!(declared_lengths, DeclaredLengths::Exactly(_)) {
                (0..num_segments).try_for_each(|i| mask.check_covers_segment(i, shape.segment(i).len))?;
            }
            checked_mask_width((words.len(), *rows), num_segments as u64, shape.max_segment_size)?;
            if let Some(map) = row_map {
                shape.check_mask_rows(map, rows.row_count(words.len(), num_segments))?;
            }
        }
        shape.check_inputs(call)?;
        shape.check_outputs(call)?;
        shape.check_indices(call, length_bound)?;
        Ok(shape)
    }

    /// Rearranges the rows of this shape as a [`RowGrid`] with the given `dimensions`, and repeats the checks
    /// that depend on where the rows are. `call` must be the call from which the shape was resolved. Returns
    /// [`Error::NotRows`] unless the rows have one nonzero length and no starts, and the grid has the same
    /// number of rows.
    pub(crate) fn with_row_grid<K: Key>(
        mut self,
        call: &Call<'a, '_, K, HostMemory>,
        dimensions: &'a [[usize; 2]],
    ) -> Result<Self, Error> {
        let (ResolvedLayout::Rows { size: SegmentValues::Uniform(length @ 1..), .. }, Some(grid)) =
            (self.layout, RowGrid::new(dimensions, self.num_segments))
        else {
            return Err(Error::NotRows);
        };
        self.layout = ResolvedLayout::RowGrid { grid, length };
        self.check_inputs(call)?;
        self.check_indices(call, length as u64)?;
        Ok(self)
    }

    /// Checks that the key buffer and the value buffer cover all segments. Also sets `total_keys`.
    #[inline]
    fn check_inputs<K: Key>(&mut self, call: &Call<'_, '_, K, HostMemory>) -> Result<(), Error> {
        let required_len = self.count_keys_and_extent(call.element_stride);
        check_buffer_len(BufferName::Keys, required_len, call.keys.len())?;
        if let PayloadOut::Values { width, input, .. } = &call.payload {
            check_buffer_len(BufferName::Values, required_len, input.len() / width)?;
        }
        Ok(())
    }

    /// Sets `total_keys`, and returns the number of elements that the key buffer must have.
    fn count_keys_and_extent(&mut self, stride: usize) -> u128 {
        // The span of a single row of `keys` keys, whose pitch does not matter.
        let elements_spanned_by_keys = |keys: u64| elements_spanned_by_rows(1, 0, keys, stride);
        match self.layout {
            ResolvedLayout::Axis { axis, length } => {
                self.total_keys = self.num_segments as u128 * length as u128;
                elements_spanned_by_axis(axis, self.num_segments as u64, length as u64)
            }
            ResolvedLayout::Rows { pitch, size: SegmentValues::Uniform(size) } => {
                self.total_keys = self.num_segments as u128 * size as u128;
                elements_spanned_by_rows(self.num_segments as u64, pitch as u64, size as u64, stride)
            }
            ResolvedLayout::RowGrid { grid, length } => {
                self.total_keys = self.num_segments as u128 * length as u128;
                grid.last_row_start() + elements_spanned_by_keys(length as u64)
            }
            ResolvedLayout::Rows { pitch, size } => {
                // Any row may reach furthest, because rows may overlap or be empty. The span of `i + 1` rows
                // of row `i`'s length ends where row `i` ends.
                let mut required_len = 0;
                for (i, size) in (0..self.num_segments).map(|i| (i, size.get(i))) {
                    self.total_keys += size as u128;
                    required_len = required_len.max(elements_spanned_by_rows(
                        i as u64 + 1,
                        pitch as u64,
                        size as u64,
                        stride,
                    ));
                }
                required_len
            }
            ResolvedLayout::RowsWithStarts { pitch, size, starts, .. } => {
                let mut required_len = 0;
                for (i, size) in
                    (0..self.num_segments).map(|i| (i, size.get(i))).filter(|&(_, size)| size > 0)
                {
                    self.total_keys += size as u128;
                    let end = (SegmentValues::PerSegment(starts).get(i) + size) as u64;
                    required_len =
                        required_len.max(elements_spanned_by_rows(i as u64 + 1, pitch as u64, end, stride));
                }
                required_len
            }
            ResolvedLayout::Ragged { offsets, .. } => {
                let first = offsets.get(0).unwrap_or(0);
                let last = offsets.get(self.num_segments).unwrap_or(first);
                self.total_keys = last.abs_diff(first);
                // The offsets have already been checked against the key buffer, but the value buffer must be
                // checked too. The offsets do not decrease, so the last one is the end of all segments.
                elements_spanned_by_keys(if self.total_keys == 0 { 0 } else { last as u64 })
            }
            ResolvedLayout::Windows { begins, ends, .. } => {
                let mut max_end = 0;
                for window in (0..self.num_segments).map(|i| window_range(&begins, &ends, i)) {
                    self.total_keys += window.len() as u128;
                    max_end = max_end.max(window.end);
                }
                elements_spanned_by_keys(max_end as u64)
            }
        }
    }

    /// Checks the row map of a mask that has `row_count` rows. An entry beyond the last row is an error,
    /// unless its segment is empty or has a `k` of 0. A negative entry is valid, and means "not masked".
    pub(super) fn check_mask_rows(
        &self,
        row_map: &IntView<'_, HostMemory>,
        row_count: usize,
    ) -> Result<(), Error> {
        check_buffer_len(BufferName::MaskRowMap, self.num_segments as u128, row_map.len())?;
        row_map.try_for_each(0..self.num_segments, |segment, value| {
            let HostSegment { len, k, .. } = self.segment(segment);
            let hi = row_count as i128 - 1;
            if value <= hi || len == 0 || k == 0 {
                return Ok(());
            }
            Err(Error::OutOfBounds {
                argument: ArgumentName::MaskRow,
                segment: Some(segment),
                lo: -1,
                hi,
                value,
            })
        })
    }

    /// Checks that all output buffers are long enough.
    fn check_outputs<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>) -> Result<(), Error> {
        let KthOut { keys, better_counts, tie_counts } = &call.kth_out;
        for (buffer, len) in [
            (BufferName::KthKeys, keys.as_deref().map(<[K]>::len)),
            (BufferName::BetterCounts, better_counts.as_deref().map(<[u32]>::len)),
            (BufferName::TieCounts, tie_counts.as_deref().map(<[u32]>::len)),
            (BufferName::ItemCounts, call.item_counts.as_deref().map(<[u32]>::len)),
        ] {
            len.map_or(Ok(()), |len| check_buffer_len(buffer, self.num_segments as u128, len))?;
        }
        if let Some(keys_out) = &call.keys_out {
            check_buffer_len(BufferName::KeysOut, self.key_output_rows.required_elements, keys_out.len())?;
        }
        if let Some(raw_indices) = &call.raw_indices {
            check_buffer_len(BufferName::RawIndices, self.output_rows.required_elements, raw_indices.len())?;
        }
        match &call.payload {
            PayloadOut::None => Ok(()),
            PayloadOut::Index(indices) => {
                check_buffer_len(BufferName::IndicesOut, self.output_rows.required_elements, indices.len())
            }
            PayloadOut::Values { width, output, .. } => check_buffer_len(
                BufferName::ValuesOut,
                self.output_rows.required_elements,
                output.len() / width,
            ),
        }
    }

    fn find_max_segment_size(&self) -> usize {
        match self.layout {
            ResolvedLayout::Axis { length, .. } => length,
            ResolvedLayout::Rows { size: SegmentValues::Uniform(size), .. } => size,
            _ => (0..self.num_segments).map(|i| self.segment(i).len).max().unwrap_or(0),
        }
    }
}

/// Checks that the offsets of ragged segments are within `0..=key_count` and do not decrease, and that no
/// segment is longer than `max_length`. Returns the length of the longest segment.
fn check_offsets(offsets: &IntView<'_, HostMemory>, key_count: u64, max_length: u64) -> Result<usize, Error> {
    offsets.try_for_each(0..offsets.len(), |index, offset| {
        let is_within = (0..=i128::from(key_count)).contains(&offset);
        is_within.ok_or(Error::OffsetOutOfRange { index, offset, limit: key_count })
    })?;
    let (mut start, mut longest) = (offsets.get(0).unwrap_or(0), 0);
    offsets.try_for_each(1..offsets.len(), |index, end| {
        let segment = index - 1;
        if start > end {
            return Err(Error::OffsetsNotMonotone { segment, start, end });
        }
        longest = longest.max(checked_segment_size(Some(segment), end - start, 0, max_length.into())?);
        start = end;
        Ok(())
    })?;
    Ok(longest)
}

/// Checks that no row has a negative start, and that no row's start plus its length exceeds `limit`, in keys.
/// Empty rows are checked too.
fn check_starts(
    starts: &IntView<'_, HostMemory>,
    sizes: &SegmentValues<'_>,
    segments: usize,
    limit: u64,
) -> Result<(), Error> {
    check_buffer_len(BufferName::Starts, segments as u128, starts.len())?;
    starts.try_for_each(0..segments, |segment, begin| {
        let end = begin + sizes.get(segment) as i128;
        let is_within = begin >= 0 && end <= limit.into();
        is_within.ok_or(Error::WindowOutOfRange { segment, begin, end, limit })
    })
}

/// Checks that each non-empty window is within `0..key_count`, and is not longer than `max_length`. A window
/// is empty if its end is at most its begin, or at most 0.
fn check_windows(
    begins: &IntView<'_, HostMemory>,
    ends: &IntView<'_, HostMemory>,
    key_count: u64,
    max_length: u64,
) -> Result<(), Error> {
    for segment in 0..begins.len() {
        let (Some(begin), Some(end)) = (begins.get(segment), ends.get(segment)) else { continue };
        if end <= begin.max(0) {
            // The window is empty, so its begin and end may have any value.
            continue;
        }
        if begin < 0 || end > i128::from(key_count) {
            return Err(Error::WindowOutOfRange { segment, begin, end, limit: key_count });
        }
        checked_segment_size(Some(segment), end - begin, 0, max_length.into())?;
    }
    Ok(())
}
