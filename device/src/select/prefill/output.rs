//! Writes the selected items, whose indices are in the [index list](super::list), to each output of the call
//! in turn, followed by any padding.
//!
//! The call's *index map* translates each index before it is written, by adding an offset, through a page
//! table, or both.

use super::row::{self, PrefillRow};
use crate::arch::global::Global;
use crate::arch::integer::multiply_high;
use crate::arch::{Scalar, begin_stage, thread};
use crate::output::index_map::SegmentIndexMap;
use crate::primitives::ordered_key::Key;
use crate::primitives::page_translation::PageTranslation;
use crate::primitives::scalars::ScalarReader;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, IndexMapForm, PrefillIndexMap, PrefillParams, ValueKind};

/// The number of items for which each thread has loads in flight at once.
const ITEMS_IN_FLIGHT: usize = 4;

/// Prefetches the first entries of the row's page table, so that they are cached by the time the selected
/// indices are translated. Does nothing unless the index map is an [`IndexMapForm::PageTable`].
#[inline(always)]
pub(super) fn prefetch_page_table<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    let params = &row.params();
    if params.map.form != IndexMapForm::PageTable {
        return;
    }
    // Each thread prefetches one 32-byte sector of entries.
    // SAFETY: the reader is only asked for the size of its entries, and loads nothing.
    let page = unsafe { ScalarReader::new(params.map.entries) }.scalars_per_sector() * thread::index();
    if row.len() > 0 && page <= page_of(&params.map, row.len() - 1) {
        page_translation(params, row.map_entry_low).entries.prefetch(page);
    }
}

/// Writes all outputs of the row. Every thread of the block must call this, after the index list is complete.
#[inline(always)]
pub(super) fn write<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    begin_stage!("write");
    let params = &row.params();
    let call = &params.call;
    match call.value_kind {
        ValueKind::IndexU32 | ValueKind::IndexI32 => write_indices::<K, THREADS, u32>(row),
        ValueKind::IndexI64 => write_indices::<K, THREADS, u64>(row),
        ValueKind::None | ValueKind::Payload => {}
    }
    if call.flags.contains(Flags::WRITE_KEYS) {
        let keys = row.keys.slice(row.start.into(), row.len().into());
        let out = output_row(params, call.keys_out);
        write_items::<K, THREADS, _, ITEMS_IN_FLIGHT>(row, out, |index| keys.load(index.into()));
        fill_padding(row, out, call.fill_key);
    }
    if call.options.item_counts != 0 && thread::index() == 0 {
        // SAFETY: the host has checked that `item_counts` has one element per row.
        let counts = unsafe { Global::new(call.options.item_counts, call.num_segments.into()) };
        counts.store(row::block_row_index(params).into(), row.selected_count());
    }
}

/// Writes the indices as type `I`, translated by the call's index map. Also writes the untranslated indices
/// if the call asks for them.
#[inline(always)]
fn write_indices<K: Key, const THREADS: u32, I: Scalar>(row: &PrefillRow<K, THREADS>) {
    let params = &row.params();
    let PrefillParams { call, map, .. } = params;
    let out = output_row(params, call.values_out);
    if map.form == IndexMapForm::Offset {
        // SAFETY: the host has checked that there is one offset per row.
        let offsets = unsafe { ScalarReader::new(map.row_values) };
        // The `_if` loads of a `ScalarReader` are predicated. With `true`, they are unconditional.
        let upper_half =
            if I::BYTES == 8 { offsets.load_upper_half_if(row::block_row_index(params), true) } else { 0 };
        let offset = offsets.join_halves([row.map_entry_low, upper_half]);
        write_items::<K, THREADS, I, ITEMS_IN_FLIGHT>(row, out, |index| {
            I::truncate(offset.wrapping_add(index.into()))
        });
    } else if map.form == IndexMapForm::PageTable {
        let pages = page_translation(params, row.map_entry_low);
        write_items::<K, THREADS, I, ITEMS_IN_FLIGHT>(row, out, |index| {
            let page = page_of(map, index);
            I::truncate(if I::BYTES == 8 {
                pages.translate_u64(pages.entries.load_halves_if(page, true), index - page * pages.page_size)
            } else {
                // entry * page_size + index % page_size equals (entry - page) * page_size + index, which
                // takes one multiplication fewer.
                pages
                    .translate_u32(pages.entries.load_lower_half_if(page, true).wrapping_sub(page), index)
                    .into()
            })
        });
    } else {
        // Any other index map is applied by `SegmentIndexMap`, one item at a time.
        let map = SegmentIndexMap::new(&call.options.index_map, row::block_row_index(params).into());
        write_items::<K, THREADS, I, 1>(row, out, |index| I::truncate(map.map_indices([index])[0] as u64));
    }
    fill_padding(row, out, call.fill_index as u64);

    if call.options.raw_indices != 0 {
        let out = output_row(params, call.options.raw_indices);
        write_items::<K, THREADS, I, ITEMS_IN_FLIGHT>(row, out, |index| I::truncate(index.into()));
        fill_padding(row, out, call.fill_index as u64);
    }
}

/// Returns `index / page_size` for an index below 2^16. The fixed-point reciprocal is too small by at most
/// 2^−32, and adding 1 to the index compensates for that.
#[inline(always)]
fn page_of(map: &PrefillIndexMap, index: u32) -> u32 {
    multiply_high(index + 1, map.page_size_reciprocal)
}

/// Returns the page translation for this block's row. The call's index map must have the form
/// [`IndexMapForm::PageTable`]. An optional *row map* says which row of the page table each row of keys
/// uses, and `map_entry_low` is the low half of this row's entry in that map.
#[inline(always)]
fn page_translation(params: &PrefillParams, map_entry_low: u32) -> PageTranslation {
    let table = &params.call.options.index_map.pages;
    // SAFETY: the host has checked that a row map has one element per row, and that the buffer holds all rows
    // of the page table. With `IndexMapForm::PageTable`, the table has at least one row, and each of its rows
    // covers the longest segment.
    let (row_map, all_entries) =
        unsafe { (ScalarReader::new(params.map.row_values), ScalarReader::in_memory(params.map.entries)) };
    let row_index = row::block_row_index(params);
    let table_row_low = if row_map.is_in_memory() { map_entry_low } else { row_index };
    let table_row = row_map.table_row(row_index, table_row_low, table.rows.count as u32 - 1);
    PageTranslation {
        entries: all_entries.skip(u64::from(table_row) * table.rows.pitch),
        page_size: table.page_size,
    }
}

/// Returns this block's row of the output buffer that starts at `address`.
#[inline(always)]
fn output_row<T: Scalar>(params: &PrefillParams, address: u64) -> Global<T> {
    let pitch = params.call.output_pitch;
    // SAFETY: the host has checked that each output buffer is large enough for all rows.
    let buffer = unsafe { Global::new(address, u64::MAX) };
    buffer.slice(u64::from(row::block_row_index(params)) * pitch, u64::MAX)
}

/// Writes `value_of(index)` to `out` for each index in the index list. A thread computes `BATCH` values
/// before it stores any, so that their loads overlap.
#[inline(always)]
fn write_items<K: Key, const THREADS: u32, T: Scalar, const BATCH: usize>(
    row: &PrefillRow<K, THREADS>,
    out: Global<T>,
    value_of: impl Fn(u32) -> T,
) {
    let list = row.memory().index_list;
    let count = row.selected_count();
    let step = BATCH as u32 * THREADS;
    // The items that fill whole batches in every thread. The second loop writes the rest one by one.
    let batched_count = if BATCH == 1 { 0 } else { count - count % step };
    for first_slot in strided(thread::index(), batched_count, step) {
        let (list, out) = (list.slice(first_slot, step), out.slice(first_slot.into(), step.into()));
        let values: [T; BATCH] = core::array::from_fn(|i| value_of(list.load(i as u32 * THREADS).into()));
        (0..BATCH).for_each(|i| out.store((i as u32 * THREADS).into(), values[i]));
    }
    for slot in strided(batched_count + thread::index(), count, THREADS) {
        out.store(slot.into(), value_of(list.load(slot).into()));
    }
}

/// Fills the output row after the selected items with the low bits of `fill_bits`, if the call asks for
/// padding.
#[inline(always)]
fn fill_padding<K: Key, const THREADS: u32, T: Scalar>(
    row: &PrefillRow<K, THREADS>,
    out: Global<T>,
    fill_bits: u64,
) {
    // `fill_len` is the padded length of the row, or 0 if the call asks for no padding.
    let mut slot = u64::from(row.selected_count() + thread::index());
    while slot < row.params().fill_len {
        out.store(slot, T::truncate(fill_bits));
        slot += u64::from(THREADS);
    }
}
