//! Outputs along an axis. They have the shape `[outer, pitch, inner]`, so the items of a segment lie `inner`
//! elements apart.
//!
//! A thread writes the items of its segments as ordinary rows, and copies them to their places while they are
//! in its cache.

use super::output::{Beside, Pitches, Row, RowPayload, RowsOut};
use crate::call::KthOut;
use crate::cpu::runtime::scratch::aligned;
use crate::key::Key;
use crate::validate::{HostShape, OutputRows};
use bytemuck::cast_slice_mut;
use core::mem;

/// The keys and the payloads of a range of segments along an axis.
pub(crate) struct AxisOut<'o> {
    keys: Option<Columns<'o>>,
    payload: Option<Columns<'o>>,
    raw_indices: Option<Columns<'o>>,
    /// Gives bytes the type of the call's indices or values. The second argument is the bytes of an element.
    as_payload: for<'b> fn(&'b mut [u8], usize) -> RowPayload<'b>,
    /// Whether the call writes every item of every row. Otherwise the rows start as a copy of the output.
    writes_all: bool,
}

impl<'o> AxisOut<'o> {
    /// The lengths of ordinary rows, if the outputs of a call are not ordinary rows already.
    pub(crate) fn rows(shape: &HostShape<'_>) -> Option<Pitches> {
        let rows = Pitches { keys: shape.keys_output.len as usize, payload: shape.output.len as usize };
        let is_one_item = rows.payload == 1 && shape.output.pitch == 1 && shape.keys_output.pitch == 1;
        (shape.axis.inner_size > 1 && !is_one_item).then_some(rows)
    }

    /// Takes the keys, the payloads and the raw indices from `out`.
    pub(crate) fn take<K: Key>(out: &mut RowsOut<'o, K>, shape: &HostShape<'_>, writes_all: bool) -> Self {
        let columns = |bytes, width, output: OutputRows| {
            let (inner, row) = (shape.axis.inner_size as usize, output.len as usize);
            // With one outer index the pitch has no effect, and may be any number.
            let pitch = if shape.num_segments == inner { row } else { output.pitch as usize };
            let layout = Layout { pitch, inner, row, width };
            Columns { layout, count: shape.num_segments, head: Vec::new(), body: bytes, tail: Vec::new() }
        };
        let (payload, as_payload): (_, fn(&mut [u8], usize) -> RowPayload<'_>) =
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
        let raw_indices = Some(mem::take(&mut out.beside.raw_indices)).filter(|raw| !raw.is_empty());
        Self {
            raw_indices: raw_indices
                .zip(payload.as_ref())
                .map(|(bytes, &(_, width))| columns(bytes, width, shape.output)),
            keys: out
                .keys
                .take()
                .map(as_bytes)
                .map(|(bytes, width)| columns(bytes, width, shape.keys_output)),
            payload: payload.map(|(bytes, width)| columns(bytes, width, shape.output)),
            as_payload,
            writes_all,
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
    pub(crate) fn write<K: Key>(
        &mut self,
        out: RowsOut<'_, K>,
        [keys, payload, raw]: &mut [Vec<u64>; 3],
        select: impl FnOnce(RowsOut<'_, K>),
    ) {
        let mut keys = self.keys.as_mut().map(|out| (out.rows(keys, self.writes_all), out));
        let mut payload = self.payload.as_mut().map(|out| (out.rows(payload, self.writes_all), out));
        let mut raw = self.raw_indices.as_mut().map(|out| (out.rows(raw, self.writes_all), out));
        select(RowsOut {
            keys: keys.as_mut().map(|(rows, _)| cast_slice_mut(rows)),
            payload: payload
                .as_mut()
                .map_or(RowPayload::None, |(rows, out)| (self.as_payload)(rows, out.layout.width)),
            beside: Beside {
                raw_indices: raw.as_mut().map_or(&mut [], |(rows, _)| rows),
                item_counts: out.beside.item_counts,
            },
            kth: KthOut { keys: out.kth.keys, better: out.kth.better, ties: out.kth.ties },
            row: Row::FIRST,
        });
        for (rows, out) in [keys, payload, raw].into_iter().flatten() {
            out.copy(rows, Towards::Output);
        }
    }
}

/// The bytes of `elements`, and the number of bytes of one.
fn as_bytes<T: bytemuck::Pod>(elements: &mut [T]) -> (&mut [u8], usize) {
    (cast_slice_mut(elements), size_of::<T>())
}

/// The shape of an output, without its first axis.
#[derive(Clone, Copy)]
struct Layout {
    pitch: usize,
    inner: usize,
    /// The most items of a segment. It is at most `pitch`.
    row: usize,
    /// The bytes of an element.
    width: usize,
}

/// The direction of a copy.
#[derive(Clone, Copy)]
enum Towards {
    Output,
    Rows,
}

/// One output of a range of segments. Each outer index has a matrix of `pitch` × `inner` elements, with a
/// column for each segment.
///
/// The range may start and end within a matrix. Such a part of a matrix is not contiguous, so it is held as
/// one slice for each item.
struct Columns<'o> {
    layout: Layout,
    /// The number of segments.
    count: usize,
    /// The columns before the first whole matrix.
    head: Vec<&'o mut [u8]>,
    /// The whole matrices. The last one may end with its last item.
    body: &'o mut [u8],
    /// The columns after the last whole matrix.
    tail: Vec<&'o mut [u8]>,
}

impl<'o> Columns<'o> {
    /// Removes the first `count` columns, and returns them. The range must end with a whole matrix.
    fn split_off(&mut self, count: usize) -> Self {
        let layout @ Layout { inner, row, width, .. } = self.layout;
        let in_head = count.min(self.count % inner);
        let head = self.split_off_head(in_head);
        let body = self.split_off_matrices((count - in_head) / inner);
        let in_tail = (count - in_head) % inner;
        if in_tail > 0 {
            self.head = self.split_off_matrices(1).chunks_mut(inner * width).take(row).collect();
        }
        self.count -= count;
        Self { layout, count, head, body, tail: self.split_off_head(in_tail) }
    }

    fn split_off_head(&mut self, columns: usize) -> Vec<&'o mut [u8]> {
        let (slices, bytes) =
            (if columns > 0 { &mut self.head[..] } else { &mut [] }, columns * self.layout.width);
        slices
            .iter_mut()
            .map(|slice| slice.split_off_mut(..bytes).expect("the head has the columns"))
            .collect()
    }

    fn split_off_matrices(&mut self, count: usize) -> &'o mut [u8] {
        let Layout { pitch, inner, width, .. } = self.layout;
        let bytes = count.saturating_mul(pitch * inner * width).min(self.body.len());
        self.body.split_off_mut(..bytes).expect("they are within the body")
    }

    /// Ordinary rows in `memory`. They hold the items of the output, unless the call overwrites all of them.
    fn rows<'m>(&mut self, memory: &'m mut Vec<u64>, writes_all: bool) -> &'m mut [u8] {
        let bytes = self.count * self.layout.row * self.layout.width;
        let rows = &mut cast_slice_mut(aligned(memory, bytes.div_ceil(size_of::<u64>())))[..bytes];
        if !writes_all {
            self.copy(rows, Towards::Rows);
        }
        rows
    }

    fn copy(&mut self, rows: &mut [u8], towards: Towards) {
        // A copy of a constant size takes one or two instructions instead of a call.
        match self.layout.width {
            1 => self.copy_elements::<1>(rows, 1, towards),
            2 => self.copy_elements::<2>(rows, 1, towards),
            4 => self.copy_elements::<4>(rows, 1, towards),
            8 => self.copy_elements::<8>(rows, 1, towards),
            width => self.copy_elements::<1>(rows, width, towards),
        }
    }

    /// An element consists of `pieces` pieces of `WIDTH` bytes.
    fn copy_elements<const WIDTH: usize>(&mut self, rows: &mut [u8], pieces: usize, towards: Towards) {
        let rows = rows.as_chunks_mut::<WIDTH>().0;
        let Layout { pitch, inner, row, .. } = self.layout;
        // `slice` has the items at `offset` of the columns from `first` on.
        let mut copy = |first: usize, offset: usize, slice: &mut [[u8; WIDTH]]| {
            if WIDTH == 1 && pieces > 1 {
                let rows = rows[first * row * pieces..].chunks_exact_mut(row * pieces);
                for (item, row) in slice.chunks_exact_mut(pieces).zip(rows) {
                    let in_row = &mut row[offset * pieces..][..pieces];
                    match towards {
                        Towards::Output => item.copy_from_slice(in_row),
                        Towards::Rows => in_row.copy_from_slice(item),
                    }
                }
                return;
            }
            let items = slice.iter_mut().zip(rows[first * row..].chunks_exact_mut(row));
            match towards {
                Towards::Output => items.for_each(|(item, row)| *item = row[offset]),
                Towards::Rows => items.for_each(|(item, row)| row[offset] = *item),
            }
        };
        let columns = |part: &[&mut [u8]]| part.first().map_or(0, |slice| slice.len() / WIDTH / pieces);
        let (body_start, tail_start) = (columns(&self.head), self.count - columns(&self.tail));
        for (first, part) in [(0, &mut self.head), (tail_start, &mut self.tail)] {
            (0..).zip(part).for_each(|(offset, slice)| copy(first, offset, slice.as_chunks_mut().0));
        }
        let (body, mut matrix) = (self.body.as_chunks_mut().0, 0);
        for first in (body_start..tail_start).step_by(inner) {
            (0..row).for_each(|offset| {
                copy(first, offset, &mut body[(matrix + offset * inner) * pieces..][..inner * pieces])
            });
            matrix += pitch * inner;
        }
    }
}
