//! Ragged rows: rows of different lengths in a one-dimensional array.

use super::options::{Options, check_prerequisite};
use crate::argument::Argument;
use crate::array::{Array, Device};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::{to_py_err, to_py_err_with_rows};
use crate::inputs::{CallInputs, DtypeRule};
use crate::messages::RowLabels;
use cluster_topk::partial_checks::{self, LayoutToCheck, check_shape_limits};
use cluster_topk::segments::WholeBuffer;
use cluster_topk::{Key, Segments};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::ops::Range;

/// The boundaries of ragged rows, given either as offsets or as *windows* (pairs of a begin and an end).
#[derive(Clone, Copy)]
pub(crate) struct RaggedRows {
    /// The position of each row's first key. If `ends` is `None`, these are offsets: each row ends where the
    /// next one begins, and there is one more entry than there are rows.
    begins: Buffer,
    ends: Option<Buffer>,
    /// An upper bound on the row lengths. The CPU engine rejects a longer row, and a GPU truncates it.
    max_length: Option<usize>,
}

impl RaggedRows {
    /// Consumes the options that describe ragged rows. Returns `None` if the call has no ragged rows.
    pub(super) fn from_options<'py>(
        options: &mut Options<'py>,
        inputs: &mut CallInputs<'_, 'py>,
        x: &Array<'py>,
    ) -> PyResult<Option<Self>> {
        check_prerequisite(
            &options.begins,
            options.ends.is_some() && options.offsets.is_none(),
            "ends, and no offsets",
        )?;
        // `ends` cannot be combined with `offsets`, and the message suggests `begins` instead. `ends` without
        // either is not an error here, because evenly spaced rows accept it together with `starts`.
        check_prerequisite(&options.ends, options.offsets.is_none(), "begins")?;
        let begins = options.offsets.take().or(options.begins.take());
        begins
            .map(|begins| Self::new(inputs, x, begins, options.ends.take(), options.max_length.take()))
            .transpose()
    }

    /// Imports the boundaries of ragged rows in `x`. If `ends` is `None`, `begins` holds offsets. On the CPU,
    /// this also checks the boundaries' values.
    pub(crate) fn new<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        x: &Array<'py>,
        begins: Argument<'py>,
        ends: Option<Argument<'py>>,
        max_length: Option<Argument<'py>>,
    ) -> PyResult<Self> {
        let name = begins.name;
        if x.shape.len() != 1 {
            return Err(PyValueError::new_err(format!("{name} needs an x of one dimension")));
        }
        let begins = inputs.import_array_or_list(&begins, DtypeRule::OFFSETS)?;
        let [count] = begins.shape[..] else {
            let shape = &begins.shape;
            return Err(PyValueError::new_err(format!(
                "{name} has the shape {shape:?}: it must have one dimension"
            )));
        };
        // Offsets have one more entry than there are rows.
        let row_count = count.saturating_sub(ends.is_none().into());
        // Check only the number of rows here, by passing a length that is always valid.
        let row_length = 0;
        check_shape_limits(row_count, row_length).map_err(to_py_err)?;
        let ragged = Self {
            begins: inputs.convert_for_engine(begins, DtypeRule::OFFSETS)?,
            ends: ends
                .map(|ends| inputs.import_with_shape(ends, &[count], DtypeRule::OFFSETS))
                .transpose()?,
            max_length: max_length.map(|length| length.to_usize()).transpose()?,
        };
        // The library would reject invalid rows too, but only after a broadcast `x` had been copied, the mask
        // had been packed and the results had been allocated.
        if x.device == Device::Cpu {
            // SAFETY: `inputs` keeps the begins and ends alive, they are on the CPU like `x`, and the GIL is
            // held.
            let integers = |buffer: Buffer| unsafe { buffer.as_integers() };
            let (begins, count) = (integers(ragged.begins), ragged.row_count());
            let layout = ragged.ends.map_or(LayoutToCheck::Ragged { offsets: begins }, |ends| {
                LayoutToCheck::Windows { begins, ends: integers(ends) }
            });
            let rows = partial_checks::RowsToCheck {
                count,
                length: x.shape[0],
                max_length: ragged.max_length,
                layout,
            };
            rows.check().map_err(|error| to_py_err_with_rows(&error, RowLabels::from_shape(&[count])))?;
        }
        Ok(ragged)
    }

    /// Replaces the rows with the given windows, and keeps `max_length`.
    pub(super) const fn with_windows(self, begins: Buffer, ends: Buffer) -> Self {
        Self { begins, ends: Some(ends), ..self }
    }

    /// Lowers the upper bound on the row lengths to `limit`, unless it is already lower. A GPU truncates
    /// longer rows.
    pub(crate) fn clamp_length(self, limit: usize) -> Self {
        Self { max_length: Some(self.max_length.map_or(limit, |length| length.min(limit))), ..self }
    }

    /// Returns the begins and the ends, or `None` if the rows are given by offsets.
    pub(super) fn windows(self) -> Option<[Buffer; 2]> {
        Some([self.begins, self.ends?])
    }

    /// Returns a subrange of the rows, which must be [windows](Self::windows).
    pub(super) fn slice_rows(self, rows: Range<usize>) -> Self {
        let slice = |buffer: Buffer| Buffer { len: rows.len(), ..buffer.skip(rows.start) };
        Self { begins: slice(self.begins), ends: self.ends.map(slice), ..self }
    }

    pub(super) const fn max_length(self) -> Option<usize> {
        self.max_length
    }

    pub(crate) const fn row_count(self) -> usize {
        if self.ends.is_some() { self.begins.len } else { self.begins.len.saturating_sub(1) }
    }

    /// Borrows `keys` as the library's segments, with one segment for each row.
    ///
    /// # Safety
    ///
    /// `keys` and the rows' begins and ends must meet the conditions of [`BorrowableMemory::borrow_input`],
    /// and the keys must be of type `K`.
    pub(crate) unsafe fn as_segments<'a, K: Key, M: BorrowableMemory>(
        self,
        keys: Buffer,
    ) -> Segments<'a, K, M, WholeBuffer> {
        // SAFETY: the caller guarantees that the keys stay readable in `M`, and are of type `K`.
        let keys = unsafe { M::borrow_input::<K>(keys) };
        let segments = with_type!(self.begins.dtype, B in [I64 i64, I32 i32, U64 u64] => {
            // SAFETY: the caller guarantees that the begins stay readable in `M`, and `B` is their dtype.
            let begins = unsafe { M::borrow_input::<B>(self.begins) };
            match self.ends {
                None => Segments::ragged(keys, begins),
                Some(ends) => with_type!(ends.dtype, E in [I64 i64, I32 i32, U64 u64] => {
                    // SAFETY: the caller guarantees that the ends stay readable in `M`, and `E` is their
                    // dtype.
                    Segments::windows(keys, begins, unsafe { M::borrow_input::<E>(ends) })
                }),
            }
        });
        self.max_length.map_or(segments, |length| segments.max_length(length))
    }
}
