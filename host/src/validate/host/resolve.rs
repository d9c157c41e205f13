//! The checks of a call whose numbers all lie in host memory.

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

/// Checks one argument's values with `check` and says where they are.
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

/// The same for the lengths of rows.
fn resolve_sizes<'a>(
    size: &LoweredArg<'a, HostMemory>,
    rule: SizeRule,
    starts: Option<IntView<'a, HostMemory>>,
    segments: usize,
) -> Result<SegmentValues<'a>, Error> {
    let needed =
        required_size_count(segments as u64, rule.next_n, matches!(size.source, ArgSource::Sequence(_)))?;
    let sizes = match size.source {
        ArgSource::Sequence(sizes) if rule.are_ends || rule.next_n != 1 => sizes,
        _ => return resolve_values(size, segments, BufferName::Sizes, checked_segment_size),
    };
    check_buffer_len(rule.buffer_name(), needed.into(), sizes.len())?;
    check_buffer_len(BufferName::Starts, segments as u128, starts.map_or(segments, |starts| starts.len()))?;
    let lengths = DerivedLengths { sizes, next_n: rule.next_n, starts: starts.filter(|_| rule.are_ends) };
    (0..segments)
        .try_for_each(|i| checked_segment_size(Some(i), lengths.get(i), size.lo, size.hi).map(drop))?;
    Ok(SegmentValues::Derived(lengths))
}

impl<'a> HostShape<'a> {
    /// Checks where the segments lie among so many `keys`, and their `k`. The shape has no output rows yet.
    /// It comes with the keys that a segment may hold as declared: by these the outputs are measured, so that
    /// their lengths do not depend on the data.
    #[inline]
    pub(super) fn resolve_segments(
        form: &SegmentLayout<'a, HostMemory>,
        k: &LoweredArg<'a, HostMemory>,
        keys: usize,
        stride: usize,
    ) -> Result<(Self, u64), Error> {
        if stride == 0 {
            return Err(Error::ZeroStride);
        }
        // The keys there are when every `stride`-th element is one.
        let strided_keys = keys.div_ceil(stride) as u64;

        let max_k = check_bounds(ArgumentName::K, k.lo, k.hi)?;
        let (mut axis, mut longest) = (AxisStrides::NONE, None);
        let (num_segments, bound, layout) = match form {
            SegmentLayout::Axis { outer, length, inner, element_stride, max_length } => {
                let lines;
                (lines, axis) = resolve_axis([*outer, *length, *inner], *element_stride, *max_length)?;
                let length = *length as usize;
                (lines as usize, length as u64, ResolvedLayout::Axis { axis, length })
            }
            SegmentLayout::Rows { count, size, pitch, starts, size_rule } => {
                let segments = checked_segment_count(*count, 1)? as usize;
                let mut bound = check_bounds(ArgumentName::SegmentSize, size.lo, size.hi)?;
                let sizes = resolve_sizes(size, *size_rule, *starts, segments)?;
                if let ArgSource::Immediate(_) = size.source {
                    bound = sizes.get(0) as u64;
                }
                let pitch = match (*pitch, size.source) {
                    (Some(pitch), _) => pitch,
                    (None, ArgSource::Immediate(_)) => bound as usize,
                    (None, _) => implied_pitch(segments as u64, bound, keys)? as usize,
                };
                let layout = match *starts {
                    None => ResolvedLayout::Rows { pitch, size: sizes },
                    Some(starts) => {
                        let limit = size_rule.span.unwrap_or_else(|| pitch.div_ceil(stride));
                        check_starts(&starts, &sizes, segments, limit as u64)?;
                        ResolvedLayout::RowsWithStarts { pitch, size: sizes, starts, stride }
                    }
                };
                (segments, size.source.clamp_bound_to_type(bound), layout)
            }
            SegmentLayout::Ragged { offsets, max_length } => {
                let segments = checked_segment_count(offsets.len().saturating_sub(1) as i128, 1)? as usize;
                let bound = checked_max_length(*max_length)?;
                longest = Some(check_offsets(offsets, strided_keys, bound)?);
                (segments, bound.min(strided_keys), ResolvedLayout::Ragged { offsets: *offsets, stride })
            }
            SegmentLayout::Windows { begins, ends, max_length } => {
                let segments = checked_segment_count(begins.len() as i128, 1)? as usize;
                check_buffer_len(BufferName::Ends, segments as u128, ends.len())?;
                let bound = checked_max_length(*max_length)?;
                check_windows(begins, ends, strided_keys, bound)?;
                let layout = ResolvedLayout::Windows { begins: *begins, ends: *ends, stride };
                (segments, bound.min(strided_keys), layout)
            }
        };
        let is_immediate = matches!(k.source, ArgSource::Immediate(_));
        let k = resolve_values(k, num_segments, BufferName::Ks, checked_k)?;
        // An immediate is known exactly; its static bounds say no more.
        let max_k = if is_immediate { k.get(0) as u64 } else { max_k };
        let none = OutputRows { row_len: 0, pitch: 0, required_elements: 0 };
        let (output_rows, key_output_rows) = (none, none);
        let mut shape = Self {
            num_segments,
            max_segment_size: 0,
            max_k,
            total_keys: 0,
            output_rows,
            key_output_rows,
            axis,
            layout,
            k,
        };
        shape.max_segment_size = longest.unwrap_or_else(|| shape.find_max_segment_size()) as u64;
        Ok((shape, bound))
    }

    /// Checks everything there is to check about a call in host memory.
    pub(crate) fn resolve<K: Key>(call: &Call<'a, '_, K, HostMemory>) -> Result<Self, Error> {
        let (mut shape, bound) =
            Self::resolve_segments(&call.layout, &call.k, call.keys.len(), call.element_stride)?;
        let Self { num_segments, max_k, axis, .. } = shape;
        match call.index_map.offset.map(|offset| offset.source) {
            None | Some(ArgSource::Immediate(_)) => {}
            Some(ArgSource::Deferred(one)) => {
                check_buffer_len(BufferName::IndexOffsets, u128::from(num_segments > 0), one.len())?;
            }
            Some(ArgSource::Sequence(each)) => {
                check_buffer_len(BufferName::IndexOffsets, num_segments as u128, each.len())?;
            }
        }
        let is_filled = call.effective_fill().is_some();
        let rows = |name, pitch| match call.fills_to_pitch {
            false => {
                checked_axis_output_rows(axis, num_segments as u64, max_k, bound, name, pitch, is_filled)
            }
            true if is_filled => checked_full_pitch_rows(num_segments as u64, max_k, name, pitch),
            true => Err(Error::FillMissing),
        };
        shape.output_rows = rows(ArgumentName::OutputPitch, call.output_pitch)?;
        shape.key_output_rows = call
            .keys_pitch
            .map_or(Ok(shape.output_rows), |pitch| rows(ArgumentName::KeysPitch, Some(pitch)))?;

        if let Some(PageMapping { table, page_size }) = &call.index_map.pages {
            // With an offset the indices may lie anywhere.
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
            let stated = call.layout.declared_lengths();
            mask.check_declared_lengths(stated)?;
            if mask.length_range.is_some() && !matches!(stated, DeclaredLengths::Exactly(_)) {
                (0..num_segments).try_for_each(|i| mask.check_covers_segment(i, shape.segment(i).len))?;
            }
            checked_mask_width((words.len(), *rows), num_segments as u64, shape.max_segment_size)?;
            if let Some(map) = row_map {
                shape.check_mask_rows(map, rows.row_count(words.len(), num_segments))?;
            }
        }
        shape.check_inputs(call)?;
        shape.check_outputs(call)?;
        shape.check_indices(call, bound)?;
        Ok(shape)
    }

    /// The shape of the `call` that it was resolved from, if its rows lie on a grid with these `dimensions`.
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

    /// Also counts the keys.
    #[inline]
    fn check_inputs<K: Key>(&mut self, call: &Call<'_, '_, K, HostMemory>) -> Result<(), Error> {
        let elements = self.count_keys_and_extent(call.element_stride);
        check_buffer_len(BufferName::Keys, elements, call.keys.len())?;
        if let PayloadOut::Values { width, input, .. } = &call.payload {
            check_buffer_len(BufferName::Values, elements, input.len() / width)?;
        }
        Ok(())
    }

    /// Counts the keys of all segments and returns how many elements the key buffer must hold.
    fn count_keys_and_extent(&mut self, stride: usize) -> u128 {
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
                grid.last_row_start() + elements_spanned_by_rows(1, 0, length as u64, stride)
            }
            ResolvedLayout::Rows { pitch, size } => {
                let mut elements = 0;
                for (i, size) in (0..self.num_segments).map(|i| (i, size.get(i))) {
                    self.total_keys += size as u128;
                    elements = elements.max(elements_spanned_by_rows(
                        i as u64 + 1,
                        pitch as u64,
                        size as u64,
                        stride,
                    ));
                }
                elements
            }
            ResolvedLayout::RowsWithStarts { pitch, size, starts, .. } => {
                let mut elements = 0;
                for (i, size) in
                    (0..self.num_segments).map(|i| (i, size.get(i))).filter(|&(_, size)| size > 0)
                {
                    self.total_keys += size as u128;
                    let end = (SegmentValues::PerSegment(starts).get(i) + size) as u64;
                    elements =
                        elements.max(elements_spanned_by_rows(i as u64 + 1, pitch as u64, end, stride));
                }
                elements
            }
            ResolvedLayout::Ragged { offsets, .. } => {
                let first = offsets.get(0).unwrap_or(0);
                let last = offsets.get(self.num_segments).unwrap_or(first);
                self.total_keys = last.abs_diff(first);
                // The offsets were checked against the keys already, but the values must reach as far. They
                // are monotone, so the last one is the end of all that is read.
                elements_spanned_by_rows(1, 0, if self.total_keys == 0 { 0 } else { last as u64 }, stride)
            }
            ResolvedLayout::Windows { begins, ends, .. } => {
                let mut last = 0;
                for window in (0..self.num_segments).map(|i| window_range(&begins, &ends, i)) {
                    self.total_keys += window.len() as u128;
                    last = last.max(window.end);
                }
                elements_spanned_by_rows(1, 0, last as u64, stride)
            }
        }
    }

    /// Checks that no segment which may select a key has a row beyond the `rows` of the mask.
    pub(super) fn check_mask_rows(&self, map: &IntView<'_, HostMemory>, rows: usize) -> Result<(), Error> {
        check_buffer_len(BufferName::MaskRowMap, self.num_segments as u128, map.len())?;
        map.try_for_each(0..self.num_segments, |segment, value| {
            let (HostSegment { len, k, .. }, hi) = (self.segment(segment), rows as i128 - 1);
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
        if let Some(raw) = &call.raw_indices {
            check_buffer_len(BufferName::RawIndices, self.output_rows.required_elements, raw.len())?;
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

/// Checks the offsets of ragged segments, and returns the length of the longest.
fn check_offsets(offsets: &IntView<'_, HostMemory>, keys: u64, max_length: u64) -> Result<usize, Error> {
    offsets.try_for_each(0..offsets.len(), |index, offset| {
        let is_within = (0..=i128::from(keys)).contains(&offset);
        is_within.ok_or(Error::OffsetOutOfRange { index, offset, limit: keys })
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

/// Rows with starts lie within the `limit` keys of their span, also empty ones.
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

/// Segments by begin and end lie within the keys, but for empty ones.
fn check_windows(
    begins: &IntView<'_, HostMemory>,
    ends: &IntView<'_, HostMemory>,
    keys: u64,
    max_length: u64,
) -> Result<(), Error> {
    for segment in 0..begins.len() {
        let (Some(begin), Some(end)) = (begins.get(segment), ends.get(segment)) else { continue };
        if end <= begin.max(0) {
            continue;
        }
        if begin < 0 || end > i128::from(keys) {
            return Err(Error::WindowOutOfRange { segment, begin, end, limit: keys });
        }
        checked_segment_size(Some(segment), end - begin, 0, max_length.into())?;
    }
    Ok(())
}
