//! Writes the selected items of a batch to their output rows.

use super::segments::{Batch, BatchIndices, MAX_K, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::io::output::{OutputBuffers, OutputPitches, RowPayload, StridedValues};
use crate::key::Key;
use crate::validate::HostSegment;
use core::array::from_fn;
use core::hint::select_unpredictable;
use core::iter::{once, successors};

/// Stands for an index behind the last item of a segment.
const ABSENT_INDEX: u16 = u16::MAX;

/// The selected items of a batch of segments.
#[derive(Clone, Copy)]
struct BatchItems<'b> {
    segments: &'b [HostSegment],
    /// The elements from a key of a segment to the next.
    stride: usize,
    /// `indices[offset][s]` is the index of an item of segment `s`. Some segment has an item in each.
    indices: &'b [PerSegment<u16>],
    /// The items of each segment.
    counts: PerSegment<u8>,
    /// Whether there are [`SEGMENTS_PER_BATCH`] segments, and each has an item in all of `indices`.
    is_full: bool,
}

/// What is written behind the items of each row, up to so many `places`.
#[derive(Clone, Copy)]
pub(crate) struct RowPadding<K> {
    pub(crate) key: K,
    pub(crate) index: i64,
    pub(crate) padded_len: usize,
}

/// Replaces what lies behind the `counts` items of the segments by [`ABSENT_INDEX`].
#[inline(always)]
fn mark_absent(counts: PerSegment<u8>, indices: &mut [PerSegment<u16>]) {
    for (offset, indices) in (0u8..).zip(indices) {
        *indices = from_fn(|lane| if offset < counts[lane] { indices[lane] } else { ABSENT_INDEX });
    }
}

/// Sorts the `counts` items of all segments at once, by Batcher's merge exchange (Knuth, volume 3, algorithm
/// 5.2.2 M).
#[inline(never)]
pub(crate) fn sort_by_index(counts: PerSegment<u8>, indices: &mut BatchIndices) {
    let indices = &mut indices[..counts.into_iter().fold(0, u8::max).into()];
    mark_absent(counts, indices);
    let half = indices.len().next_power_of_two() / 2;
    for bit in successors(Some(half), |bit| Some(bit / 2)).take_while(|&bit| bit > 0) {
        let later = successors(Some(half), |span| Some(span / 2)).take_while(|&span| span > bit);
        for (distance, side) in once((bit, 0)).chain(later.map(|span| (span - bit, bit))) {
            for low in (0..indices.len() - distance).filter(|low| low & bit == side) {
                // SSE2 compares only signed integers of this width.
                let [one, other] =
                    [low, low + distance].map(|offset| indices[offset].map(|index| (index ^ 1 << 15) as i16));
                indices[low] = from_fn(|lane| one[lane].min(other[lane]) as u16 ^ 1 << 15);
                indices[low + distance] = from_fn(|lane| one[lane].max(other[lane]) as u16 ^ 1 << 15);
            }
        }
    }
}

impl<K: Key> OutputBuffers<'_, K> {
    /// Writes the rows of a `batch`, from the current row on: `counts` items, and then any `padding`.
    /// `inputs` say where its segments lie in `values`. Returns whether the rows are padded now.
    ///
    /// Unlike [`write`](Self::write) it branches on the kind of output once, not for each item.
    #[inline(always)]
    pub(crate) fn write_batch(
        &mut self,
        pitches: OutputPitches,
        (batch, indices, counts): (Batch<'_, K>, &mut BatchIndices, PerSegment<u8>),
        (inputs, values): (&[HostSegment], StridedValues<'_>),
        padding: Option<RowPadding<K>>,
    ) -> bool {
        let Batch { keys, segments, stride, .. } = batch;
        let is_even = counts == [counts[0]; SEGMENTS_PER_BATCH];
        let most = if is_even { counts[0] } else { counts.into_iter().fold(0, u8::max) }.into();
        let is_complete = is_even && padding.as_ref().is_some_and(|padding| padding.padded_len == most);
        // Rows of one length are written without a branch. Padding far behind the items is faster to fill.
        let padding = padding.filter(|&RowPadding { padded_len, .. }| {
            let is_near = most > 0 && (most..=MAX_K.min(2 * most + 4)).contains(&padded_len);
            is_near && !is_complete && !matches!(self.payload, RowPayload::Values { .. })
        });
        if let Some(padding) = padding {
            let indices = &mut indices[..padding.padded_len];
            mark_absent(counts, indices);
            let (counts, is_full) =
                ([padding.padded_len as u8; SEGMENTS_PER_BATCH], segments.len() == SEGMENTS_PER_BATCH);
            let items = BatchItems { segments, stride, indices, counts, is_full };
            items.write_padded(self, pitches, keys, padding);
            return true;
        }
        let is_full = is_even && segments.len() == SEGMENTS_PER_BATCH;
        let items = BatchItems { segments, stride, indices: &indices[..most], counts, is_full };
        if let Some(out) = self.keys.as_deref_mut() {
            items.write_keys(out, self.current_row.key_offset, pitches.keys, keys);
        }
        let items = BatchItems { segments: inputs, ..items };
        items.write_payload(&mut self.payload, self.current_row.payload_offset, pitches.payload, &values);
        is_complete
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

    /// Writes the keys and the indices, and the `padding` for those that are [`ABSENT_INDEX`]. There is a key.
    #[inline(never)]
    fn write_padded<K: Key>(
        &self,
        out: &mut OutputBuffers<'_, K>,
        pitches: OutputPitches,
        keys: &[K],
        padding: RowPadding<K>,
    ) {
        if let Some(to) = out.keys.as_deref_mut() {
            self.write(to, out.current_row.key_offset, pitches.keys, |start, index| {
                let at = start.wrapping_add(usize::from(index).wrapping_mul(self.stride));
                select_unpredictable(
                    index == ABSENT_INDEX,
                    padding.key,
                    keys[select_unpredictable(index == ABSENT_INDEX, 0, at)],
                )
            });
        }
        self.write_padded_indices(
            &mut out.payload,
            out.current_row.payload_offset,
            pitches.payload,
            padding.index,
        );
    }

    fn write_padded_indices(&self, out: &mut RowPayload<'_>, first: usize, pitch: usize, padding: i64) {
        let padded = |index: u16| select_unpredictable(index == ABSENT_INDEX, padding, index.into());
        match out {
            RowPayload::None | RowPayload::Values { .. } => {}
            RowPayload::U32(out) => self.write(out, first, pitch, |_, index| padded(index) as u32),
            RowPayload::I32(out) => self.write(out, first, pitch, |_, index| padded(index) as i32),
            RowPayload::I64(out) => self.write(out, first, pitch, |_, index| padded(index)),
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
            RowPayload::Values { width, bytes } => self.for_each_item(first, pitch, |to, start, index| {
                bytes[to * *width..][..*width]
                    .copy_from_slice(values.offset_by(start).get(index.into(), *width));
            }),
        }
    }

    /// Writes the rows that start at element `first` of `out`. `item` gets the start of an item's segment,
    /// and its index.
    #[inline(always)]
    fn write<T>(self, out: &mut [T], first: usize, pitch: usize, item: impl Fn(usize, u16) -> T) {
        let is_dense = self.is_full && self.indices.len() == pitch;
        // For few items, a loop of unknown length takes longer than writing them.
        match (is_dense, pitch) {
            (true, 1) => self.write_dense::<T, 1>(&mut out[first..], item),
            (true, 2) => self.write_dense::<T, 2>(&mut out[first..], item),
            (true, 3) => self.write_dense::<T, 3>(&mut out[first..], item),
            (true, 4) => self.write_dense::<T, 4>(&mut out[first..], item),
            (true, 5) => self.write_dense::<T, 5>(&mut out[first..], item),
            (true, 6) => self.write_dense::<T, 6>(&mut out[first..], item),
            (true, 8) => self.write_dense::<T, 8>(&mut out[first..], item),
            _ => self.for_each_item(first, pitch, |to, start, index| out[to] = item(start, index)),
        }
    }

    /// Writes [`SEGMENTS_PER_BATCH`] rows of `K` items, without gaps.
    #[inline(always)]
    fn write_dense<T, const K: usize>(self, out: &mut [T], item: impl Fn(usize, u16) -> T) {
        let (rows, segments) =
            (&mut out.as_chunks_mut::<K>().0[..SEGMENTS_PER_BATCH], &self.segments[..SEGMENTS_PER_BATCH]);
        let indices = &self.indices[..K];
        for lane in 0..SEGMENTS_PER_BATCH {
            let start = segments[lane].start;
            for (to, indices) in rows[lane].iter_mut().zip(indices) {
                *to = item(start, indices[lane]);
            }
        }
    }

    /// Calls `write` for each item with its element of the output, the start of its segment, and its index.
    #[inline(always)]
    fn for_each_item(self, first: usize, pitch: usize, mut write: impl FnMut(usize, usize, u16)) {
        let rows = (0..SEGMENTS_PER_BATCH).zip(self.segments);
        // An inner loop over one or two items would take longer than writing them.
        if self.indices.len() <= 2 {
            for (offset, indices) in self.indices.iter().enumerate() {
                for (row, &HostSegment { start, .. }) in rows.clone() {
                    if offset < self.counts[row].into() {
                        write(first + row * pitch + offset, start, indices[row]);
                    }
                }
            }
            return;
        }
        for (row, &HostSegment { start, .. }) in rows {
            for (to, indices) in (first + row * pitch..).zip(&self.indices[..self.counts[row].into()]) {
                write(to, start, indices[row]);
            }
        }
    }
}
