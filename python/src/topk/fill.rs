//! The padding of the results, for rows that have fewer than `k` items or no k-th key.

use super::keys::SelectionKeys;
use super::options::Options;
use crate::argument::{Argument, Object};
use crate::dtype::{self, with_type};
use cluster_topk::half::{bf16, f16};
use cluster_topk::{Direction, KeyType, in_default_float_mode};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// The values that a call writes wherever it has no item or no k-th key.
pub(super) struct OutputFills<'py> {
    /// The padding value and the padding index. `None` if the call cannot need padding.
    value_and_index: Option<[FillElement<'py>; 2]>,
    /// Whether the item outputs (the values, indices and raw indices) must be filled in advance. That is the
    /// case with per-row `ks` on a GPU, which pads each row only up to its own `k`.
    needs_item_prefill: bool,
    /// The Python integer 0, if a row may have no k-th key and the call returns the k-th values or the counts
    /// of better or tied keys. The engine writes none of those outputs for such a row, so they are filled in
    /// advance: the counts with this 0, and the k-th values with the padding value.
    zero_count: Option<Object<'py>>,
}

impl<'py> OutputFills<'py> {
    /// Parses `fill_value` and `fill_index`, if the call may need them. `has_kth` says whether the call
    /// returns the k-th values, or the counts of better or tied keys.
    #[inline]
    pub(super) fn new(
        py: Python<'py>,
        options: &Options<'py>,
        keys: &SelectionKeys<'py>,
        (direction, index_dtype): (Direction, KeyType),
        has_kth: bool,
    ) -> PyResult<Self> {
        let [always_first, always_last] = keys.row_options.always_selected;
        // A key that is always selected cannot be the k-th key. A row therefore has no k-th key if such keys
        // fill all `k` slots.
        let may_lack_kth =
            has_kth && (keys.may_have_short_rows || keys.k <= always_first.saturating_add(always_last));
        let mut value_and_index = None;
        if keys.may_have_short_rows || may_lack_kth {
            let is_largest = direction == Direction::Largest;
            let zero = Argument::new("fill_value", 0.into_bound_py_any(py)?);
            // Among the largest magnitudes the worst value is 0, so that becomes the default padding.
            let is_zero_worst = keys.row_options.by_magnitude && is_largest;
            let fill_value = options.fill_value.as_ref().or(is_zero_worst.then_some(&zero));
            let value = FillElement::for_values(py, fill_value, keys.buffer.dtype, is_largest)?;
            value_and_index =
                Some([value, FillElement::for_indices(py, options.fill_index.as_ref(), index_dtype)?]);
        }
        let zero_count = may_lack_kth.then(|| 0.into_bound_py_any(py)).transpose()?;
        Ok(Self {
            value_and_index,
            needs_item_prefill: keys.row_options.ks.is_some() && !keys.row_options.fills_to_pitch,
            zero_count,
        })
    }

    /// Returns the padding value and the padding index for the engine. [`element_from_bytes`] decodes them.
    pub(super) fn bytes(&self) -> Option<[[u8; 8]; 2]> {
        self.value_and_index.as_ref().map(|fills| fills.each_ref().map(|fill| fill.bytes))
    }

    /// Returns the value that the framework must fill each output with before the engine runs, or `None` for
    /// an output that needs no filling. The four entries are for the values, the indices, the k-th values,
    /// and both the counts of better keys and those of tied keys.
    pub(super) fn prefill_values(&self) -> [Option<&Object<'py>>; 4] {
        let value = self.value_and_index.as_ref().map(|[value, _]| &value.py_scalar);
        let index = self.value_and_index.as_ref().map(|[_, index]| &index.py_scalar);
        [
            value.filter(|_| self.needs_item_prefill),
            index.filter(|_| self.needs_item_prefill),
            value.filter(|_| self.zero_count.is_some()),
            self.zero_count.as_ref(),
        ]
    }
}

/// One padding element, as bytes for the engine and as a Python scalar for the framework.
struct FillElement<'py> {
    /// The element's bytes, followed by zeros.
    bytes: [u8; 8],
    py_scalar: Bound<'py, PyAny>,
}

impl<'py> FillElement<'py> {
    /// Parses `fill_value`. The default is the worst value of the dtype, which for floats is an infinity.
    fn for_values(
        py: Python<'py>,
        user_fill: Option<&Argument<'py>>,
        dtype: KeyType,
        is_largest: bool,
    ) -> PyResult<Self> {
        if dtype::INTEGER_DTYPES.contains(&dtype) {
            let worst =
                with_type!(dtype, T in integers => if is_largest { T::MIN.into() } else { T::MAX.into() });
            return Self::from_integer(
                py,
                "fill_value",
                user_fill.map_or(Ok(worst), Argument::to_integer)?,
                dtype,
            );
        }
        let worst = if is_largest { f64::NEG_INFINITY } else { f64::INFINITY };
        let value = user_fill.map_or(Ok(worst), Argument::to_f64)?;
        // Round the value here, so that the framework and the engine write the same bits. In the default
        // floating-point mode, a subnormal value is not flushed to zero.
        in_default_float_mode(|| match dtype {
            KeyType::F16 => Self::new::<_, f64>(py, f16::from_f64(value)),
            KeyType::BF16 => Self::new::<_, f64>(py, bf16::from_f64(value)),
            KeyType::F32 => Self::new::<_, f64>(py, value as f32),
            _ => Self::new::<_, f64>(py, value),
        })
    }

    /// Parses `fill_index`. The default has all bits set.
    fn for_indices(py: Python<'py>, user_fill: Option<&Argument<'py>>, dtype: KeyType) -> PyResult<Self> {
        let default = if dtype == KeyType::U32 { u32::MAX.into() } else { -1 };
        Self::from_integer(py, "fill_index", user_fill.map_or(Ok(default), Argument::to_integer)?, dtype)
    }

    fn from_integer(py: Python<'py>, name: &str, value: i128, dtype: KeyType) -> PyResult<Self> {
        let overflow_error =
            |_| PyValueError::new_err(format!("{name} is {value}: {} cannot hold it", dtype::name(dtype)));
        with_type!(dtype, T in integers => Self::new::<_, T>(py, T::try_from(value).map_err(overflow_error)?))
    }

    /// Stores the bytes of `value`, and creates its Python scalar by way of the type `N`. Floats go through
    /// `f64`, because `f16` and `bf16` have no conversion to Python.
    fn new<T: bytemuck::Pod, N: From<T> + IntoPyObject<'py>>(py: Python<'py>, value: T) -> PyResult<Self> {
        let mut bytes = [0; 8];
        bytes[..size_of::<T>()].copy_from_slice(bytemuck::bytes_of(&value));
        Ok(Self { bytes, py_scalar: N::from(value).into_bound_py_any(py)? })
    }
}

/// Decodes one of the elements that [`OutputFills::bytes`] returns.
pub(super) fn element_from_bytes<T: bytemuck::Pod>(bytes: [u8; 8]) -> T {
    bytemuck::pod_read_unaligned(&bytes[..size_of::<T>()])
}
