//! The output row of a fast row, and what becomes of its indices.

use super::row::FastRow;
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::output::row;
use crate::primitives::ordered_key::Key;
use crate::primitives::page_translation::PageTranslation;
use crate::primitives::scalars::ScalarReader;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::vectors::f32_to_key;
use cluster_topk_abi::params::FastPathFlags;
use core::array::from_fn;

/// The offset of a row, or its entries of the page table. Without a table the row counts as one page.
#[derive(Clone, Copy)]
pub(super) struct FastIndexMap {
    translation: PageTranslation,
    pub(super) page_shift: u32,
}

impl FastIndexMap {
    /// Whether its entries must be loaded.
    #[inline(always)]
    pub(super) fn has_table(self) -> bool {
        self.translation.entries.is_in_memory()
    }

    #[inline(always)]
    pub(super) fn page_of(self, index: u32) -> u32 {
        index.wrapping_shr(self.page_shift)
    }

    /// The pages of so many keys.
    #[inline(always)]
    pub(super) fn page_count(self, len: u32) -> u32 {
        self.page_of(len + self.offset_in_page(u32::MAX))
    }

    #[inline(always)]
    pub(super) fn offset_in_page(self, index: u32) -> u32 {
        index & !u32::MAX.wrapping_shl(self.page_shift)
    }

    /// Starts the load of the lower half of the entry of a page, if that `is_there`.
    #[inline(always)]
    pub(super) fn load_entry_if(self, page: u32, is_there: bool) -> u32 {
        self.translation.entries.load_lower_half_if(page, is_there)
    }

    /// Starts the load of the entry for a key of the row.
    #[inline(always)]
    pub(super) fn load_entry_for_index(self, index: u32) -> u32 {
        self.load_entry_if(self.page_of(index), true)
    }

    /// The lower 32 bits of what is written for the key whose page has this `entry`.
    #[inline(always)]
    pub(super) fn translate(self, index: u32, entry: u32) -> u32 {
        self.translation.translate_u32(entry, self.offset_in_page(index))
    }

    /// All 64 bits of it, for an item that `is_there`. Its entry is mostly in the cache.
    #[inline(always)]
    fn translate_64(self, FastOutputItem { index, is_valid, .. }: FastOutputItem) -> u64 {
        self.translation.translate_u64(
            self.translation.entries.load_halves_if(self.page_of(index), is_valid),
            self.offset_in_page(index),
        )
    }

    /// Asks for the entries of the keys from `first` to `end` to be brought to the cache. A block of so many
    /// `threads`, of which each asks for a sector.
    #[inline(always)]
    pub(super) fn prefetch(self, first: u32, end: u32, threads: u32) {
        if self.has_table() {
            let entries = self.translation.entries;
            let apart = entries.scalars_per_sector();
            strided(self.page_of(first) + apart * thread::index(), self.page_count(end), apart * threads)
                .for_each(|page| entries.prefetch(page));
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastRow<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    pub(super) fn index_map(&self) -> FastIndexMap {
        let rows = self.fast_params;
        let mut table_row = self.row_index;
        if self.has_flag(FastPathFlags::ROW_MAP) {
            table_row = self.row_map().table_row(self.row_index, self.row_map_entry, rows.last_table_row);
        }
        // SAFETY: the host checked that the buffer holds all rows of the table.
        let all = unsafe { ScalarReader::new(rows.table_entries()) };
        let translation = PageTranslation {
            entries: all.skip_words(u64::from(table_row) * u64::from(rows.table_pitch)),
            page_size: 1u32.wrapping_shl(if self.has_flag(FastPathFlags::PAGE_TABLE) {
                rows.page_shift
            } else {
                0
            }),
        };
        FastIndexMap { translation, page_shift: rows.page_shift }
    }

    #[inline(always)]
    pub(super) fn output(&self) -> FastOutput<'_, K, THREADS, IN_CLUSTER> {
        FastOutput { row: *self, indices: self.output_row(self.fast_params.indices_out) }
    }

    /// Writes items to whichever outputs the call has, and loads what that needs of the page table.
    #[inline(always)]
    pub(super) fn write_generic<const N: usize>(&self, items: [FastOutputItem; N]) {
        self.write_translated(items, || {
            if !self.has_flag(FastPathFlags::MAPS_INDICES) {
                return items.map(|item| item.index);
            }
            let map = self.rematerialize().index_map();
            let entries = items.map(|item| map.load_entry_if(map.page_of(item.index), item.is_valid));
            from_fn(|nth| map.translate(items[nth].index, entries[nth]))
        });
    }

    /// The same if indices of 32 bits are to be these `translated` ones.
    #[inline(always)]
    fn write_translated<const N: usize>(
        &self,
        items: [FastOutputItem; N],
        translated: impl FnOnce() -> [u32; N],
    ) {
        let rows = self.fast_params;
        if self.has_flag(FastPathFlags::NARROW_INDICES) {
            let translated = translated();
            store_valid_items(self.output_row(rows.indices_out), items, |nth| translated[nth]);
            if self.has_flag(FastPathFlags::WRITE_RAW_INDICES) {
                store_valid_items(self.output_row(rows.raw_indices_out), items, |nth| items[nth].index);
            }
        } else if self.has_flag(FastPathFlags::WIDE_INDICES) {
            let raw = |nth: usize| u64::from(items[nth].index);
            if self.has_flag(FastPathFlags::MAPS_INDICES) {
                let row = self.rematerialize();
                let map = row.index_map();
                store_valid_items(row.output_row(rows.indices_out), items, |nth| {
                    map.translate_64(items[nth])
                });
            } else {
                store_valid_items(self.output_row(rows.indices_out), items, raw);
            }
            if self.has_flag(FastPathFlags::WRITE_RAW_INDICES) {
                store_valid_items(self.output_row(rows.raw_indices_out), items, raw);
            }
        }
        if self.has_flag(FastPathFlags::WRITE_KEYS) {
            self.write_keys(items);
        }
    }

    #[inline(always)]
    fn write_keys<const N: usize>(&self, items: [FastOutputItem; N]) {
        #[allow(clippy::float_cmp, reason = "both zeros are meant, and nothing else")]
        let is_lost = |nth: usize| items[nth].is_valid & (items[nth].key == KEY_TO_RELOAD);
        let keys: [K; N] = if (0..N).fold(false, |any, nth| any | is_lost(nth)) {
            // All loads are in flight together.
            let keys = self.keys_by_index();
            items.map(|item| keys.load(if item.is_valid { item.index.into() } else { 0 }))
        } else {
            items.map(|item| f32_to_key(item.key * self.sign(), self.is_f16()))
        };
        store_valid_items(self.output_row(self.fast_params.keys_out), items, |nth| keys[nth]);
    }

    /// The row in the output at `address`.
    #[inline(always)]
    fn output_row<T: Scalar>(&self, address: u64) -> Global<T> {
        // SAFETY: the host checked that every row lies within each output.
        let all = unsafe { Global::new(address, u64::MAX) };
        all.slice(u64::from(self.row_index) * self.fast_params.out_pitch, self.fast_params.k.into())
    }
}

/// Stands for a key that must be loaded again. A true zero must be, too, since it has lost its sign.
pub(super) const KEY_TO_RELOAD: f32 = 0.0;

/// What a thread writes for a selected key.
#[derive(Clone, Copy)]
pub(super) struct FastOutputItem {
    /// Its place in the output row.
    pub(super) slot: u32,
    pub(super) index: u32,
    /// The key as the paths have it, or [`KEY_TO_RELOAD`].
    pub(super) key: f32,
    /// False if the thread has fewer items, and writes nothing for this one.
    pub(super) is_valid: bool,
}

/// The output row, as a block sees it.
pub(super) struct FastOutput<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    indices: Global<u32>,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastOutput<'_, K, THREADS, IN_CLUSTER> {
    /// Writes item `nth`. `translated` is the lower 32 bits of what becomes of its index.
    #[inline(always)]
    pub(super) fn write(&self, slot: u32, index: u32, translated: u32, key: f32) {
        self.write_batch([FastOutputItem { slot, index, key, is_valid: true }], [translated]);
    }

    /// Writes several items, with one branch for the outputs that servers do not have.
    #[inline(always)]
    pub(super) fn write_batch<const N: usize>(&self, items: [FastOutputItem; N], translated: [u32; N]) {
        if self.row.has_flag(FastPathFlags::EXTRA_OUTPUTS) {
            self.row
                .with_fast_params(&self.row.parameter.get().fast_path)
                .rematerialize()
                .write_translated(items, || translated);
        } else {
            self.write_32_bit_indices(items, translated);
        }
    }

    /// The same for a call that writes only indices of 32 bits.
    #[inline(always)]
    pub(super) fn write_32_bit_indices<const N: usize>(
        &self,
        items: [FastOutputItem; N],
        translated: [u32; N],
    ) {
        store_valid_items(self.indices, items, |nth| translated[nth]);
    }

    /// Fills the row behind its `count` items, and writes their number.
    #[inline(always)]
    pub(super) fn finish_row(&self, count: u32) {
        if count < self.row.fast_params.fill_or_count_below {
            let call = &self.row.parameter.get().call;
            // SAFETY: fast rows have one k, and no key is read.
            let segment = unsafe { Segment::<K>::for_checked_call(call, self.row.row_index.into()) };
            segment.finish_row(
                row::OutputRowLayout { start: segment.output_start(), stride: 1 },
                thread::index(),
                THREADS,
                count,
            );
        }
    }
}

#[inline(always)]
fn store_valid_items<T: Scalar, const N: usize>(
    row: Global<T>,
    items: [FastOutputItem; N],
    value_of: impl Fn(usize) -> T,
) {
    // An iterator would put the arrays into local memory.
    (0..N).for_each(|nth| row.store_if(items[nth].slot, items[nth].is_valid, value_of(nth)));
}
