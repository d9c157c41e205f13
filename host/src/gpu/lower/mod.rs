//! *Lowering* validates a call on device buffers, and computes the parameters of its kernels.
//!
//! 1. [`DeviceCall::from_call`] describes the call without generic types. Each buffer becomes a [`Region`].
//! 2. [`DeviceShape::from_call`] validates the lengths, strides and bounds. The call can now be planned.
//! 3. [`acquire::acquire_buffers`] fills in the device addresses of the regions.
//! 4. [`lower`] checks the addresses, and computes the
//!    [`KernelParams`](cluster_topk_abi::params::KernelParams).
//!
//! Only the third step uses the driver. The others are pure functions, which can be tested without a GPU.
//!
//! Planning, between steps 2 and 3, also uses this module. `fast_path_rules` and `prefill_rules` decide
//! whether the serving kernel's fast path and the prefill kernel support the call. [`compact`] derives the
//! simpler calls that replace it if no kernel applies its options.

pub(super) mod acquire;
pub(super) mod compact;
mod fast_path_rules;
mod params;
mod prefill_rules;
mod shape;
#[cfg(test)]
mod shape_consistency_tests;
#[cfg(test)]
mod tests;

pub(crate) use params::{LoweredParams, lower};
pub(crate) use shape::DeviceShape;

use crate::args::{self, IntView};
use crate::call::{Call, EligibilityOptions, PageMapping, PayloadOut, SegmentLayout, SizeRule};
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::table::{BooleanRows, MaskLengthMismatch, TableLayout};
use cluster_topk_abi::params::{ScalarType, ValueKind};

/// A contiguous array in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Region {
    /// The device address of the first element. It is 0 until the buffer has been [acquired](acquire).
    pub address: u64,
    /// The number of elements.
    pub len: usize,
}

impl Region {
    const fn from_len(len: usize) -> Self {
        Self { address: 0, len }
    }
}

/// An array of integers in device memory, whose type is known only at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IntRegion {
    pub region: Region,
    pub element_type: ScalarType,
}

/// Where the value of a [`DeviceScalar`] is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceScalarSource {
    /// One value for all segments, which the host knows.
    Immediate(i128),
    /// One value for all segments, in device memory.
    Deferred(IntRegion),
    /// One value per segment, in device memory. If this is the size of rows, `next_n` rows share each value
    /// (see [`SizeRule`]).
    Sequence(IntRegion),
}

impl DeviceScalarSource {
    /// Returns `bound`. If the value is in device memory, the result is limited to the largest value of its
    /// integer type.
    fn max_value(&self, bound: u64) -> u64 {
        match self {
            Self::Immediate(_) => bound,
            Self::Deferred(integers) | Self::Sequence(integers) => bound.min(integers.element_type.max()),
        }
    }
}

/// An integer argument of a call, such as `k` or the row length, with the bounds that the caller declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceScalar {
    pub source: DeviceScalarSource,
    /// The declared lower bound, inclusive.
    pub lo: i128,
    /// The declared upper bound, inclusive.
    pub hi: i128,
}

/// How the key buffer is divided into segments. This is a [`SegmentLayout`] whose buffers are regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceSegmentLayout {
    /// Evenly spaced rows.
    Rows {
        count: i128,
        /// The number of keys in a row. [`IndexerOptions::size_rule`] can give it another meaning.
        size: DeviceScalar,
        /// The distance between the first keys of consecutive rows, in elements. It defaults to the maximum
        /// size.
        pitch: Option<usize>,
    },
    /// Segments that run along the middle axis of a three-dimensional array.
    Axis {
        /// The shape of the array, as `[outer, axis, inner]`.
        shape: [i128; 3],
        /// The distance between consecutive elements of the array, in elements of the key buffer.
        element_stride: usize,
        /// The declared upper bound of the axis length.
        max_length: i128,
    },
    /// Segment `i` has the keys in `offsets[i]..offsets[i + 1]`.
    Ragged {
        /// One offset per segment, plus the end of the last segment. An empty array means no segments.
        offsets: IntRegion,
        /// The maximum segment length, if the caller declared one.
        max_length: Option<i128>,
    },
    /// Segment `i` has the keys in `begins[i]..ends[i]`.
    Windows {
        /// The length of this array is the number of segments.
        begins: IntRegion,
        /// This array must be at least as long as `begins`.
        ends: IntRegion,
        /// The maximum segment length, if the caller declared one.
        max_length: Option<i128>,
    },
}

impl DeviceSegmentLayout {
    pub(in crate::gpu) fn from_layout<M: Memory>(layout: &SegmentLayout<'_, M>) -> Self {
        match layout {
            SegmentLayout::Rows { count, size, pitch, .. } => {
                Self::Rows { count: *count, size: to_device_scalar(size), pitch: *pitch }
            }
            SegmentLayout::Axis { outer, length, inner, element_stride, max_length } => Self::Axis {
                shape: [*outer, *length, *inner],
                element_stride: *element_stride,
                max_length: *max_length,
            },
            SegmentLayout::Ragged { offsets, max_length } => {
                Self::Ragged { offsets: to_int_region(offsets), max_length: *max_length }
            }
            SegmentLayout::Windows { begins, ends, max_length } => Self::Windows {
                begins: to_int_region(begins),
                ends: to_int_region(ends),
                max_length: *max_length,
            },
        }
    }
}

/// The buffers of a call's *payload*: the indices or values that it writes for the selected keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadRegions {
    None,
    Index {
        /// [`ValueKind::IndexU32`], [`ValueKind::IndexI32`] or [`ValueKind::IndexI64`].
        kind: ValueKind,
        output: Region,
    },
    /// One value of any type per key. The lengths of both regions are in bytes.
    Values {
        /// The size of a value in bytes, from 1 to 16.
        width: usize,
        input: Region,
        output: Region,
    },
}

/// The optional outputs that describe each segment's k-th key. Each has one element per segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KthRegions {
    /// Receives the k-th key itself.
    pub keys: Option<Region>,
    /// Receives the number of keys that are better than the k-th key.
    pub better_counts: Option<Region>,
    /// Receives the number of keys that tie with the k-th key.
    pub tie_counts: Option<Region>,
}

impl KthRegions {
    pub(crate) const NONE: Self = Self { keys: None, better_counts: None, tie_counts: None };

    pub(in crate::gpu) const fn has_counts(&self) -> bool {
        self.better_counts.is_some() || self.tie_counts.is_some()
    }
}

/// The options that decide which keys may be selected, which are always selected, and how keys compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EligibleKeys {
    /// The packed bitmask of the keys that may be selected, and the layout of its rows.
    pub(crate) mask: Option<(IntRegion, TableLayout)>,
    /// The layout of the mask if it has one byte per key instead of one bit. The region in `mask` then holds
    /// those bytes. Only the column kernel can read such a mask.
    pub(crate) booleans: Option<BooleanRows>,
    /// An error if the mask was built for other segment lengths than the caller declared. It is stored rather
    /// than recomputed, because a call that is derived from this one may have tighter bounds on its lengths.
    pub(crate) mask_check: Result<(), MaskLengthMismatch>,
    /// The number of keys at the start of each segment that are always selected.
    pub always_first: u32,
    /// The number of keys at the end of each segment that are always selected.
    pub always_last: u32,
    pub nan_order: NanOrder,
    /// The bits of the key that is never selected, which is −∞; 0 if no key is skipped.
    pub skipped_key: u64,
    /// Whether keys are compared by their absolute values. It is always false for unsigned keys.
    pub by_magnitude: bool,
}

impl EligibleKeys {
    /// The defaults: all keys may be selected, and NaNs are the largest keys.
    pub(crate) const ALL: Self = Self {
        mask: None,
        booleans: None,
        mask_check: Ok(()),
        always_first: 0,
        always_last: 0,
        nan_order: NanOrder::Largest,
        skipped_key: 0,
        by_magnitude: false,
    };

    fn new<K: Key, M: Memory>(eligible: &EligibilityOptions<'_, M>, layout: &SegmentLayout<'_, M>) -> Self {
        let (always_first, always_last) = eligible.always_selected_counts();
        let mask = eligible.mask.as_ref().map(|mask| (to_int_region(&mask.words), mask.rows));
        let skipped_key = eligible.skipped_key_bits(K::TYPE).unwrap_or(0);
        let by_magnitude = eligible.magnitude_transform(K::TYPE).is_some();
        let mask_check = eligible
            .mask
            .as_ref()
            .map_or(Ok(()), |mask| mask.check_declared_lengths(layout.declared_lengths()));
        Self {
            mask,
            booleans: eligible.mask.as_ref().and_then(|mask| mask.booleans),
            mask_check,
            always_first,
            always_last,
            nan_order: eligible.nan_order,
            skipped_key,
            by_magnitude,
        }
    }

    /// Returns whether all keys compete for selection, so that none is masked, skipped or always selected. If
    /// a [compaction](compact) copies such keys, it copies all of them, so a key's position in the copy
    /// equals its index.
    pub(in crate::gpu) const fn is_unfiltered(&self) -> bool {
        self.mask.is_none() && self.always_first == 0 && self.always_last == 0 && self.skipped_key == 0
    }
}

/// A page table in device memory, which translates the selected indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageTableRegion {
    pub entries: IntRegion,
    pub(crate) rows: TableLayout,
    /// The number of keys per page.
    pub page_size: usize,
}

/// The padding for the unused slots of an output row. The padding key is stored in the low bits of a `u64`.
pub(crate) type DeviceFill = crate::call::Fill<u64>;

/// The options for the *indexer* of sparse attention, which is the step that selects the tokens to attend to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexerOptions {
    /// For each row, the position within the row at which its keys start.
    pub starts: Option<IntRegion>,
    /// How the row lengths are derived from the `size` of [`DeviceSegmentLayout::Rows`].
    pub(crate) size_rule: SizeRule,
    /// For each segment, the row of the mask that it uses.
    pub mask_row_map: Option<IntRegion>,
    /// For each segment, the row of the page table that it uses.
    pub page_row_map: Option<IntRegion>,
    /// Receives the selected indices as they are before the index offset and the page table are applied.
    pub raw_indices: Option<Region>,
    /// Receives the number of selected items of each segment.
    pub item_counts: Option<Region>,
    /// Whether each output row is padded up to its pitch, rather than only up to `k`.
    pub fills_to_pitch: bool,
}

impl IndexerOptions {
    pub(crate) const NONE: Self = Self {
        starts: None,
        size_rule: SizeRule::PLAIN,
        mask_row_map: None,
        page_row_map: None,
        raw_indices: None,
        item_counts: None,
        fills_to_pitch: false,
    };

    fn from_call<K: Key, M: Memory>(call: &Call<'_, '_, K, M>) -> Self {
        let (starts, size_rule) = match &call.layout {
            SegmentLayout::Rows { starts, size_rule, .. } => (starts.as_ref().map(to_int_region), *size_rule),
            _ => (None, SizeRule::PLAIN),
        };
        Self {
            starts,
            size_rule,
            mask_row_map: call
                .eligibility
                .mask
                .as_ref()
                .and_then(|mask| mask.row_map.as_ref())
                .map(to_int_region),
            page_row_map: call
                .index_map
                .pages
                .as_ref()
                .and_then(|pages| pages.table.row_map.as_ref())
                .map(to_int_region),
            raw_indices: call.raw_indices.as_ref().map(|out| Region::from_len(out.len())),
            item_counts: call.item_counts.as_ref().map(|out| Region::from_len(M::view_mut_len::<u32>(out))),
            fills_to_pitch: call.fills_to_pitch,
        }
    }

    /// Returns whether a row's size is its end position, so that its length is its size minus its start.
    pub(in crate::gpu) const fn sizes_are_ends(&self) -> bool {
        self.size_rule.are_ends && self.starts.is_some()
    }

    /// Returns whether the row lengths have to be computed from the sizes, which a kernel without options
    /// cannot do.
    pub(in crate::gpu) const fn derives_lengths(&self) -> bool {
        self.sizes_are_ends() || self.size_rule.next_n > 1
    }

    /// Returns whether the call has outputs or padding that a kernel without options cannot write.
    pub(in crate::gpu) const fn has_extra_outputs(&self) -> bool {
        self.raw_indices.is_some() || self.item_counts.is_some() || self.fills_to_pitch
    }
}

/// A call on device buffers, described only by numbers and addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceCall {
    pub key_type: KeyType,
    pub direction: Direction,
    /// The guarantees that the result must meet, such as its order and its tie-break.
    pub contract: Contract,
    pub keys: Region,
    /// The distance between consecutive keys of a segment, in elements.
    pub element_stride: usize,
    pub segments: DeviceSegmentLayout,
    pub k: DeviceScalar,
    pub keys_out: Option<Region>,
    pub payload: PayloadRegions,
    pub kth: KthRegions,
    pub eligible: EligibleKeys,
    /// The offset that is added to each segment's indices. Its bounds are ignored. Only a call that writes
    /// indices can have an offset or a page table.
    pub index_offset: Option<DeviceScalar>,
    /// Whether the caller's indices are `u64`. Kernels write them as `i64`, so no index may be negative after
    /// its offset is added.
    pub has_unsigned_indices: bool,
    /// The page table that translates each index after its offset is added.
    pub page_table: Option<PageTableRegion>,
    /// The distance between consecutive output rows, in elements. It defaults to the maximum `k`. For
    /// segments along an axis, the output has the shape `[outer, pitch, inner]`.
    pub output_pitch: Option<usize>,
    /// The distance between consecutive rows of `keys_out`, in elements. It defaults to `output_pitch`.
    pub keys_pitch: Option<usize>,
    /// The padding for unused output slots. Without it, those slots are not written.
    pub fill: Option<DeviceFill>,
    pub indexer: IndexerOptions,
    /// The caller's workspace. Its length is in bytes.
    pub workspace: Option<Region>,
}

impl DeviceCall {
    /// Returns whether an offset or a page table is applied to the indices.
    pub(in crate::gpu) const fn maps_indices(&self) -> bool {
        self.index_offset.is_some() || self.page_table.is_some()
    }

    /// Returns whether the segment lengths are in device memory, so that the host does not know them.
    pub(in crate::gpu) const fn has_device_lengths(&self) -> bool {
        match &self.segments {
            DeviceSegmentLayout::Rows { size, .. } => {
                !matches!(size.source, DeviceScalarSource::Immediate(_))
            }
            DeviceSegmentLayout::Axis { .. } => false,
            DeviceSegmentLayout::Ragged { .. } | DeviceSegmentLayout::Windows { .. } => true,
        }
    }

    /// Returns whether the host knows the position, the length and the `k` of every segment.
    pub(in crate::gpu) const fn are_sizes_known(&self) -> bool {
        !self.has_device_lengths()
            && self.indexer.starts.is_none()
            && matches!(self.k.source, DeviceScalarSource::Immediate(_))
    }

    /// Describes a typed call. All addresses are 0 until [`acquire::acquire_buffers`] fills them in.
    pub(in crate::gpu) fn from_call<K: Key, M: Memory>(
        call: &Call<'_, '_, K, M>,
        contract: Contract,
    ) -> Self {
        let payload = match &call.payload {
            PayloadOut::None => PayloadRegions::None,
            PayloadOut::Index(output) => PayloadRegions::Index {
                kind: match output {
                    IndexOut::U32(_) => ValueKind::IndexU32,
                    IndexOut::I32(_) => ValueKind::IndexI32,
                    IndexOut::I64(_) => ValueKind::IndexI64,
                },
                output: Region::from_len(output.len()),
            },
            PayloadOut::Values { width, input, output } => PayloadRegions::Values {
                width: *width,
                input: Region::from_len(M::view_len::<u8>(input)),
                output: Region::from_len(M::view_mut_len::<u8>(output)),
            },
        };
        let fill = call.effective_fill().map(|fill| {
            let mut key = [0; 8];
            key[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&fill.key));
            fill.with_key(u64::from_le_bytes(key))
        });
        Self {
            key_type: K::TYPE,
            direction: call.direction,
            contract: call.effective_contract(contract),
            keys: Region::from_len(M::view_len::<K>(&call.keys)),
            element_stride: call.element_stride,
            segments: DeviceSegmentLayout::from_layout(&call.layout),
            k: to_device_scalar(&call.k),
            keys_out: call.keys_out.as_ref().map(|out| Region::from_len(M::view_mut_len::<K>(out))),
            payload,
            kth: KthRegions {
                keys: call.kth_out.keys.as_ref().map(|out| Region::from_len(M::view_mut_len::<K>(out))),
                better_counts: call
                    .kth_out
                    .better_counts
                    .as_ref()
                    .map(|out| Region::from_len(M::view_mut_len::<u32>(out))),
                tie_counts: call
                    .kth_out
                    .tie_counts
                    .as_ref()
                    .map(|out| Region::from_len(M::view_mut_len::<u32>(out))),
            },
            eligible: EligibleKeys::new::<K, M>(&call.eligibility, &call.layout),
            has_unsigned_indices: call.index_map.is_unsigned,
            index_offset: call.index_map.offset.as_ref().map(to_device_scalar),
            page_table: call.index_map.pages.as_ref().map(|PageMapping { table, page_size }| {
                PageTableRegion {
                    entries: to_int_region(&table.entries),
                    rows: table.rows,
                    page_size: *page_size,
                }
            }),
            output_pitch: call.output_pitch,
            keys_pitch: call.keys_pitch,
            fill,
            indexer: IndexerOptions::from_call(call),
            workspace: call.workspace.as_ref().map(|bytes| Region::from_len(M::view_mut_len::<u8>(bytes))),
        }
        .clamp_to_page_table()
    }
}

fn to_device_scalar<M: Memory>(argument: &args::LoweredArg<'_, M>) -> DeviceScalar {
    let source = match &argument.source {
        args::ArgSource::Immediate(value) => DeviceScalarSource::Immediate(*value),
        args::ArgSource::Deferred(view) => DeviceScalarSource::Deferred(to_int_region(view)),
        args::ArgSource::Sequence(view) => DeviceScalarSource::Sequence(to_int_region(view)),
    };
    DeviceScalar { source, lo: argument.lo, hi: argument.hi }
}

fn to_int_region<M: Memory>(view: &IntView<'_, M>) -> IntRegion {
    let element_type = match view {
        IntView::I8(_) => ScalarType::I8,
        IntView::I16(_) => ScalarType::I16,
        IntView::I32(_) => ScalarType::I32,
        IntView::I64(_) | IntView::Isize(_) => ScalarType::I64,
        IntView::U8(_) => ScalarType::U8,
        IntView::U16(_) => ScalarType::U16,
        IntView::U32(_) => ScalarType::U32,
        IntView::U64(_) | IntView::Usize(_) => ScalarType::U64,
    };
    IntRegion { region: Region::from_len(view.len()), element_type }
}
