//! Outputs along an axis. They have the shape `[outer, pitch, inner]`, so the items of a segment lie `inner`
//! elements apart.
//!
//! A thread writes the items of its segments as ordinary rows, and copies them to their places while they are
//! in its cache.

use super::output::{AuxiliaryOutputs, OutputBuffers, OutputPitches, RowPayload, RowPosition};
use crate::call::KthOut;
use crate::cpu::runtime::scratch::cache_aligned_slice;
use crate::key::Key;
use crate::validate::{HostShape, OutputRows};
use bytemuck::cast_slice_mut;
use core::mem;

/// The keys and the payloads of a range of segments along an axis.
pub(crate) struct AxisOutputs<'o> {
    keys: Option<OutputColumns<'o>>,
    payload: Option<OutputColumns<'o>>,
    raw_indices: Option<OutputColumns<'o>>,
    /// Gives bytes the type of the call's indices or values. The second argument is the bytes of an element.
    payload_from_bytes: for<'b> fn(&'b mut [u8], usize) -> RowPayload<'b>,
    /// Whether the call writes every item of every row. Otherwise the rows start as a copy of the output.
    writes_all_slots: bool,
}

impl<'o> AxisOutputs<'o> {
    /// The lengths of ordinary rows, if the outputs of a call are not ordinary rows already.
    pub(crate) fn staging_pitches(shape: &HostShape<'_>) -> Option<OutputPitches> {
        let rows = OutputPitches {
            keys: shape.key_output_rows.row_len as usize,
            payload: shape.output_rows.row_len as usize,
        };
        let is_one_item =
            rows.payload == 1 && shape.output_rows.pitch == 1 && shape.key_output_rows.pitch == 1;
        (shape.axis.inner_size > 1 && !is_one_item).then_some(rows)
    }

    /// Takes the keys, the payloads and the raw indices from `out`.
    pub(crate) fn take_from<K: Key>(
        out: &mut OutputBuffers<'o, K>,
        shape: &HostShape<'_>,
        writes_all_slots: bool,
    ) -> Self {
        let columns = |bytes, element_bytes, output: OutputRows| {
            let (inner_size, row_len) = (shape.axis.inner_size as usize, output.row_len as usize);
            // With one outer index the pitch has no effect, and may be any number.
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

    /// Lets `select` write ordinary rows in `memory`, and copies them to the outputs. `out` has the outputs
    /// with an element for each segment.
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

/// The bytes of `elements`, and the number of bytes of one.
fn as_bytes<T: bytemuck::Pod>(elements: &mut [T]) -> (&mut [u8], usize) {
    (cast_slice_mut(elements), size_of::<T>())
}

/// The shape of an output, without its first axis.
#[derive(Clone, Copy)]
struct AxisLayout {
    pitch: usize,
    inner_size: usize,
    /// The most items of a segment. It is at most `pitch`.
    row_len: usize,
    /// The bytes of an element.
    element_bytes: usize,
}

/// The direction of a copy.
#[derive(Clone, Copy)]
enum CopyDirection {
    ToOutput,
    ToStaging,
}

/// One output of a range of segments. Each outer index has a matrix of `pitch` × `inner` elements, with a
/// column for each segment.
///
/// The range may start and end within a matrix. Such a part of a matrix is not contiguous, so it is held as
/// one slice for each item.
struct OutputColumns<'o> {
    layout: AxisLayout,
    /// The number of segments.
    segment_count: usize,
    /// The columns before the first whole matrix.
    head: Vec<&'o mut [u8]>,
    /// The whole matrices. The last one may end with its last item.
    body: &'o mut [u8],
    /// The columns after the last whole matrix.
    tail: Vec<&'o mut [u8]>,
}

impl<'o> OutputColumns<'o> {
    /// Removes the first `count` columns, and returns them. The range must end with a whole matrix.
    fn split_off(&mut self, segment_count: usize) -> Self {
        let layout @ AxisLayout { inner_size, row_len, element_bytes, .. } = self.layout;
        let in_head = segment_count.min(self.segment_count % inner_size);
        let head = self.split_off_head(in_head);
        let body = self.split_off_matrices((segment_count - in_head) / inner_size);
        let in_tail = (segment_count - in_head) % inner_size;
        if in_tail > 0 {
            self.head =
                self.split_off_matrices(1).chunks_mut(inner_size * element_bytes).take(row_len).collect();
        }
        self.segment_count -= segment_count;
        Self { layout, segment_count, head, body, tail: self.split_off_head(in_tail) }
    }

    fn split_off_head(&mut self, columns: usize) -> Vec<&'o mut [u8]> {
        let (slices, bytes) =
            (if columns > 0 { &mut self.head[..] } else { &mut [] }, columns * self.layout.element_bytes);
        slices
            .iter_mut()
            .map(|slice| slice.split_off_mut(..bytes).expect("the head has the columns"))
            .collect()
    }

    fn split_off_matrices(&mut self, count: usize) -> &'o mut [u8] {
        let AxisLayout { pitch, inner_size, element_bytes, .. } = self.layout;
        let bytes = count.saturating_mul(pitch * inner_size * element_bytes).min(self.body.len());
        self.body.split_off_mut(..bytes).expect("they are within the body")
    }

    /// Ordinary rows in `memory`. They hold the items of the output, unless the call overwrites all of them.
    fn staging_rows<'m>(&mut self, memory: &'m mut Vec<u64>, writes_all: bool) -> &'m mut [u8] {
        let bytes = self.segment_count * self.layout.row_len * self.layout.element_bytes;
        let rows =
            &mut cast_slice_mut(cache_aligned_slice(memory, bytes.div_ceil(size_of::<u64>())))[..bytes];
        if !writes_all {
            self.copy(rows, CopyDirection::ToStaging);
        }
        rows
    }

    fn copy(&mut self, rows: &mut [u8], towards: CopyDirection) {
        // A copy of a constant size takes one or two instructions instead of a call.
        match self.layout.element_bytes {
            1 => self.copy_elements::<1>(rows, 1, towards),
            2 => self.copy_elements::<2>(rows, 1, towards),
            4 => self.copy_elements::<4>(rows, 1, towards),
            8 => self.copy_elements::<8>(rows, 1, towards),
            width => self.copy_elements::<1>(rows, width, towards),
        }
    }

    /// An element consists of `pieces` pieces of `WIDTH` bytes.
    fn copy_elements<const WIDTH: usize>(&mut self, rows: &mut [u8], pieces: usize, towards: CopyDirection) {
        let rows = rows.as_chunks_mut::<WIDTH>().0;
        let AxisLayout { pitch, inner_size, row_len, .. } = self.layout;
        // `slice` has the items at `offset` of the columns from `first` on.
        let mut copy = |first: usize, offset: usize, slice: &mut [[u8; WIDTH]]| {
            if WIDTH == 1 && pieces > 1 {
                let rows = rows[first * row_len * pieces..].chunks_exact_mut(row_len * pieces);
                for (item, row) in slice.chunks_exact_mut(pieces).zip(rows) {
                    let in_row = &mut row[offset * pieces..][..pieces];
                    match towards {
                        CopyDirection::ToOutput => item.copy_from_slice(in_row),
                        CopyDirection::ToStaging => in_row.copy_from_slice(item),
                    }
                }
                return;
            }
            let items = slice.iter_mut().zip(rows[first * row_len..].chunks_exact_mut(row_len));
            match towards {
                CopyDirection::ToOutput => items.for_each(|(item, row)| *item = row[offset]),
                CopyDirection::ToStaging => items.for_each(|(item, row)| row[offset] = *item),
            }
        };
        let columns = |part: &[&mut [u8]]| part.first().map_or(0, |slice| slice.len() / WIDTH / pieces);
        let (body_start, tail_start) = (columns(&self.head), self.segment_count - columns(&self.tail));
        for (first, part) in [(0, &mut self.head), (tail_start, &mut self.tail)] {
            (0..).zip(part).for_each(|(offset, slice)| copy(first, offset, slice.as_chunks_mut().0));
        }
        let (body, mut matrix) = (self.body.as_chunks_mut().0, 0);
        for first in (body_start..tail_start).step_by(inner_size) {
            (0..row_len).for_each(|offset| {
                copy(
                    first,
                    offset,
                    &mut body[(matrix + offset * inner_size) * pieces..][..inner_size * pieces],
                )
            });
            matrix += pitch * inner_size;
        }
    }
}
