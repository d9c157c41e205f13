//! Runs the CPU engine's validation on a call of which the host knows only some arguments.
//!
//! This is for the Python package. It can check an argument that was passed as a list before copying it to a
//! GPU, and it can check a call that is being traced, for which there are no keys yet.
//!
//! A call is rejected only if the CPU engine would reject it for all values of the unknown arguments.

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

/// The values of an integer array argument, if the host knows them.
#[derive(Clone, Copy)]
pub struct MaybeKnownIntegers<'a>(Option<IntView<'a, HostMemory>>);

impl core::fmt::Debug for MaybeKnownIntegers<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Integers").field("known", &self.0.map(|values| values.len())).finish()
    }
}

impl<'a> MaybeKnownIntegers<'a> {
    /// An argument whose values the host cannot read, for example because they are in device memory.
    pub const UNKNOWN: Self = Self(None);

    /// Wraps values that the host knows.
    #[must_use]
    pub fn known<T: Integer>(values: &'a [T]) -> Self {
        Self(Some(T::int_view::<HostMemory>(values)))
    }

    /// Checks that all values are within `lo..=hi`, if they are known. The error shows 0 as the lower limit,
    /// even if `lo` is negative.
    fn check_all_in_range(self, argument: ArgumentName, [lo, hi]: [i128; 2]) -> Result<(), Error> {
        let Some(values) = self.0 else { return Ok(()) };
        values.try_for_each(0..values.len(), |segment, value| match (lo..=hi).contains(&value) {
            true => Ok(()),
            false => Err(Error::OutOfBounds { argument, segment: Some(segment), lo: 0, hi, value }),
        })
    }
}

/// How the keys are divided into rows. [`Segments`](crate::Segments) explains each layout.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the fields are the arguments of `Segments`, which documents them")]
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

/// The rows of a call.
#[derive(Clone, Copy, Debug)]
pub struct RowsToCheck<'a> {
    /// The number of rows.
    pub count: usize,
    /// The number of keys that each row has room for. For ragged rows and windows, it is the total number of
    /// keys.
    pub length: usize,
    /// The declared maximum row length, if any.
    pub max_length: Option<usize>,
    /// The lengths, offsets or windows of the rows.
    pub layout: LayoutToCheck<'a>,
}

/// The shape and the row map of a mask or a page table.
#[derive(Clone, Copy, Debug)]
pub struct TableToCheck<'a> {
    /// The number of rows in the table.
    pub row_count: usize,
    /// The number of words or entries per row.
    pub width: usize,
    /// The table row that each row of keys uses, if the call has a row map.
    pub row_map: Option<MaybeKnownIntegers<'a>>,
}

/// What the host knows about a selection. Each array must already have the length that the rows require.
#[derive(Clone, Copy, Debug)]
pub struct SelectionToCheck<'a> {
    /// The rows to select from.
    pub rows: RowsToCheck<'a>,
    /// The value of `k`, or its upper bound if `ks` is set.
    pub max_k: usize,
    /// The `k` of each row, if the call has one per row.
    pub ks: Option<MaybeKnownIntegers<'a>>,
    /// The shape of the mask. The bits of the mask are never known.
    pub mask: Option<TableToCheck<'a>>,
    /// Whether keys that equal −∞ are skipped.
    pub skips_negative_infinity: bool,
    /// The index offsets: one per row, or a single one for all rows.
    pub index_offsets: Option<MaybeKnownIntegers<'a>>,
    /// The shape of the page table, its entries, and the page size.
    pub page_table: Option<(TableToCheck<'a>, MaybeKnownIntegers<'a>, usize)>,
    /// The type of the output indices.
    pub index_type: KeyType,
    /// The number of items that the output has room for, if the results are *packed*: stored row after row,
    /// without padding.
    pub packed_capacity: Option<usize>,
}

/// Checks that the number of rows and their length are at most 2^31 − 1.
///
/// # Errors
///
/// Returns the error that a call of this shape would return.
pub fn check_shape_limits(count: usize, length: usize) -> Result<(), Error> {
    check_bounds(ArgumentName::SegmentSize, 0, length as i128)?;
    checked_segment_count(count as i128, 1).map(drop)
}

impl<'a> RowsToCheck<'a> {
    /// Checks that the rows stay within their keys and their maximum length, and that offsets do not
    /// decrease.
    ///
    /// # Errors
    ///
    /// Returns the error that a call with these rows would return.
    pub fn check(self) -> Result<(), Error> {
        // A `k` of 0 is always valid, so only the rows can fail.
        self.resolve(&LoweredArg::from_count(0)).map(drop)
    }

    /// Validates the rows and `k`. Rows whose lengths the host does not know are treated as empty.
    fn resolve(self, k: &LoweredArg<'a, HostMemory>) -> Result<HostShape<'a>, Error> {
        let length = self.length as i128;
        let max_length = self.max_length.map(|bound| bound as i128);
        let rows = |size, starts, size_rule| SegmentLayout::Rows {
            count: self.count as i128,
            size,
            pitch: Some(self.length),
            starts,
            size_rule,
        };
        let empty_rows = rows(LoweredArg::from_count(0), None, SizeRule::PLAIN);
        let layout = match self.layout {
            LayoutToCheck::FullRows => rows(LoweredArg::from_count(length), None, SizeRule::PLAIN),
            LayoutToCheck::Padded { sizes, starts, sizes_are_ends, next_n } => {
                match (sizes.0, starts.and_then(|starts| starts.0)) {
                    // The lengths are known: either the sizes are the lengths, or they are ends with known
                    // starts.
                    (Some(sizes), starts) if starts.is_some() || !sizes_are_ends => {
                        let hi = max_length.map_or(length, |bound| bound.min(length));
                        let size = LoweredArg { source: ArgSource::Sequence(sizes), lo: 0, hi };
                        rows(size, starts, SizeRule { are_ends: sizes_are_ends, next_n, span: None })
                    }
                    (ends, starts) => {
                        // The sizes are unknown, or they are ends without known starts, so check the starts
                        // or the ends on their own. Ends that several rows share (`next_n` > 1) are not
                        // checked.
                        MaybeKnownIntegers(starts).check_all_in_range(ArgumentName::Start, [0, length])?;
                        MaybeKnownIntegers(ends.filter(|_| next_n == 1))
                            .check_all_in_range(ArgumentName::End, [i128::MIN, length])?;
                        empty_rows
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
            LayoutToCheck::Ragged { .. } | LayoutToCheck::Windows { .. } => empty_rows,
        };
        let element_stride = 1;
        HostShape::resolve_segments(&layout, k, self.length, element_stride).map(|(shape, _)| shape)
    }
}

impl TableToCheck<'_> {
    /// Returns the length of the table's buffer and its layout.
    ///
    /// The layout is `Mapped` even if there is no row map, so that validation does not check that each
    /// segment has a table row. The caller can check that from the array shapes alone.
    const fn len_and_layout(self) -> (usize, TableLayout) {
        (self.row_count.saturating_mul(self.width), TableLayout::Mapped(Spacing::dense(self.width)))
    }
}

impl SelectionToCheck<'_> {
    /// Validates the known arguments of the selection. The checks run in the same order as on the CPU engine,
    /// so they report the same error.
    ///
    /// # Errors
    ///
    /// Returns the error that the CPU engine would return.
    pub fn check(&self) -> Result<(), Error> {
        let source = match self.ks {
            None => ArgSource::Immediate(self.max_k as i128),
            Some(MaybeKnownIntegers(Some(ks))) => ArgSource::Sequence(ks),
            // Unknown values of `k` are treated as 0, which passes every check.
            Some(MaybeKnownIntegers(None)) => ArgSource::Immediate(0),
        };
        let shape = self.rows.resolve(&LoweredArg { source, lo: 0, hi: self.max_k as i128 })?;
        let row_count = shape.num_segments;
        if let Some((table, _, page_size)) = self.page_table {
            // With index offsets, the segment length alone does not say which pages are used.
            // `check_index_map` checks that case.
            let length = if self.index_offsets.is_none() { shape.max_segment_size } else { 0 };
            checked_page_table_width(table.len_and_layout(), page_size, row_count as u64, length)?;
        }
        if let Some(mask) = self.mask {
            checked_mask_width(mask.len_and_layout(), row_count as u64, shape.max_segment_size)?;
            if let Some(MaybeKnownIntegers(Some(map))) = &mask.row_map {
                shape.check_mask_rows(map, mask.row_count)?;
            }
        }
        // The host knows neither the keys nor the bits of the mask. If the call can exclude keys, assume that
        // it excludes all of them, so that no valid call is rejected.
        let may_exclude_keys = self.mask.is_some() || self.skips_negative_infinity;
        if self.index_offsets.is_some() || self.page_table.is_some() {
            shape.check_index_map(&self.index_map(), &|_, _| !may_exclude_keys)?;
        }
        // The number of packed items is known only if no key can be excluded.
        let Some(capacity) = self.packed_capacity.filter(|_| !may_exclude_keys) else { return Ok(()) };
        let item_counts = (0..row_count).map(|row| shape.segment(row)).map(|row| row.k.min(row.len) as u128);
        check_buffer_len(BufferName::KeysOut, item_counts.sum(), capacity)
    }

    /// Returns the known parts of the index offsets and of the page table.
    fn index_map(&self) -> HostIndexMap<'_> {
        let offsets = match self.index_offsets {
            None => Some(ArgSource::Immediate(0)),
            Some(MaybeKnownIntegers(known)) => known.map(IntView::shorten_lifetime).map(|offsets| {
                // `Deferred` applies the only element to all rows.
                if offsets.len() == 1 { ArgSource::Deferred(offsets) } else { ArgSource::Sequence(offsets) }
            }),
        };
        let page_table = self.page_table.map(|(table, MaybeKnownIntegers(entries), page_size)| {
            // The entries can only be checked if the table row of each segment is known too.
            let are_rows_known = table.row_map.is_none_or(|map| map.0.is_some());
            HostPageTable {
                entries: entries.filter(|_| are_rows_known).map(IntView::shorten_lifetime),
                row_map: table.row_map.and_then(|map| map.0).map(IntView::shorten_lifetime),
                row_count: table.row_count,
                pitch: table.width,
                page_size,
            }
        });
        let output_range = match self.index_type {
            KeyType::I32 => IndexRange::I32,
            KeyType::U32 => IndexRange::U32,
            _ => IndexRange::I64,
        };
        HostIndexMap { offsets, page_table, output_range }
    }
}
