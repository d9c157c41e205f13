//! The keyword options of `topk` and `select`. `Options` in `_options.py` documents them.

use super::booleans::UnpackedMask;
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
        /// The keyword arguments of a call. A field is `None` if the argument is missing, is Python's `None`,
        /// or has already been consumed by [`take_option`] or the like.
        #[derive(Default)]
        pub(super) struct Options<'py> {
            $(pub(super) $name: Option<Argument<'py>>,)*
            /// The dictionary of all keyword arguments, unless it is empty.
            pub(super) kwargs: Option<Bound<'py, PyDict>>,
        }

        impl<'py> Options<'py> {
            /// Fills the fields from `kwargs`, and rejects unknown keywords.
            pub(super) fn parse(&mut self, kwargs: &Bound<'py, PyDict>) -> PyResult<()> {
                self.kwargs = (!kwargs.is_empty()).then(|| kwargs.clone());
                for (name, value) in kwargs {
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

/// The offsets that are added to the selected indices.
#[derive(Clone, Copy)]
pub(super) enum IndexOffsets {
    Scalar(i64),
    /// An array with a single offset for all rows.
    Shared(Buffer),
    PerRow(Buffer),
}

/// The lengths of the rows, or their ends.
#[derive(Clone, Copy)]
pub(super) struct RowLengths {
    pub(super) sizes: Buffer,
    /// Whether `sizes` holds ends, which count from position 0 of a row, instead of lengths, which count from
    /// the row's start.
    pub(super) are_ends: bool,
    /// The number of consecutive rows that share one entry of `sizes`, as in speculative decoding. The last
    /// of those rows has the given size, and each earlier row is one key shorter than the next.
    pub(super) next_n: usize,
    /// An upper bound on the row lengths, or `usize::MAX` if there is none.
    pub(super) max_length: usize,
}

/// The imported options that say which keys are selected, and how their indices are mapped.
#[derive(Default)]
pub(super) struct RowOptions {
    pub(super) lengths: Option<RowLengths>,
    /// The position within each row at which its keys begin.
    pub(super) starts: Option<Buffer>,
    /// The number of items to select from each row, at most the call's `k`.
    pub(super) ks: Option<Buffer>,
    /// Whether the engine also pads each output row from its entry in `ks` up to the call's `k`. It is true
    /// for a call with `ks` on the CPU. On a GPU, this padding would rule out the serving kernel's fast path,
    /// so the outputs are filled in advance instead.
    pub(super) fills_to_pitch: bool,
    pub(super) mask: Option<RowTable>,
    /// Takes the place of `mask` if a GPU reads the booleans in place.
    pub(super) unpacked_mask: Option<UnpackedMask>,
    pub(super) skips_negative_infinity: bool,
    pub(super) by_magnitude: bool,
    /// The numbers of keys at the beginning and at the end of a row that are always selected.
    pub(super) always_selected: [usize; 2],
    pub(super) index_offsets: Option<IndexOffsets>,
    /// The page table and the page size.
    pub(super) pages: Option<(RowTable, usize)>,
}

impl RowOptions {
    /// Returns what error messages need to name a row of a batch of this `shape`.
    pub(super) fn row_labels<'a>(&self, shape: &'a [usize]) -> RowLabels<'a> {
        let are_lengths_given = self.lengths.is_some_and(|lengths| !lengths.are_ends && lengths.next_n == 1);
        RowLabels { shape, are_lengths_given }
    }

    /// Returns the options for a call that omits the first `rows` rows. The rows must be ragged, because this
    /// does not adjust `lengths` or `starts`.
    pub(super) fn skip_rows(&self, rows: usize) -> Self {
        let skip_offsets = |offsets| {
            if let IndexOffsets::PerRow(buffer) = offsets {
                IndexOffsets::PerRow(buffer.skip(rows))
            } else {
                offsets
            }
        };
        Self {
            ks: self.ks.map(|ks| ks.skip(rows)),
            mask: self.mask.map(|mask| mask.skip_rows(rows)),
            index_offsets: self.index_offsets.map(skip_offsets),
            pages: self.pages.map(|(table, size)| (table.skip_rows(rows), size)),
            ..*self
        }
    }

    /// Returns placeholder options for any number of rows. See [`Buffer::unbounded`]. A page table is widened
    /// to cover rows of `max_row_length` keys, but a mask with several rows keeps its width.
    pub(super) fn unbounded(&self, max_row_length: usize) -> Self {
        let unbounded_offsets = |offsets| {
            if let IndexOffsets::PerRow(buffer) = offsets {
                IndexOffsets::PerRow(buffer.unbounded())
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
            index_offsets: self.index_offsets.map(unbounded_offsets),
            pages: self.pages.map(|(table, size)| (table.unbounded().with_min_width(max_row_length), size)),
            ..*self
        }
    }
}

/// If `option` is given and `is_met` is false, raises an error that says that the option needs
/// `prerequisite`.
pub(super) fn check_prerequisite(
    option: &Option<Argument<'_>>,
    is_met: bool,
    prerequisite: &str,
) -> PyResult<()> {
    match option {
        Some(Argument { name, .. }) if !is_met => {
            Err(PyValueError::new_err(format!("{name} needs {prerequisite}")))
        }
        _ => Ok(()),
    }
}

/// Removes an option and parses it, if it is given.
pub(super) fn take_option<'py, T>(
    option: &mut Option<Argument<'py>>,
    parse: impl FnOnce(Argument<'py>) -> PyResult<T>,
) -> PyResult<Option<T>> {
    option.take().map(parse).transpose()
}

impl<'py> Options<'py> {
    /// Consumes the options that make up the contract. Each missing option gets the strongest guarantee that
    /// is compatible with the given ones and with `is_sorted`, the call's argument `sorted`.
    pub(super) fn take_contract(&mut self, is_sorted: bool) -> PyResult<Contract> {
        let determinism = take_option(&mut self.determinism, |argument| {
            argument.parse_choice(&Determinism::ALL, Determinism::word)
        })?
        .unwrap_or(Determinism::GpuToGpu);
        let tie_break = take_option(&mut self.tie_break, |argument| {
            argument.parse_choice(&TieBreak::ALL, TieBreak::word)
        })?;
        let tie_break = tie_break.unwrap_or(match determinism {
            Determinism::GpuToGpu => TieBreak::PreferSmallerIndex,
            _ => TieBreak::Unspecified,
        });
        let order = take_option(&mut self.order, |argument| {
            argument.parse_choice(&OutputOrdering::ALL, OutputOrdering::word)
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

    /// Imports `lengths` or `ends`, together with `next_n` and `max_length`. For ragged rows,
    /// [`RaggedRows::from_options`](super::ragged::RaggedRows::from_options) has already consumed `ends` and
    /// `max_length`.
    fn import_lengths(
        &mut self,
        inputs: &mut CallInputs<'_, 'py>,
        batch_shape: &[usize],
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
        let next_n = take_option(&mut self.next_n, |next_n| next_n.to_usize())?.unwrap_or(1);
        let mut shape = Dims::from(batch_shape);
        let last = batch_shape.last().copied().unwrap_or(1);
        if next_n == 0 || !last.is_multiple_of(next_n) {
            let text = format!("next_n is {next_n}: it must divide the last dimension of the rows, {last}");
            return Err(PyValueError::new_err(text));
        }
        if let Some(last) = shape.last_mut() {
            *last /= next_n;
        }
        let max_length = take_option(&mut self.max_length, |length| length.to_usize())?.unwrap_or(usize::MAX);
        Ok(Some(RowLengths {
            sizes: inputs.import_with_shape(sizes, &shape, DtypeRule::INTEGERS)?,
            are_ends,
            next_n,
            max_length,
        }))
    }

    /// Consumes and imports the [`RowOptions`]. The keys are an array of this `shape`, with rows along `dim`.
    pub(super) fn import_row_options(
        &mut self,
        inputs: &mut CallInputs<'_, 'py>,
        batch_shape: &[usize],
        (shape, dim): (&[usize], usize),
        is_ragged: bool,
    ) -> PyResult<RowOptions> {
        // A call without keyword arguments has nothing to import.
        let Some(kwargs) = self.kwargs.clone() else { return Ok(RowOptions::default()) };
        check_prerequisite(
            &self.lengths,
            !is_ragged,
            "rows: offsets, or begins and ends, give the lengths already",
        )?;
        check_prerequisite(&self.mask_rows, self.mask.is_some(), "a mask")?;
        check_prerequisite(&self.page_rows, self.page_table.is_some(), "a page_table")?;
        let lengths = self.import_lengths(inputs, batch_shape)?;
        let mut import_per_row = |option| {
            take_option(option, |array| inputs.import_with_shape(array, batch_shape, DtypeRule::INTEGERS))
        };
        let starts = import_per_row(&mut self.starts)?;
        let ks = import_per_row(&mut self.ks)?;
        let keys = MaskedKeys { shape, dim, options: Some(&kwargs) };
        let mask = take_option(&mut self.mask, |mask| {
            inputs.import_mask((mask, self.mask_rows.take()), batch_shape, keys)
        })?;
        let pages = match (self.page_table.take(), take_option(&mut self.page_size, |size| size.to_usize())?)
        {
            (None, None) => None,
            (Some(table), Some(size)) => {
                Some((inputs.import_page_table((table, self.page_rows.take()), batch_shape)?, size))
            }
            _ => return Err(PyValueError::new_err("page_table and a positive page_size go together")),
        };
        let index_offsets = take_option(&mut self.index_offsets, |offsets| {
            if !is_array(&offsets)? {
                let overflow_error =
                    |_| PyValueError::new_err("index_offsets is too large: int64 cannot hold it");
                return offsets.to_integer()?.try_into().map(IndexOffsets::Scalar).map_err(overflow_error);
            }
            let (buffer, is_shared) =
                inputs.import_per_row_or_shared(offsets, batch_shape, DtypeRule::INTEGERS)?;
            Ok(if is_shared { IndexOffsets::Shared(buffer) } else { IndexOffsets::PerRow(buffer) })
        })?;
        let count = |option| take_option(option, |count| count.to_usize()).map(Option::unwrap_or_default);
        let always_selected = [count(&mut self.always_first)?, count(&mut self.always_last)?];
        let flag = |option| take_option(option, |flag| flag.to_bool()).map(Option::unwrap_or_default);
        let skips_negative_infinity = flag(&mut self.skip_negative_infinity)?;
        let by_magnitude = flag(&mut self.by_magnitude)?;
        Ok(RowOptions {
            lengths,
            starts,
            ks,
            fills_to_pitch: ks.is_some() && inputs.framework.device == Device::Cpu,
            mask,
            unpacked_mask: None,
            skips_negative_infinity,
            by_magnitude,
            always_selected,
            index_offsets,
            pages,
        })
    }
}

pub(crate) fn parse_nan_order(argument: Argument<'_>) -> PyResult<NanOrder> {
    argument.parse_choice(&NanOrder::ALL, |nans| match nans {
        NanOrder::BySignAndPayload => "by_sign_and_payload",
        NanOrder::Largest => "largest",
        NanOrder::Smallest => "smallest",
        NanOrder::Last => "last",
    })
}
