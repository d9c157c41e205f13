//! A call as plain data: what [`request`](crate::request) and [`env`](crate::env) lower their types to, and
//! what an engine gets.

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

/// The buffers and numbers of a request.
pub(crate) struct Call<'i, 'o, K: Key, M: Memory> {
    pub(crate) keys: M::View<'i, K>,
    pub(crate) layout: SegmentLayout<'i, M>,
    pub(crate) element_stride: usize,
    pub(crate) direction: Direction,
    pub(crate) k: LoweredArg<'i, M>,
    pub(crate) keys_out: Option<M::ViewMut<'o, K>>,
    pub(crate) payload: PayloadOut<'i, 'o, M>,
    /// The indices before `index_map` applies. The payload is then an index of the same type, and has the
    /// same pitch and fill.
    pub(crate) raw_indices: Option<IndexOut<'o, M>>,
    /// How many items each segment has. It is written for every segment.
    pub(crate) item_counts: Option<M::ViewMut<'o, u32>>,
    pub(crate) kth_out: KthOut<'o, K, M>,
    pub(crate) eligibility: EligibilityOptions<'i, M>,
    pub(crate) index_map: IndexMap<'i, M>,
    /// Elements from an output row to the next; the upper bound of `k` if none is given.
    pub(crate) output_pitch: Option<usize>,
    /// The same for the keys, if it is not that of the other output.
    pub(crate) keys_pitch: Option<usize>,
    pub(crate) fill_mode: FillMode<K>,
    /// Whether the rows of each output are filled up to its pitch, and not up to the segment's `k`. Without
    /// a fill this is an error.
    pub(crate) fills_to_pitch: bool,
    pub(crate) workspace: Option<M::ViewMut<'o, u8>>,
}

impl<'i, K: Key, M: Memory> Call<'i, '_, K, M> {
    /// A call without outputs or options.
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

    /// What is needed of the `contract` for the outputs that the call has. The k-th keys alone need no order;
    /// but which of equal keys are selected may decide about the sign of a zero.
    pub(crate) fn effective_contract(&self, contract: Contract) -> Contract {
        let writes_items = self.keys_out.is_some() || !matches!(self.payload, PayloadOut::None);
        let ordering = if writes_items { contract.ordering } else { OutputOrdering::Unsorted };
        Contract { ordering, ..contract }
    }
}

impl<'i, 'o, K: Key> Call<'i, 'o, K, HostMemory> {
    /// The same call, which borrows the outputs of this one.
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

    /// The same call with the bits of all keys held as a type of the same width.
    #[inline(always)]
    pub(crate) fn reinterpret_keys<T: Key>(self) -> Call<'i, 'o, T, HostMemory> {
        debug_assert_eq!(size_of::<K>(), size_of::<T>());
        // The worst key depends on the type.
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

/// What is written beside, or instead of, the keys.
pub(crate) enum PayloadOut<'i, 'o, M: Memory> {
    /// Nothing.
    None,
    /// The index of each item within its segment.
    Index(IndexOut<'o, M>),
    /// The item's payload; both buffers as bytes, `width` of them a payload.
    Values { width: usize, input: M::View<'i, u8>, output: M::ViewMut<'o, u8> },
}

/// What is written of the k-th key of each segment: itself, and how many keys are better or tie with it.
pub(crate) struct KthOut<'o, K: Key, M: Memory> {
    pub(crate) keys: Option<M::ViewMut<'o, K>>,
    pub(crate) better_counts: Option<M::ViewMut<'o, u32>>,
    pub(crate) tie_counts: Option<M::ViewMut<'o, u32>>,
}

impl<K: Key, M: Memory> KthOut<'_, K, M> {
    /// Nothing.
    pub(crate) const NONE: Self = Self { keys: None, better_counts: None, tie_counts: None };

    /// Whether nothing is written.
    pub(crate) const fn is_none(&self) -> bool {
        self.keys.is_none() && self.better_counts.is_none() && self.tie_counts.is_none()
    }
}

/// Which keys may be selected, which are in any case, and how they compare.
#[derive(Clone, Copy)]
pub(crate) struct EligibilityOptions<'i, M: Memory> {
    pub(crate) mask: Option<Mask<'i, M>>,
    /// Keys at the front of each segment that are always selected.
    pub(crate) always_first: usize,
    /// Keys at its end.
    pub(crate) always_last: usize,
    pub(crate) nan_order: NanOrder,
    /// Whether keys equal to −∞ are absent, as if the mask excluded them.
    pub(crate) skips_negative_infinity: bool,
    pub(crate) by_magnitude: bool,
}

impl<M: Memory> EligibilityOptions<'_, M> {
    /// All keys, in their usual order.
    pub(crate) const ALL_KEYS: Self = Self {
        mask: None,
        always_first: 0,
        always_last: 0,
        nan_order: NanOrder::Largest,
        skips_negative_infinity: false,
        by_magnitude: false,
    };

    /// All keys, with that order of NaNs.
    pub(crate) const fn with_nan_order(nan_order: NanOrder) -> Self {
        Self { nan_order, ..Self::ALL_KEYS }
    }

    /// What becomes of keys of type `key` before they compare, if anything does.
    pub(crate) fn magnitude_transform(&self, key: KeyType) -> Option<Magnitude> {
        (self.by_magnitude && key.kind() != KeyKind::Unsigned).then(|| Magnitude::of(key))
    }

    /// The bits of the keys of type `key` that are skipped, if any are.
    pub(crate) const fn skipped_key_bits(&self, key: KeyType) -> Option<u64> {
        // −∞ has all bits but those of the mantissa. Integers have no NaNs.
        match key.nans_of_a_sign() {
            mantissa @ 1.. if self.skips_negative_infinity => Some(key.width().mask() & !mantissa),
            _ => None,
        }
    }

    /// The keys that are always selected, as kernels have them: no segment is longer than 2^31 − 1.
    pub(crate) fn always_selected_counts(&self) -> (u32, u32) {
        let cut = |keys: usize| keys.min(LIMIT as usize) as u32;
        (cut(self.always_first), cut(self.always_last))
    }
}

/// What an index becomes before it is written: a number is added to it, and a page table translates the sum.
#[derive(Clone, Copy)]
pub(crate) struct IndexMap<'i, M: Memory> {
    pub(crate) offset: Option<LoweredArg<'i, M>>,
    pub(crate) pages: Option<PageMapping<'i, M>>,
    /// Whether the output holds no negative index. Engines write a `u64` as an `i64`.
    pub(crate) is_unsigned: bool,
}

impl<M: Memory> IndexMap<'_, M> {
    /// Indices count from the start of their segment.
    pub(crate) const NONE: Self = Self { offset: None, pages: None, is_unsigned: false };

    /// Whether indices stay as they are.
    pub(crate) const fn is_none(&self) -> bool {
        self.offset.is_none() && self.pages.is_none()
    }
}

/// Page `p` of a segment holds the keys from `row[p] * page_size` on, where `row` is the segment's row of the
/// table.
#[derive(Clone, Copy)]
pub(crate) struct PageMapping<'i, M: Memory> {
    pub(crate) table: PageTable<'i, M>,
    pub(crate) page_size: usize,
}

/// How the key buffer is cut into segments.
#[derive(Clone, Copy)]
pub(crate) enum SegmentLayout<'a, M: Memory> {
    /// Rows at a common pitch (that of the size's upper bound where none is given). With `starts`, key `j` of
    /// row `i` is element `i * pitch + (starts[i] + j) * element_stride`.
    Rows {
        count: i128,
        size: LoweredArg<'a, M>,
        pitch: Option<usize>,
        starts: Option<IntView<'a, M>>,
        size_rule: SizeRule,
    },
    /// The lines of an array of shape [outer, length, inner] along its middle axis, with `element_stride`
    /// elements from one to the next. The length is declared to be at most `max_length`.
    Axis { outer: i128, length: i128, inner: i128, element_stride: usize, max_length: i128 },
    /// Segment i lies between offsets i and i + 1.
    Ragged { offsets: IntView<'a, M>, max_length: Option<i128> },
    /// Segment i lies between begin i and end i.
    Windows { begins: IntView<'a, M>, ends: IntView<'a, M>, max_length: Option<i128> },
}

impl<M: Memory> SegmentLayout<'_, M> {
    /// The largest value of the lengths' type states nothing.
    pub(crate) fn declared_lengths(&self) -> DeclaredLengths {
        let keys = |length: i128| usize::try_from(length).unwrap_or(0);
        match *self {
            Self::Axis { length, .. }
            | Self::Rows { size: LoweredArg { source: ArgSource::Immediate(length), .. }, .. } => {
                DeclaredLengths::Exactly(keys(length))
            }
            Self::Rows {
                size: LoweredArg { source: ArgSource::Deferred(view) | ArgSource::Sequence(view), hi, .. },
                ..
            } => {
                if hi == view.type_max().into() {
                    DeclaredLengths::Unknown
                } else {
                    DeclaredLengths::AtMost(keys(hi))
                }
            }
            Self::Ragged { max_length, .. } | Self::Windows { max_length, .. } => {
                max_length.map_or(DeclaredLengths::Unknown, |most| DeclaredLengths::AtMost(keys(most)))
            }
        }
    }
}

impl<'a> SegmentLayout<'a, HostMemory> {
    /// The same form, borrowed for less time.
    pub(crate) fn shorten_lifetime<'s>(self) -> SegmentLayout<'s, HostMemory>
    where
        'a: 's,
    {
        match self {
            Self::Rows { count, size, pitch, starts, size_rule } => {
                let starts = starts.map(|starts| starts.shortened());
                SegmentLayout::Rows { count, size: size.shorten_lifetime(), pitch, starts, size_rule }
            }
            Self::Axis { outer, length, inner, element_stride, max_length } => {
                SegmentLayout::Axis { outer, length, inner, element_stride, max_length }
            }
            Self::Ragged { offsets, max_length } => {
                SegmentLayout::Ragged { offsets: offsets.shortened(), max_length }
            }
            Self::Windows { begins, ends, max_length } => {
                SegmentLayout::Windows { begins: begins.shortened(), ends: ends.shortened(), max_length }
            }
        }
    }
}

/// How the lengths of rows follow from the sizes that are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SizeRule {
    /// Whether the start of a row is subtracted.
    pub(crate) are_ends: bool,
    /// So many adjacent rows share a size. It is that of the last, and each has a key more than the one
    /// before.
    pub(crate) next_n: usize,
    /// The keys within which a row with a start lies, if not those of its pitch.
    pub(crate) span: Option<usize>,
}

impl SizeRule {
    /// Each row has a size, which is its length.
    pub(crate) const PLAIN: Self = Self { are_ends: false, next_n: 1, span: None };

    /// What errors call the sizes.
    pub(crate) const fn buffer_name(self) -> BufferName {
        if self.are_ends { BufferName::Ends } else { BufferName::Sizes }
    }
}

/// Tokens that are routed to experts; the numbers and the buffers are checked.
pub(crate) struct RouteCall<'i, 'o, M: Memory> {
    pub(crate) shape: RouterShape,
    pub(crate) tokens: u32,
    /// Scores or logits of type `score_type`.
    pub(crate) scores: M::View<'i, u8>,
    pub(crate) score_type: KeyType,
    pub(crate) bias: Option<M::View<'i, f32>>,
    pub(crate) experts: M::ViewMut<'o, u32>,
    pub(crate) weights: M::ViewMut<'o, f32>,
    pub(crate) config: RouterConfig,
    /// Its first number is that of the tokens before the padding.
    pub(crate) unpadded_token_count: Option<IntView<'i, M>>,
    /// Not 0 for each token that is padding.
    pub(crate) padding_flags: Option<M::View<'i, u8>>,
    /// Elements from a token's experts, and weights, to the next one's.
    pub(crate) output_pitch: usize,
    /// For the softmax of all experts. Only a call in host memory has it.
    pub(crate) softmax_out: Option<&'o mut [f32]>,
}

/// What the types of the environment say.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EnvSpec {
    pub(crate) contract: Contract,
    pub(crate) backend: BackendOverride,
}
