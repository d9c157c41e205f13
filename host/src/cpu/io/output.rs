//! The output buffers of a call, and the functions that write selected items to their rows.

use crate::call::{KthOut, PayloadOut};
use crate::cpu::ranks::RankOrder;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use core::ops::Range;

/// The number of elements from the start of one output row to the start of the next.
#[derive(Clone, Copy)]
pub(crate) struct OutputPitches {
    pub(crate) keys: usize,
    /// The pitch of the indices or values.
    pub(crate) payload: usize,
}

/// The outputs for a range of segments. Every buffer starts at the row of the range's first segment.
pub(crate) struct OutputBuffers<'o, K: Key> {
    pub(crate) keys: Option<&'o mut [K]>,
    pub(crate) payload: RowPayload<'o>,
    pub(crate) auxiliary: AuxiliaryOutputs<'o>,
    /// The k-th keys and their counts, with one element per segment.
    pub(crate) kth: KthOut<'o, K, HostMemory>,
    /// The row that the `write_…` methods write to.
    pub(crate) current_row: RowPosition,
}

/// The outputs that are written when a row is [finished](super::finish). A slice is empty if the call does
/// not have that output.
pub(crate) struct AuxiliaryOutputs<'o> {
    /// The indices before they are mapped, as bytes. They have the same type and layout as the mapped
    /// indices.
    pub(crate) raw_indices: &'o mut [u8],
    /// The number of items in each row.
    pub(crate) item_counts: &'o mut [u32],
}

/// The location of one row within [`OutputBuffers`]. Offsets are used because splitting the buffers for each
/// row would take as long as selecting from eight keys.
#[derive(Clone, Copy)]
pub(crate) struct RowPosition {
    /// The row's number, counted from the first row of the buffers.
    pub(crate) index: usize,
    /// The offset of the row's first element in the buffer of keys.
    pub(crate) key_offset: usize,
    /// The offset of the row's first element in the buffer of indices or values.
    pub(crate) payload_offset: usize,
}

impl RowPosition {
    pub(crate) const FIRST: Self = Self { index: 0, key_offset: 0, payload_offset: 0 };

    pub(crate) const fn new(index: usize, pitches: OutputPitches) -> Self {
        Self {
            index,
            key_offset: index.wrapping_mul(pitches.keys),
            payload_offset: index.wrapping_mul(pitches.payload),
        }
    }
}

/// The input values that belong to a segment's keys. The value of key `i` is element `start + i * stride` of
/// `bytes`, where an element has the width of a value.
#[derive(Clone, Copy)]
pub(crate) struct StridedValues<'v> {
    pub(crate) bytes: &'v [u8],
    pub(crate) start: usize,
    pub(crate) stride: usize,
}

impl<'v> StridedValues<'v> {
    /// A placeholder for calls without values.
    pub(crate) const NONE: Self = Self { bytes: &[], start: 0, stride: 1 };

    /// Returns the values of a segment that starts `elements` later. The addition wraps, because an empty
    /// segment may have any start.
    #[inline(always)]
    pub(crate) const fn offset_by(self, elements: usize) -> Self {
        Self { start: self.start.wrapping_add(elements), ..self }
    }

    /// Returns the value of key `index`, which is `width` bytes long.
    #[inline(always)]
    pub(crate) fn get(self, index: usize, width: usize) -> &'v [u8] {
        &self.bytes[(self.start + index * self.stride) * width..][..width]
    }
}

/// The output that accompanies the keys: indices of one of three types, or values of `width` bytes each.
pub(crate) enum RowPayload<'o> {
    None,
    U32(&'o mut [u32]),
    I32(&'o mut [i32]),
    I64(&'o mut [i64]),
    Values { width: usize, bytes: &'o mut [u8] },
}

impl<'o> RowPayload<'o> {
    /// Splits a call's payload into the bytes of its input values and its output buffer. The input is empty
    /// unless the call has values.
    pub(crate) fn from_payload_out<'i>(payload: PayloadOut<'i, 'o, HostMemory>) -> (&'i [u8], Self) {
        match payload {
            PayloadOut::None => (&[], Self::None),
            PayloadOut::Index(IndexOut::U32(out)) => (&[], Self::U32(out)),
            PayloadOut::Index(IndexOut::I32(out)) => (&[], Self::I32(out)),
            PayloadOut::Index(IndexOut::I64(out)) => (&[], Self::I64(out)),
            PayloadOut::Values { width, input, output } => (input, Self::Values { width, bytes: output }),
        }
    }

    /// Returns the output buffer as bytes, and the size of one element in bytes.
    pub(crate) fn bytes_and_width(&mut self) -> (&mut [u8], usize) {
        match self {
            Self::None => (&mut [], 0),
            Self::U32(out) => (bytemuck::must_cast_slice_mut(out), 4),
            Self::I32(out) => (bytemuck::must_cast_slice_mut(out), 4),
            Self::I64(out) => (bytemuck::must_cast_slice_mut(out), 8),
            Self::Values { width, bytes } => (bytes, *width),
        }
    }

    /// Writes `indices`, or the values at those indices, starting at element `first` of the output buffer.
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
    /// Creates outputs that consist of a single row of indices.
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

    /// Splits every buffer after its first `rows` rows. A buffer's last row may be shorter than the pitch.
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
        let key_elements = rows.saturating_mul(pitches.keys);
        let (keys, keys_back) = self.keys.map(|keys| split(keys, key_elements)).unzip();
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

    /// Writes the item with this `index` to `slot` of the current row. `key` is called only if keys are
    /// output.
    #[inline(always)]
    pub(crate) fn write_item(
        &mut self,
        slot: usize,
        index: usize,
        key: impl FnOnce() -> K,
        values: StridedValues<'_>,
    ) {
        if let Some(keys) = &mut self.keys {
            keys[self.current_row.key_offset + slot] = key();
        }
        let offset = self.current_row.payload_offset + slot;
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

    /// Writes the items with these `indices` to the current row, starting at `slot`. `key` maps an index to
    /// its key.
    ///
    /// Unlike repeated calls of [`write_item`](Self::write_item), it branches on the kind of output only
    /// once.
    #[inline(always)]
    pub(crate) fn write_items(
        &mut self,
        slot: usize,
        indices: impl Iterator<Item = usize> + Clone,
        key: impl Fn(usize) -> K,
        values: StridedValues<'_>,
    ) {
        if let Some(out) = &mut self.keys {
            indices
                .clone()
                .zip(&mut out[self.current_row.key_offset + slot..])
                .for_each(|(index, to)| *to = key(index));
        }
        self.payload.write(self.current_row.payload_offset + slot, indices, values);
    }
}

/// Writes the items of one segment to the current row of `out`.
pub(crate) struct RowWriter<'r, 'o, K: Key> {
    pub(crate) out: &'r mut OutputBuffers<'o, K>,
    /// The segment's keys, which are contiguous.
    pub(crate) keys: &'r [K],
    pub(crate) values: StridedValues<'r>,
    pub(crate) order: RankOrder<K::Ordered>,
}

impl<K: Key> RowWriter<'_, '_, K> {
    /// Returns whether items with a [rank](crate::cpu#ranks) of at least `min_rank` can be written without
    /// knowing their indices. That requires a call without indices or values, and ranks that determine their
    /// keys exactly.
    pub(crate) fn can_write_from_ranks(&self, min_rank: K::Ordered) -> bool {
        matches!(self.out.payload, RowPayload::None) && self.order.is_invertible_from::<K>(min_rank)
    }

    /// Writes the item with this `index` to `slot`.
    #[inline(always)]
    pub(crate) fn write_item(&mut self, slot: usize, index: usize) {
        self.out.write_item(slot, index, || self.keys[index], self.values);
    }

    /// Writes the items in a range of indices to consecutive slots.
    #[inline(always)]
    pub(crate) fn write_range(&mut self, first_slot: usize, indices: Range<usize>) {
        let slots = first_slot..first_slot + indices.len();
        // A short range is written item by item, and a longer one with one bulk write for each output.
        if indices.len() < 8 {
            return slots.zip(indices).for_each(|(slot, index)| self.write_item(slot, index));
        }
        if let Some(keys) = &mut self.out.keys {
            keys[self.out.current_row.key_offset..][slots].copy_from_slice(&self.keys[indices.clone()]);
        }
        self.out.payload.write(self.out.current_row.payload_offset + first_slot, indices, self.values);
    }

    /// Writes the keys in a range of indices in reverse order, starting at slot 0. The caller must have
    /// checked [`can_write_from_ranks`](Self::can_write_from_ranks).
    pub(crate) fn write_range_reversed(&mut self, indices: Range<usize>) {
        if let Some(keys) = &mut self.out.keys {
            for (out, key) in
                keys[self.out.current_row.key_offset..].iter_mut().zip(self.keys[indices].iter().rev())
            {
                *out = *key;
            }
        }
    }

    /// Writes the key that has this rank to `slot`. The caller must have checked
    /// [`can_write_from_ranks`](Self::can_write_from_ranks).
    #[inline(always)]
    pub(crate) fn write_from_rank(&mut self, slot: usize, rank: K::Ordered) {
        if let Some(keys) = &mut self.out.keys {
            keys[self.out.current_row.key_offset + slot] = self.order.key_from_rank(rank);
        }
    }
}
