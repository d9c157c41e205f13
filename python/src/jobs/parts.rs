//! Arrays on the CPU that are alike, and their copy as one array.

use crate::argument::Object;
use crate::array::Array;
use crate::buffer::{Buffer, zeros};
use crate::dtype;
use crate::framework::Framework;
use cluster_topk::KeyType;
use pyo3::PyResult;
use std::{ptr, slice};

/// At least one contiguous array in host memory. All have one shape and dtype.
pub(super) struct Parts<'py>(Vec<(Array<'py>, Buffer)>);

impl<'py> Parts<'py> {
    /// None unless each of the objects is such an array. The framework's device is the CPU.
    pub(super) fn of(
        framework: &Framework<'py>,
        objects: Vec<Object<'py>>,
        shape: &[usize],
        dtype: KeyType,
    ) -> Option<Self> {
        let imported = |object| {
            let array = framework.import("a part", object, &[dtype]).ok()?;
            let buffer = array.contiguous.filter(|_| *array.shape == *shape)?;
            Some((array, buffer))
        };
        objects.into_iter().map(imported).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()).map(Self)
    }

    pub(super) const fn count(&self) -> usize {
        self.0.len()
    }

    /// Their elements, part after part.
    pub(super) fn stacked(&self) -> PyResult<Stacked> {
        let Buffer { len, dtype, .. } = self.0[0].1;
        let of_part = len * dtype::size(dtype);
        let bytes = of_part.saturating_mul(self.count());
        let mut words = zeros(bytes.div_ceil(8))?;
        let places = bytemuck::cast_slice_mut::<u64, u8>(&mut words)[..bytes].chunks_mut(of_part.max(1));
        for (place, (_, buffer)) in places.zip(&self.0) {
            // SAFETY: the array is alive, has so many bytes, which are not none, and this thread has the GIL.
            let part =
                unsafe { slice::from_raw_parts(ptr::with_exposed_provenance(buffer.address), of_part) };
            place.copy_from_slice(part);
        }
        Ok(Stacked { words, len: len * self.count(), dtype })
    }
}

/// So many elements, in memory that is aligned for any type of key.
pub(super) struct Stacked {
    words: Vec<u64>,
    len: usize,
    dtype: KeyType,
}

impl Stacked {
    pub(super) fn buffer(&self) -> Buffer {
        Buffer { len: self.len, ..Buffer::of_slice(&self.words, self.dtype) }
    }
}
