//! The parameter block of a kernel.

use super::{
    DeviceCall, DeviceShape, EligibleKeys, Integers, KthRegions, Number, NumberSource, PageTable,
    PayloadRegions, Region, SegmentsForm,
};
use crate::error::{BufferName, Error};
use crate::gpu::driver::stream_order::{READ, WRITTEN};
use crate::table::TableRows;
use crate::validate::{long_enough, no_overlap};
use arrayvec::ArrayVec;
use cluster_topk_abi::params::{
    self as abi, Eligibility, Flags, IndexMap, KernelParams, ScalarSource, ScalarType, SegmentForm, ValueKind,
};
use cluster_topk_abi::policy::Workspace;

/// A call as its kernels get it.
#[derive(Clone, Copy, Debug)]
pub struct Lowered {
    /// What every kernel of the call gets; the engine adds the shape of the launch.
    pub params: KernelParams,
    /// Device address of the workspace; 0 where the call needs none.
    pub workspace: u64,
    /// What becomes of the indices that the kernels have written.
    pub mapped: Option<IndexMap>,
    /// Which keys may be selected.
    pub eligible: Eligibility,
    /// Device addresses of the k-th keys, of the counts of better keys and of those of ties; 0 for each that is not asked for.
    pub kth: [u64; 3],
}

/// Lowers a call that [`DeviceShape::of`] has checked and that needs `workspace_bytes` bytes of workspace. A workspace that is not
/// needed is ignored.
///
/// # Errors
///
/// [`Error::Unaligned`], [`Error::Overlap`], [`Error::WorkspaceMissing`], or [`Error::BufferTooShort`] for the workspace.
pub fn lower(call: &DeviceCall, shape: &DeviceShape, workspace_bytes: u64) -> Result<Lowered, Error> {
    let mut buffers = Buffers::default();
    let key_bytes = call.key_type.width().bytes() as usize;
    let mut params = KernelParams::empty(call.key_type, call.direction, call.contract);
    params.keys_in = buffers.read(BufferName::Keys, call.keys, key_bytes, key_bytes)?;
    params.keys_len = shape.readable_elements;
    params.key_element_stride = call.element_stride as u64;
    params.num_segments = shape.num_segments as u32;
    // A pitch lies between rows. Those that are interleaved count as one.
    let is_alone = shape.num_segments <= shape.axis.inner.into();
    params.output_pitch = if is_alone { shape.max_k } else { shape.output_pitch };
    params.k = scalar(&mut buffers, BufferName::Ks, &call.k)?;
    match &call.segments {
        SegmentsForm::Rows { size, .. } => {
            params.size = scalar(&mut buffers, BufferName::Sizes, size)?;
            params.segment_stride = shape.row_pitch;
        }
        // Only kernels that know the axis read these segments.
        SegmentsForm::Axis { .. } => params.size = ScalarSource::immediate(shape.max_size as i64),
        SegmentsForm::Ragged { offsets, .. } => {
            params.segment_form = SegmentForm::Offsets;
            params.offsets = sequence(&mut buffers, BufferName::Offsets, offsets, i64::MAX)?;
            params.size = ScalarSource::immediate(shape.max_size as i64);
        }
        SegmentsForm::Windows { begins, ends, .. } => {
            params.segment_form = SegmentForm::Windows;
            params.offsets = sequence(&mut buffers, BufferName::Begins, begins, i64::MAX)?;
            params.size = sequence(&mut buffers, BufferName::Ends, ends, shape.max_size as i64)?;
        }
    }
    if all_is_known(call) {
        // `DeviceShape::of` found every row within the key buffer.
        params.flags.insert(Flags::CHECKED);
        params.size = ScalarSource::immediate(shape.max_size as i64);
        params.k = ScalarSource::immediate(shape.max_k.min(params.output_pitch) as i64);
    }
    if let Some(out) = call.keys_out {
        params.keys_out = buffers.written(BufferName::KeysOut, out, key_bytes, key_bytes)?;
        params.flags.insert(Flags::WRITE_KEYS);
    }
    let mut mapped = None;
    match call.payload {
        PayloadRegions::None => {}
        PayloadRegions::Index { kind, output } => {
            let bytes = if kind == ValueKind::IndexI64 { 8 } else { 4 };
            params.value_kind = kind;
            params.values_out = buffers.written(BufferName::IndicesOut, output, bytes, bytes)?;
            mapped = mapped_indices(&mut buffers, call, shape)?;
        }
        PayloadRegions::Values { width, input, output } => {
            params.value_kind = ValueKind::Payload;
            params.payload_bytes = width as u8;
            // Kernels move a payload in pieces that its width and both addresses allow, so any alignment will do.
            params.values_in = buffers.read(BufferName::Values, input, 1, 1)?;
            params.values_out = buffers.written(BufferName::ValuesOut, output, 1, 1)?;
        }
    }
    let eligible = eligibility(&mut buffers, call, shape)?;
    let kth = kth_outputs(&mut buffers, call, key_bytes)?;
    if let Some(fill) = &call.fill {
        let value = u128::from_le_bytes(fill.value);
        params.flags.insert(Flags::FILL);
        params.fill_key = fill.key;
        params.fill_value_lo = value as u64;
        params.fill_value_hi = (value >> 64) as u64;
        params.fill_index = fill.index;
    }
    let mut workspace = 0;
    if workspace_bytes > 0 {
        let name = BufferName::Workspace;
        let given = call.workspace.ok_or(Error::WorkspaceMissing { required: workspace_bytes })?;
        long_enough(name, workspace_bytes.into(), given.len)?;
        workspace = buffers.written(name, given, 1, const { Workspace::ALIGN as usize })?;
    }
    no_overlap(&buffers.written, &buffers.read)?;
    Ok(Lowered { params, workspace, mapped, eligible, kth })
}

/// Where the k-th keys and their counts are written.
fn kth_outputs(buffers: &mut Buffers, call: &DeviceCall, key_bytes: usize) -> Result<[u64; 3], Error> {
    let KthRegions { keys, better, ties } = call.kth;
    let mut address =
        |name, out: Option<Region>, width| out.map_or(Ok(0), |out| buffers.written(name, out, width, width));
    Ok([
        address(BufferName::KthKeys, keys, key_bytes)?,
        address(BufferName::BetterCounts, better, 4)?,
        address(BufferName::TieCounts, ties, 4)?,
    ])
}

/// Which keys of the call may be selected.
fn eligibility(buffers: &mut Buffers, call: &DeviceCall, shape: &DeviceShape) -> Result<Eligibility, Error> {
    let EligibleKeys { mask, first, last, .. } = call.eligible;
    let ends = Eligibility { first, last, ..Eligibility::ALL };
    let Some((words, rows)) = mask else { return Ok(ends) };
    // No segment is so long that it needs more.
    let count = shape.mask_words.min(1 << 26) as u32;
    let pitch = match rows {
        TableRows::Shared => 0,
        TableRows::Pitched(_) | TableRows::Mapped(_) | TableRows::Divided => shape.mask_words,
    };
    // An empty mask may lie at 0, which stands for none. It is not read.
    let mask = integers(buffers, BufferName::Mask, &words)?.max(4);
    Ok(Eligibility { mask, words: count, pitch, ..ends })
}

/// What becomes of the call's indices, if they do not stay as they are.
fn mapped_indices(
    buffers: &mut Buffers,
    call: &DeviceCall,
    shape: &DeviceShape,
) -> Result<Option<IndexMap>, Error> {
    // Sums are taken modulo 2^64, where `u64` and `i64` are the same. A kernel cuts a `u64` to the largest `i64`.
    let wrapping = |scalar| if scalar == ScalarType::U64 { ScalarType::I64 } else { scalar };
    if call.index_offset.is_none() && call.page_table.is_none() {
        return Ok(None);
    }
    let mut offset = match &call.index_offset {
        Some(offset) => scalar(buffers, BufferName::IndexOffsets, offset)?,
        None => ScalarSource::immediate(0),
    };
    offset.scalar = wrapping(offset.scalar);
    let pages = match &call.page_table {
        Some(PageTable { entries, page_size, .. }) => abi::PageTable {
            address: integers(buffers, BufferName::PageTable, entries)?,
            pages: shape.pages,
            page_size: *page_size as u32,
            scalar: wrapping(entries.scalar),
            ..abi::PageTable::NONE
        },
        None => abi::PageTable::NONE,
    };
    Ok(Some(IndexMap { offset, pages }))
}

/// Whether the host knows the length and `k` of every segment.
pub(crate) const fn all_is_known(call: &DeviceCall) -> bool {
    let sizes = match &call.segments {
        SegmentsForm::Rows { size, .. } => matches!(size.source, NumberSource::Immediate(_)),
        SegmentsForm::Axis { .. } => true,
        SegmentsForm::Ragged { .. } | SegmentsForm::Windows { .. } => false,
    };
    sizes && matches!(call.k.source, NumberSource::Immediate(_))
}

/// The bytes that a call reads and writes: name, address and length of each buffer.
#[derive(Default)]
struct Buffers {
    written: ArrayVec<(BufferName, u64, u64), WRITTEN>,
    read: ArrayVec<(BufferName, u64, u64), READ>,
}

impl Buffers {
    fn read(&mut self, name: BufferName, region: Region, width: usize, align: usize) -> Result<u64, Error> {
        self.read.push(bytes(name, region, width, align)?);
        Ok(region.address)
    }

    fn written(
        &mut self,
        name: BufferName,
        region: Region,
        width: usize,
        align: usize,
    ) -> Result<u64, Error> {
        self.written.push(bytes(name, region, width, align)?);
        Ok(region.address)
    }
}

/// A buffer of elements of `width` bytes, its alignment checked.
fn bytes(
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

fn integers(buffers: &mut Buffers, name: BufferName, integers: &Integers) -> Result<u64, Error> {
    let width = integers.scalar.bytes() as usize;
    buffers.read(name, integers.region, width, width)
}

fn scalar(buffers: &mut Buffers, name: BufferName, number: &Number) -> Result<ScalarSource, Error> {
    let max = number.hi as i64;
    Ok(match &number.source {
        NumberSource::Immediate(value) => ScalarSource::immediate(*value as i64),
        NumberSource::Deferred(one) => ScalarSource::deferred(integers(buffers, name, one)?, one.scalar, max),
        NumberSource::Sequence(each) => sequence(buffers, name, each, max)?,
    })
}

/// One number per segment, at most `max`.
fn sequence(
    buffers: &mut Buffers,
    name: BufferName,
    each: &Integers,
    max: i64,
) -> Result<ScalarSource, Error> {
    let (address, len) = (integers(buffers, name, each)?, each.region.len as u64);
    Ok(ScalarSource::deferred_sequence(address, len, each.scalar, max))
}
