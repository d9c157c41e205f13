//! Obtains the device addresses of a call's buffers, and records in a [`StreamOrder`] which streams own them.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceSegmentLayout, IndexerOptions, IntRegion,
    PayloadRegions,
};
use crate::args::{self, IntView};
use crate::call::{Call, PayloadOut, SegmentLayout};
use crate::error::{BufferName, Error};
use crate::gpu::driver::memory::DeviceMemory;
use crate::gpu::driver::stream_order::StreamOrder;
use crate::key::Key;
use crate::payload::IndexOut;

/// Fills in the addresses of `device_call`, which must have been created from `call`.
pub(in crate::gpu) fn acquire_buffers<'s, K: Key>(
    call: &'s mut Call<'_, '_, K, DeviceMemory>,
    device_call: &mut DeviceCall,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    device_call.keys.address = call.keys.source.acquire(streams, BufferName::Keys)?;
    acquire_scalar(&call.k, &mut device_call.k, BufferName::Ks, streams)?;
    if let (Some(mask), Some((region, _))) = (&call.eligibility.mask, &mut device_call.eligible.mask) {
        acquire_integers(&mask.words, region, BufferName::Mask, streams)?;
    }
    if let (Some(offset), Some(scalar)) = (&call.index_map.offset, &mut device_call.index_offset) {
        acquire_scalar(offset, scalar, BufferName::IndexOffsets, streams)?;
    }
    if let (Some(pages), Some(table)) = (&call.index_map.pages, &mut device_call.page_table) {
        acquire_integers(&pages.table.entries, &mut table.entries, BufferName::PageTable, streams)?;
    }
    let IndexerOptions { starts, mask_row_map, page_row_map, raw_indices, item_counts, .. } =
        &mut device_call.indexer;
    if let (SegmentLayout::Rows { starts: Some(view), .. }, Some(region)) = (&call.layout, starts) {
        acquire_integers(view, region, BufferName::Starts, streams)?;
    }
    if let Some(mask) = &call.eligibility.mask
        && let (Some(view), Some(region)) = (&mask.row_map, mask_row_map)
    {
        acquire_integers(view, region, BufferName::MaskRowMap, streams)?;
    }
    if let Some(pages) = &call.index_map.pages
        && let (Some(view), Some(region)) = (&pages.table.row_map, page_row_map)
    {
        acquire_integers(view, region, BufferName::PageTableRowMap, streams)?;
    }
    if let (Some(out), Some(region)) = (&mut call.raw_indices, raw_indices) {
        region.address = acquire_indices(out, BufferName::RawIndices, streams)?;
    }
    if let (Some(out), Some(region)) = (&mut call.item_counts, item_counts) {
        region.address = out.source.acquire(streams, BufferName::ItemCounts)?;
    }
    match (&call.layout, &mut device_call.segments) {
        (SegmentLayout::Rows { size, size_rule, .. }, DeviceSegmentLayout::Rows { size: scalar, .. }) => {
            acquire_scalar(size, scalar, size_rule.buffer_name(), streams)?;
        }
        (SegmentLayout::Ragged { offsets, .. }, DeviceSegmentLayout::Ragged { offsets: region, .. }) => {
            acquire_integers(offsets, region, BufferName::Offsets, streams)?;
        }
        (
            SegmentLayout::Windows { begins, ends, .. },
            DeviceSegmentLayout::Windows { begins: begins_region, ends: ends_region, .. },
        ) => {
            acquire_integers(begins, begins_region, BufferName::Begins, streams)?;
            acquire_integers(ends, ends_region, BufferName::Ends, streams)?;
        }
        _ => {}
    }
    if let (Some(out), Some(region)) = (&mut call.keys_out, &mut device_call.keys_out) {
        region.address = out.source.acquire(streams, BufferName::KeysOut)?;
    }
    if let (Some(out), Some(region)) = (&mut call.kth_out.keys, &mut device_call.kth.keys) {
        region.address = out.source.acquire(streams, BufferName::KthKeys)?;
    }
    if let (Some(out), Some(region)) = (&mut call.kth_out.better_counts, &mut device_call.kth.better_counts) {
        region.address = out.source.acquire(streams, BufferName::BetterCounts)?;
    }
    if let (Some(out), Some(region)) = (&mut call.kth_out.tie_counts, &mut device_call.kth.tie_counts) {
        region.address = out.source.acquire(streams, BufferName::TieCounts)?;
    }
    match (&mut call.payload, &mut device_call.payload) {
        (PayloadOut::Index(out), PayloadRegions::Index { output, .. }) => {
            output.address = acquire_indices(out, BufferName::IndicesOut, streams)?;
        }
        (
            PayloadOut::Values { input, output, .. },
            PayloadRegions::Values { input: input_region, output: output_region, .. },
        ) => {
            input_region.address = input.source.acquire(streams, BufferName::Values)?;
            output_region.address = output.source.acquire(streams, BufferName::ValuesOut)?;
        }
        _ => {}
    }
    if let (Some(workspace), Some(region)) = (&mut call.workspace, &mut device_call.workspace) {
        region.address = workspace.source.acquire(streams, BufferName::Workspace)?;
    }
    Ok(())
}

fn acquire_indices<'s>(
    out: &'s mut IndexOut<'_, DeviceMemory>,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<u64, Error> {
    let source = match out {
        IndexOut::U32(out) => &mut out.source,
        IndexOut::I32(out) => &mut out.source,
        IndexOut::I64(out) => &mut out.source,
    };
    source.acquire(streams, name)
}

fn acquire_scalar<'s>(
    argument: &'s args::LoweredArg<'_, DeviceMemory>,
    scalar: &mut DeviceScalar,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    match (&argument.source, &mut scalar.source) {
        (args::ArgSource::Deferred(view), DeviceScalarSource::Deferred(integers))
        | (args::ArgSource::Sequence(view), DeviceScalarSource::Sequence(integers)) => {
            acquire_integers(view, integers, name, streams)
        }
        _ => Ok(()),
    }
}

fn acquire_integers<'s>(
    view: &'s IntView<'_, DeviceMemory>,
    integers: &mut IntRegion,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    let source = match view {
        IntView::I8(view) => &view.source,
        IntView::I16(view) => &view.source,
        IntView::I32(view) => &view.source,
        IntView::I64(view) => &view.source,
        IntView::Isize(view) => &view.source,
        IntView::U8(view) => &view.source,
        IntView::U16(view) => &view.source,
        IntView::U32(view) => &view.source,
        IntView::U64(view) => &view.source,
        IntView::Usize(view) => &view.source,
    };
    integers.region.address = source.acquire(streams, name)?;
    Ok(())
}
