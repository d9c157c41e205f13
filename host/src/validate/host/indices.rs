//! Checks that offsets and page tables lead to indices that the output holds.

use super::{HostSegment, HostShape};
use crate::args::IntView;
use crate::call::{Call, Eligible, Pages, PayloadOut};
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::validate::IndexRange;

/// What becomes of the indices of one segment.
struct Mapping<'a> {
    segment: usize,
    offset: i128,
    row: Option<PageRow<'a>>,
    output: IndexRange,
}

/// The row of a page table that begins at entry `first`.
struct PageRow<'a> {
    entries: IntView<'a, HostMemory>,
    first: usize,
    page_size: i128,
    covered: IndexRange,
}

impl Mapping<'_> {
    /// Checks the keys from `first` to `last`. For one key the answer is exact; for more, an error may concern an index that none of them gets.
    fn check(&self, first: usize, last: usize) -> Result<(), Error> {
        let holds = |range: &IndexRange, ends: [i128; 2]| {
            ends.iter().try_for_each(|&end| range.holds(Some(self.segment), end))
        };
        let sums = [first, last].map(|index| self.offset + index as i128);
        let Some(PageRow { entries, first: row, page_size, covered }) = &self.row else {
            return holds(&self.output, sums);
        };
        holds(covered, sums)?;
        let [from, to] = sums.map(|sum| row + (sum / page_size) as usize);
        let [least, greatest] = entries.extremes(from..=to);
        let within = if from == to { sums.map(|sum| sum % page_size) } else { [0, page_size - 1] };
        holds(&self.output, [least * page_size + within[0], greatest * page_size + within[1]])
    }
}

impl HostShape<'_> {
    /// Refuses a call in which a key that may be selected has no place in the page table, or gets an index that the output cannot hold.
    pub(super) fn check_indices<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>) -> Result<(), Error> {
        let output = match &call.payload {
            // Empty segments may be billions.
            _ if call.index_map.is_none() || self.max_size == 0 || self.max_k == 0 => return Ok(()),
            PayloadOut::Index(IndexOut::U32(_)) => IndexRange::U32,
            PayloadOut::Index(IndexOut::I32(_)) => IndexRange::I32,
            _ if call.index_map.is_unsigned => IndexRange::U64,
            _ => IndexRange::I64,
        };
        for segment in 0..self.num_segments {
            let HostSegment { len, k, .. } = self.segment(segment);
            let row = call.index_map.pages.map(|Pages { table, page_size }| {
                let pitch = table.rows.pitch(table.entries.len(), self.num_segments);
                let covered = IndexRange::of_pages(pitch as u64, page_size);
                PageRow {
                    entries: table.entries,
                    first: segment * pitch,
                    page_size: page_size as i128,
                    covered,
                }
            });
            let offset = call.index_map.offset.and_then(|offset| offset.source.get(segment)).unwrap_or(0);
            let mapping = Mapping { segment, offset, row, output: output.clone() };
            // Pages that a mask excludes may have any entry, such as −1.
            if len > 0 && k > 0 && mapping.check(0, len - 1).is_err() {
                self.eligible_keys(&call.eligible, segment).try_for_each(|key| mapping.check(key, key))?;
            }
        }
        Ok(())
    }

    /// The indices of the keys of a segment that may be selected.
    fn eligible_keys(
        &self,
        eligible: &Eligible<'_, HostMemory>,
        segment: usize,
    ) -> impl Iterator<Item = usize> {
        let (len, Eligible { mask, first, last, .. }) = (self.segment(segment).len, *eligible);
        let row =
            mask.map(|mask| &mask.words()[segment * mask.rows.pitch(mask.words.len(), self.num_segments)..]);
        (0..len).filter(move |&key| {
            key < first || len - key <= last || row.is_none_or(|row| row[key / 32] >> (key % 32) & 1 == 1)
        })
    }
}
