//! Writes the selected items of a batch to their output rows.

use super::segments::{LANES, PerSegment};
use crate::cpu::io::output::{Pitches, RowPayload, RowsOut, StridedValues};
use crate::key::Key;
use crate::validate::HostSegment;

/// The selected items of a batch of segments.
#[derive(Clone, Copy)]
pub(crate) struct BatchItems<'b> {
    pub(crate) segments: &'b [HostSegment],
    /// The elements from a key of a segment to the next.
    pub(crate) stride: usize,
    /// `indices[offset][s]` is the index of an item of segment `s`.
    pub(crate) indices: &'b [PerSegment<u16>],
    /// Every segment has at least this many items.
    pub(crate) fewest_items: usize,
}

impl<K: Key> RowsOut<'_, K> {
    /// Writes the rows of a batch, from the current row on. `inputs` say where its segments lie in `values`.
    ///
    /// Unlike [`write`](Self::write) it branches on the kind of output once, not for each item.
    #[inline(always)]
    pub(crate) fn write_batch(
        &mut self,
        pitches: Pitches,
        items: BatchItems<'_>,
        keys: &[K],
        inputs: &[HostSegment],
        values: StridedValues<'_>,
    ) {
        if let Some(out) = self.keys.as_deref_mut() {
            items.write_keys(out, self.row.keys, pitches.keys, keys);
        }
        let items = BatchItems { segments: inputs, ..items };
        items.write_payload(&mut self.payload, self.row.payload, pitches.payload, &values);
    }
}

// The functions that are not inlined take references. To copy a struct that was just stored field by field,
// the processor would wait for those stores.
impl BatchItems<'_> {
    /// Writes the selected ones of `keys` to the rows that start at element `first` of `out`.
    #[inline(never)]
    fn write_keys<K: Copy>(&self, out: &mut [K], first: usize, pitch: usize, keys: &[K]) {
        match self.stride {
            1 => self.write(out, first, pitch, |start, index| keys[start + usize::from(index)]),
            stride => self.write(out, first, pitch, |start, index| keys[start + usize::from(index) * stride]),
        }
    }

    /// Writes indices or values to the rows that start at element `first` of `out`. The starts of segments
    /// count from that of `values`.
    fn write_payload(
        &self,
        out: &mut RowPayload<'_>,
        first: usize,
        pitch: usize,
        values: &StridedValues<'_>,
    ) {
        match out {
            RowPayload::None => {}
            RowPayload::U32(out) => self.write(out, first, pitch, |_, index| index.into()),
            RowPayload::I32(out) => self.write(out, first, pitch, |_, index| index.into()),
            RowPayload::I64(out) => self.write(out, first, pitch, |_, index| index.into()),
            RowPayload::Values { width, bytes } => self.for_each(first, pitch, |to, start, index| {
                bytes[to * *width..][..*width].copy_from_slice(values.skip(start).get(index.into(), *width));
            }),
        }
    }

    /// Writes the rows that start at element `first` of `out`. `item` gets the start of an item's segment,
    /// and its index.
    #[inline(always)]
    fn write<T>(self, out: &mut [T], first: usize, pitch: usize, item: impl Fn(usize, u16) -> T) {
        let is_dense = self.segments.len() == LANES && self.fewest_items == pitch;
        // For few items, a loop of unknown length takes longer than writing them.
        match (is_dense, pitch) {
            (true, 1) => self.write_dense::<T, 1>(&mut out[first..], item),
            (true, 2) => self.write_dense::<T, 2>(&mut out[first..], item),
            (true, 3) => self.write_dense::<T, 3>(&mut out[first..], item),
            (true, 4) => self.write_dense::<T, 4>(&mut out[first..], item),
            (true, 5) => self.write_dense::<T, 5>(&mut out[first..], item),
            (true, 6) => self.write_dense::<T, 6>(&mut out[first..], item),
            (true, 8) => self.write_dense::<T, 8>(&mut out[first..], item),
            _ => self.for_each(first, pitch, |to, start, index| out[to] = item(start, index)),
        }
    }

    /// Writes [`LANES`] rows of `K` items, without gaps.
    #[inline(always)]
    fn write_dense<T, const K: usize>(self, out: &mut [T], item: impl Fn(usize, u16) -> T) {
        let (rows, segments) = (&mut out.as_chunks_mut::<K>().0[..LANES], &self.segments[..LANES]);
        let indices = &self.indices[..K];
        for lane in 0..LANES {
            let start = segments[lane].start;
            for (to, indices) in rows[lane].iter_mut().zip(indices) {
                *to = item(start, indices[lane]);
            }
        }
    }

    /// Calls `write` for each item with its element of the output, the start of its segment, and its index.
    #[inline(always)]
    fn for_each(self, first: usize, pitch: usize, mut write: impl FnMut(usize, usize, u16)) {
        let rows = (0..LANES).zip(self.segments);
        // An inner loop over one or two items would take longer than writing them.
        if self.indices.len() <= 2 {
            for (offset, indices) in self.indices.iter().enumerate() {
                for (row, &HostSegment { start, len, k }) in rows.clone() {
                    if offset < k.min(len) {
                        write(first + row * pitch + offset, start, indices[row]);
                    }
                }
            }
            return;
        }
        for (row, &HostSegment { start, len, k }) in rows {
            for (to, indices) in (first + row * pitch..).zip(&self.indices[..k.min(len)]) {
                write(to, start, indices[row]);
            }
        }
    }
}
