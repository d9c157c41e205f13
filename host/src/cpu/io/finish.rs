//! What follows the items of a row: its fill, its count, and the mapping of its indices.
//!
//! Only the fill of the keys depends on their type, so the rest is compiled once.

use super::output::{Beside, Pitches, Row, RowPayload, RowsOut};
use crate::call::{Call, Fill, IndexMap, Pages};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::table::row_of;
use cluster_topk_abi::params as abi;
use core::ops::Range;

/// How the rows of a call are finished.
pub(crate) struct Finish<'a, K> {
    /// What the keys are filled with, if the rows are filled.
    fill_key: K,
    /// Whether a row with all its items needs a step, too.
    has_every_row: bool,
    steps: Steps<'a>,
}

/// The part of a [`Finish`] that is the same for all key types.
struct Steps<'a> {
    fill: Option<Fill<()>>,
    /// Where the fill ends, unless it ends at the segment's `k`.
    ends: Option<Pitches>,
    index_map: IndexMap<'a, HostMemory>,
}

impl<'a, K: Key> Finish<'a, K> {
    /// `None` if the call writes nothing but its items. `pitches` are those of the rows that are written.
    #[inline(always)]
    pub(crate) fn of(call: &Call<'a, '_, K, HostMemory>, pitches: Pitches) -> Option<Self> {
        let fill = call.fill();
        let has_every_row = call.fills_to_pitch
            || !call.index_map.is_none()
            || call.raw_indices.is_some()
            || call.item_counts.is_some();
        (has_every_row || fill.is_some()).then(|| Self {
            fill_key: fill.map_or(K::zeroed(), |fill| fill.key),
            has_every_row,
            steps: Steps {
                fill: fill.map(|fill| fill.with_key(())),
                ends: call.fills_to_pitch.then_some(pitches),
                index_map: call.index_map,
            },
        })
    }

    /// Finishes the current row of `out`, which has the `items` items of segment `segment`.
    #[inline(always)]
    pub(crate) fn row(&self, segment: usize, items: usize, k: usize, out: &mut RowsOut<'_, K>) {
        if self.has_every_row || items < k {
            self.take_steps(segment, items, k, out);
        }
    }

    #[inline(never)]
    fn take_steps(&self, segment: usize, items: usize, k: usize, out: &mut RowsOut<'_, K>) {
        let filled = self.steps.fill.map_or(items, |fill| k.min(fill.reach));
        let ends = self.steps.ends.unwrap_or(Pitches { keys: filled, payload: filled });
        if let (Some(keys), true) = (&mut out.keys, items < ends.keys) {
            keys[out.row.keys..][items..ends.keys].fill(self.fill_key);
        }
        self.steps.apply(segment, &out.row, items..ends.payload, &mut out.payload, &mut out.beside);
    }
}

impl Steps<'_> {
    /// `rest` are the offsets from the last item of `row` to the end of its fill.
    fn apply(
        &self,
        segment: usize,
        row: &Row,
        rest: Range<usize>,
        payload: &mut RowPayload<'_>,
        beside: &mut Beside<'_>,
    ) {
        if let Some(count) = beside.item_counts.get_mut(row.number) {
            *count = rest.start as u32;
        }
        let [first, behind_items, end] = [0, rest.start, rest.end].map(|offset| row.payload + offset);
        if let (Some(fill), false) = (&self.fill, rest.is_empty()) {
            fill_payload(payload, behind_items..end, fill);
        }
        if !beside.raw_indices.is_empty() {
            let (bytes, width) = payload.bytes();
            beside.raw_indices[first * width..end * width]
                .copy_from_slice(&bytes[first * width..end * width]);
        }
        // A segment without items may have no row in the page table.
        if !self.index_map.is_none() && first < behind_items {
            self.map(segment, payload, first..behind_items);
        }
    }

    /// Replaces the indices of segment `segment` by what the call makes of them, cut to the type of the
    /// output.
    fn map(&self, segment: usize, payload: &mut RowPayload<'_>, items: Range<usize>) {
        let IndexMap { offset, pages, .. } = &self.index_map;
        let offset = offset.and_then(|offset| offset.source.get(segment)).unwrap_or(0) as i64;
        let pages = pages.as_ref().map(|Pages { table, page_size }| {
            let pitch = table.rows.pitch();
            (
                &table.entries,
                row_of(&table.row_map, segment) as usize * pitch,
                pitch as u64,
                *page_size as u32,
            )
        });
        let map = |index: i64| {
            let index = index.wrapping_add(offset);
            let Some((entries, first, pages, page_size)) = pages else { return index };
            let entry = |page| entries.get(first + page as usize).unwrap_or(0) as i64;
            abi::PageTable::translate(pages, page_size, index, entry)
        };
        match payload {
            RowPayload::None | RowPayload::Values { .. } => {}
            RowPayload::U32(out) => {
                out[items].iter_mut().for_each(|index| *index = map((*index).into()) as u32)
            }
            RowPayload::I32(out) => {
                out[items].iter_mut().for_each(|index| *index = map((*index).into()) as i32)
            }
            RowPayload::I64(out) => out[items].iter_mut().for_each(|index| *index = map(*index)),
        }
    }
}

fn fill_payload(payload: &mut RowPayload<'_>, elements: Range<usize>, fill: &Fill<()>) {
    match payload {
        RowPayload::None => {}
        RowPayload::U32(out) => out[elements].fill(fill.index as u32),
        RowPayload::I32(out) => out[elements].fill(fill.index as i32),
        RowPayload::I64(out) => out[elements].fill(fill.index),
        RowPayload::Values { width, bytes } => {
            for value in bytes[elements.start * *width..elements.end * *width].chunks_exact_mut(*width) {
                value.copy_from_slice(&fill.value[..*width]);
            }
        }
    }
}
