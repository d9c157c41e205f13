//! What follows the items of a row: its fill, its count, and the mapping of its indices.
//!
//! Only the fill of the keys depends on their type, so the rest is compiled once.

use super::output::{AuxiliaryOutputs, OutputBuffers, OutputPitches, RowPayload, RowPosition};
use crate::args::ArgSource;
use crate::call::{Call, Fill, IndexMap, PageMapping};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::table::table_row_index;
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::params as abi;
use core::ops::Range;

/// How the rows of a call are finished.
pub(crate) struct RowFinisher<'a, K> {
    /// What the keys are filled with, if the rows are filled.
    fill_key: K,
    /// Whether a row with all its items needs a step, too.
    applies_to_full_rows: bool,
    steps: FinishSteps<'a>,
}

/// The part of a [`RowFinisher`] that is the same for all key types.
struct FinishSteps<'a> {
    fill: Option<Fill<()>>,
    /// Where the fill ends, unless it ends at the segment's `k`.
    fill_ends: Option<OutputPitches>,
    index_map: IndexMap<'a, HostMemory>,
}

impl<'a, K: Key> RowFinisher<'a, K> {
    /// `None` if the call writes nothing but its items. `pitches` are those of the rows that are written.
    #[inline(always)]
    pub(crate) fn for_call(call: &Call<'a, '_, K, HostMemory>, pitches: OutputPitches) -> Option<Self> {
        let fill = call.effective_fill();
        let applies_to_full_rows = call.fills_to_pitch
            || !call.index_map.is_none()
            || call.raw_indices.is_some()
            || call.item_counts.is_some();
        (applies_to_full_rows || fill.is_some()).then(|| Self {
            fill_key: fill.map_or(K::zeroed(), |fill| fill.key),
            applies_to_full_rows,
            steps: FinishSteps {
                fill: fill.map(|fill| fill.with_key(())),
                fill_ends: call.fills_to_pitch.then_some(pitches),
                index_map: call.index_map,
            },
        })
    }

    /// Finishes the current row of `out`, which has the `items` items of segment `segment`.
    #[inline(always)]
    pub(crate) fn finish_row(&self, segment: usize, items: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        if self.applies_to_full_rows || items < k {
            self.run_steps(segment, items, k, out);
        }
    }

    /// The key and the index that all rows of a call of this `shape` are filled with, and where their fill
    /// ends, if that is the same place for all.
    #[inline(always)]
    pub(crate) fn uniform_padding(&self, shape: &HostShape<'_>) -> Option<(K, i64, usize)> {
        let fill = self.steps.fill.as_ref()?;
        let end = match self.steps.fill_ends {
            Some(OutputPitches { keys, payload }) => (keys == payload).then_some(keys)?,
            None => shape.uniform_k()?,
        };
        Some((self.fill_key, fill.index, end))
    }

    /// Finishes the rows of some `segments` from the current one on, the first of which is segment `first`.
    /// They have so many `items` each, and may be padded already.
    #[inline(always)]
    pub(crate) fn finish_rows(
        &self,
        first: usize,
        (segments, items, is_padded): (&[HostSegment], &[u8], bool),
        pitches: OutputPitches,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let (row, items) = (out.current_row, &items[..segments.len()]);
        let is_filled = self.steps.fill.is_some() && !is_padded;
        if is_filled || !out.auxiliary.raw_indices.is_empty() {
            for (number, (&items, segment)) in (row.index..).zip(items.iter().zip(segments)) {
                if self.applies_to_full_rows || usize::from(items) < segment.k {
                    out.current_row = RowPosition::new(number, pitches);
                    self.fill_row(items.into(), segment.k, out);
                }
            }
        }
        if self.applies_to_full_rows {
            self.steps.write_counts_and_map_indices(
                (first, &row, pitches.payload),
                items,
                &mut out.payload,
                &mut out.auxiliary,
            );
        }
    }

    #[inline(never)]
    fn run_steps(&self, segment: usize, items: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        self.fill_row(items, k, out);
        self.steps.write_counts_and_map_indices(
            (segment, &out.current_row, 0),
            &[items as u32],
            &mut out.payload,
            &mut out.auxiliary,
        );
    }

    /// Fills the current row behind its `items`, and copies its raw indices.
    #[inline(never)]
    fn fill_row(&self, items: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        let filled = if self.steps.fill.is_some() { k } else { items };
        let ends = self.steps.fill_ends.unwrap_or(OutputPitches { keys: filled, payload: filled });
        if let (Some(keys), true) = (&mut out.keys, items < ends.keys) {
            keys[out.current_row.key_offset..][items..ends.keys].fill(self.fill_key);
        }
        let [first, behind_items, end] =
            [0, items, ends.payload].map(|offset| out.current_row.payload_offset + offset);
        if let (Some(fill), true) = (&self.steps.fill, behind_items < end) {
            fill_payload(&mut out.payload, behind_items..end, fill);
        }
        if !out.auxiliary.raw_indices.is_empty() {
            let (bytes, width) = out.payload.bytes_and_width();
            let row = first * width..end * width;
            out.auxiliary.raw_indices[row.clone()].copy_from_slice(&bytes[row]);
        }
    }
}

impl FinishSteps<'_> {
    /// Writes the counts of rows with so many `items` each, and replaces their indices by what the call makes
    /// of them. The rows lie a `pitch` apart from `row` on, which is that of segment `first`.
    #[inline(never)]
    fn write_counts_and_map_indices<N: Copy + Into<u32>>(
        &self,
        (first, row, pitch): (usize, &RowPosition, usize),
        items: &[N],
        payload: &mut RowPayload<'_>,
        beside: &mut AuxiliaryOutputs<'_>,
    ) {
        if let Some(counts) = beside.item_counts.get_mut(row.index..) {
            counts.iter_mut().zip(items).for_each(|(count, &items)| *count = items.into());
        }
        let rows = items.iter().enumerate().map(|(nth, &items)| {
            let start = row.payload_offset.wrapping_add(nth.wrapping_mul(pitch));
            (first + nth, start..start.wrapping_add(items.into() as usize))
        });
        // A segment without items may have no row in the page table, or in the outputs.
        let rows = rows.filter(|(_, places)| !places.is_empty());
        match payload {
            _ if self.index_map.is_none() => {}
            RowPayload::None | RowPayload::Values { .. } => {}
            RowPayload::U32(out) => self.map_indices(rows, out, |index| index as u32),
            RowPayload::I32(out) => self.map_indices(rows, out, |index| index as i32),
            RowPayload::I64(out) => self.map_indices(rows, out, |index| index),
        }
    }

    /// Maps the indices of each segment, which lie in these places of `out`.
    #[inline(always)]
    fn map_indices<I: Copy + Into<i64>>(
        &self,
        rows: impl Iterator<Item = (usize, Range<usize>)>,
        out: &mut [I],
        cut: impl Fn(i64) -> I,
    ) {
        let IndexMap { offset, pages, .. } = &self.index_map;
        let source = offset.as_ref().map(|offset| &offset.source);
        let Some(PageMapping { table, page_size }) = pages else {
            for (segment, places) in rows {
                let offset = index_offset(source, segment);
                out[places].iter_mut().for_each(|index| *index = cut((*index).into().wrapping_add(offset)));
            }
            return;
        };
        let pitch = table.rows.pitch();
        for (segment, places) in rows {
            let (offset, first) =
                (index_offset(source, segment), table_row_index(&table.row_map, segment) as usize * pitch);
            let entry = |page| table.entries.get(first + page as usize).unwrap_or(0) as i64;
            for index in &mut out[places] {
                let sum = (*index).into().wrapping_add(offset);
                *index = cut(abi::PageTable::translate(pitch as u64, *page_size as u32, sum, entry));
            }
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

/// As a closure it is not inlined, and then takes a tenth of the time of short rows.
#[inline(always)]
fn index_offset(offsets: Option<&ArgSource<'_, HostMemory>>, segment: usize) -> i64 {
    match offsets {
        Some(offsets) => offsets.get(segment).unwrap_or(0) as i64,
        None => 0,
    }
}
