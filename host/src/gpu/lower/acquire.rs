//! Gets the device addresses of a call's buffers, and notes in [`StreamOrder`] which streams own them.

use super::{DeviceCall, Indexer, Integers, Number, NumberSource, PayloadRegions, SegmentsForm};
use crate::args::{self, IntView};
use crate::call::{Call, Form, PayloadOut};
use crate::error::{BufferName, Error};
use crate::gpu::driver::memory::DeviceMemory;
use crate::gpu::driver::stream_order::StreamOrder;
use crate::key::Key;
use crate::payload::IndexOut;

/// Fills in the addresses that `numbers`, made from the same call, lacks.
pub(in crate::gpu) fn acquire<'s, K: Key>(
    call: &'s mut Call<'_, '_, K, DeviceMemory>,
    numbers: &mut DeviceCall,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    numbers.keys.address = call.keys.source.address(streams, BufferName::Keys)?;
    number(&call.k, &mut numbers.k, BufferName::Ks, streams)?;
    if let (Some(mask), Some((to, _))) = (&call.eligible.mask, &mut numbers.eligible.mask) {
        integers(&mask.words, to, BufferName::Mask, streams)?;
    }
    if let (Some(offset), Some(to)) = (&call.index_map.offset, &mut numbers.index_offset) {
        number(offset, to, BufferName::IndexOffsets, streams)?;
    }
    if let (Some(pages), Some(to)) = (&call.index_map.pages, &mut numbers.page_table) {
        integers(&pages.table.entries, &mut to.entries, BufferName::PageTable, streams)?;
    }
    let Indexer { starts, mask_rows, page_rows, raw_indices, item_counts, .. } = &mut numbers.indexer;
    if let (Form::Rows { starts: Some(from), .. }, Some(to)) = (&call.form, starts) {
        integers(from, to, BufferName::Starts, streams)?;
    }
    if let Some(mask) = &call.eligible.mask
        && let (Some(from), Some(to)) = (&mask.row_map, mask_rows)
    {
        integers(from, to, BufferName::MaskRowMap, streams)?;
    }
    if let Some(pages) = &call.index_map.pages
        && let (Some(from), Some(to)) = (&pages.table.row_map, page_rows)
    {
        integers(from, to, BufferName::PageTableRowMap, streams)?;
    }
    if let (Some(out), Some(to)) = (&mut call.raw_indices, raw_indices) {
        to.address = indices(out, BufferName::RawIndices, streams)?;
    }
    if let (Some(out), Some(to)) = (&mut call.item_counts, item_counts) {
        to.address = out.source.address(streams, BufferName::ItemCounts)?;
    }
    match (&call.form, &mut numbers.segments) {
        (Form::Rows { size, rule, .. }, SegmentsForm::Rows { size: to, .. }) => {
            number(size, to, rule.buffer(), streams)?;
        }
        (Form::Ragged { offsets, .. }, SegmentsForm::Ragged { offsets: to, .. }) => {
            integers(offsets, to, BufferName::Offsets, streams)?;
        }
        (
            Form::Windows { begins, ends, .. },
            SegmentsForm::Windows { begins: to_begins, ends: to_ends, .. },
        ) => {
            integers(begins, to_begins, BufferName::Begins, streams)?;
            integers(ends, to_ends, BufferName::Ends, streams)?;
        }
        _ => {}
    }
    if let (Some(out), Some(to)) = (&mut call.keys_out, &mut numbers.keys_out) {
        to.address = out.source.address(streams, BufferName::KeysOut)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth.keys, &mut numbers.kth.keys) {
        to.address = out.source.address(streams, BufferName::KthKeys)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth.better, &mut numbers.kth.better) {
        to.address = out.source.address(streams, BufferName::BetterCounts)?;
    }
    if let (Some(out), Some(to)) = (&mut call.kth.ties, &mut numbers.kth.ties) {
        to.address = out.source.address(streams, BufferName::TieCounts)?;
    }
    match (&mut call.payload, &mut numbers.payload) {
        (PayloadOut::Index(out), PayloadRegions::Index { output, .. }) => {
            output.address = indices(out, BufferName::IndicesOut, streams)?;
        }
        (
            PayloadOut::Values { input, output, .. },
            PayloadRegions::Values { input: from, output: to, .. },
        ) => {
            from.address = input.source.address(streams, BufferName::Values)?;
            to.address = output.source.address(streams, BufferName::ValuesOut)?;
        }
        _ => {}
    }
    if let (Some(workspace), Some(to)) = (&mut call.workspace, &mut numbers.workspace) {
        to.address = workspace.source.address(streams, BufferName::Workspace)?;
    }
    Ok(())
}

fn indices<'s>(
    out: &'s mut IndexOut<'_, DeviceMemory>,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<u64, Error> {
    let source = match out {
        IndexOut::U32(out) => &mut out.source,
        IndexOut::I32(out) => &mut out.source,
        IndexOut::I64(out) => &mut out.source,
    };
    source.address(streams, name)
}

fn number<'s>(
    from: &'s args::Lowered<'_, DeviceMemory>,
    to: &mut Number,
    name: BufferName,
    streams: &mut StreamOrder<'s>,
) -> Result<(), Error> {
    match (&from.source, &mut to.source) {
        (args::Source::Deferred(view), NumberSource::Deferred(to))
        | (args::Source::Sequence(view), NumberSource::Sequence(to)) => integers(view, to, name, streams),
        _ => Ok(()),
    }
}

fn integers<'s>(
    view: &'s IntView<'_, DeviceMemory>,
    to: &mut Integers,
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
    to.region.address = source.address(streams, name)?;
    Ok(())
}
