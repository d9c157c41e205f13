//! Writes the outputs of a selection along an inner axis of an array. These outputs have the shape
//! `[outer, pitch, inner]`, so the items of one segment are `inner` elements apart.
//!
//! A thread first writes the items of its segments to contiguous *staging rows*. It then copies them to the
//! outputs while they are still in its cache.

use super::output::{AuxiliaryOutputs, OutputBuffers, OutputPitches, RowPayload, RowPosition};
use crate::call::KthOut;
use crate::cpu::runtime::scratch::cache_aligned_slice;
use crate::key::Key;
use crate::validate::{HostShape, OutputRows};
use bytemuck::cast_slice_mut;
use core::mem;

/// The strided outputs for a range of segments along an axis.
pub(crate) struct AxisOutputs<'o> {
    keys: Option<OutputColumns<'o>>,
    payload: Option<OutputColumns<'o>>,
    raw_indices: Option<OutputColumns<'o>>,
    /// Casts staging bytes to the call's type of indices or values. Its second argument is the size of an
    /// element.
    payload_from_bytes: for<'b> fn(&'b mut [u8], usize) -> RowPayload<'b>,
    /// Whether the call writes every slot of every row. If not, the staging rows are first filled from the
    /// outputs, so that the unwritten slots keep their contents.
    writes_all_slots: bool,
}

impl<'o> AxisOutputs<'o> {
    /// Returns the pitches of the staging rows, or `None` if the outputs already consist of contiguous rows.
    pub(crate) fn staging_pitches(shape: &HostShape<'_>) -> Option<OutputPitches> {
        let pitches = OutputPitches {
            keys: shape.key_output_rows.row_len as usize,
            payload: shape.output_rows.row_len as usize,
        };
        let has_one_slot =
            pitches.payload == 1 && shape.output_rows.pitch == 1 && shape.key_output_rows.pitch == 1;
        (shape.axis.inner_size > 1 && !has_one_slot).then_some(pitches)
    }

    /// Moves the keys, the payload and the raw indices out of `out`. The outputs with one element per segment
    /// stay.
    pub(crate) fn take_from<K: Key>(
        out: &mut OutputBuffers<'o, K>,
        shape: &HostShape<'_>,
        writes_all_slots: bool,
    ) -> Self {
        let columns = |bytes, element_bytes, output: OutputRows| {
            let inner_size = shape.axis.inner_size as usize;
            let row_len = output.row_len as usize;
            // If the outer size is 1, the pitch has no effect, so the caller may have passed any value.
            let pitch = if shape.num_segments == inner_size { row_len } else { output.pitch as usize };
            let layout = AxisLayout { pitch, inner_size, row_len, element_bytes };
            OutputColumns {
                layout,
                segment_count: shape.num_segments,
                head: Vec::new(),
                body: bytes,
                tail: Vec::new(),
            }
        };
        let (payload, payload_from_bytes): (_, fn(&mut [u8], usize) -> RowPayload<'_>) =
            match mem::replace(&mut out.payload, RowPayload::None) {
                RowPayload::None => (None, |_, _| RowPayload::None),
                RowPayload::U32(out) => {
                    (Some(as_bytes(out)), |rows, _| RowPayload::U32(cast_slice_mut(rows)))
                }
                RowPayload::I32(out) => {
                    (Some(as_bytes(out)), |rows, _| RowPayload::I32(cast_slice_mut(rows)))
                }
                RowPayload::I64(out) => {
                    (Some(as_bytes(out)), |rows, _| RowPayload::I64(cast_slice_mut(rows)))
                }
                RowPayload::Values { width, bytes } => {
                    (Some((bytes, width)), |bytes, width| RowPayload::Values { width, bytes })
                }
            };
        let raw_indices = Some(mem::take(&mut out.auxiliary.raw_indices)).filter(|raw| !raw.is_empty());
        Self {
            raw_indices: raw_indices
                .zip(payload.as_ref())
                .map(|(bytes, &(_, width))| columns(bytes, width, shape.output_rows)),
            keys: out
                .keys
                .take()
                .map(as_bytes)
                .map(|(bytes, width)| columns(bytes, width, shape.key_output_rows)),
            payload: payload.map(|(bytes, width)| columns(bytes, width, shape.output_rows)),
            payload_from_bytes,
            writes_all_slots,
        }
    }

    /// Removes the outputs of the first `count` segments, and returns them.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let [keys, payload, raw_indices] = [&mut self.keys, &mut self.payload, &mut self.raw_indices]
            .map(|out| Some(out.as_mut()?.split_off(count)));
        Self { keys, payload, raw_indices, ..*self }
    }

    /// Calls `select` with staging rows as its outputs, and then copies those rows to the real outputs.
    ///
    /// `out` supplies the outputs with one element per segment, which need no staging. The three vectors are
    /// scratch memory for the staging rows.
    pub(crate) fn write_via_staging<K: Key>(
        &mut self,
        out: OutputBuffers<'_, K>,
        [keys, payload, raw]: &mut [Vec<u64>; 3],
        select: impl FnOnce(OutputBuffers<'_, K>),
    ) {
        let mut keys = self.keys.as_mut().map(|out| (out.staging_rows(keys, self.writes_all_slots), out));
        let mut payload =
            self.payload.as_mut().map(|out| (out.staging_rows(payload, self.writes_all_slots), out));
        let mut raw =
            self.raw_indices.as_mut().map(|out| (out.staging_rows(raw, self.writes_all_slots), out));
        select(OutputBuffers {
            keys: keys.as_mut().map(|(rows, _)| cast_slice_mut(rows)),
            payload: payload.as_mut().map_or(RowPayload::None, |(rows, out)| {
                (self.payload_from_bytes)(rows, out.layout.element_bytes)
            }),
            auxiliary: AuxiliaryOutputs {
                raw_indices: raw.as_mut().map_or(&mut [], |(rows, _)| rows),
                item_counts: out.auxiliary.item_counts,
            },
            kth: KthOut {
                keys: out.kth.keys,
                better_counts: out.kth.better_counts,
                tie_counts: out.kth.tie_counts,
            },
            current_row: RowPosition::FIRST,
        });
        for (rows, out) in [keys, payload, raw].into_iter().flatten() {
            out.copy(rows, CopyDirection::ToOutput);
        }
    }
}

/// Returns `elements` as bytes, and the size of one element.
fn as_bytes<T: bytemuck::Pod>(elements: &mut [T]) -> (&mut [u8], usize) {
    (cast_slice_mut(elements), size_of::<T>())
}

/// The layout of one `[outer, pitch, inner]` output, except for its outer size.
#[derive(Clone, Copy)]
struct AxisLayout {
    pitch: usize,
    inner_size: usize,
    /// The maximum number of items per segment. It is at most `pitch`.
    row_len: usize,
    element_bytes: usize,
}

/// The direction of a copy between the staging rows and an output.
#[derive(Clone, Copy)]
enum CopyDirection {
    ToOutput,
    ToStaging,
}

/// One output for a range of segments. For each outer index, the output has a matrix of `pitch` ×
/// `inner_size` elements, in which each column belongs to one segment.
///
/// The range may start and end in the middle of a matrix. A subset of a matrix's columns is not contiguous,
/// so it is stored as one slice per matrix row.
struct OutputColumns<'o> {
    layout: AxisLayout,
    segment_count: usize,
    /// The columns before the first whole matrix.
    head: Vec<&'o mut [u8]>,
    /// The whole matrices. The last one may be cut off after `row_len` of its rows.
    body: &'o mut [u8],
    /// The columns after the last whole matrix.
    tail: Vec<&'o mut [u8]>,
}

impl<'o> OutputColumns<'o> {
    /// Removes the first `segment_count` columns, and returns them. `self.tail` must be empty.
    fn split_off(&mut self, segment_count: usize) -> Self {
        let layout @ AxisLayout { inner_size, row_len, element_bytes, .. } = self.layout;
        let head_columns = segment_count.min(self.segment_count % inner_size);
        let head = self.split_off_head(head_columns);
        let body = self.split_off_matrices((segment_count - head_columns) / inner_size);
        let tail_columns = (segment_count - head_columns) % inner_size;
        if tail_columns > 0 {
            self.head =
                self.split_off_matrices(1).chunks_mut(inner_size * element_bytes).take(row_len).collect();
        }
        self.segment_count -= segment_count;
        Self { layout, segment_count, head, body, tail: self.split_off_head(tail_columns) }
    }

    fn split_off_head(&mut self, columns: usize) -> Vec<&'o mut [u8]> {
        let slices = if columns > 0 { &mut self.head[..] } else { &mut [] };
        let bytes = columns * self.layout.element_bytes;
        slices
            .iter_mut()
            .map(|slice| slice.split_off_mut(..bytes).expect("the head has at least this many columns"))
            .collect()
    }

    fn split_off_matrices(&mut self, count: usize) -> &'o mut [u8] {
        let AxisLayout { pitch, inner_size, element_bytes, .. } = self.layout;
        let bytes = count.saturating_mul(pitch * inner_size * element_bytes).min(self.body.len());
        self.body.split_off_mut(..bytes).expect("`bytes` is at most the body's length")
    }

    /// Returns staging rows in `memory`. Unless `writes_all_slots` is set, they are filled from the output.
    fn staging_rows<'m>(&mut self, memory: &'m mut Vec<u64>, writes_all_slots: bool) -> &'m mut [u8] {
        let bytes = self.segment_count * self.layout.row_len * self.layout.element_bytes;
        let rows =
            &mut cast_slice_mut(cache_aligned_slice(memory, bytes.div_ceil(size_of::<u64>())))[..bytes];
        if !writes_all_slots {
            self.copy(rows, CopyDirection::ToStaging);
        }
        rows
    }

    fn copy(&mut self, rows: &mut [u8], direction: CopyDirection) {
        // A copy of a constant size compiles to one or two instructions instead of a call to `memcpy`.
        match self.layout.element_bytes {
            1 => self.copy_elements::<1>(rows, 1, direction),
            2 => self.copy_elements::<2>(rows, 1, direction),
            4 => self.copy_elements::<4>(rows, 1, direction),
            8 => self.copy_elements::<8>(rows, 1, direction),
            width => self.copy_elements::<1>(rows, width, direction),
        }
    }

    /// Copies between the staging `rows` and this output. Each element consists of `pieces` pieces of `WIDTH`
    /// bytes.
    fn copy_elements<const WIDTH: usize>(
        &mut self,
        rows: &mut [u8],
        pieces: usize,
        direction: CopyDirection,
    ) {
        let rows = rows.as_chunks_mut::<WIDTH>().0;
        let AxisLayout { pitch, inner_size, row_len, .. } = self.layout;
        // Copies the items in one `slot` of adjacent columns, the first of which is `first_column`. In the
        // output, these items make up `slice`.
        let mut copy = |first_column: usize, slot: usize, slice: &mut [[u8; WIDTH]]| {
            if WIDTH == 1 && pieces > 1 {
                let rows = rows[first_column * row_len * pieces..].chunks_exact_mut(row_len * pieces);
                for (item, row) in slice.chunks_exact_mut(pieces).zip(rows) {
                    let in_row = &mut row[slot * pieces..][..pieces];
                    match direction {
                        CopyDirection::ToOutput => item.copy_from_slice(in_row),
                        CopyDirection::ToStaging => in_row.copy_from_slice(item),
                    }
                }
                return;
            }
            let items = slice.iter_mut().zip(rows[first_column * row_len..].chunks_exact_mut(row_len));
            match direction {
                CopyDirection::ToOutput => items.for_each(|(item, row)| *item = row[slot]),
                CopyDirection::ToStaging => items.for_each(|(item, row)| row[slot] = *item),
            }
        };
        let columns = |part: &[&mut [u8]]| part.first().map_or(0, |slice| slice.len() / WIDTH / pieces);
        let body_start = columns(&self.head);
        let tail_start = self.segment_count - columns(&self.tail);
        for (first_column, part) in [(0, &mut self.head), (tail_start, &mut self.tail)] {
            (0..).zip(part).for_each(|(slot, slice)| copy(first_column, slot, slice.as_chunks_mut().0));
        }
        let body = self.body.as_chunks_mut().0;
        let mut matrix_offset = 0;
        for first_column in (body_start..tail_start).step_by(inner_size) {
            (0..row_len).for_each(|slot| {
                copy(
                    first_column,
                    slot,
                    &mut body[(matrix_offset + slot * inner_size) * pieces..][..inner_size * pieces],
                )
            });
            matrix_offset += pitch * inner_size;
        }
    }
}
