//! The parameter block of a kernel.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceShape, EligibleKeys, IntRegion, PageTableRegion,
    PayloadRegions, Region, SegmentsForm,
};
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::{MAX_READ_BUFFERS, MAX_WRITTEN_BUFFERS};
use crate::table::TableLayout;
use crate::validate::{check_buffer_len, check_no_overlap, elements_spanned_by_rows};
use arrayvec::ArrayVec;
use cluster_topk_abi::params::{
    self as abi, Eligibility, Flags, IndexMap, KernelParams, ScalarSource, ScalarType, SegmentForm, ValueKind,
};
use cluster_topk_abi::policy::SortWorkspace;

/// A call as its kernels get it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoweredParams {
    /// What every kernel of the call gets; the engine adds the shape of the launch.
    pub params: KernelParams,
    /// Device address of the workspace; 0 where the call needs none.
    pub workspace_address: u64,
}

/// Lowers a call that [`DeviceShape::of`] has checked and that needs `workspace_bytes` bytes of workspace. A
/// workspace that is not needed is ignored.
///
/// # Errors
///
/// [`Error::Unaligned`], [`Error::Overlap`], [`Error::WorkspaceMissing`], or [`Error::BufferTooShort`] for
/// the workspace.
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
    // A pitch lies between rows. Those that are interleaved count as one.
    let is_alone = shape.num_segments <= shape.axis.inner_size.into();
    params.output_pitch = if is_alone { shape.max_k } else { shape.output_pitch };
    params.k = lower_scalar(&mut buffers, BufferName::Ks, &call.k)?;
    match &call.segments {
        SegmentsForm::Rows { size, .. } => {
            params.size = lower_scalar(&mut buffers, call.indexer.size_rule.buffer_name(), size)?;
            params.next_n = call.indexer.size_rule.next_n as u32;
            params.flags.set(Flags::LENGTHS_ARE_ENDS, call.indexer.sizes_are_ends());
            params.segment_stride = shape.row_pitch;
            if let Some(starts) = &call.indexer.starts {
                params.offsets = lower_sequence(&mut buffers, BufferName::Starts, starts, i64::MAX)?;
            }
        }
        // Only kernels that know the axis read these segments.
        SegmentsForm::Axis { .. } => params.size = ScalarSource::immediate(shape.max_segment_size as i64),
        SegmentsForm::Ragged { offsets, .. } => {
            params.segment_form = SegmentForm::Offsets;
            params.offsets = lower_sequence(&mut buffers, BufferName::Offsets, offsets, i64::MAX)?;
            params.size = ScalarSource::immediate(shape.max_segment_size as i64);
        }
        SegmentsForm::Windows { begins, ends, .. } => {
            params.segment_form = SegmentForm::Windows;
            params.offsets = lower_sequence(&mut buffers, BufferName::Begins, begins, i64::MAX)?;
            params.size =
                lower_sequence(&mut buffers, BufferName::Ends, ends, shape.max_segment_size as i64)?;
        }
    }
    let k = ScalarSource::immediate(shape.max_k.min(params.output_pitch) as i64);
    if call.are_sizes_known() {
        // `DeviceShape::of` found every row within the key buffer.
        params.flags.insert(Flags::HOST_CHECKED);
        params.size = ScalarSource::immediate(shape.max_segment_size as i64);
        params.k = k;
    } else if has_padded_rows(call, shape) {
        params.flags.insert(Flags::PADDED_ROWS);
        params.size.max = shape.max_segment_size as i64;
        params.k = k;
    }
    if let Some(out) = call.keys_out {
        params.keys_out = buffers.add_output(BufferName::KeysOut, out, key_bytes, key_bytes)?;
        params.flags.insert(Flags::WRITE_KEYS);
    }
    let options = &mut params.options;
    match call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { kind, output } => {
            let bytes = if kind == ValueKind::IndexI64 { 8 } else { 4 };
            params.value_kind = kind;
            params.values_out = buffers.add_output(BufferName::IndicesOut, output, bytes, bytes)?;
            options.index_map = lower_index_map(&mut buffers, call, shape)?;
            options.raw_indices =
                buffers.add_optional_output(BufferName::RawIndices, call.indexer.raw_indices, bytes)?;
        }
        PayloadRegions::Values { width, input, output } => {
            params.value_kind = ValueKind::Payload;
            params.payload_bytes = width as u8;
            // Kernels move a payload in pieces that its width and both addresses allow, so any alignment will
            // do.
            params.values_in = buffers.add_input(BufferName::Values, input, 1, 1)?;
            params.values_out = buffers.add_output(BufferName::ValuesOut, output, 1, 1)?;
        }
    }
    options.eligibility = lower_eligibility(&mut buffers, call, shape)?;
    options.kth_keys = buffers.add_optional_output(BufferName::KthKeys, call.kth.keys, key_bytes)?;
    options.better_counts =
        buffers.add_optional_output(BufferName::BetterCounts, call.kth.better_counts, 4)?;
    options.tie_counts = buffers.add_optional_output(BufferName::TieCounts, call.kth.tie_counts, 4)?;
    options.item_counts = buffers.add_optional_output(BufferName::ItemCounts, call.indexer.item_counts, 4)?;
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
        let given = call.workspace.ok_or(Error::WorkspaceMissing { required: workspace_bytes })?;
        check_buffer_len(name, workspace_bytes.into(), given.len)?;
        workspace_address = buffers.add_output(name, given, 1, const { SortWorkspace::ALIGN as usize })?;
    }
    check_no_overlap(&buffers.outputs, &buffers.inputs)?;
    Ok(LoweredParams { params, workspace_address })
}

/// Whether the call has what [`Flags::PADDED`] says.
fn has_padded_rows(call: &DeviceCall, shape: &DeviceShape) -> bool {
    let SegmentsForm::Rows { size: DeviceScalar { source: DeviceScalarSource::Sequence(sizes), .. }, .. } =
        call.segments
    else {
        return false;
    };
    let reached = elements_spanned_by_rows(
        shape.num_segments,
        shape.row_pitch,
        shape.max_segment_size,
        call.element_stride,
    );
    sizes.element_type.bytes() == 4
        && matches!(call.k.source, DeviceScalarSource::Immediate(_))
        && call.indexer.starts.is_none()
        && reached <= shape.readable_elements.into()
}

/// The rows of a table of `elements`, with their row map.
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

/// Which keys of the call may be selected.
fn lower_eligibility(
    buffers: &mut BufferRanges,
    call: &DeviceCall,
    shape: &DeviceShape,
) -> Result<Eligibility, Error> {
    let EligibleKeys { mask, always_first: forced_first, always_last: forced_last, .. } = call.eligible;
    let ends = Eligibility { forced_first, forced_last, ..Eligibility::ALL };
    let Some((words, rows)) = mask else { return Ok(ends) };
    // No segment is so long that it needs more.
    let count = shape.mask_words.min(1 << 26) as u32;
    let rows = lower_table_rows(
        buffers,
        BufferName::MaskRowMap,
        &call.indexer.mask_row_map,
        words.region.len,
        rows,
        shape,
    )?;
    // A row map may name a row where there is none.
    let count = if rows.count == 0 { 0 } else { count };
    // An empty mask may lie at 0, which stands for none. It is not read.
    let mask = lower_integers(buffers, BufferName::Mask, &words)?.max(4);
    Ok(Eligibility { mask, words_per_row: count, rows, ..ends })
}

/// What becomes of the call's indices.
fn lower_index_map(
    buffers: &mut BufferRanges,
    call: &DeviceCall,
    shape: &DeviceShape,
) -> Result<IndexMap, Error> {
    // Sums are taken modulo 2^64, where `u64` and `i64` are the same. A kernel cuts a `u64` to the largest
    // `i64`.
    let wrapping = |scalar| if scalar == ScalarType::U64 { ScalarType::I64 } else { scalar };
    let mut offset = match &call.index_offset {
        Some(offset) => lower_scalar(buffers, BufferName::IndexOffsets, offset)?,
        None => ScalarSource::immediate(0),
    };
    offset.element_type = wrapping(offset.element_type);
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
            entry_type: wrapping(entries.element_type),
            ..abi::PageTable::NONE
        },
        None => abi::PageTable::NONE,
    };
    Ok(IndexMap { offset, pages })
}

/// The bytes that a call reads and writes: name, address and length of each buffer.
#[derive(Default)]
struct BufferRanges {
    outputs: ArrayVec<(BufferName, u64, u64), MAX_WRITTEN_BUFFERS>,
    inputs: ArrayVec<(BufferName, u64, u64), MAX_READ_BUFFERS>,
}

impl BufferRanges {
    fn add_input(
        &mut self,
        name: BufferName,
        region: Region,
        width: usize,
        align: usize,
    ) -> Result<u64, Error> {
        self.inputs.push(aligned_byte_range(name, region, width, align)?);
        Ok(region.address)
    }

    fn add_output(
        &mut self,
        name: BufferName,
        region: Region,
        width: usize,
        align: usize,
    ) -> Result<u64, Error> {
        self.outputs.push(aligned_byte_range(name, region, width, align)?);
        Ok(region.address)
    }

    /// An output that may not be asked for: its address is 0 then.
    fn add_optional_output(
        &mut self,
        name: BufferName,
        region: Option<Region>,
        width: usize,
    ) -> Result<u64, Error> {
        region.map_or(Ok(0), |region| self.add_output(name, region, width, width))
    }
}

/// A buffer of elements of `width` bytes, its alignment checked.
fn aligned_byte_range(
    name: BufferName,
    region: Region,
    width: usize,
    align: usize,
) -> Result<(BufferName, u64, u64), Error> {
    if region.address.is_multiple_of(align as u64) {
        Ok((name, region.address, region.len as u64 * width as u64))
    } else {
        Err(Error::Unaligned { buffer: name, address: region.address, required: align })
    }
}

fn lower_integers(buffers: &mut BufferRanges, name: BufferName, integers: &IntRegion) -> Result<u64, Error> {
    let width = integers.element_type.bytes() as usize;
    buffers.add_input(name, integers.region, width, width)
}

fn lower_scalar(
    buffers: &mut BufferRanges,
    name: BufferName,
    number: &DeviceScalar,
) -> Result<ScalarSource, Error> {
    let max = number.hi as i64;
    Ok(match &number.source {
        DeviceScalarSource::Immediate(value) => ScalarSource::immediate(*value as i64),
        DeviceScalarSource::Deferred(one) => {
            ScalarSource::deferred(lower_integers(buffers, name, one)?, one.element_type, max)
        }
        DeviceScalarSource::Sequence(each) => lower_sequence(buffers, name, each, max)?,
    })
}

/// One number per segment, at most `max`.
fn lower_sequence(
    buffers: &mut BufferRanges,
    name: BufferName,
    each: &IntRegion,
    max: i64,
) -> Result<ScalarSource, Error> {
    let address = lower_integers(buffers, name, each)?;
    Ok(ScalarSource::deferred_sequence(address, each.region.len as u64, each.element_type, max))
}
