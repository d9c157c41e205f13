//! The keyword arguments. `Options` in `_options.py` describes them.

use crate::argument::Argument;
use crate::array::{Device, Dims};
use crate::buffer::Buffer;
use crate::inputs::{CallInputs, DtypeRule, MaskedKeys, RowTable, is_array};
use crate::messages::RowLabels;
use cluster_topk::NanOrder;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

macro_rules! declare_options {
    ($($name:ident)*) => {
        /// Those that are given, and not `None`.
        #[derive(Default)]
        pub(super) struct Options<'py> {
            $(pub(super) $name: Option<Argument<'py>>,)*
            /// All of them, if there are any.
            pub(super) given: Option<Bound<'py, PyDict>>,
        }

        impl<'py> Options<'py> {
            pub(super) fn read(&mut self, given: &Bound<'py, PyDict>) -> PyResult<()> {
                self.given = (!given.is_empty()).then(|| given.clone());
                for (name, value) in given {
                    let value = Some(value).filter(|value| !value.is_none());
                    match name.cast::<PyString>()?.to_str()? {
                        $(stringify!($name) => self.$name = value.map(|value| Argument::new(stringify!($name), value)),)*
                        name => return Err(PyTypeError::new_err(format!("unexpected keyword argument '{name}'"))),
                    }
                }
                Ok(())
            }
        }
    };
}
declare_options! {
    lengths starts offsets begins ends max_length next_n ks
    mask mask_rows skip_negative_infinity always_first always_last nans by_magnitude
    index_offsets page_table page_rows page_size index_dtype fill_value fill_index
    determinism tie_break order
}

/// What is added to the indices.
#[derive(Clone, Copy)]
pub(super) enum IndexOffsets {
    Scalar(i64),
    Shared(Buffer),
    PerRow(Buffer),
}

/// How far each row reaches.
#[derive(Clone, Copy)]
pub(super) struct RowLengths {
    pub(super) sizes: Buffer,
    /// Whether they count from the front of a row, and not from its start.
    pub(super) are_ends: bool,
    /// So many rows share one.
    pub(super) next_n: usize,
    /// No row has more keys.
    pub(super) max_length: usize,
}

/// The options that say which keys are selected, and what becomes of their indices.
#[derive(Default)]
pub(super) struct RowOptions {
    pub(super) lengths: Option<RowLengths>,
    pub(super) starts: Option<Buffer>,
    pub(super) ks: Option<Buffer>,
    /// Whether the engine fills the rows behind their `ks`, too. On a GPU that would leave the fast path.
    pub(super) fills_to_pitch: bool,
    pub(super) mask: Option<RowTable>,
    pub(super) skips_negative_infinity: bool,
    pub(super) by_magnitude: bool,
    /// The keys at the front and at the end of a row that are always selected.
    pub(super) always_selected: [usize; 2],
    pub(super) index_offsets: Option<IndexOffsets>,
    /// With the size of a page.
    pub(super) pages: Option<(RowTable, usize)>,
}

impl RowOptions {
    /// For rows of this `shape`.
    pub(super) fn row_names<'a>(&self, shape: &'a [usize]) -> RowLabels<'a> {
        let are_lengths_given = self.lengths.is_some_and(|lengths| !lengths.are_ends && lengths.next_n == 1);
        RowLabels { shape, are_lengths_given }
    }

    /// Those of ragged rows, behind so many of the `rows`.
    pub(super) fn skip_rows(&self, rows: usize) -> Self {
        let of_offsets = |offsets| {
            if let IndexOffsets::PerRow(each) = offsets {
                IndexOffsets::PerRow(each.skip(rows))
            } else {
                offsets
            }
        };
        Self {
            ks: self.ks.map(|ks| ks.skip(rows)),
            mask: self.mask.map(|mask| mask.skip_rows(rows)),
            index_offsets: self.index_offsets.map(of_offsets),
            pages: self.pages.map(|(table, size)| (table.skip_rows(rows), size)),
            ..*self
        }
    }

    /// The same for any number of rows, up to the `longest_row`. See [`Buffer::unbounded`].
    pub(super) fn unbounded(&self, longest_row: usize) -> Self {
        let of_offsets = |offsets| {
            if let IndexOffsets::PerRow(each) = offsets {
                IndexOffsets::PerRow(each.unbounded())
            } else {
                offsets
            }
        };
        Self {
            lengths: self.lengths.map(|lengths| RowLengths {
                sizes: lengths.sizes.unbounded(),
                max_length: usize::MAX,
                ..lengths
            }),
            starts: self.starts.map(Buffer::unbounded),
            ks: self.ks.map(Buffer::unbounded),
            mask: self.mask.map(RowTable::unbounded),
            index_offsets: self.index_offsets.map(of_offsets),
            pages: self.pages.map(|(table, size)| (table.unbounded().with_min_width(longest_row), size)),
            ..*self
        }
    }
}

/// Refuses an option without another that it needs.
pub(super) fn check_prerequisite(
    option: &Option<Argument<'_>>,
    has_other: bool,
    other: &str,
) -> PyResult<()> {
    match option {
        Some(Argument { name, .. }) if !has_other => {
            Err(PyValueError::new_err(format!("{name} needs {other}")))
        }
        _ => Ok(()),
    }
}

/// Reads an option, if it is given.
pub(super) fn take_option<'py, T>(
    option: &mut Option<Argument<'py>>,
    read: impl FnOnce(Argument<'py>) -> PyResult<T>,
) -> PyResult<Option<T>> {
    option.take().map(read).transpose()
}

impl<'py> Options<'py> {
    /// What is not named is as strong as the rest allows.
    pub(super) fn take_contract(&mut self, is_sorted: bool) -> PyResult<Contract> {
        let determinism = take_option(&mut self.determinism, |word| {
            word.parse_choice(&Determinism::ALL, Determinism::word)
        })?
        .unwrap_or(Determinism::GpuToGpu);
        let tie_break =
            take_option(&mut self.tie_break, |word| word.parse_choice(&TieBreak::ALL, TieBreak::word))?;
        let tie_break = tie_break.unwrap_or(match determinism {
            Determinism::GpuToGpu => TieBreak::PreferSmallerIndex,
            _ => TieBreak::Unspecified,
        });
        let order = take_option(&mut self.order, |word| {
            word.parse_choice(&OutputOrdering::ALL, OutputOrdering::word)
        })?;
        let ordering = match (order, is_sorted) {
            (order, true) => order.unwrap_or(OutputOrdering::StableSorted),
            (None | Some(OutputOrdering::Unsorted), false) => OutputOrdering::Unsorted,
            (Some(order), false) => {
                return Err(PyValueError::new_err(format!("order is '{order}', but sorted is False")));
            }
        };
        Ok(Contract { determinism, tie_break, ordering })
    }

    /// `lengths`, or `ends` beside `starts`, and what says more about them. Ragged rows have taken their
    /// options.
    fn import_lengths(
        &mut self,
        inputs: &mut CallInputs<'_, 'py>,
        rows: &[usize],
    ) -> PyResult<Option<RowLengths>> {
        check_prerequisite(
            &self.ends,
            self.starts.is_some() && self.lengths.is_none(),
            "begins, or starts and no lengths",
        )?;
        let are_ends = self.ends.is_some();
        let sizes = self.lengths.take().or(self.ends.take());
        check_prerequisite(&self.starts, sizes.is_some(), "lengths or ends")?;
        check_prerequisite(&self.next_n, sizes.is_some(), "lengths, or starts and ends")?;
        check_prerequisite(&self.max_length, sizes.is_some(), "offsets, ends or lengths")?;
        let Some(sizes) = sizes else { return Ok(None) };
        let next_n = take_option(&mut self.next_n, |rows| rows.to_usize())?.unwrap_or(1);
        let mut shape = Dims::from(rows);
        let last = rows.last().copied().unwrap_or(1);
        if next_n == 0 || !last.is_multiple_of(next_n) {
            let text = format!("next_n is {next_n}: it must divide the last dimension of the rows, {last}");
            return Err(PyValueError::new_err(text));
        }
        if let Some(last) = shape.last_mut() {
            *last /= next_n;
        }
        let most = take_option(&mut self.max_length, |most| most.to_usize())?.unwrap_or(usize::MAX);
        Ok(Some(RowLengths {
            sizes: inputs.import_with_shape(sizes, &shape, DtypeRule::INTEGERS)?,
            are_ends,
            next_n,
            max_length: most,
        }))
    }

    /// Imports the arrays. `rows` is the shape of the rows, which lie along `dim` of an array of this
    /// `shape`.
    pub(super) fn import_row_options(
        &mut self,
        inputs: &mut CallInputs<'_, 'py>,
        rows: &[usize],
        (shape, dim): (&[usize], usize),
        is_ragged: bool,
    ) -> PyResult<RowOptions> {
        let Some(given) = self.given.clone() else { return Ok(RowOptions::default()) };
        check_prerequisite(
            &self.lengths,
            !is_ragged,
            "rows: offsets, or begins and ends, give the lengths already",
        )?;
        check_prerequisite(&self.mask_rows, self.mask.is_some(), "a mask")?;
        check_prerequisite(&self.page_rows, self.page_table.is_some(), "a page_table")?;
        let lengths = self.import_lengths(inputs, rows)?;
        let mut numbers =
            |option| take_option(option, |each| inputs.import_with_shape(each, rows, DtypeRule::INTEGERS));
        let starts = numbers(&mut self.starts)?;
        let ks = numbers(&mut self.ks)?;
        let keys = MaskedKeys { shape, dim, options: Some(&given) };
        let mask = take_option(&mut self.mask, |mask| {
            inputs.import_mask((mask, self.mask_rows.take()), rows, keys)
        })?;
        let pages = match (self.page_table.take(), take_option(&mut self.page_size, |size| size.to_usize())?)
        {
            (None, None) => None,
            (Some(table), Some(size)) => {
                Some((inputs.import_page_table((table, self.page_rows.take()), rows)?, size))
            }
            _ => return Err(PyValueError::new_err("page_table and a positive page_size go together")),
        };
        let index_offsets = take_option(&mut self.index_offsets, |offsets| {
            if !is_array(&offsets)? {
                let outside = |_| PyValueError::new_err("index_offsets is too large: int64 cannot hold it");
                return offsets.to_integer()?.try_into().map(IndexOffsets::Scalar).map_err(outside);
            }
            let (buffer, is_shared) = inputs.import_per_row_or_shared(offsets, rows, DtypeRule::INTEGERS)?;
            Ok(if is_shared { IndexOffsets::Shared(buffer) } else { IndexOffsets::PerRow(buffer) })
        })?;
        let count = |option| take_option(option, |count| count.to_usize()).map(Option::unwrap_or_default);
        let always = [count(&mut self.always_first)?, count(&mut self.always_last)?];
        let flag = |option| take_option(option, |flag| flag.to_bool()).map(Option::unwrap_or_default);
        let skips_negative_infinity = flag(&mut self.skip_negative_infinity)?;
        let by_magnitude = flag(&mut self.by_magnitude)?;
        Ok(RowOptions {
            lengths,
            starts,
            ks,
            fills_to_pitch: ks.is_some() && inputs.framework.device == Device::Cpu,
            mask,
            skips_negative_infinity,
            by_magnitude,
            always_selected: always,
            index_offsets,
            pages,
        })
    }
}

pub(crate) fn parse_nan_order(word: Argument<'_>) -> PyResult<NanOrder> {
    word.parse_choice(&NanOrder::ALL, |nans| match nans {
        NanOrder::BySignAndPayload => "by_sign_and_payload",
        NanOrder::Largest => "largest",
        NanOrder::Smallest => "smallest",
        NanOrder::Last => "last",
    })
}
