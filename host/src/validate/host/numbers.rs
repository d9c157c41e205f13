//! The CPU engine's checks for a call of which the host has only some numbers. They are for the Python
//! package, which has the numbers of a list before it copies them to a GPU, and has no keys in a trace.
//!
//! A call is refused only if the CPU engine would refuse it whatever the other numbers are.

use super::HostShape;
use super::indices::{Mapping, PageRows};
use crate::args::{IntView, Integer, Lowered, Source};
use crate::call::{Form, SizeRule};
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::KeyType;
use crate::memory::HostMemory;
use crate::table::{Spacing, TableRows};
pub use crate::validate::filters::check_filters;
use crate::validate::{IndexRange, long_enough, mask_words, pages_per_segment, segment_count, usable_bounds};

/// The integers of an argument, unless they lie on a device.
#[derive(Clone, Copy)]
pub struct Integers<'a>(Option<IntView<'a, HostMemory>>);

impl core::fmt::Debug for Integers<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Integers").field("known", &self.0.map(|each| each.len())).finish()
    }
}

impl<'a> Integers<'a> {
    /// Only a device has them.
    pub const UNKNOWN: Self = Self(None);

    /// The host has them.
    #[must_use]
    pub fn known<T: Integer>(numbers: &'a [T]) -> Self {
        Self(Some(T::int_view::<HostMemory>(numbers)))
    }

    fn check_each(self, argument: ArgumentName, [lo, hi]: [i128; 2]) -> Result<(), Error> {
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
pub enum Cut<'a> {
    Whole,
    Padded { sizes: Integers<'a>, starts: Option<Integers<'a>>, are_ends: bool, next_n: usize },
    Ragged { offsets: Integers<'a> },
    Windows { begins: Integers<'a>, ends: Integers<'a> },
}

/// Where the rows of a call lie.
#[derive(Clone, Copy, Debug)]
pub struct Rows<'a> {
    /// The number of rows.
    pub count: usize,
    /// The keys that each row has room for, or that ragged rows and windows share.
    pub length: usize,
    /// The bound that the call states.
    pub max_length: Option<usize>,
    /// The numbers that say more.
    pub cut: Cut<'a>,
}

/// A mask, or a page table.
#[derive(Clone, Copy, Debug)]
pub struct Table<'a> {
    /// The number of its rows.
    pub rows: usize,
    /// The elements of a row.
    pub width: usize,
    /// Its row for each row of the keys.
    pub row_map: Option<Integers<'a>>,
}

/// What the host has of a selection. Each array has the number of elements that the rows need.
#[derive(Clone, Copy, Debug)]
pub struct Numbers<'a> {
    /// Where the keys lie.
    pub rows: Rows<'a>,
    /// The most items of a row.
    pub k: usize,
    /// The items of each row.
    pub ks: Option<Integers<'a>>,
    /// Its bits are not known.
    pub mask: Option<Table<'a>>,
    /// Whether keys of −∞ are left out.
    pub skips_keys: bool,
    /// One for each row, or a single one for all.
    pub index_offsets: Option<Integers<'a>>,
    /// With its entries, and the size of a page.
    pub pages: Option<(Table<'a>, Integers<'a>, usize)>,
    /// The type of the indices.
    pub indices: KeyType,
    /// The items that packed results have room for.
    pub packed_size: Option<usize>,
}

/// Refuses more rows, or longer ones, than any call takes.
///
/// # Errors
///
/// Those of the call.
pub fn within_limits(count: usize, length: usize) -> Result<(), Error> {
    usable_bounds(ArgumentName::SegmentSize, 0, length as i128)?;
    segment_count(count as i128, 1).map(drop)
}

impl<'a> Rows<'a> {
    /// Refuses rows that leave their keys or their bound, and offsets that decrease.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub fn check(self) -> Result<(), Error> {
        self.resolve(&Lowered::exactly(0)).map(drop)
    }

    /// Rows whose lengths only a device has count as empty.
    fn resolve(self, k: &Lowered<'a, HostMemory>) -> Result<HostShape<'a>, Error> {
        let (length, max_length) = (self.length as i128, self.max_length.map(|most| most as i128));
        let rows = |size, starts, rule| Form::Rows {
            count: self.count as i128,
            size,
            pitch: Some(self.length),
            starts,
            rule,
        };
        let empty = rows(Lowered::exactly(0), None, SizeRule::PLAIN);
        let form = match self.cut {
            Cut::Whole => rows(Lowered::exactly(length), None, SizeRule::PLAIN),
            Cut::Padded { sizes, starts, are_ends, next_n } => {
                match (sizes.0, starts.and_then(|each| each.0)) {
                    (Some(sizes), starts) if starts.is_some() || !are_ends => {
                        let hi = max_length.map_or(length, |most| most.min(length));
                        let size = Lowered { source: Source::Sequence(sizes), lo: 0, hi };
                        rows(size, starts, SizeRule { are_ends, next_n, span: None })
                    }
                    (ends, starts) => {
                        Integers(starts).check_each(ArgumentName::Start, [0, length])?;
                        Integers(ends.filter(|_| next_n == 1))
                            .check_each(ArgumentName::End, [i128::MIN, length])?;
                        empty
                    }
                }
            }
            Cut::Ragged { offsets: Integers(Some(offsets)) } => Form::Ragged { offsets, max_length },
            Cut::Windows { begins: Integers(Some(begins)), ends: Integers(Some(ends)) } => {
                Form::Windows { begins, ends, max_length }
            }
            Cut::Ragged { .. } | Cut::Windows { .. } => empty,
        };
        HostShape::of_rows(&form, k, self.length, 1).map(|(shape, _)| shape)
    }
}

impl Table<'_> {
    /// Its buffer, as if it had a row map: that the table has a row for each segment is a matter of shapes.
    const fn buffer(self) -> (usize, TableRows) {
        (self.rows.saturating_mul(self.width), TableRows::Mapped(Spacing::dense(self.width)))
    }
}

impl Numbers<'_> {
    /// Checks in the order of the CPU engine.
    ///
    /// # Errors
    ///
    /// Those of the CPU engine.
    pub fn check(&self) -> Result<(), Error> {
        let source = match self.ks {
            None => Source::Immediate(self.k as i128),
            Some(Integers(Some(ks))) => Source::Sequence(ks),
            Some(Integers(None)) => Source::Immediate(0),
        };
        let shape = self.rows.resolve(&Lowered { source, lo: 0, hi: self.k as i128 })?;
        let count = shape.num_segments;
        if let Some((table, _, page_size)) = self.pages {
            // With an offset the indices may lie anywhere.
            let length = if self.index_offsets.is_none() { shape.max_size } else { 0 };
            pages_per_segment(table.buffer(), page_size, count as u64, length)?;
        }
        if let Some(mask) = self.mask {
            mask_words(mask.buffer(), count as u64, shape.max_size)?;
            if let Some(Integers(Some(map))) = &mask.row_map {
                shape.check_mask_rows(map, mask.rows)?;
            }
        }
        let leaves_keys_out = self.mask.is_some() || self.skips_keys;
        if self.index_offsets.is_some() || self.pages.is_some() {
            shape.check_mapping(&self.mapping(), &|_, _| !leaves_keys_out)?;
        }
        let Some(size) = self.packed_size.filter(|_| !leaves_keys_out) else { return Ok(()) };
        let items = (0..count).map(|row| shape.segment(row)).map(|row| row.k.min(row.len) as u128);
        long_enough(BufferName::KeysOut, items.sum(), size)
    }

    fn mapping(&self) -> Mapping<'_> {
        let offsets = self.index_offsets.map_or(Some(Source::Immediate(0)), |Integers(known)| {
            let each = known?.shortened();
            Some(if each.len() == 1 { Source::Deferred(each) } else { Source::Sequence(each) })
        });
        let pages =
            self.pages.map(|(Table { rows, width, row_map }, Integers(entries), page_size)| PageRows {
                entries: entries
                    .filter(|_| row_map.is_none_or(|map| map.0.is_some()))
                    .map(IntView::shortened),
                row_map: row_map.and_then(|map| map.0).map(IntView::shortened),
                rows,
                pitch: width,
                page_size,
            });
        let output = match self.indices {
            KeyType::I32 => IndexRange::I32,
            KeyType::U32 => IndexRange::U32,
            _ => IndexRange::I64,
        };
        Mapping { offsets, pages, output }
    }
}
