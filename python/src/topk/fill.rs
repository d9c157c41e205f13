//! What stands in the results behind the items of a short row.

use super::keys::Keys;
use super::options::Options;
use crate::argument::{Argument, Object};
use crate::dtype::{self, with_type};
use cluster_topk::half::{bf16, f16};
use cluster_topk::{Direction, KeyType, in_default_float_mode};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// What a call puts where it has no item, or no k-th key.
pub(super) struct Filling<'py> {
    /// The value and the index, if there may be such places.
    fills: Option<[Fill<'py>; 2]>,
    /// Whether rows have a `k` of their own on a GPU, which fills a row only up to that.
    has_ks: bool,
    /// The count of a row without a k-th key, if there may be one. The engine writes nothing of such a key.
    zero: Option<Object<'py>>,
}

impl<'py> Filling<'py> {
    #[inline]
    pub(super) fn of(
        py: Python<'py>,
        options: &Options<'py>,
        keys: &Keys<'py>,
        (direction, index): (Direction, KeyType),
        has_kth: bool,
    ) -> PyResult<Self> {
        let [first, last] = keys.tables.always;
        let may_lack_kth = has_kth && (keys.may_be_short || keys.k <= first.saturating_add(last));
        let mut fills = None;
        if keys.may_be_short || may_lack_kth {
            let is_largest = direction == Direction::Largest;
            let zero = Argument::new("fill_value", 0.into_bound_py_any(py)?);
            let is_zero_worst = keys.tables.by_magnitude && is_largest;
            let given = options.fill_value.as_ref().or(is_zero_worst.then_some(&zero));
            let value = Fill::value(py, given, keys.buffer.dtype, is_largest)?;
            fills = Some([value, Fill::index(py, options.fill_index.as_ref(), index)?]);
        }
        let zero = may_lack_kth.then(|| 0.into_bound_py_any(py)).transpose()?;
        Ok(Self { fills, has_ks: keys.tables.ks.is_some() && !keys.tables.fills_to_pitch, zero })
    }

    /// The value and the index for the engine.
    pub(super) fn bytes(&self) -> Option<[[u8; 8]; 2]> {
        self.fills.as_ref().map(|fills| fills.each_ref().map(|fill| fill.bytes))
    }

    /// What the values, the indices, the k-th values and their counts must hold before the engine runs.
    pub(super) fn ahead(&self) -> [Option<&Object<'py>>; 4] {
        let number = |which: usize, is_needed| {
            self.fills.as_ref().filter(|_| is_needed).map(|fills| &fills[which].number)
        };
        [number(0, self.has_ks), number(1, self.has_ks), number(0, self.zero.is_some()), self.zero.as_ref()]
    }
}

/// An element of a result, as the engine and as the framework take it.
struct Fill<'py> {
    /// The element is at the front.
    bytes: [u8; 8],
    number: Bound<'py, PyAny>,
}

impl<'py> Fill<'py> {
    /// `fill_value`; by default the worst number of the type.
    fn value(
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
        in_default_float_mode(|| match dtype {
            KeyType::F16 => Self::new::<_, f64>(py, f16::from_f64(value)),
            KeyType::BF16 => Self::new::<_, f64>(py, bf16::from_f64(value)),
            KeyType::F32 => Self::new::<_, f64>(py, value as f32),
            _ => Self::new::<_, f64>(py, value),
        })
    }

    /// `fill_index`; by default all bits are set.
    fn index(py: Python<'py>, given: Option<&Argument<'py>>, dtype: KeyType) -> PyResult<Self> {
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

/// The element at the front of [`Filling::bytes`].
pub(super) fn element<T: bytemuck::Pod>(bytes: [u8; 8]) -> T {
    bytemuck::pod_read_unaligned(&bytes[..size_of::<T>()])
}
