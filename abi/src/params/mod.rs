//! The parameter blocks that the host passes to the kernels.
//!
//! Most kernels take one [`KernelParams`] by value, either alone or inside a larger struct such as
//! [`SortParams`]. It contains no array that a kernel indexes at run time, because the compiler would copy
//! such an array to local memory. Device addresses are plain integers, because neither the host nor the
//! device may dereference the other's pointers.
//!
//! # Terms
//!
//! | term | meaning |
//! | --- | --- |
//! | immediate | a value that the host knows, and so passes in the parameters instead of in device memory |
//! | size, length | the number of keys in a segment |
//! | start | the offset of a segment's first key within its row |
//! | payload | a value of the caller's that belongs to a key, and is output if the key is selected |
//! | plain kernel | a selection kernel that is compiled without support for [`Options`] |
//!
//! # Where a key is stored
//!
//! With `stride = key_element_stride`, key `i` of segment `s` is this element of the key buffer:
//!
//! ```text
//! s * segment_stride + (offsets[s] + i) * stride    SegmentForm::Strided
//! (offsets[s] + i) * stride                         SegmentForm::Offsets, SegmentForm::Windows
//! ```
//!
//! The key's payload is the element with the same index in the value buffer.
//!
//! | batch | [`SegmentForm`] |
//! | --- | --- |
//! | rows of a fixed length | `Strided`, with an immediate size |
//! | padded rows | `Strided`, with an array of sizes |
//! | ragged rows | `Offsets` |
//! | segments given by their begin and end | `Windows` |
//!
//! Item `j` of segment `s` is written to element `s * output_pitch + j` of each output.
//!
//! These formulas do not apply to segments that run along an axis of a multi-dimensional array. See
//! [`AxisStrides`] for those.

mod axis;
mod column_order;
mod columns;
mod divisor;
mod eligible;
mod fast;
mod flags;
mod join;
mod kth;
mod launch;
mod map;
mod options;
mod pack_mask;
mod prefill;
mod regular_samples;
mod route;
mod sampling;
mod scalar;
mod scalar_array;
mod scatter_pack;
mod serving;
mod serving_spans;
mod sort;
mod teams;
mod transpose;
mod value;
mod word_order;

pub use axis::AxisStrides;
pub use column_order::{AffineMap, ColumnOrder};
pub use columns::{BooleanMask, ColumnBlock, ColumnParams, ColumnPass, SegmentStarts};
pub use divisor::Divisor;
pub use eligible::{CollectParams, CollectedKeys, Eligibility, WriteItemsParams};
pub use fast::{FastPathFlags, FastPathParams, LongRowParams};
pub use flags::Flags;
pub use join::{IdMaskParams, JoinParams, JoinTeams};
pub use kth::KthParams;
pub use launch::LaunchParams;
pub use map::{IndexMap, MapIndicesParams, PageTable};
pub use options::{KeyRewrite, Options, TableRows};
pub use pack_mask::PackMaskParams;
pub use prefill::{IndexMapForm, PrefillIndexMap, PrefillParams, PrefillRowParams};
pub use regular_samples::{RegularSamples, ShardCandidateParams};
pub use route::{RouteParams, RouterConfig, RouterShape, Scaling, Scoring};
pub use sampling::{
    CutoffSearchLayout, FilterParams, LogSoftmaxParams, LogitRows, PassedLogit, RowParameter, SamplingParams,
};
pub use scalar::{ScalarForm, ScalarSource, ScalarType};
pub use scalar_array::ScalarArray;
pub use scatter_pack::{CountItemsParams, PackParams, ScatterParams};
pub use serving::{KeySamplePlan, RowAssignment, ServingParams, ServingPlan, SplitRowExchange, StartMode};
pub use serving_spans::{GeneralPathSpans, LongRowSpans, ShortRowSpans, SmemSpan};
pub use sort::{GridSortParams, SortParams};
use static_assertions::{assert_impl_all, const_assert_eq};
pub use teams::{TeamFilterParams, TeamLayout, TeamLogSoftmaxParams, TeamParams, TeamSamplingParams};
pub use transpose::TransposeParams;
pub use value::ValueKind;
pub use word_order::WordKeyOrder;

use crate::key_order::{Direction, KeyMasks, KeyType, NanOrder, Ranking};
use crate::requirement::Contract;

/// How segments are laid out in the key buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum SegmentForm {
    /// The segments are rows at a fixed stride. [`KernelParams::size`] gives the number of keys in each row.
    Strided = 0,
    /// The segments are consecutive: segment `s` has the keys `offsets[s]..offsets[s + 1]`. Its length is
    /// clamped to the upper bound of [`KernelParams::size`].
    Offsets = 1,
    /// Segment `s` has the keys `offsets[s]..size[s]`. Its length is clamped to the upper bound of
    /// [`KernelParams::size`]. Segments may overlap, leave gaps and come in any order.
    Windows = 2,
}

/// The description of one top-k call that a kernel receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KernelParams {
    /// Device address of the keys, aligned to the key width.
    pub keys_in: u64,
    /// Device address of the payloads, of any alignment; 0 unless [`value_kind`](Self::value_kind) is
    /// `Payload`.
    pub values_in: u64,
    /// Device address of the selected keys, aligned to the key width; 0 without [`Flags::WRITE_KEYS`].
    pub keys_out: u64,
    /// Device address of the output for payloads or indices; 0 for [`ValueKind::None`]. Payloads may have any
    /// alignment, and indices are aligned to their type.
    pub values_out: u64,

    /// Distance between consecutive output rows, in elements. It is at least the maximum number of items in a
    /// row, and no row is written past this length.
    pub output_pitch: u64,
    /// Number of elements of the key buffer that may be read. If the call has payloads, their buffer has at
    /// least as many elements.
    pub keys_len: u64,
    /// Distance between consecutive rows of the key buffer, in elements. Only [`SegmentForm::Strided`] uses
    /// it.
    pub segment_stride: u64,
    /// Distance between consecutive keys of a segment, in elements; at least 1. A kernel can load the keys
    /// with `cp.async.bulk` only if the distance is 1.
    pub key_element_stride: u64,

    /// The key that pads an output row if [`Flags::FILL`] is set, stored in the low bits.
    pub fill_key: u64,
    /// Bytes 0 to 7 (little-endian) of the payload that pads an output row if [`Flags::FILL`] is set.
    pub fill_value_lo: u64,
    /// Bytes 8 to 15 (little-endian) of the payload that pads an output row if [`Flags::FILL`] is set.
    pub fill_value_hi: u64,
    /// The index that pads an output row if [`Flags::FILL`] is set. It is truncated to the index type.
    pub fill_index: i64,

    /// The masks that map a key, or its magnitude, to an unsigned integer of the same order. Each mask is
    /// stored in the low bits of its `u64`.
    pub key_masks: KeyMasks<u64>,
    /// An offset that moves the NaNs of one sign to the opposite end of the order. It is added to a key after
    /// [`key_masks`](Self::key_masks) and the direction have been applied, and wraps around at the key width.
    pub key_shift: u64,

    /// Number of keys in each segment. [`SegmentForm::Offsets`] uses only the upper bound. For
    /// [`SegmentForm::Windows`], the values are the ends of the segments, in keys, but the upper bound still
    /// applies to a segment's length.
    pub size: ScalarSource,
    /// Number of items to select per segment.
    pub k: ScalarSource,
    /// Where the segments begin, in keys:
    ///
    /// * [`SegmentForm::Strided`]: the start of each segment within its row, or an immediate 0.
    /// * [`SegmentForm::Offsets`]: a non-decreasing array of `num_segments + 1` offsets.
    /// * [`SegmentForm::Windows`]: an array with the offset of each segment's first key.
    pub offsets: ScalarSource,

    /// Number of segments. Multiplied by the number of blocks per cluster, it must not exceed 2^31 − 1.
    pub num_segments: u32,
    /// The boolean settings of the call.
    pub flags: Flags,
    /// Width of one payload in bytes, 1 to 16; 0 unless [`value_kind`](Self::value_kind) is `Payload`.
    pub payload_bytes: u8,
    /// Whether a payload, an index or nothing is written for each selected key.
    pub value_kind: ValueKind,
    /// How the segments are laid out in the key buffer.
    pub segment_form: SegmentForm,
    /// The type of the keys. Kernels order them by [`key_masks`](Self::key_masks), a [`WordKeyOrder`] or a
    /// [`ColumnOrder`].
    pub key_type: KeyType,
    /// Number of consecutive strided rows that share one element of [`size`](Self::size), as the rows of one
    /// request do in speculative decoding; at least 1. The element is the length of the last of these rows,
    /// and each row is one key longer than the previous one. Plain kernels ignore this field.
    pub next_n: u32,
    /// The planner's settings for this launch.
    pub launch: LaunchParams,
    /// The features that the call uses in addition to plain selection.
    pub options: Options,
}

impl KernelParams {
    /// Returns the parameters of a call without segments. Only the fields that follow from the arguments are
    /// set, and the caller fills in the others.
    #[must_use]
    pub const fn empty(key_type: KeyType, direction: Direction, contract: Contract) -> Self {
        Self {
            keys_in: 0,
            values_in: 0,
            keys_out: 0,
            values_out: 0,
            output_pitch: 0,
            keys_len: 0,
            segment_stride: 0,
            key_element_stride: 1,
            fill_key: 0,
            fill_value_lo: 0,
            fill_value_hi: 0,
            fill_index: 0,
            key_masks: key_type.masks(),
            key_shift: 0,
            size: ScalarSource::immediate(0),
            k: ScalarSource::immediate(0),
            offsets: ScalarSource::immediate(0),
            num_segments: 0,
            flags: Flags::from_contract(contract, direction),
            payload_bytes: 0,
            value_kind: ValueKind::None,
            segment_form: SegmentForm::Strided,
            key_type,
            next_n: 1,
            launch: LaunchParams::NONE,
            options: Options::NONE,
        }
    }

    /// Sets the order of NaNs, and the key that must never be selected. `skipped_key` holds the bits of that
    /// key, or 0 if every key may be selected.
    pub const fn set_order(&mut self, nans: NanOrder, skipped_key: u64) {
        let (key_type, direction) = (self.key_type, self.flags.direction());
        self.key_shift = Ranking::of(key_type, direction, nans).shift;
        self.options.rewrite = KeyRewrite::new(key_type, direction, self.key_shift, skipped_key);
    }

    /// Makes the call compare keys by their absolute values.
    pub const fn set_by_magnitude(&mut self) {
        self.flags = self.flags.union(Flags::BY_MAGNITUDE);
        // The absolute values of a signed integer type are ordered as unsigned integers.
        self.key_masks = self.key_type.of_magnitudes().masks();
    }

    /// Returns the parameters for a selection kernel that applies the options itself, and so needs
    /// [`Flags::FUSED_OPTIONS`]. The host does not call it for the serving, prefill and column kernels.
    ///
    /// If the call has a [`KeyRewrite`], the kernel rewrites each key as an unsigned integer that already
    /// reflects the key type, the direction and the order of NaNs. The returned parameters therefore ask for
    /// the smallest unsigned integers.
    #[must_use]
    pub const fn with_options(mut self) -> Self {
        self.flags = self.flags.union(Flags::FUSED_OPTIONS);
        if !self.options.rewrite.is_identity() {
            (self.flags, self.key_masks, self.key_shift) =
                (self.flags.difference(Flags::LARGEST), KeyType::U64.masks(), 0);
        }
        self
    }
}

// The host and the device code are compiled separately, but both targets use the same layout for a `repr(C)`
// struct of integers. The assertion checks the size on each target.
assert_impl_all!(KernelParams: Copy, Send, Sync);
const_assert_eq!(size_of::<KernelParams>(), 616);
