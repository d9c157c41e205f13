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
mod fast_rows;
mod params;
mod prefill_rows;
mod shape;
#[cfg(test)]
mod shapes_agree;
#[cfg(test)]
mod tests;

pub(crate) use params::{Lowered, lower};
pub(crate) use shape::DeviceShape;

use crate::args::{self, IntView};
use crate::call::{Call, Eligible, Form, Pages, PayloadOut, SizeRule};
use crate::key::{Direction, Key, KeyType, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::table::{Misfit, TableRows};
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
    const fn of_len(len: usize) -> Self {
        Self { address: 0, len }
    }
}

/// Integers in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Integers {
    /// Where they are.
    pub region: Region,
    /// Their type.
    pub scalar: ScalarType,
}

/// Where a number is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NumberSource {
    /// The host knows it.
    Immediate(i128),
    /// One number in device memory.
    Deferred(Integers),
    /// One number per segment in device memory.
    Sequence(Integers),
}

impl NumberSource {
    /// The largest value that the number may have, where `bound` is the largest declared: its type may hold
    /// less.
    fn at_most(&self, bound: u64) -> u64 {
        match self {
            Self::Immediate(_) => bound,
            Self::Deferred(integers) | Self::Sequence(integers) => bound.min(integers.scalar.max()),
        }
    }
}

/// `k`, or the length of the segments, with its declared bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    /// Where it is.
    pub source: NumberSource,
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
        size: Number,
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
        offsets: Integers,
        /// The longest segment, as far as declared.
        max_length: Option<i128>,
    },
    /// Segment `i` holds the keys from begin `i` up to end `i`.
    Windows {
        /// One number per segment.
        begins: Integers,
        /// At least as many.
        ends: Integers,
        /// The longest segment, as far as declared.
        max_length: Option<i128>,
    },
}

impl SegmentsForm {
    pub(in crate::gpu) fn of<M: Memory>(form: &Form<'_, M>) -> Self {
        match form {
            Form::Rows { count, size, pitch, .. } => {
                Self::Rows { count: *count, size: number(size), pitch: *pitch }
            }
            Form::Axis { outer, length, inner, element_stride, max_length } => Self::Axis {
                shape: [*outer, *length, *inner],
                element_stride: *element_stride,
                max_length: *max_length,
            },
            Form::Ragged { offsets, max_length } => {
                Self::Ragged { offsets: integers(offsets), max_length: *max_length }
            }
            Form::Windows { begins, ends, max_length } => {
                Self::Windows { begins: integers(begins), ends: integers(ends), max_length: *max_length }
            }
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
    pub better: Option<Region>,
    /// How many tie with it.
    pub ties: Option<Region>,
}

impl KthRegions {
    /// Nothing.
    pub(crate) const NONE: Self = Self { keys: None, better: None, ties: None };

    /// Whether keys are counted.
    pub(in crate::gpu) const fn counts(&self) -> bool {
        self.better.is_some() || self.ties.is_some()
    }
}

/// Which keys of each segment may be selected, which are in any case, and how they compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EligibleKeys {
    /// The words of the mask, and whether all segments share them.
    pub(crate) mask: Option<(Integers, TableRows)>,
    /// Whether it was made for the caller's lengths. A call that is derived from this one keeps the verdict.
    pub(crate) mask_fit: Result<(), Misfit>,
    /// Keys at the front of each segment that are always selected.
    pub first: u32,
    /// Keys at its end.
    pub last: u32,
    /// Where NaNs stand, if there are any in the key type.
    pub nans: NanOrder,
    /// The bits of the key that is absent; 0 if none is.
    pub skipped: u64,
    /// Whether keys have signs that do not count.
    pub by_magnitude: bool,
}

impl EligibleKeys {
    /// All keys, in their usual order.
    pub(crate) const ALL: Self = Self {
        mask: None,
        mask_fit: Ok(()),
        first: 0,
        last: 0,
        nans: NanOrder::Largest,
        skipped: 0,
        by_magnitude: false,
    };

    fn of<K: Key, M: Memory>(eligible: &Eligible<'_, M>, form: &Form<'_, M>) -> Self {
        let (first, last) = eligible.ends();
        let mask = eligible.mask.as_ref().map(|mask| (integers(&mask.words), mask.rows));
        let skipped = eligible.skipped_bits(K::TYPE).unwrap_or(0);
        let by_magnitude = eligible.magnitude(K::TYPE).is_some();
        let mask_fit = eligible.mask.as_ref().map_or(Ok(()), |mask| mask.fits(form.stated_lengths()));
        Self { mask, mask_fit, first, last, nans: eligible.nans, skipped, by_magnitude }
    }

    /// Whether every key may be selected, so that the eligible ones have the same indices.
    pub(in crate::gpu) const fn keeps_indices(&self) -> bool {
        self.mask.is_none() && self.first == 0 && self.last == 0 && self.skipped == 0
    }
}

/// A page table: for each segment a row of entries, all rows of one length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageTable {
    /// The entries.
    pub entries: Integers,
    pub(crate) rows: TableRows,
    /// Keys of a page.
    pub page_size: usize,
}

/// What the unused places of an output row are filled with. The key is in the low bits.
pub(crate) type Fill = crate::call::Fill<u64>;

/// What an indexer of sparse attention adds to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Indexer {
    /// The first key of each row.
    pub starts: Option<Integers>,
    /// How their lengths follow from the sizes.
    pub(crate) sizes: SizeRule,
    /// The row of the mask that each segment has.
    pub mask_rows: Option<Integers>,
    /// Likewise of the page table.
    pub page_rows: Option<Integers>,
    /// The output of indices before offset and page table.
    pub raw_indices: Option<Region>,
    /// The output of the number of items of each segment.
    pub item_counts: Option<Region>,
    /// Whether rows are filled up to their pitch.
    pub fills_to_pitch: bool,
}

impl Indexer {
    /// Nothing.
    pub(crate) const NONE: Self = Self {
        starts: None,
        sizes: SizeRule::PLAIN,
        mask_rows: None,
        page_rows: None,
        raw_indices: None,
        item_counts: None,
        fills_to_pitch: false,
    };

    fn of<K: Key, M: Memory>(call: &Call<'_, '_, K, M>) -> Self {
        let (starts, sizes) = match &call.form {
            Form::Rows { starts, rule, .. } => (starts.as_ref().map(integers), *rule),
            _ => (None, SizeRule::PLAIN),
        };
        Self {
            starts,
            sizes,
            mask_rows: call.eligible.mask.as_ref().and_then(|mask| mask.row_map.as_ref()).map(integers),
            page_rows: call
                .index_map
                .pages
                .as_ref()
                .and_then(|pages| pages.table.row_map.as_ref())
                .map(integers),
            raw_indices: call.raw_indices.as_ref().map(|out| Region::of_len(out.len())),
            item_counts: call.item_counts.as_ref().map(|out| Region::of_len(M::view_mut_len::<u32>(out))),
            fills_to_pitch: call.fills_to_pitch,
        }
    }

    /// Whether a row's start is subtracted from its size.
    pub(in crate::gpu) const fn has_ends(&self) -> bool {
        self.sizes.are_ends && self.starts.is_some()
    }

    /// Whether lengths follow from the sizes in a way that no plain kernel knows.
    pub(in crate::gpu) const fn derives_lengths(&self) -> bool {
        self.has_ends() || self.sizes.next_n > 1
    }

    /// Whether it writes more than a plain kernel does.
    pub(in crate::gpu) const fn writes(&self) -> bool {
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
    pub k: Number,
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
    pub index_offset: Option<Number>,
    /// Whether the sum must not be negative, although it is written as an `i64`.
    pub has_unsigned_indices: bool,
    /// The page table that translates the indices, after the offset was added.
    pub page_table: Option<PageTable>,
    /// Elements between neighbouring output rows; the upper bound of `k` where none is given.
    pub output_pitch: Option<usize>,
    /// The same for the key output, if it is not that of the other output.
    pub keys_pitch: Option<usize>,
    /// What unused places are filled with, if they are.
    pub fill: Option<Fill>,
    /// Row maps, starts and further outputs.
    pub indexer: Indexer,
    /// Device memory beside the outputs, in bytes.
    pub workspace: Option<Region>,
}

impl DeviceCall {
    /// Whether indices become others before they are written.
    pub(in crate::gpu) const fn maps_indices(&self) -> bool {
        self.index_offset.is_some() || self.page_table.is_some()
    }

    /// Whether only the device knows the lengths.
    pub(in crate::gpu) const fn lengths_vary(&self) -> bool {
        match &self.segments {
            SegmentsForm::Rows { size, .. } => !matches!(size.source, NumberSource::Immediate(_)),
            SegmentsForm::Axis { .. } => false,
            SegmentsForm::Ragged { .. } | SegmentsForm::Windows { .. } => true,
        }
    }

    /// Whether the host knows the place, the length and `k` of every segment.
    pub(in crate::gpu) const fn is_known(&self) -> bool {
        !self.lengths_vary()
            && self.indexer.starts.is_none()
            && matches!(self.k.source, NumberSource::Immediate(_))
    }

    /// The numbers of a typed call; its addresses are not known yet.
    pub(in crate::gpu) fn of<K: Key, M: Memory>(call: &Call<'_, '_, K, M>, contract: Contract) -> Self {
        let payload = match &call.payload {
            PayloadOut::None => PayloadRegions::None,
            PayloadOut::Index(output) => PayloadRegions::Index {
                kind: match output {
                    IndexOut::U32(_) => ValueKind::IndexU32,
                    IndexOut::I32(_) => ValueKind::IndexI32,
                    IndexOut::I64(_) => ValueKind::IndexI64,
                },
                output: Region::of_len(output.len()),
            },
            PayloadOut::Values { width, input, output } => PayloadRegions::Values {
                width: *width,
                input: Region::of_len(M::view_len::<u8>(input)),
                output: Region::of_len(M::view_mut_len::<u8>(output)),
            },
        };
        let fill = call.fill().map(|fill| {
            let mut key = [0; 8];
            key[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&fill.key));
            fill.with_key(u64::from_le_bytes(key))
        });
        Self {
            key_type: K::TYPE,
            direction: call.direction,
            contract: call.needed(contract),
            keys: Region::of_len(M::view_len::<K>(&call.keys)),
            element_stride: call.element_stride,
            segments: SegmentsForm::of(&call.form),
            k: number(&call.k),
            keys_out: call.keys_out.as_ref().map(|out| Region::of_len(M::view_mut_len::<K>(out))),
            payload,
            kth: KthRegions {
                keys: call.kth.keys.as_ref().map(|out| Region::of_len(M::view_mut_len::<K>(out))),
                better: call.kth.better.as_ref().map(|out| Region::of_len(M::view_mut_len::<u32>(out))),
                ties: call.kth.ties.as_ref().map(|out| Region::of_len(M::view_mut_len::<u32>(out))),
            },
            eligible: EligibleKeys::of::<K, M>(&call.eligible, &call.form),
            has_unsigned_indices: call.index_map.is_unsigned,
            index_offset: call.index_map.offset.as_ref().map(number),
            page_table: call.index_map.pages.as_ref().map(|Pages { table, page_size }| PageTable {
                entries: integers(&table.entries),
                rows: table.rows,
                page_size: *page_size,
            }),
            output_pitch: call.pitch,
            keys_pitch: call.keys_pitch,
            fill,
            indexer: Indexer::of(call),
            workspace: call.workspace.as_ref().map(|bytes| Region::of_len(M::view_mut_len::<u8>(bytes))),
        }
        .cut_to_pages()
    }
}

fn number<M: Memory>(number: &args::Lowered<'_, M>) -> Number {
    let source = match &number.source {
        args::Source::Immediate(value) => NumberSource::Immediate(*value),
        args::Source::Deferred(view) => NumberSource::Deferred(integers(view)),
        args::Source::Sequence(view) => NumberSource::Sequence(integers(view)),
    };
    Number { source, lo: number.lo, hi: number.hi }
}

fn integers<M: Memory>(view: &IntView<'_, M>) -> Integers {
    let scalar = match view {
        IntView::I8(_) => ScalarType::I8,
        IntView::I16(_) => ScalarType::I16,
        IntView::I32(_) => ScalarType::I32,
        IntView::I64(_) | IntView::Isize(_) => ScalarType::I64,
        IntView::U8(_) => ScalarType::U8,
        IntView::U16(_) => ScalarType::U16,
        IntView::U32(_) => ScalarType::U32,
        IntView::U64(_) | IntView::Usize(_) => ScalarType::U64,
    };
    Integers { region: Region::of_len(view.len()), scalar }
}
