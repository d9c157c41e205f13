//! The arrays that a call returns, and those that the engine writes.

use crate::argument::{Argument, Object};
use crate::array::Array;
use crate::buffer::Buffer;
use crate::framework::{Framework, Held};
use crate::inputs::Inputs;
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

/// How the engine writes a result.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub(super) shape: &'a [usize],
    /// The dimension that the engine writes as the last, and the shape that it writes then.
    pub(super) moved: Option<(usize, &'a [usize])>,
}

pub(super) struct Outcome<'py> {
    pub(super) array: Array<'py>,
    /// What the engine writes.
    pub(super) buffer: Buffer,
    /// The array of that buffer if it is another one, and the dimension of the result that is its last if that is another one.
    temporary: Option<(Array<'py>, Option<usize>)>,
}

impl<'py> Outcome<'py> {
    /// Allocates what is missing. `rest` is for elements that the engine leaves as they are. It reads `inputs` and `keys` meanwhile.
    #[inline]
    pub(super) fn prepare(
        inputs: &Inputs<'_, 'py>,
        wanted: &mut Wanted<'py>,
        (Layout { shape, moved }, dtype): (Layout<'_>, KeyType),
        rest: Option<&Object<'py>>,
        keys: Buffer,
    ) -> PyResult<Option<Self>> {
        let framework = inputs.framework;
        let array = match (core::mem::take(wanted), moved) {
            (Wanted::No, _) => return Ok(None),
            (Wanted::New, None) => {
                let Held { array, buffer } = framework.allocate(shape, dtype, rest)?;
                return Ok(Some(Self { array, buffer, temporary: None }));
            }
            (Wanted::New, Some(_)) => framework.allocate(shape, dtype, None)?.array,
            (Wanted::In(Argument { name, value }), _) => framework.output(name, value, shape, &[dtype])?,
        };
        // The caller's array is not filled ahead, since the call may still fail.
        let is_free = |buffer: &Buffer| !keys.overlaps(*buffer) && !inputs.overlaps(*buffer);
        if let (None, None, Some(buffer)) = (moved, rest, array.contiguous.filter(is_free)) {
            return Ok(Some(Self { array, buffer, temporary: None }));
        }
        let temporary = framework.allocate(moved.map_or(shape, |(_, shape)| shape), dtype, rest)?;
        Ok(Some(Self {
            array,
            buffer: temporary.buffer,
            temporary: Some((temporary.array, moved.map(|(dim, _)| dim))),
        }))
    }

    /// The result, once the engine has been called.
    pub(super) fn finish(&self, framework: &Framework<'py>) -> PyResult<Object<'py>> {
        if let Some((temporary, dim)) = &self.temporary {
            let moved = dim.map(|dim| framework.moved_last(&self.array, dim)).transpose()?;
            framework.assign(moved.as_ref().unwrap_or(&self.array), temporary)?;
        }
        Ok(self.array.object.clone())
    }
}

impl Outputs<Option<Outcome<'_>>> {
    /// What the engine writes. Refuses results that share memory; views with gaps may interleave without sharing an element.
    pub(super) fn buffers(&self) -> PyResult<Outputs<Option<Buffer>>> {
        let (mut buffers, all) = (Outputs::default(), self.each());
        for (place, (to, outcome)) in buffers.each_mut().into_iter().zip(all).enumerate() {
            let Some(Outcome { array, buffer, .. }) = outcome else { continue };
            let shares = |other: &&Outcome<'_>| {
                array.contiguous.zip(other.array.contiguous).is_some_and(|(a, b)| a.overlaps(b))
            };
            if let Some(other) = all[..place].iter().copied().flatten().find(shares) {
                return Err(PyValueError::new_err(format!(
                    "{} and {} share memory",
                    other.array.name, array.name
                )));
            }
            *to = Some(*buffer);
        }
        Ok(buffers)
    }
}
