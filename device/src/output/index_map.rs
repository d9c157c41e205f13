//! Translates a selected index before it is written, by adding an offset and then applying a page table. A
//! page table maps the index `i` to `table[i / page_size] × page_size + i % page_size`, as for a paged KV
//! cache. A page number past the end of the table's row is clamped to the last page. A page size of 0 means
//! that the call has no page table.

use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::primitives::options::table_row;
use crate::primitives::segment::read_segment_scalar;
use crate::primitives::strided;
use cluster_topk_abi::params::{IndexMap, PageTable};

/// The value that [`SegmentIndexMap::to_narrow_words`] stores in place of the page shift if the map cannot be
/// used as a [`NarrowIndexMap`].
const NOT_NARROW: u32 = u32::MAX;

/// An [`IndexMap`] with the offset and the page table row of one segment.
#[derive(Debug)]
pub struct SegmentIndexMap<'p> {
    table: &'p PageTable,
    offset: i64,
    /// The position in the page table at which the segment's row starts, in entries.
    row_start: u64,
}

impl<'p> SegmentIndexMap<'p> {
    /// Loads the offset and the page table row that `map` specifies for segment `segment_index`.
    #[inline(always)]
    pub fn new(map: &'p IndexMap, segment_index: u64) -> Self {
        let row_start =
            if map.pages.page_size == 0 { 0 } else { table_row(&map.pages.rows, segment_index).0 };
        Self { table: &map.pages, offset: read_segment_scalar(&map.offset, segment_index), row_start }
    }

    /// Returns the translations of `indices`. All page table loads are in flight together.
    #[inline(always)]
    pub fn map_indices<const N: usize>(&self, indices: [u32; N]) -> [i64; N] {
        let (shifted_indices, table) =
            (indices.map(|index| self.offset.wrapping_add(index.into())), self.table);
        if table.page_size == 0 {
            return shifted_indices;
        }
        let pages_and_offsets = shifted_indices
            .map(|shifted| PageTable::page_and_offset(table.rows.pitch, table.page_size, shifted));
        let pages = pages_and_offsets.map(|(page, _)| page);
        let entries = match table.entry_type.bytes() {
            4 => self.load_entries::<u32, N>(pages),
            8 => self.load_entries::<u64, N>(pages),
            2 => self.load_entries::<u16, N>(pages),
            _ => self.load_entries::<u8, N>(pages),
        };
        core::array::from_fn(|i| {
            entries[i].wrapping_mul(table.page_size.into()).wrapping_add(pages_and_offsets[i].1.into())
        })
    }

    /// Encodes this map as four words, from which other threads can create a [`NarrowIndexMap`]. The words
    /// are the low and the high half of the table row's address, the offset, and the base-2 logarithm of the
    /// page size.
    ///
    /// The words are marked as invalid if `is_allowed` is false, or if the map is not *narrow*. The maps of
    /// inference servers are typically narrow. A map without a page table is always narrow. A narrow map with
    /// a page table has 32-bit entries, a page size that is a power of two, and an offset and a row pitch in
    /// `0..2^31`.
    #[inline(always)]
    pub fn to_narrow_words(&self, is_allowed: bool) -> [u32; 4] {
        let PageTable { page_size, entry_type, rows, address, .. } = self.table;
        // The OR is below 2^31 only if both terms are. A negative offset fails the test too.
        let is_narrow = *page_size == 0
            || page_size.is_power_of_two()
                && entry_type.bytes() == 4
                && (self.offset as u64 | rows.pitch) < 1 << 31;
        let row = address.wrapping_add(4 * self.row_start);
        // Without a page table, `page_size` is 0 and has 32 trailing zeros, which `% 32` turns into a shift
        // of 0.
        let page_shift = if is_narrow && is_allowed { page_size.trailing_zeros() % 32 } else { NOT_NARROW };
        [row as u32, (row >> 32) as u32, self.offset as u32, page_shift]
    }

    /// Prefetches the page table entries for the `len` keys that start at index `first`, up to 4,096 entries.
    /// It ignores the offset, rounds the page size down to a power of two, and does nothing unless the
    /// entries have 32 bits. All lanes of a warp should call it, because each lane prefetches a part of the
    /// entries.
    #[inline(always)]
    pub fn prefetch(&self, first: u32, len: u32, lane: u32) {
        if self.table.page_size != 0 && self.table.entry_type.bytes() == 4 {
            let page = |index: u32| index.wrapping_shr(31 - self.table.page_size.leading_zeros());
            let end = u64::from(page(first) + page(len).min(4095) + 1).min(self.table.rows.pitch) as u32;
            // Eight entries are one 32-byte memory sector, so each lane prefetches every eighth entry.
            strided(page(first) + 8 * lane, end, 8 * WARP_SIZE)
                .for_each(|page| self.table_row::<u32>().prefetch(page.into()));
        }
    }

    /// Returns the segment's row of the page table, with entries of type `T`.
    #[inline(always)]
    fn table_row<T: Scalar>(&self) -> Global<T> {
        // SAFETY: the host has checked that the table's buffer holds all rows.
        unsafe { Global::<T>::new(self.table.address, u64::MAX) }.slice(self.row_start, self.table.rows.pitch)
    }

    /// Loads the page table entries for `pages`, as values of type `T`, and extends them to 64 bits with or
    /// without their sign, as the entry type requires.
    #[inline(always)]
    fn load_entries<T: Scalar, const N: usize>(&self, pages: [u64; N]) -> [i64; N] {
        let row = self.table_row::<T>();
        let (unused_bits, is_signed) = (64 - 8 * T::BYTES, self.table.entry_type.is_signed());
        pages
            .map(|page| row.load(page).widen() as i64)
            .map(|bits| if is_signed { bits << unused_bits >> unused_bits } else { bits })
    }
}

/// A cheaper version of [`SegmentIndexMap`] that uses only 32-bit arithmetic. It requires that the indices,
/// the offset and the page table entries have 32 bits, and that the page size is a power of two.
#[derive(Clone, Copy, Debug)]
pub struct NarrowIndexMap<'p> {
    table: &'p PageTable,
    /// Device address of the segment's row of the page table.
    row_address: u64,
    offset: u32,
    /// Log2 of the page size, or 0 if there is no page table.
    page_shift: u32,
}

impl<'p> NarrowIndexMap<'p> {
    /// Decodes a map from `words`. Returns `None` if the words are marked as invalid.
    ///
    /// # Safety
    ///
    /// `words` must be the result of [`SegmentIndexMap::to_narrow_words`] for a map with the same `table`.
    #[inline(always)]
    pub unsafe fn from_words(table: &'p PageTable, words: [u32; 4]) -> Option<Self> {
        let [low, high, offset, page_shift] = words;
        let row_address = u64::from(high) << 32 | u64::from(low);
        Self::are_valid_words(words).then_some(Self { table, row_address, offset, page_shift })
    }

    /// Returns whether `words`, a result of [`SegmentIndexMap::to_narrow_words`], encodes a valid map.
    #[inline(always)]
    pub fn are_valid_words(words: [u32; 4]) -> bool {
        words[3] != NOT_NARROW
    }

    /// Loads the page table entry for each of `indices`, with all loads in flight together. Returns zeros if
    /// there is no page table.
    #[inline(always)]
    pub fn load_entries<const N: usize>(&self, indices: [u32; N]) -> [u32; N] {
        let (size, pitch) = (self.table.page_size, self.table.rows.pitch);
        // SAFETY: the host has checked that the table's buffer holds all rows.
        let row = unsafe { Global::<u32>::new(self.row_address, pitch) };
        let page = |index: u32| index.wrapping_add(self.offset).wrapping_shr(self.page_shift);
        let entry = |index| row.load(page(index).min((pitch as u32).wrapping_sub(1)).into());
        if size == 0 { [0; N] } else { indices.map(entry) }
    }

    /// Returns the translation of `index`, given its `entry` from [`load_entries`](Self::load_entries).
    #[inline(always)]
    pub fn translate(&self, index: u32, entry: u32) -> u32 {
        let size = self.table.page_size;
        // Without a page table, `size` is 0, so the mask keeps all bits and the result is `index + offset`.
        entry.wrapping_mul(size).wrapping_add(index.wrapping_add(self.offset) & size.wrapping_sub(1))
    }
}
