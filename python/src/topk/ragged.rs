//! Rows of any length in an array of one dimension.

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

#[derive(Clone, Copy)]
pub(crate) struct RaggedRows {
    /// Without `ends`, each row ends where the next begins.
    begins: Buffer,
    ends: Option<Buffer>,
    max_length: Option<usize>,
}

impl RaggedRows {
    /// The rows that the options name, if they do.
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
        check_prerequisite(&options.ends, options.offsets.is_none(), "begins")?;
        let begins = options.offsets.take().or(options.begins.take());
        begins
            .map(|begins| Self::new(inputs, x, begins, options.ends.take(), options.max_length.take()))
            .transpose()
    }

    /// Without `ends`, the `begins` are offsets.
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
        check_shape_limits(count.saturating_sub(ends.is_none().into()), 0).map_err(to_py_err)?;
        let ragged = Self {
            begins: inputs.convert_for_engine(begins, DtypeRule::OFFSETS)?,
            ends: ends
                .map(|ends| inputs.import_with_shape(ends, &[count], DtypeRule::OFFSETS))
                .transpose()?,
            max_length: max_length.map(|most| most.to_usize()).transpose()?,
        };
        // The selection would refuse them, too, but only after a broadcast had been copied, a mask packed, and
        // the results allocated.
        if x.device == Device::Cpu {
            // SAFETY: they are live arrays on the CPU, and this thread has the GIL.
            let integers = |each: Buffer| unsafe { each.as_integers() };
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

    /// Other rows under the same bound.
    pub(super) const fn with_windows(self, begins: Buffer, ends: Buffer) -> Self {
        Self { begins, ends: Some(ends), ..self }
    }

    /// The same rows, each cut to so many `keys`.
    pub(crate) fn clamp_length(self, keys: usize) -> Self {
        Self { max_length: Some(self.max_length.map_or(keys, |most| most.min(keys))), ..self }
    }

    /// The begins and the ends, unless the rows have offsets.
    pub(super) fn windows(self) -> Option<[Buffer; 2]> {
        Some([self.begins, self.ends?])
    }

    /// Some of the [windows](Self::windows).
    pub(super) fn slice_rows(self, rows: Range<usize>) -> Self {
        let own = |all: Buffer| Buffer { len: rows.len(), ..all.skip(rows.start) };
        Self { begins: own(self.begins), ends: self.ends.map(own), ..self }
    }

    pub(super) const fn max_length(self) -> Option<usize> {
        self.max_length
    }

    pub(crate) const fn row_count(self) -> usize {
        if self.ends.is_some() { self.begins.len } else { self.begins.len.saturating_sub(1) }
    }

    /// # Safety
    ///
    /// The buffers are as [`BorrowableMemory::borrow_input`] requires, and the keys are `K`s.
    pub(crate) unsafe fn as_segments<'a, K: Key, M: BorrowableMemory>(
        self,
        keys: Buffer,
    ) -> Segments<'a, K, M, WholeBuffer> {
        // SAFETY: the caller's promise, here and below. The other buffers choose their types.
        let keys = unsafe { M::borrow_input::<K>(keys) };
        let segments = with_type!(self.begins.dtype, B in [I64 i64, I32 i32, U64 u64] => {
            // SAFETY: as above.
            let begins = unsafe { M::borrow_input::<B>(self.begins) };
            match self.ends {
                None => Segments::ragged(keys, begins),
                Some(ends) => with_type!(ends.dtype, E in [I64 i64, I32 i32, U64 u64] => {
                    // SAFETY: as above.
                    Segments::windows(keys, begins, unsafe { M::borrow_input::<E>(ends) })
                }),
            }
        });
        self.max_length.map_or(segments, |most| segments.max_length(most))
    }
}
