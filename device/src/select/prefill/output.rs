//! Writes the listed items, and the fill behind them, to each output of the call in turn.

use super::row::{self, Row};
use crate::arch::global::Global;
use crate::arch::integer::multiply_high;
use crate::arch::{Scalar, begin_stage, thread};
use crate::output::index_map::SegmentMap;
use crate::primitives::numbers::Numbers;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::primitives::translation::Translation;
use cluster_topk_abi::params::{Flags, MapForm, PrefillMap, PrefillParams, ValueKind};

/// The items of a thread whose loads are in flight together.
const AT_ONCE: usize = 4;

/// Asks for the first entries of the row's page table, so that they are in a cache when the items are known.
#[inline(always)]
pub(super) fn prefetch_pages<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) {
    let params = &row.params();
    if params.map.form != MapForm::Pages {
        return;
    }
    // SAFETY: this handle loads nothing.
    let page = unsafe { Numbers::new(params.map.entries) }.in_sector() * thread::index();
    if row.len() > 0 && page <= page_of(&params.map, row.len() - 1) {
        pages(params, row.map_word).entries.prefetch(page);
    }
}

/// All threads of the block, once the list is complete.
#[inline(always)]
pub(super) fn write<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) {
    begin_stage!("write");
    let params = &row.params();
    let call = &params.call;
    match call.value_kind {
        ValueKind::IndexU32 | ValueKind::IndexI32 => write_indices::<K, THREADS, u32>(row),
        ValueKind::IndexI64 => write_indices::<K, THREADS, u64>(row),
        ValueKind::None | ValueKind::Payload => {}
    }
    if call.flags.contains(Flags::WRITE_KEYS) {
        let keys = row.keys.slice(row.head.into(), row.len().into());
        let out = output_row(params, call.keys_out);
        write_items::<K, THREADS, _, AT_ONCE>(row, out, |index| keys.load(index.into()));
        fill(row, out, call.fill_key);
    }
    if call.options.item_counts != 0 && thread::index() == 0 {
        // SAFETY: the host checked that the output holds a number for each row.
        let counts = unsafe { Global::new(call.options.item_counts, call.num_segments.into()) };
        counts.store(row::number(params).into(), row.selected());
    }
}

/// Writes the translated indices and the raw ones, whose type is `I`.
#[inline(always)]
fn write_indices<K: Key, const THREADS: u32, I: Scalar>(row: &Row<K, THREADS>) {
    let params = &row.params();
    let PrefillParams { call, map, .. } = params;
    let out = output_row(params, call.values_out);
    if map.form == MapForm::Offset {
        // SAFETY: the host checked that there is an offset for each row.
        let offsets = unsafe { Numbers::new(map.of_rows) };
        let upper_half = if I::BYTES == 8 { offsets.upper_half_if(row::number(params), true) } else { 0 };
        let offset = offsets.value([row.map_word, upper_half]);
        write_items::<K, THREADS, I, AT_ONCE>(row, out, |index| {
            I::truncate(offset.wrapping_add(index.into()))
        });
    } else if map.form == MapForm::Pages {
        let pages = pages(params, row.map_word);
        write_items::<K, THREADS, I, AT_ONCE>(row, out, |index| {
            let page = page_of(map, index);
            I::truncate(if I::BYTES == 8 {
                pages.wide(pages.entries.halves_if(page, true), index - page * pages.page_size)
            } else {
                // The index itself lies so many pages further, which spares a multiplication.
                pages.narrow(pages.entries.lower_half_if(page, true).wrapping_sub(page), index).into()
            })
        });
    } else {
        let map = SegmentMap::of(&call.options.map, row::number(params).into());
        write_items::<K, THREADS, I, 1>(row, out, |index| I::truncate(map.of_each([index])[0] as u64));
    }
    fill(row, out, call.fill_index as u64);

    if call.options.raw_indices != 0 {
        let out = output_row(params, call.options.raw_indices);
        write_items::<K, THREADS, I, AT_ONCE>(row, out, |index| I::truncate(index.into()));
        fill(row, out, call.fill_index as u64);
    }
}

/// The page of an index below 2^16. The reciprocal is too small by at most 2^−32, which the 1 makes up for.
#[inline(always)]
fn page_of(map: &PrefillMap, index: u32) -> u32 {
    multiply_high(index + 1, map.reciprocal)
}

/// The pages of this block's row, in a call whose map has the form [`MapForm::Pages`].
#[inline(always)]
fn pages(params: &PrefillParams, map_word: u32) -> Translation {
    let table = &params.call.options.map.pages;
    // SAFETY: the host checked that a row map has a number for each row, and that the buffer holds all rows
    // of the table. In this form there is one, and each has an entry for every key of the longest segment.
    let (row_map, all) =
        unsafe { (Numbers::new(params.map.of_rows), Numbers::in_memory(params.map.entries)) };
    let number = row::number(params);
    let wanted = if row_map.is_in_memory() { map_word } else { number };
    let table_row = row_map.table_row(number, wanted, table.rows.count as u32 - 1);
    Translation { entries: all.skip(u64::from(table_row) * table.rows.pitch), page_size: table.page_size }
}

/// This block's row of the output at `address`.
#[inline(always)]
fn output_row<T: Scalar>(params: &PrefillParams, address: u64) -> Global<T> {
    let pitch = params.call.output_pitch;
    // SAFETY: the host checked that every row lies within each output.
    let all = unsafe { Global::new(address, u64::MAX) };
    all.slice(u64::from(row::number(params)) * pitch, u64::MAX)
}

/// Writes the value of each listed index, `BATCH` at a time.
#[inline(always)]
fn write_items<K: Key, const THREADS: u32, T: Scalar, const BATCH: usize>(
    row: &Row<K, THREADS>,
    out: Global<T>,
    value_of: impl Fn(u32) -> T,
) {
    let list = row.memory().list;
    let count = row.selected();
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
fn fill<K: Key, const THREADS: u32, T: Scalar>(row: &Row<K, THREADS>, out: Global<T>, bits: u64) {
    let mut nth = u64::from(row.selected() + thread::index());
    while nth < row.params().filled {
        out.store(nth, T::truncate(bits));
        nth += u64::from(THREADS);
    }
}
