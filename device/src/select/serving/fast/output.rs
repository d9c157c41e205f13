//! Writes the selected items of a row on the fast path, and translates their indices through an offset or a
//! page table.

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

/// Translates the indices of one row, either through the row's page table or by adding the row's offset.
///
/// A page table has an *entry* for each page of `1 << page_shift` adjacent indices. Without a page table, the
/// row counts as a single page whose entry is the offset.
#[derive(Clone, Copy)]
pub(super) struct FastIndexMap {
    translation: PageTranslation,
    pub(super) page_shift: u32,
}

impl FastIndexMap {
    /// Returns whether the entries have to be loaded from device memory.
    #[inline(always)]
    pub(super) fn has_table(self) -> bool {
        self.translation.entries.is_in_memory()
    }

    #[inline(always)]
    pub(super) fn page_of(self, index: u32) -> u32 {
        index.wrapping_shr(self.page_shift)
    }

    /// Returns the number of pages that the first `len` keys of the row occupy.
    #[inline(always)]
    pub(super) fn page_count(self, len: u32) -> u32 {
        // `offset_in_page(u32::MAX)` is the page size minus one, so this rounds up.
        self.page_of(len + self.offset_in_page(u32::MAX))
    }

    #[inline(always)]
    pub(super) fn offset_in_page(self, index: u32) -> u32 {
        index & !u32::MAX.wrapping_shl(self.page_shift)
    }

    /// If `is_needed`, starts loading the low 32 bits of the entry for `page`.
    #[inline(always)]
    pub(super) fn load_entry_if(self, page: u32, is_needed: bool) -> u32 {
        self.translation.entries.load_lower_half_if(page, is_needed)
    }

    /// Starts loading the low 32 bits of the entry for the page that contains `index`.
    #[inline(always)]
    pub(super) fn load_entry_for_index(self, index: u32) -> u32 {
        self.load_entry_if(self.page_of(index), true)
    }

    /// Returns the low 32 bits of the translated `index`, given the `entry` of its page.
    #[inline(always)]
    pub(super) fn translate(self, index: u32, entry: u32) -> u32 {
        self.translation.translate_u32(entry, self.offset_in_page(index))
    }

    /// Returns all 64 bits of an item's translated index. If the item is valid, this loads its page entry,
    /// which is usually in the cache.
    #[inline(always)]
    fn translate_64(self, FastOutputItem { index, is_valid, .. }: FastOutputItem) -> u64 {
        self.translation.translate_u64(
            self.translation.entries.load_halves_if(self.page_of(index), is_valid),
            self.offset_in_page(index),
        )
    }

    /// Prefetches the page entries for the indices `first..end`. All threads of the block call this, and each
    /// prefetches different memory sectors. `threads` is the size of the block.
    #[inline(always)]
    pub(super) fn prefetch(self, first: u32, end: u32, threads: u32) {
        if self.has_table() {
            let entries = self.translation.entries;
            let entries_per_sector = entries.scalars_per_sector();
            strided(
                self.page_of(first) + entries_per_sector * thread::index(),
                self.page_count(end),
                entries_per_sector * threads,
            )
            .for_each(|page| entries.prefetch(page));
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns the translation of this row's indices. If the call has a row map, `row_map_entry` must have
    /// been loaded.
    #[inline(always)]
    pub(super) fn index_map(&self) -> FastIndexMap {
        let fast_params = self.fast_params;
        let mut table_row = self.row_index;
        // A row map says which row of the page table each row of keys uses.
        if self.has_flag(FastPathFlags::ROW_MAP) {
            table_row =
                self.row_map().table_row(self.row_index, self.row_map_entry, fast_params.last_table_row);
        }
        // SAFETY: the host has checked that the table's buffer holds all of its rows.
        let table = unsafe { ScalarReader::new(fast_params.table_entries()) };
        let translation = PageTranslation {
            entries: table.skip_words(u64::from(table_row) * u64::from(fast_params.table_pitch)),
            // `PageTranslation` multiplies each entry by `page_size`. Without a page table the entry is an
            // offset, which must not be scaled. `page_size` is then 1, although `page_shift` is 31 to put all
            // indices on page 0.
            page_size: 1u32.wrapping_shl(if self.has_flag(FastPathFlags::PAGE_TABLE) {
                fast_params.page_shift
            } else {
                0
            }),
        };
        FastIndexMap { translation, page_shift: fast_params.page_shift }
    }

    #[inline(always)]
    pub(super) fn output(&self) -> FastOutput<'_, K, THREADS, IN_CLUSTER> {
        FastOutput { row: *self, indices: self.output_row(self.fast_params.indices_out) }
    }

    /// Translates the indices of `items`, and writes the items to every output that the call has. Unlike
    /// [`FastOutput::write_batch`], this loads the page entries itself.
    #[inline(always)]
    pub(super) fn write_generic<const N: usize>(&self, items: [FastOutputItem; N]) {
        self.write_translated(items, || {
            if !self.has_flag(FastPathFlags::MAPS_INDICES) {
                return items.map(|item| item.index);
            }
            // `rematerialize` makes the compiler compute the map here, instead of keeping it in registers.
            let map = self.rematerialize().index_map();
            let entries = items.map(|item| map.load_entry_if(map.page_of(item.index), item.is_valid));
            from_fn(|i| map.translate(items[i].index, entries[i]))
        });
    }

    /// Writes `items` to every output that the call has, with the caller's translation of 32-bit indices.
    /// `translated` is called only if the call writes such indices. 64-bit indices are translated here.
    #[inline(always)]
    fn write_translated<const N: usize>(
        &self,
        items: [FastOutputItem; N],
        translated: impl FnOnce() -> [u32; N],
    ) {
        let fast_params = self.fast_params;
        if self.has_flag(FastPathFlags::NARROW_INDICES) {
            // The call writes 32-bit indices. The "raw" indices are the untranslated ones.
            let translated = translated();
            store_valid_items(self.output_row(fast_params.indices_out), items, |i| translated[i]);
            if self.has_flag(FastPathFlags::WRITE_RAW_INDICES) {
                store_valid_items(self.output_row(fast_params.raw_indices_out), items, |i| items[i].index);
            }
        } else if self.has_flag(FastPathFlags::WIDE_INDICES) {
            let raw = |i: usize| u64::from(items[i].index);
            if self.has_flag(FastPathFlags::MAPS_INDICES) {
                let row = self.rematerialize();
                let map = row.index_map();
                store_valid_items(row.output_row(fast_params.indices_out), items, |i| {
                    map.translate_64(items[i])
                });
            } else {
                store_valid_items(self.output_row(fast_params.indices_out), items, raw);
            }
            if self.has_flag(FastPathFlags::WRITE_RAW_INDICES) {
                store_valid_items(self.output_row(fast_params.raw_indices_out), items, raw);
            }
        }
        if self.has_flag(FastPathFlags::WRITE_KEYS) {
            self.write_keys(items);
        }
    }

    /// Writes the keys of the valid `items`. If any of them is [`KEY_TO_RELOAD`], all are reloaded from the
    /// input.
    #[inline(always)]
    fn write_keys<const N: usize>(&self, items: [FastOutputItem; N]) {
        #[allow(clippy::float_cmp, reason = "the comparison must match both zeros and nothing else")]
        let needs_reload = |i: usize| items[i].is_valid & (items[i].key == KEY_TO_RELOAD);
        let keys: [K; N] = if (0..N).fold(false, |any, i| any | needs_reload(i)) {
            // Reload all keys without further branches, so that the loads are in flight together.
            let keys = self.keys_by_index();
            items.map(|item| keys.load(if item.is_valid { item.index.into() } else { 0 }))
        } else {
            // Multiplying by `sign` undoes the normalisation.
            items.map(|item| f32_to_key(item.key * self.sign(), self.is_f16()))
        };
        store_valid_items(self.output_row(self.fast_params.keys_out), items, |i| keys[i]);
    }

    /// Returns this row's part of the output array that starts at `address`.
    #[inline(always)]
    fn output_row<T: Scalar>(&self, address: u64) -> Global<T> {
        // SAFETY: the host has checked that each output array holds every row.
        let output = unsafe { Global::new(address, u64::MAX) };
        output.slice(u64::from(self.row_index) * self.fast_params.out_pitch, self.fast_params.k.into())
    }
}

/// A placeholder for a key that has to be reloaded from the input when it is written. A real zero has to be
/// reloaded anyway, because normalising turns both −0 and +0 into +0.
pub(super) const KEY_TO_RELOAD: f32 = 0.0;

/// A selected key that a thread is about to write.
#[derive(Clone, Copy)]
pub(super) struct FastOutputItem {
    /// The item's offset in the output row.
    pub(super) slot: u32,
    pub(super) index: u32,
    /// The normalised key, or [`KEY_TO_RELOAD`].
    pub(super) key: f32,
    /// False if this entry must not be written, for example because it only pads the thread's batch.
    pub(super) is_valid: bool,
}

/// Writes to the output row of a [`FastRow`].
pub(super) struct FastOutput<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    /// The output row of 32-bit indices. It is used only if they are the call's only output.
    indices: Global<u32>,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> FastOutput<'_, K, THREADS, IN_CLUSTER> {
    /// Writes one item to `slot` of the output row. `translated` is the low 32 bits of the translated index,
    /// and `key` is the normalised key or [`KEY_TO_RELOAD`].
    #[inline(always)]
    pub(super) fn write(&self, slot: u32, index: u32, translated: u32, key: f32) {
        self.write_batch([FastOutputItem { slot, index, key, is_valid: true }], [translated]);
    }

    /// Writes several items, given the low 32 bits of their `translated` indices. Inference servers want only
    /// 32-bit indices, so a single branch skips the code for all other outputs.
    #[inline(always)]
    pub(super) fn write_batch<const N: usize>(&self, items: [FastOutputItem; N], translated: [u32; N]) {
        if self.row.has_flag(FastPathFlags::EXTRA_OUTPUTS) {
            // Reload the parameters here, so that those of the other outputs occupy no registers outside this
            // branch.
            self.row
                .with_fast_params(&self.row.parameter.get().fast_path)
                .rematerialize()
                .write_translated(items, || translated);
        } else {
            self.write_32_bit_indices(items, translated);
        }
    }

    /// Writes the `translated` indices of `items`. Use this only if 32-bit indices are the call's only
    /// output.
    #[inline(always)]
    pub(super) fn write_32_bit_indices<const N: usize>(
        &self,
        items: [FastOutputItem; N],
        translated: [u32; N],
    ) {
        store_valid_items(self.indices, items, |i| translated[i]);
    }

    /// Pads the output row after its `count` items, and writes `count` to the array of item counts, if the
    /// call asks for either. All threads of one block call this.
    #[inline(always)]
    pub(super) fn finish_row(&self, count: u32) {
        // A row with fewer than `fill_or_count_below` items needs padding or a count. If the call outputs
        // item counts, that threshold is `u32::MAX`, so that every row qualifies.
        if count < self.row.fast_params.fill_or_count_below {
            let call = &self.row.parameter.get().call;
            // SAFETY: all rows on the fast path have the same `k`, and no key is read through this segment.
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

/// Stores `value_of(i)` in the slot of each valid `items[i]`.
#[inline(always)]
fn store_valid_items<T: Scalar, const N: usize>(
    row: Global<T>,
    items: [FastOutputItem; N],
    value_of: impl Fn(usize) -> T,
) {
    // Iterating over `items` itself would make the compiler put the arrays into local memory.
    (0..N).for_each(|i| row.store_if(items[i].slot, items[i].is_valid, value_of(i)));
}
