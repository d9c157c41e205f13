//! The *fill*: the values that pad an output row after its last item.

use super::{Call, PayloadOut, SegmentLayout};
use crate::args::{ArgSource, LoweredArg};
use crate::key::{Direction, Key};
use crate::memory::Memory;
use crate::payload::IndexOut;
use cluster_topk_abi::key_order::{KeyBits, KeyKind};

/// The padding that a call requests. Engines use [`Call::effective_fill`], which resolves it to actual
/// values.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FillMode<K> {
    /// The unused part of each output row is left unchanged.
    None,
    /// Rows are padded with the worst key, and with an index or a payload that has all bits set.
    Default,
    /// Rows are padded with values that the user has chosen.
    With(Fill<K>),
}

impl<K> From<Option<Fill<K>>> for FillMode<K> {
    fn from(fill: Option<Fill<K>>) -> Self {
        fill.map_or(Self::None, Self::With)
    }
}

/// The values that pad an output row. `value` and `index` are zero if the call has no such output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fill<K> {
    pub(crate) key: K,
    /// The bytes of the value that pads an output of payloads, followed by zeros.
    pub(crate) value: [u8; 16],
    pub(crate) index: i64,
}

impl<K: Copy> Fill<K> {
    /// Creates a fill whose value and index are zero.
    pub(crate) const fn from_key(key: K) -> Self {
        Self { key, value: [0; 16], index: 0 }
    }

    /// Returns this fill with `key` in place of its key, which may be of another type.
    pub(crate) fn with_key<T>(self, key: T) -> Fill<T> {
        Fill { key, value: self.value, index: self.index }
    }
}

impl<K: Key, M: Memory> Call<'_, '_, K, M> {
    /// Returns the padding values, or `None` if the call does not pad.
    ///
    /// With [`FillMode::Default`], the result is also `None` if the arguments show that no row will need
    /// padding. This method may be called before validation.
    #[inline]
    pub(crate) fn effective_fill(&self) -> Option<Fill<K>> {
        match self.fill_mode {
            FillMode::None => None,
            FillMode::With(fill) => Some(fill),
            FillMode::Default if !self.fills_to_pitch && self.always_selects_k_items() => None,
            FillMode::Default => Some(self.default_fill()),
        }
    }

    /// Returns whether the arguments alone guarantee that every segment yields `k` items.
    #[inline]
    fn always_selects_k_items(&self) -> bool {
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

    /// Returns `k` if it is an immediate, and otherwise its declared upper bound.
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

    /// Returns the key that would be selected last, not counting NaNs. It is zero if the call selects the
    /// largest magnitudes. Otherwise, for floats it is an infinity.
    fn worst_key(&self) -> K {
        if self.eligibility.by_magnitude && self.direction == Direction::Largest {
            return K::zeroed();
        }
        let all_bits = K::TYPE.width().mask();
        let sign_bit = K::TYPE.width().sign_bit();
        let [min_bits, max_bits] = match K::TYPE.kind() {
            KeyKind::Unsigned => [0, all_bits],
            KeyKind::Signed => [sign_bit, sign_bit - 1],
            KeyKind::Float => {
                // `all_bits` is a negative NaN and `sign_bit - 1` a positive NaN, so clearing their mantissas
                // gives −∞ and +∞. The number of NaNs of one sign is also the bit mask of the mantissa.
                let mantissa_mask = K::TYPE.nans_of_a_sign();
                [all_bits, sign_bit - 1].map(|bits| bits & !mantissa_mask)
            }
        };
        let worst_bits = if self.direction == Direction::Largest { min_bits } else { max_bits };
        bytemuck::cast(K::Ordered::from_u64(worst_bits))
    }
}
