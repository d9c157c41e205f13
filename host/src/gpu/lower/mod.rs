//! From a call to the parameters of a kernel, in plain numbers: no driver, no device.
//!
//! [`DeviceCall`] is a request whose buffers are addresses and lengths. [`DeviceShape::of`] checks it, and
//! [`KernelParams`](cluster_topk_abi::params::KernelParams) are what [`lower`] makes of it. The GPU engine
//! fills the addresses in from the caller's buffers; the tests of this workspace fill in those of emulated
//! memory, and so run the same checks and the same arithmetic.
//!
//! Public for these tests only: it changes without notice.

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
use crate::table::{MaskLengthMismatch, TableLayout};
use cluster_topk_abi::params::{ScalarType, ValueKind};

/// A run of elements in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Region {
    /// Device address of the first element; 0 while it is not known.
    pub address: u64,
    /// Number of elements.
    pub len: usize,
}

impl Region {
    const fn from_len(len: usize) -> Self {
        Self { address: 0, len }
    }
}

/// Integers in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IntRegion {
    /// Where they are.
    pub region: Region,
    /// Their type.
    pub element_type: ScalarType,
}

/// Where a number is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceScalarSource {
    /// The host knows it.
    Immediate(i128),
    /// One number in device memory.
    Deferred(IntRegion),
    /// One number per segment in device memory.
    Sequence(IntRegion),
}

impl DeviceScalarSource {
    /// The largest value that the number may have, where `bound` is the largest declared: its type may hold
    /// less.
    fn max_value(&self, bound: u64) -> u64 {
        match self {
            Self::Immediate(_) => bound,
            Self::Deferred(integers) | Self::Sequence(integers) => bound.min(integers.element_type.max()),
        }
    }
}

/// `k`, or the length of the segments, with its declared bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceScalar {
    /// Where it is.
    pub source: DeviceScalarSource,
    /// The smallest value declared.
    pub lo: i128,
    /// The largest value declared.
    pub hi: i128,
}

/// How the key buffer is cut into segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentsForm {
    /// Rows at a common pitch: that of the size's upper bound where none is given.
    Rows {
        /// Number of rows.
        count: i128,
        /// Keys of a row.
        size: DeviceScalar,
        /// Elements between the first keys of neighbouring rows.
        pitch: Option<usize>,
    },
    /// The lines of an array along its middle axis.
    Axis {
        /// Its shape: elements in front of the axis, its length, elements behind it.
        shape: [i128; 3],
        /// Elements of the key buffer from a line to the next.
        element_stride: usize,
        /// The largest length declared.
        max_length: i128,
    },
    /// Segment `i` holds the keys from offset `i` up to offset `i + 1`.
    Ragged {
        /// One offset more than there are segments, or none.
        offsets: IntRegion,
        /// The longest segment, as far as declared.
        max_length: Option<i128>,
    },
    /// Segment `i` holds the keys from begin `i` up to end `i`.
    Windows {
        /// One number per segment.
        begins: IntRegion,
        /// At least as many.
        ends: IntRegion,
        /// The longest segment, as far as declared.
        max_length: Option<i128>,
    },
}

impl SegmentsForm {
    pub(in crate::gpu) fn from_form<M: Memory>(form: &SegmentLayout<'_, M>) -> Self {
        match form {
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

/// What is written beside, or instead of, the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadRegions {
    /// Nothing.
    None,
    /// Indices.
    Index {
        /// [`ValueKind::IndexU32`], [`ValueKind::IndexI32`] or [`ValueKind::IndexI64`].
        kind: ValueKind,
        /// The output.
        output: Region,
    },
    /// Values; the lengths of their regions are in bytes.
    Values {
        /// Bytes of a value, 1 to 16.
        width: usize,
        /// One value per key.
        input: Region,
        /// The output.
        output: Region,
    },
}

/// What is written of the k-th key of each segment: an element for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KthRegions {
    /// The key.
    pub keys: Option<Region>,
    /// How many keys are better.
    pub better_counts: Option<Region>,
    /// How many tie with it.
    pub tie_counts: Option<Region>,
}

impl KthRegions {
    /// Nothing.
    pub(crate) const NONE: Self = Self { keys: None, better_counts: None, tie_counts: None };

    /// Whether keys are counted.
    pub(in crate::gpu) const fn has_counts(&self) -> bool {
        self.better_counts.is_some() || self.tie_counts.is_some()
    }
}

/// Which keys of each segment may be selected, which are in any case, and how they compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EligibleKeys {
    /// The words of the mask, and whether all segments share them.
    pub(crate) mask: Option<(IntRegion, TableLayout)>,
    /// Whether it was made for the caller's lengths. A call that is derived from this one keeps the verdict.
    pub(crate) mask_check: Result<(), MaskLengthMismatch>,
    /// Keys at the front of each segment that are always selected.
    pub always_first: u32,
    /// Keys at its end.
    pub always_last: u32,
    /// Where NaNs stand, if there are any in the key type.
    pub nan_order: NanOrder,
    /// The bits of the key that is absent; 0 if none is.
    pub skipped_key: u64,
    /// Whether keys have signs that do not count.
    pub by_magnitude: bool,
}

impl EligibleKeys {
    /// All keys, in their usual order.
    pub(crate) const ALL: Self = Self {
        mask: None,
        mask_check: Ok(()),
        always_first: 0,
        always_last: 0,
        nan_order: NanOrder::Largest,
        skipped_key: 0,
        by_magnitude: false,
    };

    fn new<K: Key, M: Memory>(eligible: &EligibilityOptions<'_, M>, form: &SegmentLayout<'_, M>) -> Self {
        let (always_first, always_last) = eligible.always_selected_counts();
        let mask = eligible.mask.as_ref().map(|mask| (to_int_region(&mask.words), mask.rows));
        let skipped_key = eligible.skipped_key_bits(K::TYPE).unwrap_or(0);
        let by_magnitude = eligible.magnitude_transform(K::TYPE).is_some();
        let mask_check = eligible
            .mask
            .as_ref()
            .map_or(Ok(()), |mask| mask.check_declared_lengths(form.declared_lengths()));
        Self {
            mask,
            mask_check,
            always_first,
            always_last,
            nan_order: eligible.nan_order,
            skipped_key,
            by_magnitude,
        }
    }

    /// Whether every key may be selected, so that the eligible ones have the same indices.
    pub(in crate::gpu) const fn is_unfiltered(&self) -> bool {
        self.mask.is_none() && self.always_first == 0 && self.always_last == 0 && self.skipped_key == 0
    }
}

/// A page table: for each segment a row of entries, all rows of one length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageTableRegion {
    /// The entries.
    pub entries: IntRegion,
    pub(crate) rows: TableLayout,
    /// Keys of a page.
    pub page_size: usize,
}

/// What the unused places of an output row are filled with. The key is in the low bits.
pub(crate) type DeviceFill = crate::call::Fill<u64>;

/// What an indexer of sparse attention adds to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexerOptions {
    /// The first key of each row.
    pub starts: Option<IntRegion>,
    /// How their lengths follow from the sizes.
    pub(crate) size_rule: SizeRule,
    /// The row of the mask that each segment has.
    pub mask_row_map: Option<IntRegion>,
    /// Likewise of the page table.
    pub page_row_map: Option<IntRegion>,
    /// The output of indices before offset and page table.
    pub raw_indices: Option<Region>,
    /// The output of the number of items of each segment.
    pub item_counts: Option<Region>,
    /// Whether rows are filled up to their pitch.
    pub fills_to_pitch: bool,
}

impl IndexerOptions {
    /// Nothing.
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

    /// Whether a row's start is subtracted from its size.
    pub(in crate::gpu) const fn sizes_are_ends(&self) -> bool {
        self.size_rule.are_ends && self.starts.is_some()
    }

    /// Whether lengths follow from the sizes in a way that no plain kernel knows.
    pub(in crate::gpu) const fn derives_lengths(&self) -> bool {
        self.sizes_are_ends() || self.size_rule.next_n > 1
    }

    /// Whether it writes more than a plain kernel does.
    pub(in crate::gpu) const fn has_extra_outputs(&self) -> bool {
        self.raw_indices.is_some() || self.item_counts.is_some() || self.fills_to_pitch
    }
}

/// A request on device buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceCall {
    /// Type of the keys.
    pub key_type: KeyType,
    /// Largest or smallest.
    pub direction: Direction,
    /// Which items, in what order.
    pub contract: Contract,
    /// The keys.
    pub keys: Region,
    /// Elements between neighbouring keys of a segment.
    pub element_stride: usize,
    /// The segments.
    pub segments: SegmentsForm,
    /// How many items of each segment.
    pub k: DeviceScalar,
    /// The key output.
    pub keys_out: Option<Region>,
    /// The other output.
    pub payload: PayloadRegions,
    /// What is written of the k-th key of each segment.
    pub kth: KthRegions,
    /// Which keys may be selected, and in which order.
    pub eligible: EligibleKeys,
    /// What is added to the indices of each segment; its bounds do not matter. A request has this, or a page
    /// table, only if it writes indices.
    pub index_offset: Option<DeviceScalar>,
    /// Whether the sum must not be negative, although it is written as an `i64`.
    pub has_unsigned_indices: bool,
    /// The page table that translates the indices, after the offset was added.
    pub page_table: Option<PageTableRegion>,
    /// Elements between neighbouring output rows; the upper bound of `k` where none is given.
    pub output_pitch: Option<usize>,
    /// The same for the key output, if it is not that of the other output.
    pub keys_pitch: Option<usize>,
    /// What unused places are filled with, if they are.
    pub fill: Option<DeviceFill>,
    /// Row maps, starts and further outputs.
    pub indexer: IndexerOptions,
    /// Device memory beside the outputs, in bytes.
    pub workspace: Option<Region>,
}

impl DeviceCall {
    /// Whether indices become others before they are written.
    pub(in crate::gpu) const fn maps_indices(&self) -> bool {
        self.index_offset.is_some() || self.page_table.is_some()
    }

    /// Whether only the device knows the lengths.
    pub(in crate::gpu) const fn has_device_lengths(&self) -> bool {
        match &self.segments {
            SegmentsForm::Rows { size, .. } => !matches!(size.source, DeviceScalarSource::Immediate(_)),
            SegmentsForm::Axis { .. } => false,
            SegmentsForm::Ragged { .. } | SegmentsForm::Windows { .. } => true,
        }
    }

    /// Whether the host knows the place, the length and `k` of every segment.
    pub(in crate::gpu) const fn are_sizes_known(&self) -> bool {
        !self.has_device_lengths()
            && self.indexer.starts.is_none()
            && matches!(self.k.source, DeviceScalarSource::Immediate(_))
    }

    /// The numbers of a typed call; its addresses are not known yet.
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
            segments: SegmentsForm::from_form(&call.layout),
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

fn to_device_scalar<M: Memory>(number: &args::LoweredArg<'_, M>) -> DeviceScalar {
    let source = match &number.source {
        args::ArgSource::Immediate(value) => DeviceScalarSource::Immediate(*value),
        args::ArgSource::Deferred(view) => DeviceScalarSource::Deferred(to_int_region(view)),
        args::ArgSource::Sequence(view) => DeviceScalarSource::Sequence(to_int_region(view)),
    };
    DeviceScalar { source, lo: number.lo, hi: number.hi }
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
