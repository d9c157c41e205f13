//! The arrays that a call returns, and those that the engine writes.

use super::fill::Filling;
use super::keys::Keys;
use crate::argument::{Argument, Object};
use crate::buffer::Buffer;
use crate::dtype::INDICES;
use crate::framework::Framework;
use crate::inputs::{Inputs, with_last};
use crate::outcome::{Layout, Outcome, Target, common_pitch, given};
use cluster_topk::KeyType;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBool;

macro_rules! outputs {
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
outputs!(7: values indices raw_indices item_counts kth_values better_counts tie_counts);

/// So many results, the first, have `k` items for each row. The others have one element.
const WITH_ITEMS: usize = 3;

/// What the caller has said about a result.
#[derive(Default)]
pub(super) enum Wanted<'py> {
    #[default]
    No,
    New,
    In(Argument<'py>),
}

impl<'py> Outputs<Wanted<'py>> {
    /// Those of `topk`.
    pub(super) fn of_pair(out: Option<&Object<'py>>) -> PyResult<Self> {
        let Some(out) = out else {
            return Ok(Self { values: Wanted::New, indices: Wanted::New, ..Self::default() });
        };
        let not_a_pair = |_| PyTypeError::new_err("out must be a tuple of two arrays: values and indices");
        let (values, indices) = out.extract().map_err(not_a_pair)?;
        let (values, indices) = (Argument::new("out[0]", values), Argument::new("out[1]", indices));
        Ok(Self { values: Wanted::In(values), indices: Wanted::In(indices), ..Self::default() })
    }

    /// Those of `select`: a flag or an array for each.
    pub(super) fn of_all(given: [Object<'py>; 7]) -> PyResult<Self> {
        let mut all = Self::default();
        for ((wanted, name), value) in all.each_mut().into_iter().zip(NAMES).zip(given) {
            *wanted = match value.cast::<PyBool>().map(|flag| flag.is_true()) {
                Ok(true) => Wanted::New,
                Ok(false) => Wanted::No,
                Err(_) => Wanted::In(Argument::new(name, value)),
            };
        }
        if all.each().into_iter().all(Wanted::is_no) {
            return Err(PyValueError::new_err("no result is wanted: values and indices are False"));
        }
        Ok(all)
    }
}

impl Wanted<'_> {
    pub(super) const fn is_no(&self) -> bool {
        matches!(self, Self::No)
    }
}

impl<'py> Outputs<Wanted<'py>> {
    /// Whether anything is wanted of the k-th keys.
    pub(super) const fn has_kth(&self) -> bool {
        !(self.kth_values.is_no() && self.better_counts.is_no() && self.tie_counts.is_no())
    }

    /// Whether a result has one element for each row.
    pub(super) const fn has_row_results(&self) -> bool {
        self.has_kth() || !self.item_counts.is_no()
    }

    /// Imports the caller's arrays. Also returns the type of the indices, which these choose unless it is
    /// `named`.
    #[inline]
    pub(super) fn imported(
        self,
        framework: &Framework<'py>,
        keys: &Keys<'py>,
        named: Option<KeyType>,
    ) -> PyResult<(Outputs<Option<Target<'py>>>, KeyType)> {
        let import = |wanted, shape: &[usize], allowed: &[KeyType]| match wanted {
            Wanted::No => Ok(None),
            Wanted::New => Ok(Some(Target::New)),
            Wanted::In(Argument { name, value }) => {
                framework.output(name, value, shape, allowed).map(|array| Some(Target::Given(array)))
            }
        };
        let mut index = named;
        let key = [keys.buffer.dtype];
        let mut of_indices = |wanted| {
            let target = import(wanted, &keys.shape, index.as_ref().map_or(INDICES, core::slice::from_ref))?;
            index = given(&target).map(|array| array.dtype).or(index);
            PyResult::Ok(target)
        };
        // A request has items or k-th keys.
        let kth_values = match self.kth_values {
            Wanted::No if self.values.is_no() && self.indices.is_no() => Wanted::New,
            wanted => wanted,
        };
        let targets = Outputs {
            values: import(self.values, &keys.shape, &key)?,
            indices: of_indices(self.indices)?,
            raw_indices: of_indices(self.raw_indices)?,
            item_counts: import(self.item_counts, &keys.of_rows, &[KeyType::I32])?,
            kth_values: import(kth_values, &keys.of_rows, &key)?,
            better_counts: import(self.better_counts, &keys.of_rows, &[KeyType::I32])?,
            tie_counts: import(self.tie_counts, &keys.of_rows, &[KeyType::I32])?,
        };
        Ok((targets, index.unwrap_or(KeyType::I64)))
    }
}

impl<'py> Outputs<Option<Target<'py>>> {
    /// The distance between the rows of items, if the engine writes them into slices of wider arrays.
    #[inline]
    pub(super) fn pitch(&self, inputs: &Inputs<'_, 'py>, keys: &Keys<'py>) -> Option<usize> {
        let all = self.each();
        let is_as_written = keys.dim + 1 == keys.shape.len() && keys.tables.ks.is_none();
        let (with_items, others) = all.split_at(WITH_ITEMS);
        common_pitch(with_items, others, inputs, keys.buffer)
            .filter(|_| is_as_written && keys.cover().is_none())
    }

    /// Allocates what is missing.
    #[inline]
    pub(super) fn prepared(
        self,
        inputs: &Inputs<'_, 'py>,
        keys: &Keys<'py>,
        (index, pitch): (KeyType, Option<usize>),
        filling: &Filling<'py>,
    ) -> PyResult<Outputs<Option<Outcome<'py>>>> {
        let moved = keys.is_moved.then(|| with_last(&keys.of_rows, keys.k));
        let mut items = Layout {
            shape: &keys.shape,
            moved: moved.as_deref().map(|moved| (keys.dim, moved)),
            pitch,
            among: None,
        };
        let mut row_layout = Layout { shape: &keys.of_rows, moved: None, pitch: None, among: None };
        let strides;
        if let Some(cover) = keys.cover() {
            strides = [cover.strides_of_items(keys.k), cover.strides_of_rows()];
            items.among = Some((cover.rows * keys.k, &strides[0]));
            row_layout.among = Some((cover.rows, &strides[1]));
        }
        let prepare = |target: Option<_>, layout, dtype, ahead| {
            target
                .map(|target| Outcome::prepare(inputs, target, (layout, dtype), ahead, keys.buffer))
                .transpose()
        };
        let ([no_value, no_index, no_kth, zero], key) = (filling.ahead(), keys.buffer.dtype);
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
    pub(super) fn skip(&self, rows: usize, pitch: usize) -> Self {
        let mut all = Self::default();
        for (place, (to, buffer)) in all.each_mut().into_iter().zip(self.each()).enumerate() {
            *to = buffer.map(|buffer| buffer.skip(if place < WITH_ITEMS { rows * pitch } else { rows }));
        }
        all
    }

    /// See [`Buffer::endless`].
    pub(super) fn endless(&self) -> Self {
        let mut all = Self::default();
        all.each_mut()
            .into_iter()
            .zip(self.each())
            .for_each(|(to, buffer)| *to = buffer.map(Buffer::endless));
        all
    }
}

impl Outputs<Option<Outcome<'_>>> {
    /// What the engine writes. Refuses results that share memory.
    pub(super) fn buffers(&self) -> PyResult<Outputs<Option<Buffer>>> {
        let mut buffers = Outputs::default();
        let all = self.each();
        for (place, (to, outcome)) in buffers.each_mut().into_iter().zip(all).enumerate() {
            let Some(outcome) = outcome else { continue };
            all[..place].iter().copied().flatten().try_for_each(|other| other.expect_apart(outcome))?;
            *to = Some(outcome.buffer);
        }
        Ok(buffers)
    }
}
