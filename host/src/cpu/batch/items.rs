//! Writes the selected items of a batch to their output rows.

use super::segments::{Batch, BatchIndices, MAX_K, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::io::output::{OutputBuffers, OutputPitches, RowPayload, StridedValues};
use crate::key::Key;
use crate::validate::HostSegment;
use core::array::from_fn;
use core::hint::select_unpredictable;
use core::iter::{once, successors};

/// Marks a slot after a segment's last item. It is larger than any real index, so it sorts last.
const ABSENT_INDEX: u16 = u16::MAX;

/// The selected items of a batch of segments.
#[derive(Clone, Copy)]
struct BatchItems<'b> {
    segments: &'b [HostSegment],
    /// The distance between consecutive keys of a segment.
    stride: usize,
    /// `indices[slot][lane]` is the index of an item. The slice has as many slots as the largest of `counts`.
    indices: &'b [PerSegment<u16>],
    /// The number of slots to write for each segment: its items, plus the padding for `write_padded`.
    counts: PerSegment<u8>,
    /// Whether there are [`SEGMENTS_PER_BATCH`] segments, and every slot of `indices` is written for each.
    is_full: bool,
}

/// The key and the index that fill each row from its last item up to `padded_len` slots.
#[derive(Clone, Copy)]
pub(crate) struct RowPadding<K> {
    pub(crate) key: K,
    pub(crate) index: i64,
    pub(crate) padded_len: usize,
}

/// Sets the slots after each segment's last item to [`ABSENT_INDEX`].
#[inline(always)]
fn mark_absent(counts: PerSegment<u8>, indices: &mut [PerSegment<u16>]) {
    for (slot, indices) in (0u8..).zip(indices) {
        *indices = from_fn(|lane| if slot < counts[lane] { indices[lane] } else { ABSENT_INDEX });
    }
}

/// Sorts each segment's items by ascending index. All segments are sorted at once, by Batcher's merge
/// exchange (Knuth, *The Art of Computer Programming*, vol. 3, Algorithm 5.2.2M).
#[inline(never)]
pub(crate) fn sort_by_index(counts: PerSegment<u8>, indices: &mut BatchIndices) {
    let indices = &mut indices[..counts.into_iter().fold(0, u8::max).into()];
    mark_absent(counts, indices);
    // In Knuth's notation, `bit` is p, `span` is q, `distance` is d, and `side` is r.
    let half = indices.len().next_power_of_two() / 2;
    for bit in successors(Some(half), |bit| Some(bit / 2)).take_while(|&bit| bit > 0) {
        let spans = successors(Some(half), |span| Some(span / 2)).take_while(|&span| span > bit);
        for (distance, side) in once((bit, 0)).chain(spans.map(|span| (span - bit, bit))) {
            for low in (0..indices.len() - distance).filter(|low| low & bit == side) {
                // SSE2 has a 16-bit minimum and maximum only for signed integers, so the top bit is flipped.
                let [a, b] =
                    [low, low + distance].map(|slot| indices[slot].map(|index| (index ^ 1 << 15) as i16));
                indices[low] = from_fn(|lane| a[lane].min(b[lane]) as u16 ^ 1 << 15);
                indices[low + distance] = from_fn(|lane| a[lane].max(b[lane]) as u16 ^ 1 << 15);
            }
        }
    }
}

impl<K: Key> OutputBuffers<'_, K> {
    /// Writes the items of a batch, starting at the current row. `input_segments` locates the batch's
    /// segments in `values`.
    ///
    /// It also writes the `padding` if that is cheap to do here. Returns true if the rows need no further
    /// padding.
    ///
    /// Unlike repeated calls of [`write_item`](Self::write_item), it branches on the kind of output only
    /// once.
    #[inline(always)]
    pub(crate) fn write_batch(
        &mut self,
        pitches: OutputPitches,
        (batch, indices, counts): (Batch<'_, K>, &mut BatchIndices, PerSegment<u8>),
        (input_segments, values): (&[HostSegment], StridedValues<'_>),
        padding: Option<RowPadding<K>>,
    ) -> bool {
        let Batch { keys, segments, stride, .. } = batch;
        let has_equal_counts = counts == [counts[0]; SEGMENTS_PER_BATCH];
        let max_count = if has_equal_counts { counts[0] } else { counts.into_iter().fold(0, u8::max) }.into();
        let are_rows_full =
            has_equal_counts && padding.as_ref().is_some_and(|padding| padding.padded_len == max_count);
        // Writing the padding along with the items gives all rows the same length, which avoids branches.
        // Padding that is much longer than the items is faster to fill separately.
        let padding = padding.filter(|&RowPadding { padded_len, .. }| {
            let is_short = max_count > 0 && (max_count..=MAX_K.min(2 * max_count + 4)).contains(&padded_len);
            is_short && !are_rows_full && !matches!(self.payload, RowPayload::Values { .. })
        });
        if let Some(padding) = padding {
            let indices = &mut indices[..padding.padded_len];
            mark_absent(counts, indices);
            let counts = [padding.padded_len as u8; SEGMENTS_PER_BATCH];
            let is_full = segments.len() == SEGMENTS_PER_BATCH;
            let items = BatchItems { segments, stride, indices, counts, is_full };
            items.write_padded(self, pitches, keys, padding);
            return true;
        }
        let is_full = has_equal_counts && segments.len() == SEGMENTS_PER_BATCH;
        let items = BatchItems { segments, stride, indices: &indices[..max_count], counts, is_full };
        if let Some(out) = self.keys.as_deref_mut() {
            items.write_keys(out, self.current_row.key_offset, pitches.keys, keys);
        }
        let items = BatchItems { segments: input_segments, ..items };
        items.write_payload(&mut self.payload, self.current_row.payload_offset, pitches.payload, &values);
        are_rows_full
    }
}

// The methods that are not inlined take `&self`. Passing `self` by value would copy a struct that has just
// been stored field by field, and that copy would stall until the stores have completed.
impl BatchItems<'_> {
    /// Writes the selected keys to the rows that start at element `first` of `out`.
    #[inline(never)]
    fn write_keys<K: Copy>(&self, out: &mut [K], first: usize, pitch: usize, keys: &[K]) {
        match self.stride {
            1 => self.write(out, first, pitch, |start, index| keys[start + usize::from(index)]),
            stride => self.write(out, first, pitch, |start, index| keys[start + usize::from(index) * stride]),
        }
    }

    /// Writes the keys and the indices, with `padding` in each slot that holds [`ABSENT_INDEX`]. `keys` must
    /// not be empty, because those slots read `keys[0]` to avoid a branch.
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
                let key_offset = start.wrapping_add(usize::from(index).wrapping_mul(self.stride));
                select_unpredictable(
                    index == ABSENT_INDEX,
                    padding.key,
                    keys[select_unpredictable(index == ABSENT_INDEX, 0, key_offset)],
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

    /// Writes indices or values to the rows that start at element `first` of `out`. The starts of
    /// `self.segments` must be relative to `values`.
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

    /// Writes the rows that start at element `first` of `out`. `item(segment_start, index)` returns each
    /// element.
    #[inline(always)]
    fn write<T>(self, out: &mut [T], first: usize, pitch: usize, item: impl Fn(usize, u16) -> T) {
        let is_dense = self.is_full && self.indices.len() == pitch;
        // With few items, the overhead of a loop of variable length would exceed the cost of the writes.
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

    /// Writes [`SEGMENTS_PER_BATCH`] rows of `K` items each, with no gaps between the rows.
    #[inline(always)]
    fn write_dense<T, const K: usize>(self, out: &mut [T], item: impl Fn(usize, u16) -> T) {
        let rows = &mut out.as_chunks_mut::<K>().0[..SEGMENTS_PER_BATCH];
        let segments = &self.segments[..SEGMENTS_PER_BATCH];
        let indices = &self.indices[..K];
        for lane in 0..SEGMENTS_PER_BATCH {
            let start = segments[lane].start;
            for (to, indices) in rows[lane].iter_mut().zip(indices) {
                *to = item(start, indices[lane]);
            }
        }
    }

    /// Calls `write(output_offset, segment_start, index)` for each item.
    #[inline(always)]
    fn for_each_item(self, first: usize, pitch: usize, mut write: impl FnMut(usize, usize, u16)) {
        let rows = (0..SEGMENTS_PER_BATCH).zip(self.segments);
        // With only one or two slots, the loop over the slots is the outer one, because an inner loop that
        // short would cost more than the writes.
        if self.indices.len() <= 2 {
            for (slot, indices) in self.indices.iter().enumerate() {
                for (row, &HostSegment { start, .. }) in rows.clone() {
                    if slot < self.counts[row].into() {
                        write(first + row * pitch + slot, start, indices[row]);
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
