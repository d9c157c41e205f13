//! The output rows, and how selected items are written to them.

use crate::call::{KthOut, PayloadOut};
use crate::cpu::ranks::RankOrder;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use core::ops::Range;

/// Elements from an output row to the next.
#[derive(Clone, Copy)]
pub(crate) struct OutputPitches {
    pub(crate) keys: usize,
    /// Of indices or values.
    pub(crate) payload: usize,
}

/// The output rows of a range of segments, every buffer starting at the first of them.
pub(crate) struct OutputBuffers<'o, K: Key> {
    pub(crate) keys: Option<&'o mut [K]>,
    pub(crate) payload: RowPayload<'o>,
    pub(crate) auxiliary: AuxiliaryOutputs<'o>,
    /// An element for each segment.
    pub(crate) kth: KthOut<'o, K, HostMemory>,
    /// The row that is written.
    pub(crate) current_row: RowPosition,
}

/// The outputs that are written when a row is [finished](super::finish). Those that a call does not have are
/// empty.
pub(crate) struct AuxiliaryOutputs<'o> {
    /// The bytes of the raw indices, which lie as the indices do.
    pub(crate) raw_indices: &'o mut [u8],
    /// An element for each segment.
    pub(crate) item_counts: &'o mut [u32],
}

/// One of the output rows. (Splitting the buffers for each row would take as long as selecting from eight
/// keys.)
#[derive(Clone, Copy)]
pub(crate) struct RowPosition {
    pub(crate) index: usize,
    /// Its first element among the keys.
    pub(crate) key_offset: usize,
    /// Its first element among the indices or values.
    pub(crate) payload_offset: usize,
}

impl RowPosition {
    pub(crate) const FIRST: Self = Self { index: 0, key_offset: 0, payload_offset: 0 };

    pub(crate) const fn new(number: usize, pitches: OutputPitches) -> Self {
        Self {
            index: number,
            key_offset: number.wrapping_mul(pitches.keys),
            payload_offset: number.wrapping_mul(pitches.payload),
        }
    }
}

/// The values of a call, from a segment on: the one of its key `i` is element `start + i * stride` of
/// `bytes`.
#[derive(Clone, Copy)]
pub(crate) struct StridedValues<'v> {
    pub(crate) bytes: &'v [u8],
    pub(crate) start: usize,
    pub(crate) stride: usize,
}

impl<'v> StridedValues<'v> {
    /// For calls without values.
    pub(crate) const NONE: Self = Self { bytes: &[], start: 0, stride: 1 };

    /// The values of the segment that starts `elements` further. An empty segment may start anywhere.
    #[inline(always)]
    pub(crate) const fn offset_by(self, elements: usize) -> Self {
        Self { start: self.start.wrapping_add(elements), ..self }
    }

    /// The `width` bytes of the value of key `index`.
    #[inline(always)]
    pub(crate) fn get(self, index: usize, width: usize) -> &'v [u8] {
        &self.bytes[(self.start + index * self.stride) * width..][..width]
    }
}

pub(crate) enum RowPayload<'o> {
    None,
    U32(&'o mut [u32]),
    I32(&'o mut [i32]),
    I64(&'o mut [i64]),
    Values { width: usize, bytes: &'o mut [u8] },
}

impl<'o> RowPayload<'o> {
    /// The output of a call, and the bytes of its payloads; these are empty without any.
    pub(crate) fn from_payload_out<'i>(payload: PayloadOut<'i, 'o, HostMemory>) -> (&'i [u8], Self) {
        match payload {
            PayloadOut::None => (&[], Self::None),
            PayloadOut::Index(IndexOut::U32(out)) => (&[], Self::U32(out)),
            PayloadOut::Index(IndexOut::I32(out)) => (&[], Self::I32(out)),
            PayloadOut::Index(IndexOut::I64(out)) => (&[], Self::I64(out)),
            PayloadOut::Values { width, input, output } => (input, Self::Values { width, bytes: output }),
        }
    }

    /// The bytes of the output, and the number of bytes of an element.
    pub(crate) fn bytes_and_width(&mut self) -> (&mut [u8], usize) {
        match self {
            Self::None => (&mut [], 0),
            Self::U32(out) => (bytemuck::must_cast_slice_mut(out), 4),
            Self::I32(out) => (bytemuck::must_cast_slice_mut(out), 4),
            Self::I64(out) => (bytemuck::must_cast_slice_mut(out), 8),
            Self::Values { width, bytes } => (bytes, *width),
        }
    }

    /// Writes `indices`, or the values of the keys with them, from element `first` on.
    #[inline(always)]
    fn write(&mut self, first: usize, indices: impl Iterator<Item = usize>, values: StridedValues<'_>) {
        match self {
            Self::None => {}
            Self::U32(out) => out[first..].iter_mut().zip(indices).for_each(|(to, i)| *to = i as u32),
            Self::I32(out) => out[first..].iter_mut().zip(indices).for_each(|(to, i)| *to = i as i32),
            Self::I64(out) => out[first..].iter_mut().zip(indices).for_each(|(to, i)| *to = i as i64),
            Self::Values { width, bytes } => {
                let out = bytes[first * *width..].chunks_exact_mut(*width);
                indices.zip(out).for_each(|(i, to)| to.copy_from_slice(values.get(i, *width)));
            }
        }
    }
}

impl<'o, K: Key> OutputBuffers<'o, K> {
    /// A single row of indices.
    pub(crate) const fn from_indices(indices: &'o mut [u32]) -> Self {
        let auxiliary = AuxiliaryOutputs { raw_indices: &mut [], item_counts: &mut [] };
        Self {
            keys: None,
            payload: RowPayload::U32(indices),
            auxiliary,
            kth: KthOut::NONE,
            current_row: RowPosition::FIRST,
        }
    }

    /// Splits every buffer after `rows` rows; the last row may be shorter than the pitch.
    #[inline(always)]
    pub(crate) fn split_at(mut self, rows: usize, pitches: OutputPitches) -> (Self, Self) {
        let elements = rows.saturating_mul(pitches.payload);
        fn split<T>(buffer: &mut [T], elements: usize) -> (&mut [T], &mut [T]) {
            buffer.split_at_mut(elements.min(buffer.len()))
        }
        let (raw_indices, raw_back) =
            split(self.auxiliary.raw_indices, elements.saturating_mul(self.payload.bytes_and_width().1));
        let (item_counts, counts_back) = split(self.auxiliary.item_counts, rows);
        let (front, back) = match self.payload {
            RowPayload::None => (RowPayload::None, RowPayload::None),
            RowPayload::U32(out) => {
                let (front, back) = split(out, elements);
                (RowPayload::U32(front), RowPayload::U32(back))
            }
            RowPayload::I32(out) => {
                let (front, back) = split(out, elements);
                (RowPayload::I32(front), RowPayload::I32(back))
            }
            RowPayload::I64(out) => {
                let (front, back) = split(out, elements);
                (RowPayload::I64(front), RowPayload::I64(back))
            }
            RowPayload::Values { width, bytes } => {
                let (front, back) = split(bytes, elements.saturating_mul(width));
                (RowPayload::Values { width, bytes: front }, RowPayload::Values { width, bytes: back })
            }
        };
        let of_keys = rows.saturating_mul(pitches.keys);
        let (keys, keys_back) = self.keys.map(|keys| split(keys, of_keys)).unzip();
        let (kth, kth_back) = self.kth.keys.map(|keys| split(keys, rows)).unzip();
        let (better_counts, better_back) = self.kth.better_counts.map(|counts| split(counts, rows)).unzip();
        let (tie_counts, ties_back) = self.kth.tie_counts.map(|counts| split(counts, rows)).unzip();
        (
            Self {
                keys,
                payload: front,
                auxiliary: AuxiliaryOutputs { raw_indices, item_counts },
                kth: KthOut { keys: kth, better_counts, tie_counts },
                current_row: RowPosition::FIRST,
            },
            Self {
                keys: keys_back,
                payload: back,
                auxiliary: AuxiliaryOutputs { raw_indices: raw_back, item_counts: counts_back },
                kth: KthOut { keys: kth_back, better_counts: better_back, tie_counts: ties_back },
                current_row: RowPosition::FIRST,
            },
        )
    }

    /// Writes the item with index `index` at `offset` of the row.
    #[inline(always)]
    pub(crate) fn write_item(
        &mut self,
        offset: usize,
        index: usize,
        key: impl FnOnce() -> K,
        values: StridedValues<'_>,
    ) {
        if let Some(keys) = &mut self.keys {
            keys[self.current_row.key_offset + offset] = key();
        }
        let offset = self.current_row.payload_offset + offset;
        match &mut self.payload {
            RowPayload::None => {}
            RowPayload::U32(out) => out[offset] = index as u32,
            RowPayload::I32(out) => out[offset] = index as i32,
            RowPayload::I64(out) => out[offset] = index as i64,
            RowPayload::Values { width, bytes } => {
                bytes[offset * *width..][..*width].copy_from_slice(values.get(index, *width));
            }
        }
    }

    /// Writes the items with these `indices` from `offset` of the row on. `key` returns the key with an
    /// index.
    ///
    /// Unlike [`write`](Self::write) it branches on the kind of output once, not for each item.
    #[inline(always)]
    pub(crate) fn write_items(
        &mut self,
        offset: usize,
        indices: impl Iterator<Item = usize> + Clone,
        key: impl Fn(usize) -> K,
        values: StridedValues<'_>,
    ) {
        if let Some(out) = &mut self.keys {
            indices
                .clone()
                .zip(&mut out[self.current_row.key_offset + offset..])
                .for_each(|(index, to)| *to = key(index));
        }
        self.payload.write(self.current_row.payload_offset + offset, indices, values);
    }
}

/// The output row of one segment, written offset by offset.
pub(crate) struct RowWriter<'r, 'o, K: Key> {
    pub(crate) out: &'r mut OutputBuffers<'o, K>,
    /// The keys of the segment, side by side.
    pub(crate) keys: &'r [K],
    pub(crate) values: StridedValues<'r>,
    pub(crate) order: RankOrder<K::Ordered>,
}

impl<K: Key> RowWriter<'_, '_, K> {
    /// Whether no index is needed, and every rank from `lowest` up stands for a single bit pattern, so that
    /// the key follows from it.
    pub(crate) fn can_write_from_ranks(&self, lowest: K::Ordered) -> bool {
        matches!(self.out.payload, RowPayload::None) && self.order.is_invertible_from::<K>(lowest)
    }

    /// Writes the key with this index.
    #[inline(always)]
    pub(crate) fn write_item(&mut self, offset: usize, index: usize) {
        self.out.write_item(offset, index, || self.keys[index], self.values);
    }

    /// Writes neighbouring keys to neighbouring offsets.
    #[inline(always)]
    pub(crate) fn write_range(&mut self, first_offset: usize, indices: Range<usize>) {
        let offsets = first_offset..first_offset + indices.len();
        if indices.len() < 8 {
            return offsets.zip(indices).for_each(|(offset, index)| self.write_item(offset, index));
        }
        if let Some(keys) = &mut self.out.keys {
            keys[self.out.current_row.key_offset..][offsets].copy_from_slice(&self.keys[indices.clone()]);
        }
        self.out.payload.write(self.out.current_row.payload_offset + first_offset, indices, self.values);
    }

    /// Writes neighbouring keys from the last to the first, from offset 0 on. Only where ranks suffice.
    pub(crate) fn write_range_reversed(&mut self, indices: Range<usize>) {
        if let Some(keys) = &mut self.out.keys {
            for (out, key) in
                keys[self.out.current_row.key_offset..].iter_mut().zip(self.keys[indices].iter().rev())
            {
                *out = *key;
            }
        }
    }

    /// Writes the key of this rank. Only where ranks suffice.
    #[inline(always)]
    pub(crate) fn write_from_rank(&mut self, offset: usize, rank: K::Ordered) {
        if let Some(keys) = &mut self.out.keys {
            keys[self.out.current_row.key_offset + offset] = self.order.key_from_rank(rank);
        }
    }
}
