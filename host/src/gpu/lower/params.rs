//! Computes a call's [`KernelParams`], and checks that its buffers are aligned and do not overlap.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceSegmentLayout, DeviceShape, EligibleKeys, IntRegion,
    PageTableRegion, PayloadRegions, Region,
};
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::{MAX_READ_BUFFERS, MAX_WRITTEN_BUFFERS};
use crate::table::TableLayout;
use crate::validate::{check_buffer_len, check_no_overlap, elements_spanned_by_rows};
use arrayvec::ArrayVec;
use cluster_topk_abi::params::{
    self as abi, BooleanMask, Eligibility, Flags, IndexMap, KernelParams, ScalarSource, ScalarType,
    SegmentForm, SegmentStarts, ValueKind,
};
use cluster_topk_abi::policy::SortWorkspace;

/// The result of [`lower`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoweredParams {
    /// The parameters that all kernels of the call share. The fields of a particular launch are set later.
    pub params: KernelParams,
    /// The device address of the workspace; 0 if the call needs none.
    pub workspace_address: u64,
    /// The call's mask if it consists of booleans, which [`KernelParams`] cannot describe.
    pub booleans: BooleanMask,
}

/// Computes the kernel parameters of a call whose buffers have been acquired. `shape` must be the result of
/// [`DeviceShape::from_call`] for that call.
///
/// `workspace_bytes` is the size of the workspace that the call needs. If it is 0, the workspace is ignored.
///
/// # Errors
///
/// Returns [`Error::Unaligned`], [`Error::Overlap`] or [`Error::WorkspaceMissing`]. Returns
/// [`Error::BufferTooShort`] if the workspace is too small.
pub(crate) fn lower(
    call: &DeviceCall,
    shape: &DeviceShape,
    workspace_bytes: u64,
) -> Result<LoweredParams, Error> {
    let mut buffers = BufferRanges::default();
    let key_bytes = call.key_type.width().bytes() as usize;
    let mut params = KernelParams::empty(call.key_type, call.direction, call.contract);
    params.keys_in = buffers.add_input(BufferName::Keys, call.keys, key_bytes, key_bytes)?;
    params.set_order(call.eligible.nan_order, call.eligible.skipped_key);
    if call.eligible.by_magnitude {
        params.set_by_magnitude();
    }
    params.keys_len = shape.readable_elements;
    params.key_element_stride = call.element_stride as u64;
    params.num_segments = shape.num_segments as u32;
    // A single output row has no use for the caller's pitch. Rows that are interleaved along an axis count as
    // one row here.
    let has_one_output_row = shape.num_segments <= shape.axis.inner_size.into();
    params.output_pitch = if has_one_output_row { shape.max_k } else { shape.output_pitch };
    params.k = lower_scalar(&mut buffers, BufferName::Ks, &call.k)?;
    match &call.segments {
        DeviceSegmentLayout::Rows { size, .. } => {
            params.size = lower_scalar(&mut buffers, call.indexer.size_rule.buffer_name(), size)?;
            params.next_n = call.indexer.size_rule.next_n as u32;
            params.flags.set(Flags::LENGTHS_ARE_ENDS, call.indexer.sizes_are_ends());
            params.segment_stride = shape.row_pitch;
            if let Some(starts) = &call.indexer.starts {
                params.offsets = lower_sequence(&mut buffers, BufferName::Starts, starts, i64::MAX)?;
            }
        }
        // Kernels that read along an axis get its strides in a separate parameter.
        DeviceSegmentLayout::Axis { .. } => {
            params.size = ScalarSource::immediate(shape.max_segment_size as i64)
        }
        DeviceSegmentLayout::Ragged { offsets, .. } => {
            params.segment_form = SegmentForm::Offsets;
            params.offsets = lower_sequence(&mut buffers, BufferName::Offsets, offsets, i64::MAX)?;
            params.size = ScalarSource::immediate(shape.max_segment_size as i64);
        }
        DeviceSegmentLayout::Windows { begins, ends, .. } => {
            // `size` holds the ends here, but its maximum applies to the lengths.
            params.segment_form = SegmentForm::Windows;
            params.offsets = lower_sequence(&mut buffers, BufferName::Begins, begins, i64::MAX)?;
            params.size =
                lower_sequence(&mut buffers, BufferName::Ends, ends, shape.max_segment_size as i64)?;
        }
    }
    // The two flags below promise that `k` is at most the output pitch. That loses no items, because a
    // smaller pitch is only valid if no segment is longer than the pitch.
    let immediate_k = ScalarSource::immediate(shape.max_k.min(params.output_pitch) as i64);
    if call.are_sizes_known() {
        // `DeviceShape::from_call` has checked that every row is within the key buffer.
        params.flags.insert(Flags::HOST_CHECKED);
        params.size = ScalarSource::immediate(shape.max_segment_size as i64);
        params.k = immediate_k;
    } else if has_padded_rows(call, shape) {
        params.flags.insert(Flags::PADDED_ROWS);
        params.size.max = shape.max_segment_size as i64;
        params.k = immediate_k;
    }
    if let Some(out) = call.keys_out {
        params.keys_out = buffers.add_output(BufferName::KeysOut, out, key_bytes, key_bytes)?;
        params.flags.insert(Flags::WRITE_KEYS);
    }
    let options = &mut params.options;
    match call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { kind, output } => {
            let index_bytes = if kind == ValueKind::IndexI64 { 8 } else { 4 };
            params.value_kind = kind;
            params.values_out =
                buffers.add_output(BufferName::IndicesOut, output, index_bytes, index_bytes)?;
            options.index_map = lower_index_map(&mut buffers, call, shape)?;
            options.raw_indices =
                buffers.add_optional_output(BufferName::RawIndices, call.indexer.raw_indices, index_bytes)?;
        }
        PayloadRegions::Values { width, input, output } => {
            params.value_kind = ValueKind::Payload;
            params.payload_bytes = width as u8;
            // Values need no alignment, because a kernel copies them in pieces that are small enough for
            // their width and for both addresses.
            let (element_bytes, alignment) = (1, 1);
            params.values_in = buffers.add_input(BufferName::Values, input, element_bytes, alignment)?;
            params.values_out =
                buffers.add_output(BufferName::ValuesOut, output, element_bytes, alignment)?;
        }
    }
    options.eligibility = lower_eligibility(&mut buffers, call, shape)?;
    options.kth_keys = buffers.add_optional_output(BufferName::KthKeys, call.kth.keys, key_bytes)?;
    options.better_counts =
        buffers.add_optional_output(BufferName::BetterCounts, call.kth.better_counts, size_of::<u32>())?;
    options.tie_counts =
        buffers.add_optional_output(BufferName::TieCounts, call.kth.tie_counts, size_of::<u32>())?;
    options.item_counts =
        buffers.add_optional_output(BufferName::ItemCounts, call.indexer.item_counts, size_of::<u32>())?;
    options.fill_len = if call.indexer.fills_to_pitch { shape.output_pitch } else { 0 };
    if let Some(fill) = &call.fill {
        let value = u128::from_le_bytes(fill.value);
        params.flags.insert(Flags::FILL);
        params.fill_key = fill.key;
        params.fill_value_lo = value as u64;
        params.fill_value_hi = (value >> 64) as u64;
        params.fill_index = fill.index;
    }
    let mut workspace_address = 0;
    if workspace_bytes > 0 {
        let name = BufferName::Workspace;
        let workspace = call.workspace.ok_or(Error::WorkspaceMissing { required: workspace_bytes })?;
        check_buffer_len(name, workspace_bytes.into(), workspace.len)?;
        let (element_bytes, alignment) = (1, const { SortWorkspace::ALIGN as usize });
        workspace_address = buffers.add_output(name, workspace, element_bytes, alignment)?;
    }
    let booleans = match (call.eligible.mask, call.eligible.booleans) {
        (Some((bytes, _)), Some(layout)) => BooleanMask {
            address: lower_integers(&mut buffers, BufferName::Mask, &bytes)?,
            starts: SegmentStarts::new(layout.row_starts()),
            stride: layout.strides[2] as u64,
        },
        _ => BooleanMask::NONE,
    };
    check_no_overlap(&buffers.outputs, &buffers.inputs)?;
    Ok(LoweredParams { params, workspace_address, booleans })
}

/// Returns whether the call meets the conditions of [`Flags::PADDED_ROWS`]: only its 32-bit row lengths are
/// in device memory, and the key buffer has space for every row at the maximum length.
fn has_padded_rows(call: &DeviceCall, shape: &DeviceShape) -> bool {
    let DeviceSegmentLayout::Rows {
        size: DeviceScalar { source: DeviceScalarSource::Sequence(sizes), .. },
        ..
    } = call.segments
    else {
        return false;
    };
    let max_elements_read = elements_spanned_by_rows(
        shape.num_segments,
        shape.row_pitch,
        shape.max_segment_size,
        call.element_stride,
    );
    sizes.element_type.bytes() == 4
        && matches!(call.k.source, DeviceScalarSource::Immediate(_))
        && call.indexer.starts.is_none()
        && max_elements_read <= shape.readable_elements.into()
}

/// Describes the rows of a mask or a page table that has `elements` elements. `map` is its row map, which
/// gives the row that each segment uses, and `name` identifies the map in errors.
fn lower_table_rows(
    buffers: &mut BufferRanges,
    name: BufferName,
    map: &Option<IntRegion>,
    elements: usize,
    rows: TableLayout,
    shape: &DeviceShape,
) -> Result<abi::TableRows, Error> {
    let segments = shape.num_segments as usize;
    let row_map = match map {
        Some(map) => lower_sequence(buffers, name, map, i64::MAX)?,
        None => ScalarSource::immediate(0),
    };
    Ok(abi::TableRows {
        row_map,
        pitch: rows.pitch() as u64,
        count: rows.row_count(elements, segments) as u64,
    })
}

/// Describes the call's packed mask, and the keys that are always selected.
fn lower_eligibility(
    buffers: &mut BufferRanges,
    call: &DeviceCall,
    shape: &DeviceShape,
) -> Result<Eligibility, Error> {
    let EligibleKeys { mask, booleans, always_first, always_last, .. } = call.eligible;
    let unmasked = Eligibility { forced_first: always_first, forced_last: always_last, ..Eligibility::ALL };
    let Some((words, rows)) = mask.filter(|_| booleans.is_none()) else { return Ok(unmasked) };
    let rows = lower_table_rows(
        buffers,
        BufferName::MaskRowMap,
        &call.indexer.mask_row_map,
        words.region.len,
        rows,
        shape,
    )?;
    // A mask without rows must not be read, even if the row map refers to a row. 2^26 words of 32 bits cover
    // the longest possible segment.
    let words_per_row = if rows.count == 0 { 0 } else { shape.mask_words.min(1 << 26) as u32 };
    // An empty mask may have the address 0, which would mean "no mask". Such a mask is never read, so any
    // other aligned address will do.
    let mask = lower_integers(buffers, BufferName::Mask, &words)?.max(4);
    Ok(Eligibility { mask, words_per_row, rows, ..unmasked })
}

/// Describes the offset and the page table that are applied to the selected indices.
fn lower_index_map(
    buffers: &mut BufferRanges,
    call: &DeviceCall,
    shape: &DeviceShape,
) -> Result<IndexMap, Error> {
    // A kernel clamps a `u64` to `i64::MAX` when it loads it. Indices are computed modulo 2^64, so loading
    // the same bits as an `i64` gives the right result.
    let u64_as_i64 =
        |element_type| if element_type == ScalarType::U64 { ScalarType::I64 } else { element_type };
    let mut offset = match &call.index_offset {
        Some(offset) => lower_scalar(buffers, BufferName::IndexOffsets, offset)?,
        None => ScalarSource::immediate(0),
    };
    offset.element_type = u64_as_i64(offset.element_type);
    let pages = match &call.page_table {
        Some(PageTableRegion { entries, page_size, rows }) => abi::PageTable {
            address: lower_integers(buffers, BufferName::PageTable, entries)?,
            rows: lower_table_rows(
                buffers,
                BufferName::PageTableRowMap,
                &call.indexer.page_row_map,
                entries.region.len,
                *rows,
                shape,
            )?,
            page_size: *page_size as u32,
            entry_type: u64_as_i64(entries.element_type),
            ..abi::PageTable::NONE
        },
        None => abi::PageTable::NONE,
    };
    Ok(IndexMap { offset, pages })
}

/// The buffers that a call reads and writes, as `(name, address, bytes)`, for the overlap check.
#[derive(Default)]
struct BufferRanges {
    outputs: ArrayVec<(BufferName, u64, u64), MAX_WRITTEN_BUFFERS>,
    inputs: ArrayVec<(BufferName, u64, u64), MAX_READ_BUFFERS>,
}

impl BufferRanges {
    /// Checks the alignment of an input, records its byte range, and returns its address.
    fn add_input(
        &mut self,
        name: BufferName,
        region: Region,
        element_bytes: usize,
        alignment: usize,
    ) -> Result<u64, Error> {
        self.inputs.push(aligned_byte_range(name, region, element_bytes, alignment)?);
        Ok(region.address)
    }

    /// Checks the alignment of an output, records its byte range, and returns its address.
    fn add_output(
        &mut self,
        name: BufferName,
        region: Region,
        element_bytes: usize,
        alignment: usize,
    ) -> Result<u64, Error> {
        self.outputs.push(aligned_byte_range(name, region, element_bytes, alignment)?);
        Ok(region.address)
    }

    /// Adds an output that must be aligned to its element size, and returns its address. Returns 0 if the
    /// call does not have this output.
    fn add_optional_output(
        &mut self,
        name: BufferName,
        region: Option<Region>,
        element_bytes: usize,
    ) -> Result<u64, Error> {
        region.map_or(Ok(0), |region| self.add_output(name, region, element_bytes, element_bytes))
    }
}

/// Checks the alignment of `region`, and returns `(name, address, bytes)`.
fn aligned_byte_range(
    name: BufferName,
    region: Region,
    element_bytes: usize,
    alignment: usize,
) -> Result<(BufferName, u64, u64), Error> {
    if region.address.is_multiple_of(alignment as u64) {
        Ok((name, region.address, region.len as u64 * element_bytes as u64))
    } else {
        Err(Error::Unaligned { buffer: name, address: region.address, required: alignment })
    }
}

/// Adds an array of integers to the inputs, and returns its address.
fn lower_integers(buffers: &mut BufferRanges, name: BufferName, integers: &IntRegion) -> Result<u64, Error> {
    let width = integers.element_type.bytes() as usize;
    buffers.add_input(name, integers.region, width, width)
}

/// Describes an integer argument, and adds its buffer to the inputs if it has one.
fn lower_scalar(
    buffers: &mut BufferRanges,
    name: BufferName,
    scalar: &DeviceScalar,
) -> Result<ScalarSource, Error> {
    let max = scalar.hi as i64;
    Ok(match &scalar.source {
        DeviceScalarSource::Immediate(value) => ScalarSource::immediate(*value as i64),
        DeviceScalarSource::Deferred(value) => {
            ScalarSource::deferred(lower_integers(buffers, name, value)?, value.element_type, max)
        }
        DeviceScalarSource::Sequence(values) => lower_sequence(buffers, name, values, max)?,
    })
}

/// Describes an array of per-segment integers, such as lengths or offsets, and adds it to the inputs. `max`
/// is the upper bound that the kernel applies; `i64::MAX` means none.
fn lower_sequence(
    buffers: &mut BufferRanges,
    name: BufferName,
    values: &IntRegion,
    max: i64,
) -> Result<ScalarSource, Error> {
    let address = lower_integers(buffers, name, values)?;
    Ok(ScalarSource::deferred_sequence(address, values.region.len as u64, values.element_type, max))
}
