//! The output row of a fast row, and what becomes of its indices.

use super::row::Row;
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::output::row;
use crate::primitives::numbers::Numbers;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::translation::Translation;
use crate::primitives::vectors::key_of_number;
use cluster_topk_abi::params::FastFlags;
use core::array::from_fn;

/// The offset of a row, or its entries of the page table. Without a table the row counts as one page.
#[derive(Clone, Copy)]
pub(super) struct IndexMap {
    translation: Translation,
    pub(super) page_shift: u32,
}

impl IndexMap {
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
    pub(super) fn pages(self, len: u32) -> u32 {
        self.page_of(len + self.in_page(u32::MAX))
    }

    #[inline(always)]
    pub(super) fn in_page(self, index: u32) -> u32 {
        index & !u32::MAX.wrapping_shl(self.page_shift)
    }

    /// Starts the load of the lower half of the entry of a page, if that `is_there`.
    #[inline(always)]
    pub(super) fn entry_if(self, page: u32, is_there: bool) -> u32 {
        self.translation.entries.lower_half_if(page, is_there)
    }

    /// Starts the load of the entry for a key of the row.
    #[inline(always)]
    pub(super) fn entry_of(self, index: u32) -> u32 {
        self.entry_if(self.page_of(index), true)
    }

    /// The lower 32 bits of what is written for the key whose page has this `entry`.
    #[inline(always)]
    pub(super) fn translated(self, index: u32, entry: u32) -> u32 {
        self.translation.narrow(entry, self.in_page(index))
    }

    /// All 64 bits of it, for an item that `is_there`. Its entry is mostly in the cache.
    #[inline(always)]
    fn translated_wide(self, Item { index, is_there, .. }: Item) -> u64 {
        self.translation
            .wide(self.translation.entries.halves_if(self.page_of(index), is_there), self.in_page(index))
    }

    /// Asks for the entries of the keys from `first` to `end` to be brought to the cache. A block of so many
    /// `threads`, of which each asks for a sector.
    #[inline(always)]
    pub(super) fn prefetch(self, first: u32, end: u32, threads: u32) {
        if self.has_table() {
            let entries = self.translation.entries;
            let apart = entries.in_sector();
            strided(self.page_of(first) + apart * thread::index(), self.pages(end), apart * threads)
                .for_each(|page| entries.prefetch(page));
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    pub(super) fn map(&self) -> IndexMap {
        let rows = self.rows;
        let mut table_row = self.number;
        if self.has(FastFlags::ROW_MAP) {
            table_row = self.row_map().table_row(self.number, self.mapped, rows.last_row);
        }
        // SAFETY: the host checked that the buffer holds all rows of the table.
        let all = unsafe { Numbers::new(rows.entries()) };
        let translation = Translation {
            entries: all.skip_words(u64::from(table_row) * u64::from(rows.table_pitch)),
            page_size: 1u32.wrapping_shl(if self.has(FastFlags::PAGES) { rows.page_shift } else { 0 }),
        };
        IndexMap { translation, page_shift: rows.page_shift }
    }

    #[inline(always)]
    pub(super) fn output(&self) -> Output<'_, K, THREADS, IN_CLUSTER> {
        Output { row: *self, indices: self.output_row(self.rows.out) }
    }

    /// Writes items to whichever outputs the call has, and loads what that needs of the page table.
    #[inline(always)]
    pub(super) fn write_any<const N: usize>(&self, items: [Item; N]) {
        self.write_with(items, || {
            if !self.has(FastFlags::MAPS_INDICES) {
                return items.map(|item| item.index);
            }
            let map = self.afresh().map();
            let entries = items.map(|item| map.entry_if(map.page_of(item.index), item.is_there));
            from_fn(|nth| map.translated(items[nth].index, entries[nth]))
        });
    }

    /// The same if indices of 32 bits are to be these `translated` ones.
    #[inline(always)]
    fn write_with<const N: usize>(&self, items: [Item; N], translated: impl FnOnce() -> [u32; N]) {
        let rows = self.rows;
        if self.has(FastFlags::NARROW_INDICES) {
            let translated = translated();
            store_each(self.output_row(rows.out), items, |nth| translated[nth]);
            if self.has(FastFlags::RAW_INDICES) {
                store_each(self.output_row(rows.raw_out), items, |nth| items[nth].index);
            }
        } else if self.has(FastFlags::WIDE_INDICES) {
            let raw = |nth: usize| u64::from(items[nth].index);
            if self.has(FastFlags::MAPS_INDICES) {
                let row = self.afresh();
                let map = row.map();
                store_each(row.output_row(rows.out), items, |nth| map.translated_wide(items[nth]));
            } else {
                store_each(self.output_row(rows.out), items, raw);
            }
            if self.has(FastFlags::RAW_INDICES) {
                store_each(self.output_row(rows.raw_out), items, raw);
            }
        }
        if self.has(FastFlags::KEYS) {
            self.write_keys(items);
        }
    }

    #[inline(always)]
    fn write_keys<const N: usize>(&self, items: [Item; N]) {
        #[allow(clippy::float_cmp, reason = "both zeros are meant, and nothing else")]
        let is_lost = |nth: usize| items[nth].is_there & (items[nth].key == LOST_KEY);
        let keys: [K; N] = if (0..N).fold(false, |any, nth| any | is_lost(nth)) {
            // All loads are in flight together.
            let keys = self.keys_by_index();
            items.map(|item| keys.load(if item.is_there { item.index.into() } else { 0 }))
        } else {
            items.map(|item| key_of_number(item.key * self.sign(), self.has_halves()))
        };
        store_each(self.output_row(self.rows.keys_out), items, |nth| keys[nth]);
    }

    /// The row in the output at `address`.
    #[inline(always)]
    fn output_row<T: Scalar>(&self, address: u64) -> Global<T> {
        // SAFETY: the host checked that every row lies within each output.
        let all = unsafe { Global::new(address, u64::MAX) };
        all.slice(u64::from(self.number) * self.rows.out_pitch, self.rows.k.into())
    }
}

/// Stands for a key that must be loaded again. A true zero must be, too, since it has lost its sign.
pub(super) const LOST_KEY: f32 = 0.0;

/// What a thread writes for a selected key.
#[derive(Clone, Copy)]
pub(super) struct Item {
    /// Its place in the output row.
    pub(super) nth: u32,
    pub(super) index: u32,
    /// The key as the paths have it, or [`LOST_KEY`].
    pub(super) key: f32,
    /// False if the thread has fewer items, and writes nothing for this one.
    pub(super) is_there: bool,
}

/// The output row, as a block sees it.
pub(super) struct Output<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: Row<'p, K, THREADS, IN_CLUSTER>,
    indices: Global<u32>,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Output<'_, K, THREADS, IN_CLUSTER> {
    /// Writes item `nth`. `translated` is the lower 32 bits of what becomes of its index.
    #[inline(always)]
    pub(super) fn write(&self, nth: u32, index: u32, translated: u32, key: f32) {
        self.write_each([Item { nth, index, key, is_there: true }], [translated]);
    }

    /// Writes several items, with one branch for the outputs that servers do not have.
    #[inline(always)]
    pub(super) fn write_each<const N: usize>(&self, items: [Item; N], translated: [u32; N]) {
        if self.row.has(FastFlags::MORE_OUTPUTS) {
            self.row.with(&self.row.parameter.get().fast).afresh().write_with(items, || translated);
        } else {
            self.write_narrow(items, translated);
        }
    }

    /// The same for a call that writes only indices of 32 bits.
    #[inline(always)]
    pub(super) fn write_narrow<const N: usize>(&self, items: [Item; N], translated: [u32; N]) {
        store_each(self.indices, items, |nth| translated[nth]);
    }

    /// Fills the row behind its `count` items, and writes their number.
    #[inline(always)]
    pub(super) fn finish(&self, count: u32) {
        if count < self.row.rows.finished_below {
            let call = &self.row.parameter.get().call;
            // SAFETY: fast rows have one k, and no key is read.
            let segment = unsafe { Segment::<K>::checked(call, self.row.number.into()) };
            segment.finish_row(row::Row { first: segment.row(), step: 1 }, thread::index(), THREADS, count);
        }
    }
}

#[inline(always)]
fn store_each<T: Scalar, const N: usize>(row: Global<T>, items: [Item; N], value_of: impl Fn(usize) -> T) {
    // An iterator would put the arrays into local memory.
    (0..N).for_each(|nth| row.store_if(items[nth].nth, items[nth].is_there, value_of(nth)));
}
