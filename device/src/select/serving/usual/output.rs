//! The output row of a usual row, and what becomes of its indices.

use super::row::Row;
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::output::row;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::UsualFlags;

/// The offset of a row, or its entries of the page table. Without a table the row counts as one page, whose
/// entry is the offset.
#[derive(Clone, Copy)]
pub(super) struct IndexMap {
    table: Global<u32>,
    pub(super) has_table: bool,
    /// The entry of every page if there is no table to load.
    pub(super) offset: u32,
    pub(super) page_shift: u32,
    /// From an entry to what becomes of its page's first index.
    entry_shift: u32,
}

impl IndexMap {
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

    /// Starts the load of the entry of a page, if that `is_there`.
    #[inline(always)]
    pub(super) fn entry_if(self, page: u32, is_there: bool) -> u32 {
        self.table.load_here_if(page, self.has_table && is_there, self.offset)
    }

    /// Starts the load of the entry for a key of the row.
    #[inline(always)]
    pub(super) fn entry_of(self, index: u32) -> u32 {
        self.entry_if(self.page_of(index), true)
    }

    /// What is written for the key whose page has this `entry`.
    #[inline(always)]
    pub(super) fn translated(self, index: u32, entry: u32) -> u32 {
        entry.wrapping_mul(1u32.wrapping_shl(self.entry_shift)).wrapping_add(self.in_page(index))
    }

    /// Asks for the entries of the keys from `first` to `end` to be brought to the cache. A block of so many
    /// `threads`, of which each asks for a sector.
    #[inline(always)]
    pub(super) fn prefetch(self, first: u32, end: u32, threads: u32) {
        let end = if self.has_table { self.pages(end) } else { 0 };
        strided(self.page_of(first) + 8 * thread::index(), end, 8 * threads)
            .for_each(|page| self.table.prefetch(page.into()));
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    pub(super) fn map(&self) -> IndexMap {
        let rows = self.rows;
        let mut table_row = self.number;
        if self.has(UsualFlags::ROW_MAP) {
            let is_negative = self.mapped & rows.negative_row != 0;
            table_row = if is_negative { 0 } else { self.mapped.min(rows.last_row) };
        }
        // SAFETY: the host checked that the buffer holds all rows of the table.
        let table = unsafe { Global::new(rows.table, u64::MAX) };
        IndexMap {
            table: table.slice(u64::from(table_row) * u64::from(rows.table_pitch), rows.table_pitch.into()),
            has_table: rows.table != 0,
            offset: rows.offset,
            entry_shift: if self.has(UsualFlags::PAGES) { rows.page_shift } else { 0 },
            page_shift: rows.page_shift,
        }
    }

    #[inline(always)]
    pub(super) fn output(&self) -> Output<'_, K, THREADS, IN_CLUSTER> {
        Output { row: *self, indices: self.output_row(self.rows.out) }
    }

    /// The row in the output at `address`.
    #[inline(always)]
    fn output_row<T: Scalar>(&self, address: u64) -> Global<T> {
        // SAFETY: the host checked that every row lies within each output.
        let all = unsafe { Global::new(address, u64::MAX) };
        all.slice(u64::from(self.number) * self.rows.out_pitch, self.rows.k.into())
    }
}

/// What a thread writes for a selected key.
#[derive(Clone, Copy)]
pub(super) struct Item {
    /// Its place in the output row.
    pub(super) nth: u32,
    pub(super) index: u32,
    pub(super) translated: u32,
    /// False if the thread has fewer items, and writes nothing for this one.
    pub(super) is_there: bool,
}

/// The output row, as a block sees it.
pub(super) struct Output<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: Row<'p, K, THREADS, IN_CLUSTER>,
    indices: Global<u32>,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Output<'_, K, THREADS, IN_CLUSTER> {
    /// Writes item `nth`.
    #[inline(always)]
    pub(super) fn write(&self, nth: u32, index: u32, translated: u32) {
        self.write_each([Item { nth, index, translated, is_there: true }]);
    }

    /// Writes several items, with one branch for the outputs that few calls have.
    #[inline(always)]
    pub(super) fn write_each<const N: usize>(&self, items: [Item; N]) {
        let rows = self.row.rows;
        if N == 1 {
            store_each(self.indices, items, items.map(|item| item.translated));
        } else {
            (0..N).for_each(|nth| {
                self.indices.store_if(items[nth].nth, items[nth].is_there, items[nth].translated)
            });
        }
        if self.row.has(UsualFlags::MORE_OUTPUTS) {
            let row = self.row.afresh();
            if rows.raw_out != 0 {
                store_each(row.output_row(rows.raw_out), items, items.map(|item| item.index));
            }
            if rows.keys_out != 0 {
                let keys = row.buffer().slice(row.first_element(), u64::MAX);
                let load = |item: Item| keys.load(if item.is_there { item.index.into() } else { 0 });
                store_each(row.output_row(rows.keys_out), items, items.map(load));
            }
        }
    }

    /// Fills the row behind its `count` items, and writes their number.
    #[inline(always)]
    pub(super) fn finish(&self, count: u32) {
        if count < self.row.rows.finished_below {
            let call = &self.row.parameter.get().call;
            // SAFETY: usual rows have one k, and no key is read.
            let segment = unsafe { Segment::<K>::checked(call, self.row.number.into()) };
            segment.finish_row(row::Row { first: segment.row(), step: 1 }, thread::index(), THREADS, count);
        }
    }
}

#[inline(always)]
fn store_each<T: Scalar, const N: usize>(row: Global<T>, items: [Item; N], values: [T; N]) {
    // An iterator would put the arrays into local memory.
    for nth in 0..N {
        if items[nth].is_there {
            row.store(items[nth].nth.into(), values[nth]);
        }
    }
}
