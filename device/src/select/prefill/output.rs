//! Writes the listed items, and the fill behind them, to each output of the call in turn.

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

/// The items of a thread whose loads are in flight together.
const ITEMS_IN_FLIGHT: usize = 4;

/// Asks for the first entries of the row's page table, so that they are in a cache when the items are known.
#[inline(always)]
pub(super) fn prefetch_page_table<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    let params = &row.params();
    if params.map.form != IndexMapForm::PageTable {
        return;
    }
    // SAFETY: this handle loads nothing.
    let page = unsafe { ScalarReader::new(params.map.entries) }.scalars_per_sector() * thread::index();
    if row.len() > 0 && page <= page_of(&params.map, row.len() - 1) {
        page_translation(params, row.map_entry_low).entries.prefetch(page);
    }
}

/// All threads of the block, once the list is complete.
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
        // SAFETY: the host checked that the output holds a number for each row.
        let counts = unsafe { Global::new(call.options.item_counts, call.num_segments.into()) };
        counts.store(row::block_row_index(params).into(), row.selected_count());
    }
}

/// Writes the translated indices and the raw ones, whose type is `I`.
#[inline(always)]
fn write_indices<K: Key, const THREADS: u32, I: Scalar>(row: &PrefillRow<K, THREADS>) {
    let params = &row.params();
    let PrefillParams { call, map, .. } = params;
    let out = output_row(params, call.values_out);
    if map.form == IndexMapForm::Offset {
        // SAFETY: the host checked that there is an offset for each row.
        let offsets = unsafe { ScalarReader::new(map.row_values) };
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
                // The index itself lies so many pages further, which spares a multiplication.
                pages
                    .translate_u32(pages.entries.load_lower_half_if(page, true).wrapping_sub(page), index)
                    .into()
            })
        });
    } else {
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

/// The page of an index below 2^16. The reciprocal is too small by at most 2^−32, which the 1 makes up for.
#[inline(always)]
fn page_of(map: &PrefillIndexMap, index: u32) -> u32 {
    multiply_high(index + 1, map.page_size_reciprocal)
}

/// The pages of this block's row, in a call whose map has the form [`IndexMapForm::PageTable`].
#[inline(always)]
fn page_translation(params: &PrefillParams, map_word: u32) -> PageTranslation {
    let table = &params.call.options.index_map.pages;
    // SAFETY: the host checked that a row map has a number for each row, and that the buffer holds all rows
    // of the table. In this form there is one, and each has an entry for every key of the longest segment.
    let (row_map, all) =
        unsafe { (ScalarReader::new(params.map.row_values), ScalarReader::in_memory(params.map.entries)) };
    let number = row::block_row_index(params);
    let wanted = if row_map.is_in_memory() { map_word } else { number };
    let table_row = row_map.table_row(number, wanted, table.rows.count as u32 - 1);
    PageTranslation { entries: all.skip(u64::from(table_row) * table.rows.pitch), page_size: table.page_size }
}

/// This block's row of the output at `address`.
#[inline(always)]
fn output_row<T: Scalar>(params: &PrefillParams, address: u64) -> Global<T> {
    let pitch = params.call.output_pitch;
    // SAFETY: the host checked that every row lies within each output.
    let all = unsafe { Global::new(address, u64::MAX) };
    all.slice(u64::from(row::block_row_index(params)) * pitch, u64::MAX)
}

/// Writes the value of each listed index, `BATCH` at a time.
#[inline(always)]
fn write_items<K: Key, const THREADS: u32, T: Scalar, const BATCH: usize>(
    row: &PrefillRow<K, THREADS>,
    out: Global<T>,
    value_of: impl Fn(u32) -> T,
) {
    let list = row.memory().index_list;
    let count = row.selected_count();
    let step = BATCH as u32 * THREADS;
    let in_batches = if BATCH == 1 { 0 } else { count - count % step };
    for first in strided(thread::index(), in_batches, step) {
        let (list, out) = (list.slice(first, step), out.slice(first.into(), step.into()));
        let values: [T; BATCH] = core::array::from_fn(|nth| value_of(list.load(nth as u32 * THREADS).into()));
        (0..BATCH).for_each(|nth| out.store((nth as u32 * THREADS).into(), values[nth]));
    }
    for nth in strided(in_batches + thread::index(), count, THREADS) {
        out.store(nth.into(), value_of(list.load(nth).into()));
    }
}

/// Fills the row behind its items with the low bits of `bits`, if the call asks for that.
#[inline(always)]
fn fill_padding<K: Key, const THREADS: u32, T: Scalar>(
    row: &PrefillRow<K, THREADS>,
    out: Global<T>,
    bits: u64,
) {
    let mut nth = u64::from(row.selected_count() + thread::index());
    while nth < row.params().fill_len {
        out.store(nth, T::truncate(bits));
        nth += u64::from(THREADS);
    }
}
