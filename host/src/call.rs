//! A call as plain data, which is what an engine receives.
//!
//! The public API carries the kinds of arguments and outputs in type parameters, so that the compiler can
//! check them. [`request`](crate::request) and [`env`](crate::env) *lower* those types: they convert them to
//! the enums and optional fields of [`Call`] and [`EnvSpec`], which an engine inspects at run time.

mod fill;

pub(crate) use fill::{Fill, FillMode};

use crate::args::{ArgSource, IntView, LIMIT, LoweredArg};
use crate::error::BufferName;
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::{HostMemory, Memory};
use crate::payload::IndexOut;
use crate::requirement::{Contract, OutputOrdering};
use crate::table::{DeclaredLengths, Mask, PageTable};
use cluster_topk_abi::key_order::{KeyKind, Magnitude};
use cluster_topk_abi::params::{RouterConfig, RouterShape};
use cluster_topk_abi::selector::BackendOverride;

/// The buffers, arguments and options of a selection. They have not been validated yet.
///
/// The inputs are borrowed for `'i`, and the outputs for `'o`.
pub(crate) struct Call<'i, 'o, K: Key, M: Memory> {
    pub(crate) keys: M::View<'i, K>,
    pub(crate) layout: SegmentLayout<'i, M>,
    /// The distance between adjacent keys of a segment, in elements.
    pub(crate) element_stride: usize,
    pub(crate) direction: Direction,
    pub(crate) k: LoweredArg<'i, M>,
    pub(crate) keys_out: Option<M::ViewMut<'o, K>>,
    pub(crate) payload: PayloadOut<'i, 'o, M>,
    /// The output for the indices before `index_map` is applied. If it is set, `payload` is an index output
    /// with the same type, pitch and fill.
    pub(crate) raw_indices: Option<IndexOut<'o, M>>,
    /// The output for the number of items selected from each segment. It is written even for empty segments.
    pub(crate) item_counts: Option<M::ViewMut<'o, u32>>,
    pub(crate) kth_out: KthOut<'o, K, M>,
    pub(crate) eligibility: EligibilityOptions<'i, M>,
    pub(crate) index_map: IndexMap<'i, M>,
    /// The row stride of the outputs, in elements. `None` means `k`, or the upper bound of `k` if `k` is read
    /// from a buffer.
    pub(crate) output_pitch: Option<usize>,
    /// The row stride of `keys_out`, in elements. `None` means that it equals `output_pitch`.
    pub(crate) keys_pitch: Option<usize>,
    pub(crate) fill_mode: FillMode<K>,
    /// Whether output rows are padded up to their pitch, instead of up to the segment's `k`. It is an error
    /// to combine this with [`FillMode::None`].
    pub(crate) fills_to_pitch: bool,
    pub(crate) workspace: Option<M::ViewMut<'o, u8>>,
}

impl<'i, K: Key, M: Memory> Call<'i, '_, K, M> {
    /// Creates a call without outputs or options.
    pub(crate) const fn new(
        keys: M::View<'i, K>,
        layout: SegmentLayout<'i, M>,
        direction: Direction,
        k: LoweredArg<'i, M>,
    ) -> Self {
        Self {
            keys,
            layout,
            element_stride: 1,
            direction,
            k,
            keys_out: None,
            payload: PayloadOut::None,
            raw_indices: None,
            item_counts: None,
            kth_out: KthOut::NONE,
            eligibility: EligibilityOptions::ALL_KEYS,
            index_map: IndexMap::NONE,
            output_pitch: None,
            keys_pitch: None,
            fill_mode: FillMode::None,
            fills_to_pitch: false,
            workspace: None,
        }
    }

    /// Returns whether the call writes the selected keys, indices or payloads, as opposed to only k-th keys
    /// and counts.
    pub(crate) const fn writes_items(&self) -> bool {
        self.keys_out.is_some() || !matches!(self.payload, PayloadOut::None)
    }

    /// Returns `contract`, but with the order `Unsorted` if the call writes no items.
    ///
    /// The determinism and the tie-break are kept even then, because they can decide whether a k-th key is
    /// −0.0 or +0.0.
    pub(crate) fn effective_contract(&self, contract: Contract) -> Contract {
        let ordering = if self.writes_items() { contract.ordering } else { OutputOrdering::Unsorted };
        Contract { ordering, ..contract }
    }
}

impl<'i, 'o, K: Key> Call<'i, 'o, K, HostMemory> {
    /// Returns a copy of the call that borrows its outputs, so that `self` can be used again afterwards.
    #[cfg(feature = "gpu")]
    pub(crate) fn reborrow(&mut self) -> Call<'i, '_, K, HostMemory> {
        Call {
            keys_out: self.keys_out.as_deref_mut(),
            payload: match &mut self.payload {
                PayloadOut::None => PayloadOut::None,
                PayloadOut::Index(out) => PayloadOut::Index(out.reborrow()),
                PayloadOut::Values { width, input, output } => {
                    PayloadOut::Values { width: *width, input: *input, output: &mut **output }
                }
            },
            raw_indices: self.raw_indices.as_mut().map(IndexOut::reborrow),
            item_counts: self.item_counts.as_deref_mut(),
            kth_out: KthOut {
                keys: self.kth_out.keys.as_deref_mut(),
                better_counts: self.kth_out.better_counts.as_deref_mut(),
                tie_counts: self.kth_out.tie_counts.as_deref_mut(),
            },
            workspace: self.workspace.as_deref_mut(),
            ..*self
        }
    }

    /// Reinterprets the bits of all input, output and fill keys as `T`, which must be as wide as `K`.
    #[inline(always)]
    pub(crate) fn reinterpret_keys<T: Key>(self) -> Call<'i, 'o, T, HostMemory> {
        debug_assert_eq!(size_of::<K>(), size_of::<T>());
        // By default, output rows are padded with the worst key. Resolve that default now, because the worst
        // key of `T` may have other bits than the worst key of `K`.
        let fill_mode =
            FillMode::from(self.effective_fill().map(|fill| fill.with_key(bytemuck::cast(fill.key))));
        Call {
            keys: bytemuck::cast_slice(self.keys),
            layout: self.layout,
            element_stride: self.element_stride,
            direction: self.direction,
            k: self.k,
            keys_out: self.keys_out.map(bytemuck::cast_slice_mut),
            payload: self.payload,
            raw_indices: self.raw_indices,
            item_counts: self.item_counts,
            kth_out: KthOut {
                keys: self.kth_out.keys.map(bytemuck::cast_slice_mut),
                better_counts: self.kth_out.better_counts,
                tie_counts: self.kth_out.tie_counts,
            },
            eligibility: self.eligibility,
            index_map: self.index_map,
            output_pitch: self.output_pitch,
            keys_pitch: self.keys_pitch,
            fill_mode,
            fills_to_pitch: self.fills_to_pitch,
            workspace: self.workspace,
        }
    }
}

/// What a call writes for each selected item, in addition to its key or instead of it.
pub(crate) enum PayloadOut<'i, 'o, M: Memory> {
    /// The call writes neither indices nor values.
    None,
    /// The index of each item within its segment, translated by [`Call::index_map`].
    Index(IndexOut<'o, M>),
    /// The value that belongs to each item. Both buffers are viewed as bytes, and one value has `width`
    /// bytes.
    Values { width: usize, input: M::View<'i, u8>, output: M::ViewMut<'o, u8> },
}

/// The outputs that describe the k-th key of each segment: the key itself, the number of better keys, and the
/// number of keys that tie with it.
pub(crate) struct KthOut<'o, K: Key, M: Memory> {
    pub(crate) keys: Option<M::ViewMut<'o, K>>,
    pub(crate) better_counts: Option<M::ViewMut<'o, u32>>,
    pub(crate) tie_counts: Option<M::ViewMut<'o, u32>>,
}

impl<K: Key, M: Memory> KthOut<'_, K, M> {
    pub(crate) const NONE: Self = Self { keys: None, better_counts: None, tie_counts: None };

    /// Returns whether the call asks for neither the k-th keys nor their counts.
    pub(crate) const fn is_none(&self) -> bool {
        self.keys.is_none() && self.better_counts.is_none() && self.tie_counts.is_none()
    }
}

/// The options that say which keys may be selected, which keys must be selected, and how keys compare.
#[derive(Clone, Copy)]
pub(crate) struct EligibilityOptions<'i, M: Memory> {
    pub(crate) mask: Option<Mask<'i, M>>,
    /// The number of keys at the start of each segment that are always selected.
    pub(crate) always_first: usize,
    /// The number of keys at the end of each segment that are always selected.
    pub(crate) always_last: usize,
    pub(crate) nan_order: NanOrder,
    /// Whether keys that equal −∞ are treated as masked.
    pub(crate) skips_negative_infinity: bool,
    /// Whether keys are compared by absolute value.
    pub(crate) by_magnitude: bool,
}

impl<M: Memory> EligibilityOptions<'_, M> {
    /// The default: every key may be selected, and keys compare in the default order.
    pub(crate) const ALL_KEYS: Self = Self {
        mask: None,
        always_first: 0,
        always_last: 0,
        nan_order: NanOrder::Largest,
        skips_negative_infinity: false,
        by_magnitude: false,
    };

    /// Returns the default options, except that NaNs rank as `nan_order` says.
    pub(crate) const fn with_nan_order(nan_order: NanOrder) -> Self {
        Self { nan_order, ..Self::ALL_KEYS }
    }

    /// Returns the map from keys to their absolute values, or `None` if the call does not select by magnitude
    /// or the keys are unsigned.
    pub(crate) fn magnitude_transform(&self, key_type: KeyType) -> Option<Magnitude> {
        (self.by_magnitude && key_type.kind() != KeyKind::Unsigned).then(|| Magnitude::of(key_type))
    }

    /// Returns the bit pattern of −∞ if the call skips that key, and otherwise `None`.
    pub(crate) const fn skipped_key_bits(&self, key_type: KeyType) -> Option<u64> {
        // Each nonzero mantissa gives one NaN per sign, so the number of NaNs of one sign is also the bit
        // mask of the mantissa. It is 0 for integers. In −∞, all bits outside the mantissa are set.
        match key_type.nans_of_a_sign() {
            mantissa_mask @ 1.. if self.skips_negative_infinity => {
                Some(key_type.width().mask() & !mantissa_mask)
            }
            _ => None,
        }
    }

    /// Returns `(always_first, always_last)` as `u32`, for the kernels. Clamping them to 2^31 − 1 does not
    /// change the result, because no segment is longer.
    pub(crate) fn always_selected_counts(&self) -> (u32, u32) {
        let clamp = |count: usize| count.min(LIMIT as usize) as u32;
        (clamp(self.always_first), clamp(self.always_last))
    }
}

/// How an index is translated before it is written: first an offset is added, and then a page table is
/// applied.
#[derive(Clone, Copy)]
pub(crate) struct IndexMap<'i, M: Memory> {
    pub(crate) offset: Option<LoweredArg<'i, M>>,
    pub(crate) pages: Option<PageMapping<'i, M>>,
    /// Whether the index output has an unsigned type. [`IndexOut`] does not show this for `u64`, which the
    /// engines write as `i64`.
    pub(crate) is_unsigned: bool,
}

impl<M: Memory> IndexMap<'_, M> {
    /// The identity map, which leaves indices relative to the start of their segment.
    pub(crate) const NONE: Self = Self { offset: None, pages: None, is_unsigned: false };

    /// Returns whether the map leaves indices unchanged.
    pub(crate) const fn is_none(&self) -> bool {
        self.offset.is_none() && self.pages.is_none()
    }
}

/// A page table and its page size. Index `i` becomes `row[i / page_size] * page_size + i % page_size`, where
/// `row` is the segment's row of the table.
#[derive(Clone, Copy)]
pub(crate) struct PageMapping<'i, M: Memory> {
    pub(crate) table: PageTable<'i, M>,
    pub(crate) page_size: usize,
}

/// How the key buffer is divided into segments.
#[derive(Clone, Copy)]
pub(crate) enum SegmentLayout<'a, M: Memory> {
    /// `count` rows that start `pitch` elements apart. `size` gives their lengths, as `size_rule` describes.
    /// The default pitch is `size`, or the upper bound of `size` if `size` is read from a buffer. With
    /// `starts`, key `j` of row `i` is element `i * pitch + (starts[i] + j) * call.element_stride`.
    Rows {
        count: i128,
        size: LoweredArg<'a, M>,
        pitch: Option<usize>,
        starts: Option<IntView<'a, M>>,
        size_rule: SizeRule,
    },
    /// The segments run along the middle axis of a row-major array of shape `[outer, length, inner]`.
    /// `max_length` is the declared upper bound of `length`.
    ///
    /// This variant's `element_stride` is the distance in the buffer between adjacent elements of the array.
    /// [`Call::element_stride`] is the distance between adjacent keys of a segment, and so is `inner` times
    /// as large.
    Axis { outer: i128, length: i128, inner: i128, element_stride: usize, max_length: i128 },
    /// Segment `i` consists of the keys `offsets[i]..offsets[i + 1]`.
    Ragged { offsets: IntView<'a, M>, max_length: Option<i128> },
    /// Segment `i` consists of the keys `begins[i]..ends[i]`.
    Windows { begins: IntView<'a, M>, ends: IntView<'a, M>, max_length: Option<i128> },
}

impl<M: Memory> SegmentLayout<'_, M> {
    /// Returns what the layout declares about the segment lengths, without reading any buffer.
    pub(crate) fn declared_lengths(&self) -> DeclaredLengths {
        let to_usize = |length: i128| usize::try_from(length).unwrap_or(0);
        match *self {
            Self::Axis { length, .. }
            | Self::Rows { size: LoweredArg { source: ArgSource::Immediate(length), .. }, .. } => {
                DeclaredLengths::Exactly(to_usize(length))
            }
            Self::Rows {
                size: LoweredArg { source: ArgSource::Deferred(view) | ArgSource::Sequence(view), hi, .. },
                ..
            } => {
                // Lengths of a narrow type such as `u8` may have no declared bounds. `hi` is then the maximum
                // of the type, which says nothing about the segments.
                if hi == view.type_max().into() {
                    DeclaredLengths::Unknown
                } else {
                    DeclaredLengths::AtMost(to_usize(hi))
                }
            }
            Self::Ragged { max_length, .. } | Self::Windows { max_length, .. } => {
                max_length.map_or(DeclaredLengths::Unknown, |bound| DeclaredLengths::AtMost(to_usize(bound)))
            }
        }
    }
}

impl<'a> SegmentLayout<'a, HostMemory> {
    /// Returns the layout with a shorter lifetime. See [`LoweredArg::shorten_lifetime`] for why this is
    /// needed.
    pub(crate) fn shorten_lifetime<'s>(self) -> SegmentLayout<'s, HostMemory>
    where
        'a: 's,
    {
        match self {
            Self::Rows { count, size, pitch, starts, size_rule } => {
                let starts = starts.map(|starts| starts.shorten_lifetime());
                SegmentLayout::Rows { count, size: size.shorten_lifetime(), pitch, starts, size_rule }
            }
            Self::Axis { outer, length, inner, element_stride, max_length } => {
                SegmentLayout::Axis { outer, length, inner, element_stride, max_length }
            }
            Self::Ragged { offsets, max_length } => {
                SegmentLayout::Ragged { offsets: offsets.shorten_lifetime(), max_length }
            }
            Self::Windows { begins, ends, max_length } => SegmentLayout::Windows {
                begins: begins.shorten_lifetime(),
                ends: ends.shorten_lifetime(),
                max_length,
            },
        }
    }
}

/// How the length of each row is derived from the `size` argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SizeRule {
    /// Whether the sizes are end positions, so that a row's length is its size minus its start.
    pub(crate) are_ends: bool,
    /// The number of adjacent rows that share one size. The size applies to the last of these rows, and each
    /// earlier row is one key shorter than the next.
    pub(crate) next_n: usize,
    /// For rows with `starts`, the largest allowed sum of a row's start and its length, in keys. `None` means
    /// the number of keys that fit in the pitch.
    pub(crate) span: Option<usize>,
}

impl SizeRule {
    /// The default: each row has its own size, which is its length.
    pub(crate) const PLAIN: Self = Self { are_ends: false, next_n: 1, span: None };

    /// Returns the name that errors use for the buffer of sizes.
    pub(crate) const fn buffer_name(self) -> BufferName {
        if self.are_ends { BufferName::Ends } else { BufferName::Sizes }
    }
}

/// A call that routes tokens to experts. Its arguments and buffer lengths have already been validated.
pub(crate) struct RouteCall<'i, 'o, M: Memory> {
    pub(crate) shape: RouterShape,
    /// The number of tokens, including any padding.
    pub(crate) tokens: u32,
    /// The bytes of the scores or logits, whose type is `score_type`.
    pub(crate) scores: M::View<'i, u8>,
    pub(crate) score_type: KeyType,
    pub(crate) bias: Option<M::View<'i, f32>>,
    /// The output for the indices of the selected experts.
    pub(crate) experts: M::ViewMut<'o, u32>,
    /// The output for the weights of the selected experts.
    pub(crate) weights: M::ViewMut<'o, f32>,
    pub(crate) config: RouterConfig,
    /// A buffer whose first element is the number of real tokens. All later tokens are padding.
    pub(crate) unpadded_token_count: Option<IntView<'i, M>>,
    /// One flag per token, which is nonzero if the token is padding.
    pub(crate) padding_flags: Option<M::View<'i, u8>>,
    /// The row stride of `experts` and of `weights`, in elements.
    pub(crate) output_pitch: usize,
    /// The output for each token's softmax over all experts. Only calls in host memory support it.
    pub(crate) softmax_out: Option<&'o mut [f32]>,
}

/// The contract and the backend choice of an [`Env`](crate::Env), without its type parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EnvSpec {
    pub(crate) contract: Contract,
    pub(crate) backend: BackendOverride,
}
