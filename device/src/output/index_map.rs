//! What becomes of an index before it is written: an offset is added, and a page table translates the sum.

use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::primitives::options::table_row;
use crate::primitives::segment::read;
use cluster_topk_abi::params::{IndexMap, PageTable};

/// The map of one segment.
#[derive(Debug)]
pub struct SegmentMap<'p> {
    table: &'p PageTable,
    offset: i64,
    /// The first entry of its row.
    row: u64,
}

impl<'p> SegmentMap<'p> {
    /// That of segment `number`. Any thread.
    #[inline(always)]
    pub fn of(map: &'p IndexMap, number: u64) -> Self {
        let row = if map.pages.page_size == 0 { 0 } else { table_row(&map.pages.rows, number).0 };
        Self { table: &map.pages, offset: read(&map.offset, number), row }
    }

    /// Maps several indices, whose loads are in flight together. Any thread.
    #[inline(always)]
    pub fn of_each<const N: usize>(&self, indices: [u32; N]) -> [i64; N] {
        let (sums, table) = (indices.map(|index| self.offset.wrapping_add(index.into())), self.table);
        if table.page_size == 0 {
            return sums;
        }
        let places = sums.map(|sum| PageTable::place(table.rows.pitch, table.page_size, sum));
        let pages = places.map(|(page, _)| page);
        let entries = match table.scalar.bytes() {
            4 => self.entries::<u32, N>(pages),
            8 => self.entries::<u64, N>(pages),
            2 => self.entries::<u16, N>(pages),
            _ => self.entries::<u8, N>(pages),
        };
        core::array::from_fn(|nth| {
            entries[nth].wrapping_mul(table.page_size.into()).wrapping_add(places[nth].1.into())
        })
    }

    #[inline(always)]
    fn entries<T: Scalar, const N: usize>(&self, pages: [u64; N]) -> [i64; N] {
        // SAFETY: the host checked that the buffer holds all rows.
        let row =
            unsafe { Global::<T>::new(self.table.address, u64::MAX) }.slice(self.row, self.table.rows.pitch);
        let (unused, is_signed) = (64 - 8 * T::BYTES, self.table.scalar.is_signed());
        pages
            .map(|page| row.load(page).widen() as i64)
            .map(|bits| if is_signed { bits << unused >> unused } else { bits })
    }
}
