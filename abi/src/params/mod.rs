//! The kernel parameter block: one call, as a kernel receives it.
//!
//! Most kernels take one [`KernelParams`] by value, alone or as the first field of a larger block such as
//! [`SortParams`]. It holds no array that a kernel indexes at run time, since such an array is copied to
//! local memory. Device addresses are plain integers, since neither side may dereference the other's
//! pointers.
//!
//! # Where a key lies
//!
//! With `stride = key_element_stride`, key `i` of segment `s` is element
//!
//! ```text
//! s * segment_stride + (offsets[s] + i) * stride    SegmentForm::Strided
//! (offsets[s] + i) * stride                         SegmentForm::Offsets, SegmentForm::Windows
//! ```
//!
//! of the key buffer, and a payload lies at the same element of the value buffer. A batch of fixed-length
//! rows is `Strided` with an immediate size, a padded batch is `Strided` with a sequence of sizes, a ragged
//! batch is `Offsets`, segments by begin and end are `Windows`.
//!
//! Item `j` of segment `s` is written to element `s * output_pitch + j` of each output. [`AxisStrides`] describes
//! segments along an axis.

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
    /// Rows at a fixed stride; each holds as many keys as [`KernelParams::size`] says.
    Strided = 0,
    /// Rows one after another; segment `s` holds keys `offsets[s]` to `offsets[s + 1]`, cut to the upper
    /// bound of [`KernelParams::size`].
    Offsets = 1,
    /// Segment `s` holds keys `offsets[s]` to `size[s]`, cut to the upper bound of [`KernelParams::size`].
    /// Segments may overlap, leave gaps and come in any order.
    Windows = 2,
}

/// One call, as a kernel receives it.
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
    /// Device address of the selected keys' payloads, of any alignment, or indices, aligned to their type; 0
    /// for [`ValueKind::None`].
    pub values_out: u64,

    /// Distance between the output rows of two segments, in elements of each output: at least the most items
    /// that a row can get. Nothing is written beyond it.
    pub output_pitch: u64,
    /// Elements of the key buffer that may be read; where payloads are read, at most the length of their
    /// buffer too.
    pub keys_len: u64,
    /// Distance between the first keys of two segments, in elements of the key buffer; used for
    /// [`SegmentForm::Strided`] only.
    pub segment_stride: u64,
    /// Distance between two keys of a segment, in elements of the key buffer: at least 1. Bulk copies need
    /// exactly 1.
    pub key_element_stride: u64,

    /// Bits of the key that fills the rest of a row, in the low bits; with [`Flags::FILL`].
    pub fill_key: u64,
    /// Bytes 0 to 7, little-endian, of the payload that fills the rest of a row; with [`Flags::FILL`].
    pub fill_value_lo: u64,
    /// Bytes 8 to 15, little-endian, of that payload.
    pub fill_value_hi: u64,
    /// The index that fills the rest of a row, cut to the index type; with [`Flags::FILL`].
    pub fill_index: i64,

    /// The order-preserving map of the key type, or of its magnitudes, in the low bits.
    pub key_masks: KeyMasks<u64>,
    /// What is added after that map and the direction, modulo the width of a key: it moves the NaNs of one
    /// sign to the other end.
    pub key_shift: u64,

    /// Number of keys per segment. For [`SegmentForm::Offsets`] only its bound is used. For
    /// [`SegmentForm::Windows`] a sequence of the segments' ends, in keys; its bound is still that of
    /// the number of keys.
    pub size: ScalarSource,
    /// Number of items to select per segment.
    pub k: ScalarSource,
    /// Offsets, in keys: for [`SegmentForm::Offsets`] a non-decreasing sequence of `num_segments + 1`
    /// elements, for [`SegmentForm::Windows`] the begins of the segments; for [`SegmentForm::Strided`]
    /// where each starts in its row, or an immediate 0.
    pub offsets: ScalarSource,

    /// Number of segments: at most 2^31 − 1 over the cluster width.
    pub num_segments: u32,
    /// The yes-or-no part of the request.
    pub flags: Flags,
    /// Width of one payload in bytes, 1 to 16; 0 unless [`value_kind`](Self::value_kind) is `Payload`.
    pub payload_bytes: u8,
    /// What is written beside each key.
    pub value_kind: ValueKind,
    /// How segments are laid out.
    pub segment_form: SegmentForm,
    /// The type of the keys. Kernels order them by [`key_masks`](Self::key_masks), or by a [`WordKeyOrder`].
    pub key_type: KeyType,
    /// So many adjacent strided rows share an element of the sizes: it is the last one's, and each has a key
    /// more than the one before. At least 1. Plain selecting kernels ignore it.
    pub next_n: u32,
    /// What the planner has decided.
    pub launch: LaunchParams,
    /// What the call asks beyond plain selection.
    pub options: Options,
}

impl KernelParams {
    /// A call over no segments: everything unset but what follows from the arguments. Start from it and fill
    /// in the rest.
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

    /// Sets where NaNs stand, and which key is absent: 0 if none is.
    pub const fn set_order(&mut self, nans: NanOrder, skipped: u64) {
        let (key_type, direction) = (self.key_type, self.flags.direction());
        self.key_shift = Ranking::of(key_type, direction, nans).shift;
        self.options.rewrite = KeyRewrite::new(key_type, direction, self.key_shift, skipped);
    }

    /// Lets keys compare by their magnitudes.
    pub const fn set_by_magnitude(&mut self) {
        self.flags = self.flags.union(Flags::BY_MAGNITUDE);
        self.key_masks = self.key_type.of_magnitudes().masks();
    }

    /// These parameters for a kernel that serves the options itself. If it rewrites the keys, it selects the
    /// least of unsigned integers.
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

// Host and device are compiled apart, for targets that lay out `repr(C)` structures of integers alike.
assert_impl_all!(KernelParams: Copy, Send, Sync);
const_assert_eq!(size_of::<KernelParams>(), 616);
