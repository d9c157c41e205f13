//! Checks that offsets and page tables lead to indices that the output holds.

use super::{HostSegment, HostShape};
use crate::args::{ArgSource, IntView};
use crate::call::{Call, PageMapping, PayloadOut};
use crate::error::{ArgumentName, Error};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::table::table_row_index;
use crate::validate::IndexRange;
use cluster_topk_abi::key_order::KeyBits;

/// What becomes of the indices of a call, as far as the host has the numbers.
pub(super) struct HostIndexMap<'a> {
    pub(super) offsets: Option<ArgSource<'a, HostMemory>>,
    pub(super) page_table: Option<HostPageTable<'a>>,
    pub(super) output_range: IndexRange,
}

/// A page table of `rows` rows with `pitch` entries each.
#[derive(Clone, Copy)]
pub(super) struct HostPageTable<'a> {
    /// None unless the host has them, and knows the row of each segment.
    pub(super) entries: Option<IntView<'a, HostMemory>>,
    pub(super) row_map: Option<IntView<'a, HostMemory>>,
    pub(super) row_count: usize,
    pub(super) pitch: usize,
    pub(super) page_size: usize,
}

impl HostPageTable<'_> {
    /// Checks the slots of `keys` keys from the `first` on, all of which the row of the `segment` covers.
    fn check_translated_indices(
        &self,
        segment: usize,
        [first, keys]: [usize; 2],
        output: &IndexRange,
        may_select: impl Fn(usize) -> bool,
    ) -> Result<(), Error> {
        let Some(entries) = self.entries else { return Ok(()) };
        let row = table_row_index(&self.row_map, segment) as usize * self.pitch;
        let (place, size) = (|key: usize| row + (first + key) / self.page_size, self.page_size as i128);
        let [least, greatest] = entries.extremes(place(0)..=place(keys - 1));
        if output.range.contains(&(least * size)) && output.range.contains(&(greatest * size + size - 1)) {
            return Ok(());
        }
        (0..keys).try_for_each(|key| {
            let slot = entries.get(place(key)).unwrap_or(0) * size + ((first + key) % self.page_size) as i128;
            // Caches mark a page that they have freed by a negative entry, and mask its keys.
            if slot < 0 && !may_select(key) { Ok(()) } else { output.check_contains(Some(segment), slot) }
        })
    }
}

impl HostShape<'_> {
    /// Refuses a call in which a key has no place in the page table, or gets an index that the output cannot
    /// hold. `bound` is the declared one of the lengths.
    pub(super) fn check_indices<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        bound: u64,
    ) -> Result<(), Error> {
        let (map, eligible) = (&call.index_map, &call.eligibility);
        let output_range = match &call.payload {
            _ if map.is_none() => return Ok(()),
            PayloadOut::Index(IndexOut::U32(_)) => IndexRange::U32,
            PayloadOut::Index(IndexOut::I32(_)) => IndexRange::I32,
            _ if map.is_unsigned => IndexRange::U64,
            _ => IndexRange::I64,
        };
        let page_table = map.pages.map(|PageMapping { table, page_size }| HostPageTable {
            entries: Some(table.entries),
            row_map: table.row_map,
            row_count: table.rows.row_count(table.entries.len(), self.num_segments),
            pitch: table.rows.pitch(),
            page_size,
        });
        let offsets = Some(map.offset.map_or(ArgSource::Immediate(0), |offset| offset.source));
        // A GPU cannot tell that all rows are empty, so on both engines one offset must suit a first key.
        // Beside a page table it cuts the rows to that instead.
        if let Some(ArgSource::Immediate(offset)) = map.offset.map(|offset| offset.source)
            && page_table.is_none()
            && self.max_segment_size == 0
            && self.num_segments > 0
            && bound > 0
        {
            output_range.check_contains_range(0, offset, 1)?;
        }
        let skipped = eligible.skipped_key_bits(K::TYPE);
        self.check_index_map(&HostIndexMap { offsets, page_table, output_range }, &|segment, key| {
            let HostSegment { start, len, .. } = self.segment(segment);
            let words = eligible.mask.and_then(|mask| mask.words_for_segment(segment));
            let bits: K::Ordered = bytemuck::cast(call.keys[start + key * call.element_stride]);
            let is_allowed = words.is_none_or(|words| words[key / 32] >> (key % 32) & 1 == 1);
            key < eligible.always_first
                || len - key <= eligible.always_last
                || is_allowed && skipped != Some(bits.to_u64())
        })
    }

    /// Whether bounds of all numbers show that every index is right. To check a short segment takes longer
    /// than to select from it.
    fn bounds_prove_indices_valid(
        &self,
        HostIndexMap { offsets, page_table, output_range }: &HostIndexMap<'_>,
    ) -> bool {
        let segments = 0..self.num_segments;
        let offset = match *offsets {
            Some(ArgSource::Immediate(offset)) => offset,
            Some(ArgSource::Sequence(each)) => each.union(segments.clone()),
            _ => return false,
        };
        let are_within = |range: &IndexRange, most: i128| most >= 0 && range.range.contains(&most);
        let last = if offset < 0 { offset } else { offset + i128::from(self.max_segment_size) - 1 };
        let Some(HostPageTable { entries, row_map, pitch, page_size, .. }) = *page_table else {
            return are_within(output_range, last);
        };
        // Of a larger table the rows use too little to read it all.
        let (Some(entries), None, true) = (
            entries,
            row_map,
            pitch.saturating_mul(page_size) as u64 <= 4 * self.max_segment_size + page_size as u64,
        ) else {
            return false;
        };
        let entry = entries.union(0..self.num_segments * pitch);
        are_within(&IndexRange::for_page_table(pitch as u64, page_size), last)
            && are_within(output_range, (entry + 1) * page_size as i128 - 1)
    }

    /// The part that is compiled once for all key types. `may_select` gets a segment and the index of a key.
    pub(super) fn check_index_map(
        &self,
        mapping @ HostIndexMap { offsets, page_table, output_range }: &HostIndexMap<'_>,
        may_select: &dyn Fn(usize, usize) -> bool,
    ) -> Result<(), Error> {
        if self.bounds_prove_indices_valid(mapping) {
            return Ok(());
        }
        // Segments that are empty, or all alike, may be billions.
        let has_tables = page_table.as_ref().is_some_and(|pages| pages.entries.or(pages.row_map).is_some());
        let are_alike = self.is_uniform() && !has_tables && !matches!(offsets, Some(ArgSource::Sequence(_)));
        let segments = if self.max_segment_size == 0 {
            0
        } else if are_alike {
            1
        } else {
            self.num_segments
        };
        let covered =
            page_table.as_ref().map(|pages| IndexRange::for_page_table(pages.pitch as u64, pages.page_size));
        for segment in 0..segments.min(self.num_segments) {
            let HostSegment { len, k, .. } = self.segment(segment);
            let offset = offsets.and_then(|offsets| offsets.get(segment));
            if let Some(offset) = offset {
                covered.as_ref().unwrap_or(output_range).check_contains_range(segment, offset, len as u64)?;
            }
            let Some(pages) = page_table.as_ref().filter(|_| len > 0 && k > 0) else { continue };
            if let Some(value) = pages.row_map.and_then(|map| map.get(segment)) {
                let (argument, segment, hi) =
                    (ArgumentName::PageTableRow, Some(segment), pages.row_count as i128 - 1);
                if !(0..=hi).contains(&value) {
                    return Err(Error::OutOfBounds { argument, segment, lo: 0, hi, value });
                }
            }
            if let Some(offset) = offset {
                pages.check_translated_indices(segment, [offset as usize, len], output_range, |key| {
                    may_select(segment, key)
                })?;
            }
        }
        Ok(())
    }
}
