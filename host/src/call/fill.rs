//! What stands in an output row behind its last item.

use super::{Call, Form, PayloadOut};
use crate::args::{Lowered, Source};
use crate::key::{Direction, Key};
use crate::memory::Memory;
use crate::payload::IndexOut;
use cluster_topk_abi::key_order::{KeyBits, KeyKind};

/// What a call asks for. Engines get the outcome, from [`Call::fill`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Filling<K> {
    None,
    /// The worst key, and an index or value with all bits set, as far as the outputs have room.
    Default,
    With(Fill<K>),
}

impl<K> From<Option<Fill<K>>> for Filling<K> {
    fn from(fill: Option<Fill<K>>) -> Self {
        fill.map_or(Self::None, Self::With)
    }
}

/// What the rest of a short output row is filled with. Zero for what the call does not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fill<K> {
    pub(crate) key: K,
    pub(crate) value: [u8; 16],
    pub(crate) index: i64,
    /// The fill of a row ends after so many elements, or at its `k` if that is less.
    pub(crate) reach: usize,
}

impl<K: Copy> Fill<K> {
    /// One of keys alone, which reaches every `k`.
    pub(crate) const fn of(key: K) -> Self {
        Self { key, value: [0; 16], index: 0, reach: usize::MAX }
    }

    pub(crate) fn with_key<T>(self, key: T) -> Fill<T> {
        Fill { key, value: self.value, index: self.index, reach: self.reach }
    }
}

impl<K: Key, M: Memory> Call<'_, '_, K, M> {
    /// The fill, unless the call has none or needs none. The call need not be valid.
    #[inline]
    pub(crate) fn fill(&self) -> Option<Fill<K>> {
        match self.filling {
            Filling::None => None,
            Filling::With(fill) => Some(fill),
            Filling::Default if self.fills_to_pitch => Some(self.default_fill()),
            Filling::Default if self.has_full_rows() => None,
            Filling::Default => Some(Fill { reach: self.room(), ..self.default_fill() }),
        }
    }

    /// Whether the call states that each row has `k` items.
    #[inline]
    fn has_full_rows(&self) -> bool {
        let (Form::Axis { length, .. }
        | Form::Rows { size: Lowered { source: Source::Immediate(length), .. }, .. }) = self.form
        else {
            return false;
        };
        length >= self.max_k()
            && self.eligible.mask.is_none()
            && self.eligible.skipped_bits(K::TYPE).is_none()
    }

    const fn max_k(&self) -> i128 {
        if let Source::Immediate(k) = self.k.source { k } else { self.k.hi }
    }

    fn default_fill(&self) -> Fill<K> {
        let mut fill = Fill::of(self.worst_key());
        match self.payload {
            PayloadOut::None => {}
            PayloadOut::Index(IndexOut::U32(_)) => fill.index = u32::MAX.into(),
            PayloadOut::Index(_) => fill.index = -1,
            PayloadOut::Values { width, .. } => fill.value[..width].fill(u8::MAX),
        }
        fill
    }

    /// A number, and not a NaN.
    fn worst_key(&self) -> K {
        if self.eligible.by_magnitude && self.direction == Direction::Largest {
            return K::zeroed();
        }
        let (all, sign) = (K::TYPE.width().mask(), K::TYPE.width().sign_bit());
        let [least, greatest] = match K::TYPE.kind() {
            KeyKind::Unsigned => [0, all],
            KeyKind::Signed => [sign, sign - 1],
            KeyKind::Float => [all, sign - 1].map(|bits| bits & !K::TYPE.nans_of_a_sign()),
        };
        bytemuck::cast(K::Ordered::from_u64(if self.direction == Direction::Largest {
            least
        } else {
            greatest
        }))
    }

    /// For how many elements every row of every output has room. The last row may have less than the pitch.
    fn room(&self) -> usize {
        let count = |number: i128| usize::try_from(number).unwrap_or(0);
        // Along an axis, `inner` rows lie between each other.
        let (rows, inner) = match &self.form {
            Form::Rows { count: rows, .. } => (count(*rows), 1),
            Form::Axis { outer, inner, .. } => (count(*outer), count(*inner).max(1)),
            Form::Ragged { offsets, .. } => (offsets.len().saturating_sub(1), 1),
            Form::Windows { begins, .. } => (begins.len(), 1),
        };
        let room = |elements: usize, pitch: Option<usize>| {
            let pitch = pitch.unwrap_or(count(self.max_k()));
            let of_last = (elements / inner).saturating_sub(rows.saturating_sub(1).saturating_mul(pitch));
            if rows > 1 { of_last.min(pitch) } else { of_last }
        };
        let payload = match &self.payload {
            PayloadOut::None => None,
            PayloadOut::Index(out) => Some(out.len()),
            PayloadOut::Values { width, output, .. } => Some(M::view_mut_len::<u8>(output) / width),
        };
        let outputs = [
            (self.keys_out.as_ref().map(M::view_mut_len::<K>), self.keys_pitch.or(self.pitch)),
            (payload, self.pitch),
            (self.raw_indices.as_ref().map(IndexOut::len), self.pitch),
        ];
        outputs.into_iter().filter_map(|(elements, pitch)| Some(room(elements?, pitch))).min().unwrap_or(0)
    }
}
