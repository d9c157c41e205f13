//! Gets the device addresses of a call's buffers, and notes in [`StreamOrder`] which streams own them.

use super::{
    DeviceCall, DeviceScalar, DeviceScalarSource, IndexerOptions, IntRegion, PayloadRegions, SegmentsForm,
};
use crate::args::{self, IntView};
use crate::call::{Call, PayloadOut, SegmentLayout};
use crate::error::{BufferName, Error};
use crate::gpu::driver::memory::DeviceMemory;
use crate::gpu::driver::stream_order::StreamOrder;
use crate::key::Key;
use crate::payload::IndexOut;

/// Fills in the addresses that `numbers`, made from the same call, lacks.
pub(in crate::gpu) fn acquire_buffers<'s, K: Key>(
    call: &'s mut Call<'_, '_, K, DeviceMemory>,
    numbers: &mut DeviceCall,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    numbers.keys.address = call.keys.source.acquire(streams, BufferName::Keys)?;
    acquire_scalar(&call.k, &mut numbers.k, BufferName::Ks, streams)?;
    if let (Some(mask), Some((to, _))) = (&call.eligibility.mask, &mut numbers.eligible.mask) {
        acquire_integers(&mask.words, to, BufferName::Mask, streams)?;
    }
    if let (Some(offset), Some(to)) = (&call.index_map.offset, &mut numbers.index_offset) {
        acquire_scalar(offset, to, BufferName::IndexOffsets, streams)?;
    }
    if let (Some(pages), Some(to)) = (&call.index_map.pages, &mut numbers.page_table) {
        acquire_integers(&pages.table.entries, &mut to.entries, BufferName::PageTable, streams)?;
    }
    let IndexerOptions { starts, mask_row_map, page_row_map, raw_indices, item_counts, .. } =
        &mut numbers.indexer;
    if let (SegmentLayout::Rows { starts: Some(from), .. }, Some(to)) = (&call.layout, starts) {
        acquire_integers(from, to, BufferName::Starts, streams)?;
    }
    if let Some(mask) = &call.eligibility.mask
        && let (Some(from), Some(to)) = (&mask.row_map, mask_row_map)
    {
        acquire_integers(from, to, BufferName::MaskRowMap, streams)?;
    }
    if let Some(pages) = &call.index_map.pages
        && let (Some(from), Some(to)) = (&pages.table.row_map, page_row_map)
    {
        acquire_integers(from, to, BufferName::PageTableRowMap, streams)?;
    }
    if let (Some(out), Some(to)) = (&mut call.raw_indices, raw_indices) {
        to.address = acquire_indices(out, BufferName::RawIndices, streams)?;
    }
    if let (Some(out), Some(to)) = (&mut call.item_counts, item_counts) {
        to.address = out.source.acquire(streams, BufferName::ItemCounts)?;
    }
    match (&call.layout, &mut numbers.segments) {
        (SegmentLayout::Rows { size, size_rule, .. }, SegmentsForm::Rows { size: to, .. }) => {
            acquire_scalar(size, to, size_rule.buffer_name(), streams)?;
        }
        (SegmentLayout::Ragged { offsets, .. }, SegmentsForm::Ragged { offsets: to, .. }) => {
            acquire_integers(offsets, to, BufferName::Offsets, streams)?;
        }
        (
            SegmentLayout::Windows { begins, ends, .. },
            SegmentsForm::Windows { begins: to_begins, ends: to_ends, .. },
        ) => {
            acquire_integers(begins, to_begins, BufferName::Begins, streams)?;
            acquire_integers(ends, to_ends, BufferName::Ends, streams)?;
        }
        _ => {}
    }
    if let (Some(out), Some(to)) = (&mut call.keys_out, &mut numbers.keys_out) {
        to.address = out.source.acquire(streams, BufferName::KeysOut)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth_out.keys, &mut numbers.kth.keys) {
        to.address = out.source.acquire(streams, BufferName::KthKeys)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth_out.better_counts, &mut numbers.kth.better_counts) {
        to.address = out.source.acquire(streams, BufferName::BetterCounts)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth_out.tie_counts, &mut numbers.kth.tie_counts) {
        to.address = out.source.acquire(streams, BufferName::TieCounts)?;
    }
    match (&mut call.payload, &mut numbers.payload) {
        (PayloadOut::Index(out), PayloadRegions::Index { output, .. }) => {
            output.address = acquire_indices(out, BufferName::IndicesOut, streams)?;
        }
        (
            PayloadOut::Values { input, output, .. },
            PayloadRegions::Values { input: from, output: to, .. },
        ) => {
            from.address = input.source.acquire(streams, BufferName::Values)?;
            to.address = output.source.acquire(streams, BufferName::ValuesOut)?;
        }
        _ => {}
    }
    if let (Some(workspace), Some(to)) = (&mut call.workspace, &mut numbers.workspace) {
        to.address = workspace.source.acquire(streams, BufferName::Workspace)?;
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
    from: &'s args::LoweredArg<'_, DeviceMemory>,
    to: &mut DeviceScalar,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    match (&from.source, &mut to.source) {
        (args::ArgSource::Deferred(view), DeviceScalarSource::Deferred(to))
        | (args::ArgSource::Sequence(view), DeviceScalarSource::Sequence(to)) => {
            acquire_integers(view, to, name, streams)
        }
        _ => Ok(()),
    }
}

fn acquire_integers<'s>(
    view: &'s IntView<'_, DeviceMemory>,
    to: &mut IntRegion,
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
    to.region.address = source.acquire(streams, name)?;
    Ok(())
}
