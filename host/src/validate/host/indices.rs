//! Checks that the indices of a call are still valid after index offsets and a page table are applied. The
//! page table must cover every index, and every result must fit the output type.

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

/// The index translation of a call, as far as the host knows it.
pub(super) struct HostIndexMap<'a> {
    /// The index offsets, or `None` if they are unknown. A call without offsets has an immediate offset of 0.
    pub(super) offsets: Option<ArgSource<'a, HostMemory>>,
    pub(super) page_table: Option<HostPageTable<'a>>,
    /// The values that the output type can hold.
    pub(super) output_range: IndexRange,
}

/// A page table with `row_count` rows of `pitch` entries each.
#[derive(Clone, Copy)]
pub(super) struct HostPageTable<'a> {
    /// The entries, or `None` if the host does not know them, or does not know which row each segment uses.
    pub(super) entries: Option<IntView<'a, HostMemory>>,
    /// The table row of each segment, or `None` if the call has no row map or the host does not know it.
    pub(super) row_map: Option<IntView<'a, HostMemory>>,
    pub(super) row_count: usize,
    pub(super) pitch: usize,
    pub(super) page_size: usize,
}

impl HostPageTable<'_> {
    /// Checks that the page table translates each key of `segment` to an index within `output_range`. A key
    /// that cannot be selected may also have a negative index.
    ///
    /// The segment has `len` keys, which must not be 0, and the index offset `offset`. The caller must have
    /// checked that the segment's table row exists and covers its keys. `may_select` says whether the key
    /// with a given index can be selected.
    fn check_translated_indices(
        &self,
        segment: usize,
        offset: usize,
        len: usize,
        output_range: &IndexRange,
        may_select: impl Fn(usize) -> bool,
    ) -> Result<(), Error> {
        let Some(entries) = self.entries else { return Ok(()) };
        let row_start = table_row_index(&self.row_map, segment) as usize * self.pitch;
        let entry_position = |index: usize| row_start + (offset + index) / self.page_size;
        let page_size = self.page_size as i128;
        // If the lowest and the highest page fit entirely, the keys need not be checked one by one.
        let [min_page, max_page] = entries.min_max(entry_position(0)..=entry_position(len - 1));
        let fits = |slot: i128| output_range.range.contains(&slot);
        if fits(min_page * page_size) && fits((max_page + 1) * page_size - 1) {
            return Ok(());
        }
        (0..len).try_for_each(|index| {
            let page = entries.get(entry_position(index)).unwrap_or(0);
            let slot = page * page_size + ((offset + index) % self.page_size) as i128;
            // A KV cache may mark a freed page with a negative entry. Even an unsigned output allows such an
            // entry, as long as the page's keys cannot be selected.
            if slot < 0 && !may_select(index) {
                Ok(())
            } else {
                output_range.check_contains(Some(segment), slot)
            }
        })
    }
}

impl HostShape<'_> {
    /// Checks that the page table covers every key, and that every translated index fits the output type. A
    /// call that has neither index offsets nor a page table always passes. `length_bound` is the upper bound
    /// of the segment length that `resolve_segments` returns.
    pub(super) fn check_indices<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        length_bound: u64,
    ) -> Result<(), Error> {
        let (map, eligibility) = (&call.index_map, &call.eligibility);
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
        // The GPU engine may not see that all segments are empty, so it checks an immediate offset as if a
        // segment had one key. Do the same here, so that both engines reject the same calls. With a page
        // table there is no such check, because the GPU engine truncates the segments to the table instead.
        if let Some(ArgSource::Immediate(offset)) = map.offset.map(|offset| offset.source)
            && page_table.is_none()
            && self.max_segment_size == 0
            && self.num_segments > 0
            && length_bound > 0
        {
            output_range.check_contains_range(0, offset, 1)?;
        }
        let skipped_bits = eligibility.skipped_key_bits(K::TYPE);
        // A key can be selected if `always_first` or `always_last` includes it, or if it is neither masked
        // nor a skipped −∞.
        let may_select = |segment: usize, index: usize| {
            let HostSegment { start, len, .. } = self.segment(segment);
            let words = eligibility.mask.and_then(|mask| mask.words_for_segment(segment));
            let key_bits: K::Ordered = bytemuck::cast(call.keys[start + index * call.element_stride]);
            let is_allowed = words.is_none_or(|words| words[index / 32] >> (index % 32) & 1 == 1);
            index < eligibility.always_first
                || len - index <= eligibility.always_last
                || is_allowed && skipped_bits != Some(key_bits.to_u64())
        };
        self.check_index_map(&HostIndexMap { offsets, page_table, output_range }, &may_select)
    }

    /// Returns `true` if cheap upper bounds on the offsets and on the page table's entries show that all
    /// indices are valid. `false` only means that the segments must be checked one by one, which for short
    /// segments takes longer than the selection itself.
    fn bounds_prove_indices_valid(
        &self,
        HostIndexMap { offsets, page_table, output_range }: &HostIndexMap<'_>,
    ) -> bool {
        // A bitwise OR is an upper bound of its operands, and is negative if any of them is.
        let offset_bound = match *offsets {
            Some(ArgSource::Immediate(offset)) => offset,
            Some(ArgSource::Sequence(offsets)) => offsets.bitwise_or(0..self.num_segments),
            _ => return false,
        };
        if offset_bound < 0 {
            return false;
        }
        let index_bound = offset_bound + i128::from(self.max_segment_size) - 1;
        let covers_zero_to = |range: &IndexRange, bound: i128| bound >= 0 && range.range.contains(&bound);
        let Some(HostPageTable { entries, row_map, pitch, page_size, .. }) = *page_table else {
            return covers_zero_to(output_range, index_bound);
        };
        let (Some(entries), None) = (entries, row_map) else { return false };
        // Computing `page_bound` reads every entry of each segment's table row. That is only worthwhile if
        // the longest segment uses about a quarter of a table row or more.
        let keys_per_table_row = pitch.saturating_mul(page_size) as u64;
        if keys_per_table_row > 4 * self.max_segment_size + page_size as u64 {
            return false;
        }
        let page_bound = entries.bitwise_or(0..self.num_segments * pitch);
        covers_zero_to(&IndexRange::for_page_table(pitch as u64, page_size), index_bound)
            && covers_zero_to(output_range, (page_bound + 1) * page_size as i128 - 1)
    }

    /// Checks the index offsets, the row map and the page table's entries for every segment.
    ///
    /// `may_select(segment, index)` says whether a key can be selected. It is a trait object, so that this
    /// function is compiled once for all key types.
    pub(super) fn check_index_map(
        &self,
        index_map @ HostIndexMap { offsets, page_table, output_range }: &HostIndexMap<'_>,
        may_select: &dyn Fn(usize, usize) -> bool,
    ) -> Result<(), Error> {
        if self.bounds_prove_indices_valid(index_map) {
            return Ok(());
        }
        // Segments that are all empty or all identical need no memory of their own, so a call can have
        // billions of them. Avoid looping over the segments in both cases.
        let reads_page_table =
            page_table.as_ref().is_some_and(|pages| pages.entries.or(pages.row_map).is_some());
        let are_identical =
            self.is_uniform() && !reads_page_table && !matches!(offsets, Some(ArgSource::Sequence(_)));
        let segments_to_check = if self.max_segment_size == 0 {
            0
        } else if are_identical {
            1
        } else {
            self.num_segments
        };
        let page_table_range =
            page_table.as_ref().map(|pages| IndexRange::for_page_table(pages.pitch as u64, pages.page_size));
        for segment in 0..segments_to_check.min(self.num_segments) {
            let HostSegment { len, k, .. } = self.segment(segment);
            let offset = offsets.and_then(|offsets| offsets.get(segment));
            if let Some(offset) = offset {
                // An index plus its offset goes to the page table if there is one, and otherwise to the
                // output.
                let valid_range = page_table_range.as_ref().unwrap_or(output_range);
                valid_range.check_contains_range(segment, offset, len as u64)?;
            }
            // A segment that selects nothing never reads the page table.
            let Some(pages) = page_table.as_ref().filter(|_| len > 0 && k > 0) else { continue };
            if let Some(value) = pages.row_map.and_then(|map| map.get(segment)) {
                let hi = pages.row_count as i128 - 1;
                if !(0..=hi).contains(&value) {
                    let argument = ArgumentName::PageTableRow;
                    return Err(Error::OutOfBounds { argument, segment: Some(segment), lo: 0, hi, value });
                }
            }
            if let Some(offset) = offset {
                pages.check_translated_indices(segment, offset as usize, len, output_range, |index| {
                    may_select(segment, index)
                })?;
            }
        }
        Ok(())
    }
}
