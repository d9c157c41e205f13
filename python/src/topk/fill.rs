//! What stands in the results behind the items of a short row.

use crate::argument::Argument;
use crate::dtype::{self, with_type};
use cluster_topk::KeyType;
use cluster_topk::half::{bf16, f16};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// An element of a result, as the engine and as the framework take it.
pub(super) struct Fill<'py> {
    /// The element is at the front.
    pub(super) bytes: [u8; 8],
    pub(super) number: Bound<'py, PyAny>,
}

impl<'py> Fill<'py> {
    /// `fill_value`; by default the worst number of the type.
    pub(super) fn value(
        py: Python<'py>,
        given: Option<&Argument<'py>>,
        dtype: KeyType,
        is_largest: bool,
    ) -> PyResult<Self> {
        if dtype::INTEGERS.contains(&dtype) {
            let worst =
                with_type!(dtype, T in integers => if is_largest { T::MIN.into() } else { T::MAX.into() });
            return Self::integer(py, "fill_value", given.map_or(Ok(worst), Argument::integer)?, dtype);
        }
        let worst = if is_largest { f64::NEG_INFINITY } else { f64::INFINITY };
        let value = given.map_or(Ok(worst), Argument::float)?;
        // Rounded here, so that the framework writes the same as the engine.
        match dtype {
            KeyType::F16 => Self::new::<_, f64>(py, f16::from_f64(value)),
            KeyType::BF16 => Self::new::<_, f64>(py, bf16::from_f64(value)),
            KeyType::F32 => Self::new::<_, f64>(py, value as f32),
            _ => Self::new::<_, f64>(py, value),
        }
    }

    /// `fill_index`; by default all bits are set.
    pub(super) fn index(py: Python<'py>, given: Option<&Argument<'py>>, dtype: KeyType) -> PyResult<Self> {
        let default = if dtype == KeyType::U32 { u32::MAX.into() } else { -1 };
        Self::integer(py, "fill_index", given.map_or(Ok(default), Argument::integer)?, dtype)
    }

    fn integer(py: Python<'py>, name: &str, value: i128, dtype: KeyType) -> PyResult<Self> {
        let outside =
            |_| PyValueError::new_err(format!("{name} is {value}: {} cannot hold it", dtype::name(dtype)));
        with_type!(dtype, T in integers => Self::new::<_, T>(py, T::try_from(value).map_err(outside)?))
    }

    fn new<T: bytemuck::Pod, N: From<T> + IntoPyObject<'py>>(py: Python<'py>, value: T) -> PyResult<Self> {
        let mut bytes = [0; 8];
        bytes[..size_of::<T>()].copy_from_slice(bytemuck::bytes_of(&value));
        Ok(Self { bytes, number: N::from(value).into_bound_py_any(py)? })
    }
}

/// The element in [`Fill::bytes`].
pub(super) fn element<T: bytemuck::Pod>(bytes: [u8; 8]) -> T {
    bytemuck::pod_read_unaligned(&bytes[..size_of::<T>()])
}
