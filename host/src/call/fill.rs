//! What stands in an output row behind its last item.

use super::{Call, PayloadOut, SegmentLayout};
use crate::args::{ArgSource, LoweredArg};
use crate::key::{Direction, Key};
use crate::memory::Memory;
use crate::payload::IndexOut;
use cluster_topk_abi::key_order::{KeyBits, KeyKind};

/// What a call asks for. Engines get the outcome, from [`Call::fill`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum FillMode<K> {
    None,
    /// The worst key, and an index or value with all bits set.
    Default,
    With(Fill<K>),
}

impl<K> From<Option<Fill<K>>> for FillMode<K> {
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
}

impl<K: Copy> Fill<K> {
    /// One of keys alone.
    pub(crate) const fn from_key(key: K) -> Self {
        Self { key, value: [0; 16], index: 0 }
    }

    pub(crate) fn with_key<T>(self, key: T) -> Fill<T> {
        Fill { key, value: self.value, index: self.index }
    }
}

impl<K: Key, M: Memory> Call<'_, '_, K, M> {
    /// The fill, unless the call has none or needs none. The call need not be valid.
    #[inline]
    pub(crate) fn effective_fill(&self) -> Option<Fill<K>> {
        match self.fill_mode {
            FillMode::None => None,
            FillMode::With(fill) => Some(fill),
            FillMode::Default if !self.fills_to_pitch && self.has_full_rows() => None,
            FillMode::Default => Some(self.default_fill()),
        }
    }

    /// Whether the call states that each row has `k` items.
    #[inline]
    fn has_full_rows(&self) -> bool {
        let (SegmentLayout::Axis { length, .. }
        | SegmentLayout::Rows { size: LoweredArg { source: ArgSource::Immediate(length), .. }, .. }) =
            self.layout
        else {
            return false;
        };
        length >= self.max_k()
            && self.eligibility.mask.is_none()
            && self.eligibility.skipped_key_bits(K::TYPE).is_none()
    }

    const fn max_k(&self) -> i128 {
        if let ArgSource::Immediate(k) = self.k.source { k } else { self.k.hi }
    }

    fn default_fill(&self) -> Fill<K> {
        let mut fill = Fill::from_key(self.worst_key());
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
        if self.eligibility.by_magnitude && self.direction == Direction::Largest {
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
}
