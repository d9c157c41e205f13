//! The arrays that a call returns, and those that the engine writes.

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
        /// Something for each result of `select`, in the order of `Selected`.
        #[derive(Default)]
        pub(super) struct Outputs<T> {
            $(pub(super) $name: T,)*
        }

        const NAMES: [&str; $count] = [$(stringify!($name)),*];

        impl<T> Outputs<T> {
            pub(super) const fn each(&self) -> [&T; $count] {
                [$(&self.$name),*]
            }

            pub(super) const fn each_mut(&mut self) -> [&mut T; $count] {
                [$(&mut self.$name),*]
            }
        }
    };
}
declare_outputs!(7: values indices raw_indices item_counts kth_values better_counts tie_counts);

/// So many results, the first, have `k` items for each row. The others have one element.
const ITEM_OUTPUT_COUNT: usize = 3;

/// What the caller has said about a result.
#[derive(Default)]
pub(super) enum OutputRequest<'py> {
    #[default]
    Omit,
    Allocate,
    WriteTo(Argument<'py>),
}

impl<'py> Outputs<OutputRequest<'py>> {
    /// Those of `topk`.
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

    /// Those of `select`: a flag or an array for each.
    pub(super) fn for_select(given: [Object<'py>; 7]) -> PyResult<Self> {
        let mut all = Self::default();
        for ((wanted, name), value) in all.each_mut().into_iter().zip(NAMES).zip(given) {
            *wanted = match value.cast::<PyBool>().map(|flag| flag.is_true()) {
                Ok(true) => OutputRequest::Allocate,
                Ok(false) => OutputRequest::Omit,
                Err(_) => OutputRequest::WriteTo(Argument::new(name, value)),
            };
        }
        if all.each().into_iter().all(OutputRequest::is_omitted) {
            return Err(PyValueError::new_err("no result is wanted: values and indices are False"));
        }
        Ok(all)
    }
}

impl OutputRequest<'_> {
    pub(super) const fn is_omitted(&self) -> bool {
        matches!(self, Self::Omit)
    }
}

impl<'py> Outputs<OutputRequest<'py>> {
    /// Whether anything is wanted of the k-th keys.
    pub(super) const fn has_kth(&self) -> bool {
        !(self.kth_values.is_omitted() && self.better_counts.is_omitted() && self.tie_counts.is_omitted())
    }

    /// Whether a result has one element for each row.
    pub(super) const fn has_row_results(&self) -> bool {
        self.has_kth() || !self.item_counts.is_omitted()
    }

    /// Imports the caller's arrays. Also returns the type of the indices, which these choose unless it is
    /// `named`.
    #[inline]
    pub(super) fn import(
        self,
        framework: &Framework<'py>,
        keys: &SelectionKeys<'py>,
        named: Option<KeyType>,
    ) -> PyResult<(Outputs<Option<OutputTarget<'py>>>, KeyType)> {
        let import = |wanted, shape: &[usize], allowed: &[KeyType]| match wanted {
            OutputRequest::Omit => Ok(None),
            OutputRequest::Allocate => Ok(Some(OutputTarget::New)),
            OutputRequest::WriteTo(Argument { name, value }) => framework
                .import_output(name, value, shape, allowed)
                .map(|array| Some(OutputTarget::Provided(array))),
        };
        let mut index = named;
        let key = [keys.buffer.dtype];
        let mut of_indices = |wanted| {
            let target =
                import(wanted, &keys.item_shape, index.as_ref().map_or(INDEX_DTYPES, core::slice::from_ref))?;
            index = provided_array(&target).map(|array| array.dtype).or(index);
            PyResult::Ok(target)
        };
        // A request has items or k-th keys.
        let kth_values = match self.kth_values {
            OutputRequest::Omit if self.values.is_omitted() && self.indices.is_omitted() => {
                OutputRequest::Allocate
            }
            wanted => wanted,
        };
        let targets = Outputs {
            values: import(self.values, &keys.item_shape, &key)?,
            indices: of_indices(self.indices)?,
            raw_indices: of_indices(self.raw_indices)?,
            item_counts: import(self.item_counts, &keys.batch_shape, &[KeyType::I32])?,
            kth_values: import(kth_values, &keys.batch_shape, &key)?,
            better_counts: import(self.better_counts, &keys.batch_shape, &[KeyType::I32])?,
            tie_counts: import(self.tie_counts, &keys.batch_shape, &[KeyType::I32])?,
        };
        Ok((targets, index.unwrap_or(KeyType::I64)))
    }
}

impl<'py> Outputs<Option<OutputTarget<'py>>> {
    /// The distance between the rows of items, if the engine writes them into slices of wider arrays.
    #[inline]
    pub(super) fn item_pitch(
        &self,
        inputs: &CallInputs<'_, 'py>,
        keys: &SelectionKeys<'py>,
    ) -> Option<usize> {
        let all = self.each();
        let is_as_written = keys.dim + 1 == keys.item_shape.len() && keys.row_options.ks.is_none();
        let (with_items, others) = all.split_at(ITEM_OUTPUT_COUNT);
        common_pitch(with_items, others, inputs, keys.buffer)
            .filter(|_| is_as_written && keys.superset().is_none())
    }

    /// Allocates what is missing.
    #[inline]
    pub(super) fn prepare(
        self,
        inputs: &CallInputs<'_, 'py>,
        keys: &SelectionKeys<'py>,
        (index, pitch): (KeyType, Option<usize>),
        filling: &OutputFills<'py>,
    ) -> PyResult<Outputs<Option<PreparedOutput<'py>>>> {
        let moved = keys.is_dim_moved_last.then(|| append_dim(&keys.batch_shape, keys.k));
        let mut items = OutputLayout {
            shape: &keys.item_shape,
            moved_dim: moved.as_deref().map(|moved| (keys.dim, moved)),
            pitch,
            superset: None,
        };
        let mut row_layout =
            OutputLayout { shape: &keys.batch_shape, moved_dim: None, pitch: None, superset: None };
        let strides;
        if let Some(cover) = keys.superset() {
            strides = [cover.item_output_strides(keys.k), cover.row_output_strides()];
            items.superset = Some((cover.row_count * keys.k, &strides[0]));
            row_layout.superset = Some((cover.row_count, &strides[1]));
        }
        let prepare = |target: Option<_>, layout, dtype, ahead| {
            target
                .map(|target| PreparedOutput::prepare(inputs, target, (layout, dtype), ahead, keys.buffer))
                .transpose()
        };
        let ([no_value, no_index, no_kth, zero], key) = (filling.prefill_values(), keys.buffer.dtype);
        Ok(Outputs {
            values: prepare(self.values, items, key, no_value)?,
            indices: prepare(self.indices, items, index, no_index)?,
            raw_indices: prepare(self.raw_indices, items, index, no_index)?,
            item_counts: prepare(self.item_counts, row_layout, KeyType::I32, None)?,
            kth_values: prepare(self.kth_values, row_layout, key, no_kth)?,
            better_counts: prepare(self.better_counts, row_layout, KeyType::I32, zero)?,
            tie_counts: prepare(self.tie_counts, row_layout, KeyType::I32, zero)?,
        })
    }
}

impl Outputs<Option<Buffer>> {
    /// The parts behind so many `rows`, whose items lie at this `pitch`.
    pub(super) fn skip_rows(&self, rows: usize, pitch: usize) -> Self {
        let mut all = Self::default();
        for (place, (to, buffer)) in all.each_mut().into_iter().zip(self.each()).enumerate() {
            *to =
                buffer.map(|buffer| buffer.skip(if place < ITEM_OUTPUT_COUNT { rows * pitch } else { rows }));
        }
        all
    }

    /// See [`Buffer::unbounded`].
    pub(super) fn unbounded(&self) -> Self {
        let mut all = Self::default();
        all.each_mut()
            .into_iter()
            .zip(self.each())
            .for_each(|(to, buffer)| *to = buffer.map(Buffer::unbounded));
        all
    }
}

impl Outputs<Option<PreparedOutput<'_>>> {
    /// What the engine writes. Refuses results that share memory.
    pub(super) fn buffers(&self) -> PyResult<Outputs<Option<Buffer>>> {
        let mut buffers = Outputs::default();
        let all = self.each();
        for (place, (to, outcome)) in buffers.each_mut().into_iter().zip(all).enumerate() {
            let Some(outcome) = outcome else { continue };
            all[..place].iter().copied().flatten().try_for_each(|other| other.check_disjoint(outcome))?;
            *to = Some(outcome.buffer);
        }
        Ok(buffers)
    }
}
