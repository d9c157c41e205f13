//! The outputs of a selection: the arrays that the call returns, and the buffers that the engine writes.
//!
//! The type parameter of [`Outputs`] changes as a call proceeds. An [`OutputRequest`] says what the caller
//! wants. It is imported as an [`OutputTarget`], and then allocated as a [`PreparedOutput`], whose [`Buffer`]
//! the engine writes.

use super::fill::OutputFills;
use super::keys::SelectionKeys;
use crate::argument::{Argument, Object};
use crate::buffer::Buffer;
use crate::dtype::INDEX_DTYPES;
use crate::framework::Framework;
use crate::inputs::{CallInputs, append_dim};
use crate::output::{OutputLayout, OutputTarget, PreparedOutput, common_pitch, provided_array};
use cluster_topk::KeyType;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBool;

macro_rules! declare_outputs {
    ($count:literal: $($name:ident)*) => {
        /// One `T` for each result of `select`, in the order of the Python class `Selected` in `_topk.py`,
        /// which documents the fields.
        #[derive(Default)]
        pub(super) struct Outputs<T> {
            $(pub(super) $name: T,)*
        }

        const OUTPUT_NAMES: [&str; $count] = [$(stringify!($name)),*];

        impl<T> Outputs<T> {
            pub(super) const fn each_ref(&self) -> [&T; $count] {
                [$(&self.$name),*]
            }

            pub(super) const fn each_mut(&mut self) -> [&mut T; $count] {
                [$(&mut self.$name),*]
            }
        }
    };
}
declare_outputs!(7: values indices raw_indices item_counts kth_values better_counts tie_counts);

/// The number of *item outputs*, the results that have `k` items per row. They come first in [`Outputs`], and
/// the remaining results have one element per row.
const ITEM_OUTPUT_COUNT: usize = 3;

/// Whether the caller wants a result, and where.
#[derive(Default)]
pub(super) enum OutputRequest<'py> {
    #[default]
    Omit,
    Allocate,
    WriteTo(Argument<'py>),
}

impl<'py> Outputs<OutputRequest<'py>> {
    /// Returns the outputs of `topk`: the values and the indices, written to the pair `out` if it is given.
    pub(super) fn for_topk(out: Option<&Object<'py>>) -> PyResult<Self> {
        let Some(out) = out else {
            return Ok(Self {
                values: OutputRequest::Allocate,
                indices: OutputRequest::Allocate,
                ..Self::default()
            });
        };
        let not_a_pair = |_| PyTypeError::new_err("out must be a tuple of two arrays: values and indices");
        let (values, indices) = out.extract().map_err(not_a_pair)?;
        let (values, indices) = (Argument::new("out[0]", values), Argument::new("out[1]", indices));
        Ok(Self {
            values: OutputRequest::WriteTo(values),
            indices: OutputRequest::WriteTo(indices),
            ..Self::default()
        })
    }

    /// Returns the outputs of `select`. For each result, `arguments` has a boolean or the array to write to.
    pub(super) fn for_select(arguments: [Object<'py>; 7]) -> PyResult<Self> {
        let mut requests = Self::default();
        for ((request, name), value) in requests.each_mut().into_iter().zip(OUTPUT_NAMES).zip(arguments) {
            *request = match value.cast::<PyBool>().map(|flag| flag.is_true()) {
                Ok(true) => OutputRequest::Allocate,
                Ok(false) => OutputRequest::Omit,
                Err(_) => OutputRequest::WriteTo(Argument::new(name, value)),
            };
        }
        if requests.each_ref().into_iter().all(OutputRequest::is_omitted) {
            return Err(PyValueError::new_err("no result is wanted: values and indices are False"));
        }
        Ok(requests)
    }
}

impl OutputRequest<'_> {
    pub(super) const fn is_omitted(&self) -> bool {
        matches!(self, Self::Omit)
    }
}

impl<'py> Outputs<OutputRequest<'py>> {
    /// Returns whether the call asks for the k-th values, or for the counts of better or tied keys.
    pub(super) const fn has_kth(&self) -> bool {
        !(self.kth_values.is_omitted() && self.better_counts.is_omitted() && self.tie_counts.is_omitted())
    }

    /// Returns whether any requested result has one element per row.
    pub(super) const fn has_row_results(&self) -> bool {
        self.has_kth() || !self.item_counts.is_omitted()
    }

    /// Imports the output arrays that the caller has provided. Also returns the dtype of the indices, which
    /// is `requested_index_dtype`, or else the dtype of a provided index array, or else int64.
    #[inline]
    pub(super) fn import(
        self,
        framework: &Framework<'py>,
        keys: &SelectionKeys<'py>,
        requested_index_dtype: Option<KeyType>,
    ) -> PyResult<(Outputs<Option<OutputTarget<'py>>>, KeyType)> {
        let import = |request, shape: &[usize], allowed: &[KeyType]| match request {
            OutputRequest::Omit => Ok(None),
            OutputRequest::Allocate => Ok(Some(OutputTarget::New)),
            OutputRequest::WriteTo(Argument { name, value }) => framework
                .import_output(name, value, shape, allowed)
                .map(|array| Some(OutputTarget::Provided(array))),
        };
        let mut index_dtype = requested_index_dtype;
        let key_dtypes = [keys.buffer.dtype];
        let mut import_indices = |request| {
            let target = import(
                request,
                &keys.item_shape,
                index_dtype.as_ref().map_or(INDEX_DTYPES, core::slice::from_ref),
            )?;
            index_dtype = provided_array(&target).map(|array| array.dtype).or(index_dtype);
            PyResult::Ok(target)
        };
        // The library needs values, indices or k-th keys as an output. If the caller wants only counts,
        // allocate the k-th values too.
        let kth_values = match self.kth_values {
            OutputRequest::Omit if self.values.is_omitted() && self.indices.is_omitted() => {
                OutputRequest::Allocate
            }
            request => request,
        };
        let targets = Outputs {
            values: import(self.values, &keys.item_shape, &key_dtypes)?,
            indices: import_indices(self.indices)?,
            raw_indices: import_indices(self.raw_indices)?,
            item_counts: import(self.item_counts, &keys.batch_shape, &[KeyType::I32])?,
            kth_values: import(kth_values, &keys.batch_shape, &key_dtypes)?,
            better_counts: import(self.better_counts, &keys.batch_shape, &[KeyType::I32])?,
            tie_counts: import(self.tie_counts, &keys.batch_shape, &[KeyType::I32])?,
        };
        Ok((targets, index_dtype.unwrap_or(KeyType::I64)))
    }
}

impl<'py> Outputs<Option<OutputTarget<'py>>> {
    /// Returns the row pitch of the item outputs, if they are slices of wider arrays that the engine can
    /// write in place.
    #[inline]
    pub(super) fn item_pitch(
        &self,
        inputs: &CallInputs<'_, 'py>,
        keys: &SelectionKeys<'py>,
    ) -> Option<usize> {
        let targets = self.each_ref();
        // A pitch requires the items to run along the last dimension. With `ks`, the CPU engine would pad
        // each row up to the pitch, and so overwrite the gaps, and a GPU writes a prefilled temporary array.
        let supports_pitch = keys.dim + 1 == keys.item_shape.len() && keys.row_options.ks.is_none();
        let (item_targets, row_targets) = targets.split_at(ITEM_OUTPUT_COUNT);
        common_pitch(item_targets, row_targets, inputs, keys.buffer)
            .filter(|_| supports_pitch && keys.superset().is_none())
    }

    /// Allocates the outputs that the caller has not provided, and any temporary buffers.
    #[inline]
    pub(super) fn prepare(
        self,
        inputs: &CallInputs<'_, 'py>,
        keys: &SelectionKeys<'py>,
        (index_dtype, pitch): (KeyType, Option<usize>),
        fills: &OutputFills<'py>,
    ) -> PyResult<Outputs<Option<PreparedOutput<'py>>>> {
        let moved_shape = keys.is_dim_moved_last.then(|| append_dim(&keys.batch_shape, keys.k));
        let mut item_layout = OutputLayout {
            shape: &keys.item_shape,
            moved_dim: moved_shape.as_deref().map(|moved_shape| (keys.dim, moved_shape)),
            pitch,
            superset: None,
        };
        let mut row_layout =
            OutputLayout { shape: &keys.batch_shape, moved_dim: None, pitch: None, superset: None };
        let strides;
        if let Some(superset) = keys.superset() {
            strides = [superset.item_output_strides(keys.k), superset.row_output_strides()];
            item_layout.superset = Some((superset.row_count * keys.k, &strides[0]));
            row_layout.superset = Some((superset.row_count, &strides[1]));
        }
        let prepare = |target: Option<_>, layout, dtype, prefill| {
            target
                .map(|target| PreparedOutput::prepare(inputs, target, (layout, dtype), prefill, keys.buffer))
                .transpose()
        };
        let [value_fill, index_fill, kth_fill, count_fill] = fills.prefill_values();
        let key_dtype = keys.buffer.dtype;
        Ok(Outputs {
            values: prepare(self.values, item_layout, key_dtype, value_fill)?,
            indices: prepare(self.indices, item_layout, index_dtype, index_fill)?,
            raw_indices: prepare(self.raw_indices, item_layout, index_dtype, index_fill)?,
            item_counts: prepare(self.item_counts, row_layout, KeyType::I32, None)?,
            kth_values: prepare(self.kth_values, row_layout, key_dtype, kth_fill)?,
            better_counts: prepare(self.better_counts, row_layout, KeyType::I32, count_fill)?,
            tie_counts: prepare(self.tie_counts, row_layout, KeyType::I32, count_fill)?,
        })
    }
}

impl Outputs<Option<Buffer>> {
    /// Returns the outputs for a call that omits the first `rows` rows. `pitch` is the row pitch of the item
    /// outputs.
    pub(super) fn skip_rows(&self, rows: usize, pitch: usize) -> Self {
        let mut remaining = Self::default();
        for (i, (target, buffer)) in remaining.each_mut().into_iter().zip(self.each_ref()).enumerate() {
            let elements = if i < ITEM_OUTPUT_COUNT { rows * pitch } else { rows };
            *target = buffer.map(|buffer| buffer.skip(elements));
        }
        remaining
    }

    /// Returns placeholder outputs for any number of rows. See [`Buffer::unbounded`].
    pub(super) fn unbounded(&self) -> Self {
        let mut placeholders = Self::default();
        placeholders
            .each_mut()
            .into_iter()
            .zip(self.each_ref())
            .for_each(|(target, buffer)| *target = buffer.map(Buffer::unbounded));
        placeholders
    }
}

impl Outputs<Option<PreparedOutput<'_>>> {
    /// Returns the buffers that the engine writes, and rejects outputs that share memory, as far as
    /// [`PreparedOutput::check_disjoint`] can tell.
    pub(super) fn buffers(&self) -> PyResult<Outputs<Option<Buffer>>> {
        let mut buffers = Outputs::default();
        let outputs = self.each_ref();
        for (i, (buffer, output)) in buffers.each_mut().into_iter().zip(outputs).enumerate() {
            let Some(output) = output else { continue };
            outputs[..i].iter().copied().flatten().try_for_each(|earlier| earlier.check_disjoint(output))?;
            *buffer = Some(output.buffer);
        }
        Ok(buffers)
    }
}
