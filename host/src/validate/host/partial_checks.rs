//! The CPU engine's checks for a call of which the host has only some numbers. They are for the Python
//! package, which has the numbers of a list before it copies them to a GPU, and has no keys in a trace.
//!
//! A call is refused only if the CPU engine would refuse it whatever the other numbers are.

use super::HostShape;
use super::indices::{HostIndexMap, HostPageTable};
use crate::args::{ArgSource, IntView, Integer, LoweredArg};
use crate::call::{SegmentLayout, SizeRule};
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::KeyType;
use crate::memory::HostMemory;
use crate::table::{Spacing, TableLayout};
pub use crate::validate::filters::check_filters;
use crate::validate::{
    IndexRange, check_bounds, check_buffer_len, checked_mask_width, checked_page_table_width,
    checked_segment_count,
};

/// The integers of an argument, unless they lie on a device.
#[derive(Clone, Copy)]
pub struct MaybeKnownIntegers<'a>(Option<IntView<'a, HostMemory>>);

impl core::fmt::Debug for MaybeKnownIntegers<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Integers").field("known", &self.0.map(|each| each.len())).finish()
    }
}

impl<'a> MaybeKnownIntegers<'a> {
    /// Only a device has them.
    pub const UNKNOWN: Self = Self(None);

    /// The host has them.
    #[must_use]
    pub fn known<T: Integer>(numbers: &'a [T]) -> Self {
        Self(Some(T::int_view::<HostMemory>(numbers)))
    }

    fn check_all_in_range(self, argument: ArgumentName, [lo, hi]: [i128; 2]) -> Result<(), Error> {
        let Some(each) = self.0 else { return Ok(()) };
        each.try_for_each(0..each.len(), |segment, value| match (lo..=hi).contains(&value) {
            true => Ok(()),
            false => Err(Error::OutOfBounds { argument, segment: Some(segment), lo: 0, hi, value }),
        })
    }
}

/// How the keys are cut into rows. [`Segments`](crate::Segments) says what the numbers mean.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the arguments of `Segments`")]
pub enum LayoutToCheck<'a> {
    FullRows,
    Padded {
        sizes: MaybeKnownIntegers<'a>,
        starts: Option<MaybeKnownIntegers<'a>>,
        sizes_are_ends: bool,
        next_n: usize,
    },
    Ragged {
        offsets: MaybeKnownIntegers<'a>,
    },
    Windows {
        begins: MaybeKnownIntegers<'a>,
        ends: MaybeKnownIntegers<'a>,
    },
}

/// Where the rows of a call lie.
#[derive(Clone, Copy, Debug)]
pub struct RowsToCheck<'a> {
    /// The number of rows.
    pub count: usize,
    /// The keys that each row has room for, or that ragged rows and windows share.
    pub length: usize,
    /// The bound that the call states.
    pub max_length: Option<usize>,
    /// The numbers that say more.
    pub layout: LayoutToCheck<'a>,
}

/// A mask, or a page table.
#[derive(Clone, Copy, Debug)]
pub struct TableToCheck<'a> {
    /// The number of its rows.
    pub row_count: usize,
    /// The elements of a row.
    pub width: usize,
    /// Its row for each row of the keys.
    pub row_map: Option<MaybeKnownIntegers<'a>>,
}

/// What the host has of a selection. Each array has the number of elements that the rows need.
#[derive(Clone, Copy, Debug)]
pub struct SelectionToCheck<'a> {
    /// Where the keys lie.
    pub rows: RowsToCheck<'a>,
    /// The most items of a row.
    pub max_k: usize,
    /// The items of each row.
    pub ks: Option<MaybeKnownIntegers<'a>>,
    /// Its bits are not known.
    pub mask: Option<TableToCheck<'a>>,
    /// Whether keys of −∞ are left out.
    pub skips_negative_infinity: bool,
    /// One for each row, or a single one for all.
    pub index_offsets: Option<MaybeKnownIntegers<'a>>,
    /// With its entries, and the size of a page.
    pub page_table: Option<(TableToCheck<'a>, MaybeKnownIntegers<'a>, usize)>,
    /// The type of the indices.
    pub index_type: KeyType,
    /// The items that packed results have room for.
    pub packed_capacity: Option<usize>,
}

/// Refuses more rows, or longer ones, than any call takes.
///
/// # Errors
///
/// Those of the call.
pub fn check_shape_limits(count: usize, length: usize) -> Result<(), Error> {
    check_bounds(ArgumentName::SegmentSize, 0, length as i128)?;
    checked_segment_count(count as i128, 1).map(drop)
}

impl<'a> RowsToCheck<'a> {
    /// Refuses rows that leave their keys or their bound, and offsets that decrease.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub fn check(self) -> Result<(), Error> {
        self.resolve(&LoweredArg::from_count(0)).map(drop)
    }

    /// Rows whose lengths only a device has count as empty.
    fn resolve(self, k: &LoweredArg<'a, HostMemory>) -> Result<HostShape<'a>, Error> {
        let (length, max_length) = (self.length as i128, self.max_length.map(|most| most as i128));
        let rows = |size, starts, size_rule| SegmentLayout::Rows {
            count: self.count as i128,
            size,
            pitch: Some(self.length),
            starts,
            size_rule,
        };
        let empty = rows(LoweredArg::from_count(0), None, SizeRule::PLAIN);
        let form = match self.layout {
            LayoutToCheck::FullRows => rows(LoweredArg::from_count(length), None, SizeRule::PLAIN),
            LayoutToCheck::Padded { sizes, starts, sizes_are_ends, next_n } => {
                match (sizes.0, starts.and_then(|each| each.0)) {
                    (Some(sizes), starts) if starts.is_some() || !sizes_are_ends => {
                        let hi = max_length.map_or(length, |most| most.min(length));
                        let size = LoweredArg { source: ArgSource::Sequence(sizes), lo: 0, hi };
                        rows(size, starts, SizeRule { are_ends: sizes_are_ends, next_n, span: None })
                    }
                    (ends, starts) => {
                        MaybeKnownIntegers(starts).check_all_in_range(ArgumentName::Start, [0, length])?;
                        MaybeKnownIntegers(ends.filter(|_| next_n == 1))
                            .check_all_in_range(ArgumentName::End, [i128::MIN, length])?;
                        empty
                    }
                }
            }
            LayoutToCheck::Ragged { offsets: MaybeKnownIntegers(Some(offsets)) } => {
                SegmentLayout::Ragged { offsets, max_length }
            }
            LayoutToCheck::Windows {
                begins: MaybeKnownIntegers(Some(begins)),
                ends: MaybeKnownIntegers(Some(ends)),
            } => SegmentLayout::Windows { begins, ends, max_length },
            LayoutToCheck::Ragged { .. } | LayoutToCheck::Windows { .. } => empty,
        };
        HostShape::resolve_segments(&form, k, self.length, 1).map(|(shape, _)| shape)
    }
}

impl TableToCheck<'_> {
    /// Its buffer, as if it had a row map: that the table has a row for each segment is a matter of shapes.
    const fn len_and_layout(self) -> (usize, TableLayout) {
        (self.row_count.saturating_mul(self.width), TableLayout::Mapped(Spacing::dense(self.width)))
    }
}

impl SelectionToCheck<'_> {
    /// Checks in the order of the CPU engine.
    ///
    /// # Errors
    ///
    /// Those of the CPU engine.
    pub fn check(&self) -> Result<(), Error> {
        let source = match self.ks {
            None => ArgSource::Immediate(self.max_k as i128),
            Some(MaybeKnownIntegers(Some(ks))) => ArgSource::Sequence(ks),
            Some(MaybeKnownIntegers(None)) => ArgSource::Immediate(0),
        };
        let shape = self.rows.resolve(&LoweredArg { source, lo: 0, hi: self.max_k as i128 })?;
        let count = shape.num_segments;
        if let Some((table, _, page_size)) = self.page_table {
            // With an offset the indices may lie anywhere.
            let length = if self.index_offsets.is_none() { shape.max_segment_size } else { 0 };
            checked_page_table_width(table.len_and_layout(), page_size, count as u64, length)?;
        }
        if let Some(mask) = self.mask {
            checked_mask_width(mask.len_and_layout(), count as u64, shape.max_segment_size)?;
            if let Some(MaybeKnownIntegers(Some(map))) = &mask.row_map {
                shape.check_mask_rows(map, mask.row_count)?;
            }
        }
        let leaves_keys_out = self.mask.is_some() || self.skips_negative_infinity;
        if self.index_offsets.is_some() || self.page_table.is_some() {
            shape.check_index_map(&self.index_map(), &|_, _| !leaves_keys_out)?;
        }
        let Some(size) = self.packed_capacity.filter(|_| !leaves_keys_out) else { return Ok(()) };
        let items = (0..count).map(|row| shape.segment(row)).map(|row| row.k.min(row.len) as u128);
        check_buffer_len(BufferName::KeysOut, items.sum(), size)
    }

    fn index_map(&self) -> HostIndexMap<'_> {
        let offsets =
            self.index_offsets.map_or(Some(ArgSource::Immediate(0)), |MaybeKnownIntegers(known)| {
                let each = known?.shortened();
                Some(if each.len() == 1 { ArgSource::Deferred(each) } else { ArgSource::Sequence(each) })
            });
        let page_table = self.page_table.map(
            |(TableToCheck { row_count, width, row_map }, MaybeKnownIntegers(entries), page_size)| {
                HostPageTable {
                    entries: entries
                        .filter(|_| row_map.is_none_or(|map| map.0.is_some()))
                        .map(IntView::shortened),
                    row_map: row_map.and_then(|map| map.0).map(IntView::shortened),
                    row_count,
                    pitch: width,
                    page_size,
                }
            },
        );
        let output_range = match self.index_type {
            KeyType::I32 => IndexRange::I32,
            KeyType::U32 => IndexRange::U32,
            _ => IndexRange::I64,
        };
        HostIndexMap { offsets, page_table, output_range }
    }
}
