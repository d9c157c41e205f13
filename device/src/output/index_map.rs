//! What becomes of an index before it is written: an offset is added, and a page table translates the sum.

use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::primitives::options::table_row;
use crate::primitives::segment::read_segment_scalar;
use crate::primitives::strided;
use cluster_topk_abi::params::{IndexMap, PageTable};

/// What stands for the shift of a map that is no [`NarrowIndexMap`].
const NOT_NARROW: u32 = u32::MAX;

/// The map of one segment.
#[derive(Debug)]
pub struct SegmentIndexMap<'p> {
    table: &'p PageTable,
    offset: i64,
    /// The first entry of its row.
    row_start: u64,
}

impl<'p> SegmentIndexMap<'p> {
    /// That of segment `number`. Any thread.
    #[inline(always)]
    pub fn new(map: &'p IndexMap, number: u64) -> Self {
        let row_start = if map.pages.page_size == 0 { 0 } else { table_row(&map.pages.rows, number).0 };
        Self { table: &map.pages, offset: read_segment_scalar(&map.offset, number), row_start }
    }

    /// Maps several indices, whose loads are in flight together. Any thread.
    #[inline(always)]
    pub fn map_indices<const N: usize>(&self, indices: [u32; N]) -> [i64; N] {
        let (sums, table) = (indices.map(|index| self.offset.wrapping_add(index.into())), self.table);
        if table.page_size == 0 {
            return sums;
        }
        let places = sums.map(|sum| PageTable::page_and_offset(table.rows.pitch, table.page_size, sum));
        let pages = places.map(|(page, _)| page);
        let entries = match table.entry_type.bytes() {
            4 => self.load_entries::<u32, N>(pages),
            8 => self.load_entries::<u64, N>(pages),
            2 => self.load_entries::<u16, N>(pages),
            _ => self.load_entries::<u8, N>(pages),
        };
        core::array::from_fn(|nth| {
            entries[nth].wrapping_mul(table.page_size.into()).wrapping_add(places[nth].1.into())
        })
    }

    /// The words of a [`NarrowIndexMap`], for other threads. They are none unless offset and table are as servers
    /// have them, and it `is_wanted`.
    #[inline(always)]
    pub fn to_narrow_words(&self, is_wanted: bool) -> [u32; 4] {
        let PageTable { page_size, entry_type, rows, address, .. } = self.table;
        let is_narrow = *page_size == 0
            || page_size.is_power_of_two()
                && entry_type.bytes() == 4
                && (self.offset as u64 | rows.pitch) < 1 << 31;
        let row = address.wrapping_add(4 * self.row_start);
        let page_shift = if is_narrow && is_wanted { page_size.trailing_zeros() % 32 } else { NOT_NARROW };
        [row as u32, (row >> 32) as u32, self.offset as u32, page_shift]
    }

    /// Asks for the first entries of the `len` keys from index `first` on to be brought to the cache. All
    /// lanes of a warp.
    #[inline(always)]
    pub fn prefetch(&self, first: u32, len: u32, lane: u32) {
        if self.table.page_size != 0 && self.table.entry_type.bytes() == 4 {
            let page = |index: u32| index.wrapping_shr(31 - self.table.page_size.leading_zeros());
            let end = u64::from(page(first) + page(len).min(4095) + 1).min(self.table.rows.pitch) as u32;
            strided(page(first) + 8 * lane, end, 8 * WARP_SIZE)
                .for_each(|page| self.table_row::<u32>().prefetch(page.into()));
        }
    }

    #[inline(always)]
    fn table_row<T: Scalar>(&self) -> Global<T> {
        // SAFETY: the host checked that the buffer holds all rows.
        unsafe { Global::<T>::new(self.table.address, u64::MAX) }.slice(self.row_start, self.table.rows.pitch)
    }

    #[inline(always)]
    fn load_entries<T: Scalar, const N: usize>(&self, pages: [u64; N]) -> [i64; N] {
        let row = self.table_row::<T>();
        let (unused, is_signed) = (64 - 8 * T::BYTES, self.table.entry_type.is_signed());
        pages
            .map(|page| row.load(page).widen() as i64)
            .map(|bits| if is_signed { bits << unused >> unused } else { bits })
    }
}

/// The map of a segment whose indices, offset and entries have 32 bits, and whose pages have a power of two
/// of keys.
#[derive(Clone, Copy, Debug)]
pub struct NarrowIndexMap<'p> {
    table: &'p PageTable,
    /// The address of its row.
    row_address: u64,
    offset: u32,
    /// A page has two to this power of keys.
    page_shift: u32,
}

impl<'p> NarrowIndexMap<'p> {
    /// # Safety
    ///
    /// These are the words that [`SegmentIndexMap::to_narrow_words`] has given for this table.
    #[inline(always)]
    pub unsafe fn from_words(table: &'p PageTable, words: [u32; 4]) -> Option<Self> {
        let [low, high, offset, page_shift] = words;
        let row_address = u64::from(high) << 32 | u64::from(low);
        Self::are_valid_words(words).then_some(Self { table, row_address, offset, page_shift })
    }

    /// Whether [`SegmentIndexMap::to_narrow_words`] has given those of a map.
    #[inline(always)]
    pub fn are_valid_words(words: [u32; 4]) -> bool {
        words[3] != NOT_NARROW
    }

    /// The entries of the pages of several indices, whose loads are in flight together; zeros without a
    /// table. Any thread.
    #[inline(always)]
    pub fn load_entries<const N: usize>(&self, indices: [u32; N]) -> [u32; N] {
        let (size, pitch) = (self.table.page_size, self.table.rows.pitch);
        // SAFETY: the host checked that the buffer holds all rows.
        let row = unsafe { Global::<u32>::new(self.row_address, pitch) };
        let page = |index: u32| index.wrapping_add(self.offset).wrapping_shr(self.page_shift);
        let entry = |index| row.load(page(index).min((pitch as u32).wrapping_sub(1)).into());
        if size == 0 { [0; N] } else { indices.map(entry) }
    }

    /// What becomes of an index whose page has this [entry](Self::entries).
    #[inline(always)]
    pub fn translate(&self, index: u32, entry: u32) -> u32 {
        let size = self.table.page_size;
        entry.wrapping_mul(size).wrapping_add(index.wrapping_add(self.offset) & size.wrapping_sub(1))
    }
}
