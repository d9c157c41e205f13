//! What stands in the results behind the items of a short row.

use super::keys::SelectionKeys;
use super::options::Options;
use crate::argument::{Argument, Object};
use crate::dtype::{self, with_type};
use cluster_topk::half::{bf16, f16};
use cluster_topk::{Direction, KeyType, in_default_float_mode};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// What a call puts where it has no item, or no k-th key.
pub(super) struct OutputFills<'py> {
    /// The value and the index, if there may be such places.
    value_and_index: Option<[FillElement<'py>; 2]>,
    /// Whether rows have a `k` of their own on a GPU, which fills a row only up to that.
    has_ks: bool,
    /// The count of a row without a k-th key, if there may be one. The engine writes nothing of such a key.
    zero_count: Option<Object<'py>>,
}

impl<'py> OutputFills<'py> {
    #[inline]
    pub(super) fn new(
        py: Python<'py>,
        options: &Options<'py>,
        keys: &SelectionKeys<'py>,
        (direction, index): (Direction, KeyType),
        has_kth: bool,
    ) -> PyResult<Self> {
        let [first, last] = keys.row_options.always_selected;
        let may_lack_kth = has_kth && (keys.may_have_short_rows || keys.k <= first.saturating_add(last));
        let mut value_and_index = None;
        if keys.may_have_short_rows || may_lack_kth {
            let is_largest = direction == Direction::Largest;
            let zero = Argument::new("fill_value", 0.into_bound_py_any(py)?);
            let is_zero_worst = keys.row_options.by_magnitude && is_largest;
            let given = options.fill_value.as_ref().or(is_zero_worst.then_some(&zero));
            let value = FillElement::for_values(py, given, keys.buffer.dtype, is_largest)?;
            value_and_index =
                Some([value, FillElement::for_indices(py, options.fill_index.as_ref(), index)?]);
        }
        let zero_count = may_lack_kth.then(|| 0.into_bound_py_any(py)).transpose()?;
        Ok(Self {
            value_and_index,
            has_ks: keys.row_options.ks.is_some() && !keys.row_options.fills_to_pitch,
            zero_count,
        })
    }

    /// The value and the index for the engine.
    pub(super) fn bytes(&self) -> Option<[[u8; 8]; 2]> {
        self.value_and_index.as_ref().map(|fills| fills.each_ref().map(|fill| fill.bytes))
    }

    /// What the values, the indices, the k-th values and their counts must hold before the engine runs.
    pub(super) fn prefill_values(&self) -> [Option<&Object<'py>>; 4] {
        let number = |which: usize, is_needed| {
            self.value_and_index.as_ref().filter(|_| is_needed).map(|fills| &fills[which].py_scalar)
        };
        [
            number(0, self.has_ks),
            number(1, self.has_ks),
            number(0, self.zero_count.is_some()),
            self.zero_count.as_ref(),
        ]
    }
}

/// An element of a result, as the engine and as the framework take it.
struct FillElement<'py> {
    /// The element is at the front.
    bytes: [u8; 8],
    py_scalar: Bound<'py, PyAny>,
}

impl<'py> FillElement<'py> {
    /// `fill_value`; by default the worst number of the type.
    fn for_values(
        py: Python<'py>,
        given: Option<&Argument<'py>>,
        dtype: KeyType,
        is_largest: bool,
    ) -> PyResult<Self> {
        if dtype::INTEGER_DTYPES.contains(&dtype) {
            let worst =
                with_type!(dtype, T in integers => if is_largest { T::MIN.into() } else { T::MAX.into() });
            return Self::from_integer(
                py,
                "fill_value",
                given.map_or(Ok(worst), Argument::to_integer)?,
                dtype,
            );
        }
        let worst = if is_largest { f64::NEG_INFINITY } else { f64::INFINITY };
        let value = given.map_or(Ok(worst), Argument::to_f64)?;
        // Rounded here, so that the framework writes the same as the engine.
        in_default_float_mode(|| match dtype {
            KeyType::F16 => Self::new::<_, f64>(py, f16::from_f64(value)),
            KeyType::BF16 => Self::new::<_, f64>(py, bf16::from_f64(value)),
            KeyType::F32 => Self::new::<_, f64>(py, value as f32),
            _ => Self::new::<_, f64>(py, value),
        })
    }

    /// `fill_index`; by default all bits are set.
    fn for_indices(py: Python<'py>, given: Option<&Argument<'py>>, dtype: KeyType) -> PyResult<Self> {
        let default = if dtype == KeyType::U32 { u32::MAX.into() } else { -1 };
        Self::from_integer(py, "fill_index", given.map_or(Ok(default), Argument::to_integer)?, dtype)
    }

    fn from_integer(py: Python<'py>, name: &str, value: i128, dtype: KeyType) -> PyResult<Self> {
        let outside =
            |_| PyValueError::new_err(format!("{name} is {value}: {} cannot hold it", dtype::name(dtype)));
        with_type!(dtype, T in integers => Self::new::<_, T>(py, T::try_from(value).map_err(outside)?))
    }

    fn new<T: bytemuck::Pod, N: From<T> + IntoPyObject<'py>>(py: Python<'py>, value: T) -> PyResult<Self> {
        let mut bytes = [0; 8];
        bytes[..size_of::<T>()].copy_from_slice(bytemuck::bytes_of(&value));
        Ok(Self { bytes, py_scalar: N::from(value).into_bound_py_any(py)? })
    }
}

/// The element at the front of [`OutputFills::bytes`].
pub(super) fn element_from_bytes<T: bytemuck::Pod>(bytes: [u8; 8]) -> T {
    bytemuck::pod_read_unaligned(&bytes[..size_of::<T>()])
}
