//! The steps after a row's items have been written: padding the row, saving its unmapped indices, writing its
//! item count, and mapping its indices by an offset or a page table.
//!
//! Only the padding of the keys depends on the key type, so the other steps are compiled just once.

use super::output::{AuxiliaryOutputs, OutputBuffers, OutputPitches, RowPayload, RowPosition};
use crate::args::ArgSource;
use crate::call::{Call, Fill, IndexMap, PageMapping};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::table::table_row_index;
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::params as abi;
use core::ops::Range;

/// Applies the finishing steps that a call asks for to its rows.
pub(crate) struct RowFinisher<'a, K> {
    /// The key that pads the rows. It is unused if the call has no padding.
    fill_key: K,
    /// Whether a row needs finishing even if it has all `k` items.
    applies_to_full_rows: bool,
    steps: FinishSteps<'a>,
}

/// The part of a [`RowFinisher`] that does not depend on the key type.
struct FinishSteps<'a> {
    /// The padding for indices and values, or `None` if the rows are not padded.
    fill: Option<Fill<()>>,
    /// The slots at which the padding of keys and payload ends. `None` means that any padding ends at the
    /// segment's `k`.
    fill_ends: Option<OutputPitches>,
    index_map: IndexMap<'a, HostMemory>,
}

impl<'a, K: Key> RowFinisher<'a, K> {
    /// Returns the finisher for a call, or `None` if the call writes nothing but its items. `pitches`
    /// describes the rows that the selection writes, which may be staging rows.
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

    /// Finishes the current row of `out`, which belongs to segment number `segment` and holds `item_count`
    /// items.
    #[inline(always)]
    pub(crate) fn finish_row(
        &self,
        segment: usize,
        item_count: usize,
        k: usize,
        out: &mut OutputBuffers<'_, K>,
    ) {
        if self.applies_to_full_rows || item_count < k {
            self.run_steps(segment, item_count, k, out);
        }
    }

    /// Returns the padding key, the padding index, and the slot at which the padding ends. Returns `None` if
    /// the call has no padding, or if that slot is not the same for all rows and outputs.
    #[inline(always)]
    pub(crate) fn uniform_padding(&self, shape: &HostShape<'_>) -> Option<(K, i64, usize)> {
        let fill = self.steps.fill.as_ref()?;
        let end = match self.steps.fill_ends {
            Some(OutputPitches { keys, payload }) => (keys == payload).then_some(keys)?,
            None => shape.uniform_k()?,
        };
        Some((self.fill_key, fill.index, end))
    }

    /// Finishes the rows of consecutive `segments`, starting at the current row of `out`. `is_padded` says
    /// whether the caller has already written their padding.
    #[inline(always)]
    pub(crate) fn finish_rows(
        &self,
        first_segment: usize,
        segments: &[HostSegment],
        item_counts: &[u8],
        is_padded: bool,
        pitches: OutputPitches,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let first_row = out.current_row;
        let item_counts = &item_counts[..segments.len()];
        let needs_padding = self.steps.fill.is_some() && !is_padded;
        if needs_padding || !out.auxiliary.raw_indices.is_empty() {
            for (row, (&item_count, segment)) in (first_row.index..).zip(item_counts.iter().zip(segments)) {
                if self.applies_to_full_rows || usize::from(item_count) < segment.k {
                    out.current_row = RowPosition::new(row, pitches);
                    self.fill_row(item_count.into(), segment.k, out);
                }
            }
        }
        if self.applies_to_full_rows {
            self.steps.write_counts_and_map_indices(
                (first_segment, &first_row, pitches.payload),
                item_counts,
                &mut out.payload,
                &mut out.auxiliary,
            );
        }
    }

    #[inline(never)]
    fn run_steps(&self, segment: usize, item_count: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        self.fill_row(item_count, k, out);
        // A single row needs no pitch.
        self.steps.write_counts_and_map_indices(
            (segment, &out.current_row, 0),
            &[item_count as u32],
            &mut out.payload,
            &mut out.auxiliary,
        );
    }

    /// Pads the current row after its items, and copies its still unmapped indices to `raw_indices`, each
    /// only if the call asks for it.
    #[inline(never)]
    fn fill_row(&self, item_count: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        let padded_len = if self.steps.fill.is_some() { k } else { item_count };
        let ends = self.steps.fill_ends.unwrap_or(OutputPitches { keys: padded_len, payload: padded_len });
        if let (Some(keys), true) = (&mut out.keys, item_count < ends.keys) {
            keys[out.current_row.key_offset..][item_count..ends.keys].fill(self.fill_key);
        }
        let [row_start, padding_start, end] =
            [0, item_count, ends.payload].map(|offset| out.current_row.payload_offset + offset);
        if let (Some(fill), true) = (&self.steps.fill, padding_start < end) {
            fill_payload(&mut out.payload, padding_start..end, fill);
        }
        if !out.auxiliary.raw_indices.is_empty() {
            let (bytes, width) = out.payload.bytes_and_width();
            let row = row_start * width..end * width;
            out.auxiliary.raw_indices[row.clone()].copy_from_slice(&bytes[row]);
        }
    }
}

impl FinishSteps<'_> {
    /// Writes the item counts of consecutive rows, and applies the call's index map to their indices. The
    /// rows are `pitch` elements apart, and `first_row` belongs to `first_segment`.
    #[inline(never)]
    fn write_counts_and_map_indices<N: Copy + Into<u32>>(
        &self,
        (first_segment, first_row, pitch): (usize, &RowPosition, usize),
        item_counts: &[N],
        payload: &mut RowPayload<'_>,
        auxiliary: &mut AuxiliaryOutputs<'_>,
    ) {
        if let Some(out) = auxiliary.item_counts.get_mut(first_row.index..) {
            out.iter_mut().zip(item_counts).for_each(|(out, &count)| *out = count.into());
        }
        let rows = item_counts.iter().enumerate().map(|(i, &count)| {
            let start = first_row.payload_offset.wrapping_add(i.wrapping_mul(pitch));
            (first_segment + i, start..start.wrapping_add(count.into() as usize))
        });
        // A segment without items may have no row in the page table, or in the outputs.
        let rows = rows.filter(|(_, elements)| !elements.is_empty());
        match payload {
            _ if self.index_map.is_none() => {}
            RowPayload::None | RowPayload::Values { .. } => {}
            RowPayload::U32(out) => self.map_indices(rows, out, |index| index as u32),
            RowPayload::I32(out) => self.map_indices(rows, out, |index| index as i32),
            RowPayload::I64(out) => self.map_indices(rows, out, |index| index),
        }
    }

    /// Maps indices in place. `rows` yields each segment together with the range of `out` that holds its
    /// indices. `narrow` converts a result back to the index type.
    #[inline(always)]
    fn map_indices<I: Copy + Into<i64>>(
        &self,
        rows: impl Iterator<Item = (usize, Range<usize>)>,
        out: &mut [I],
        narrow: impl Fn(i64) -> I,
    ) {
        let IndexMap { offset, pages, .. } = &self.index_map;
        let source = offset.as_ref().map(|offset| &offset.source);
        let Some(PageMapping { table, page_size }) = pages else {
            for (segment, elements) in rows {
                let offset = index_offset(source, segment);
                out[elements]
                    .iter_mut()
                    .for_each(|index| *index = narrow((*index).into().wrapping_add(offset)));
            }
            return;
        };
        let pitch = table.rows.pitch();
        for (segment, elements) in rows {
            let offset = index_offset(source, segment);
            let table_row_start = table_row_index(&table.row_map, segment) as usize * pitch;
            let entry = |page| table.entries.get(table_row_start + page as usize).unwrap_or(0) as i64;
            for index in &mut out[elements] {
                let shifted_index = (*index).into().wrapping_add(offset);
                *index =
                    narrow(abi::PageTable::translate(pitch as u64, *page_size as u32, shifted_index, entry));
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

/// Returns the offset that is added to a segment's indices. This is a function because a closure was not
/// inlined, and its calls then took a tenth of the time for short rows.
#[inline(always)]
fn index_offset(offsets: Option<&ArgSource<'_, HostMemory>>, segment: usize) -> i64 {
    match offsets {
        Some(offsets) => offsets.get(segment).unwrap_or(0) as i64,
        None => 0,
    }
}
