//! An array imported through DLPack, and the arithmetic on its shape and strides.

use crate::buffer::Buffer;
use crate::dtype;
use cluster_topk::KeyType;
use dlpark::TensorRef;
use dlpark::ffi::DLDeviceType;
use dlpark::python::ImportedDlpack;
use pyo3::exceptions::{PyBufferError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use smallvec::SmallVec;
use std::fmt;

/// One value for each dimension of an array, such as its shape.
pub(crate) type Dims<T = usize> = SmallVec<T, 4>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Device {
    Cpu,
    Gpu(usize),
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.write_str("the CPU"),
            Self::Gpu(ordinal) => write!(f, "GPU {ordinal}"),
        }
    }
}

/// A boxed [`ImportedArray`]. A call moves its arrays often enough that copying the struct would be
/// measurable.
pub(crate) type Array<'py> = Box<ImportedArray<'py>>;

/// A framework's array, together with the layout that DLPack reports for it.
pub(crate) struct ImportedArray<'py> {
    /// The name of the argument, for error messages.
    pub(crate) name: &'static str,
    pub(crate) object: Bound<'py, PyAny>,
    pub(crate) device: Device,
    pub(crate) dtype: KeyType,
    pub(crate) shape: Dims,
    /// The strides, in elements.
    pub(crate) strides: Dims<i64>,
    /// The address of the first element.
    pub(crate) address: usize,
    /// The memory from the first element to the last. `None` if it is unaligned, a stride is negative, or its
    /// size overflows.
    pub(crate) buffer: Option<Buffer>,
    /// Equal to `buffer` if the array is contiguous in row-major order, and otherwise `None`.
    pub(crate) contiguous_buffer: Option<Buffer>,
    /// The DLPack tensor that keeps the memory alive, if the array was exported in a capsule. Otherwise
    /// `object` keeps the memory alive.
    pub(crate) dlpack_export: Option<ImportedDlpack>,
    pub(crate) is_read_only: bool,
}

impl<'py> ImportedArray<'py> {
    /// Imports `object`, given its DLPack description `view`. Its dtype must be one of `allowed`. If the
    /// description comes from a capsule, the caller must then set `dlpack_export` and `is_read_only`.
    pub(crate) fn new(
        name: &'static str,
        object: &Bound<'py, PyAny>,
        view: Result<TensorRef<'_>, dlpark::tensor::Error>,
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        let invalid = |error| PyBufferError::new_err(format!("{name}: {error}"));
        let view = view.map_err(invalid)?;
        let Some(dtype) = dtype::from_dlpack(allowed, view.dtype()) else {
            let given = object.getattr("dtype")?;
            let names = dtype::describe_allowed(allowed);
            return Err(PyTypeError::new_err(format!("{name} has the dtype {given}: it must be {names}")));
        };
        let device = match (view.device().device_type, usize::try_from(view.device().device_id)) {
            (DLDeviceType::CPU | DLDeviceType::CUDAHOST, _) => Device::Cpu,
            (DLDeviceType::CUDA | DLDeviceType::CUDAMANAGED, Ok(ordinal)) => Device::Gpu(ordinal),
            _ => {
                return Err(PyValueError::new_err(format!(
                    "{name} is neither on the CPU nor on a CUDA device"
                )));
            }
        };
        if view.data_ptr().is_null() && view.num_elements() > 0 {
            return Err(PyBufferError::new_err(format!("{name} has elements, but no memory")));
        }
        let address = view.data_ptr().expose_provenance().wrapping_add(view.byte_offset() as usize);
        let mut array = Box::new(Self {
            name,
            object: object.clone(),
            device,
            dtype,
            shape: Dims::new(),
            strides: Dims::new(),
            address,
            buffer: None,
            contiguous_buffer: None,
            dlpack_export: None,
            is_read_only: false,
        });
        // Fill the shape and strides in place. Building them first and moving them here is measurably slower.
        for (&length, &stride) in view.shape().iter().zip(&*view.strides_or_compact().map_err(invalid)?) {
            array.shape.push(length as usize);
            array.strides.push(stride);
        }
        if let Some((buffer, is_contiguous)) =
            buffer_and_contiguity(address, dtype, &array.shape, &array.strides)
        {
            (array.buffer, array.contiguous_buffer) = (Some(buffer), is_contiguous.then_some(buffer));
        }
        Ok(array)
    }

    /// Raises `ValueError` unless the array has the shape `required`.
    pub(crate) fn check_shape(&self, required: &[usize]) -> PyResult<()> {
        if *self.shape == *required {
            return Ok(());
        }
        let Self { name, shape, .. } = self;
        Err(PyValueError::new_err(format!("{name} has the shape {shape:?}: it must be {required:?}")))
    }

    /// Returns the distance in elements between the starts of consecutive rows, where a row runs along the
    /// last dimension. Returns `None` unless each row is contiguous, and the rows are evenly spaced and
    /// disjoint.
    pub(crate) fn row_pitch(&self) -> Option<usize> {
        let last = self.shape.len().checked_sub(1)?;
        if self.contiguous_buffer.is_some() {
            return Some(self.shape[last]);
        }
        self.merged_stride(0..last)
            .filter(|&pitch| pitch >= self.shape[last] && self.merged_stride(last..=last) == Some(1))
    }

    /// Returns the stride of the dimensions `dims` when they are flattened into one. See
    /// [`StridedView::merged_stride`].
    pub(crate) fn merged_stride(&self, dims: impl DoubleEndedIterator<Item = usize>) -> Option<usize> {
        merged_stride(&self.shape, &self.strides, dims)
    }

    /// Returns the array's layout, or `None` if the memory is unaligned or a stride is negative.
    #[inline]
    pub(crate) fn view(&self) -> Option<StridedView<'_>> {
        let is_contiguous = self.contiguous_buffer.is_some();
        Some(StridedView { shape: &self.shape, strides: &self.strides, buffer: self.buffer?, is_contiguous })
    }
}

/// The layout and memory of an array, without the object that owns them.
#[derive(Clone, Copy)]
pub(crate) struct StridedView<'a> {
    pub(crate) shape: &'a [usize],
    /// The strides, in elements.
    pub(crate) strides: &'a [i64],
    pub(crate) buffer: Buffer,
    pub(crate) is_contiguous: bool,
}

impl<'a> StridedView<'a> {
    /// Returns `None` if the memory is unaligned or a stride is negative.
    pub(crate) fn new(
        address: usize,
        dtype: KeyType,
        shape: &'a [usize],
        strides: &'a [i64],
    ) -> Option<Self> {
        let (buffer, is_contiguous) = buffer_and_contiguity(address, dtype, shape, strides)?;
        Some(Self { shape, strides, buffer, is_contiguous })
    }

    /// Treats the dimensions `dims`, outermost first, as one flattened dimension, and returns its stride.
    /// Returns `None` if its elements are not evenly spaced, or if a stride is negative.
    ///
    /// For example, two dimensions with the shape `[2, 3]` have the merged stride 5 if their strides are
    /// `[15, 5]`, and none if they are `[16, 5]`. The result is 1 if the array is empty, or if the flattened
    /// dimension has only one element.
    pub(crate) fn merged_stride(&self, dims: impl DoubleEndedIterator<Item = usize>) -> Option<usize> {
        merged_stride(self.shape, self.strides, dims)
    }
}

/// Implements [`StridedView::merged_stride`].
pub(crate) fn merged_stride(
    shape: &[usize],
    strides: &[i64],
    dims: impl DoubleEndedIterator<Item = usize>,
) -> Option<usize> {
    if shape.contains(&0) {
        return Some(1);
    }
    let mut innermost_stride = None;
    let mut inner_count = 1;
    // The stride of a dimension of length 1 is arbitrary, so ignore it.
    for dim in dims.rev().filter(|&dim| shape[dim] != 1) {
        let stride = usize::try_from(strides[dim]).ok()?;
        if innermost_stride.get_or_insert(stride).checked_mul(inner_count)? != stride {
            return None;
        }
        inner_count *= shape[dim];
    }
    Some(innermost_stride.unwrap_or(1))
}

/// Returns an array's memory, and whether the array is contiguous. Returns `None` if the memory is unaligned
/// or a stride is negative.
fn buffer_and_contiguity(
    address: usize,
    dtype: KeyType,
    shape: &[usize],
    strides: &[i64],
) -> Option<(Buffer, bool)> {
    if shape.contains(&0) {
        return Some((Buffer { address: 0, len: 0, dtype }, true));
    }
    let size = dtype::size(dtype);
    let (len, is_contiguous) = element_span(shape, strides)?;
    // Reject a span of more than `isize::MAX` bytes. CuPy converts byte strides to elements with an unsigned
    // division, so a negative stride arrives as a huge positive one.
    isize::try_from(len.checked_mul(size)?).ok()?;
    address.is_multiple_of(size).then_some((Buffer { address, len, dtype }, is_contiguous))
}

/// Returns the *span* of a non-empty array, and whether the array is contiguous. The span is the number of
/// elements from the first to the last, including any gaps.
///
/// Returns `None` if a stride is negative or the span overflows.
#[inline]
pub(crate) fn element_span(shape: &[usize], strides: &[i64]) -> Option<(usize, bool)> {
    let mut span = 1usize;
    let mut is_contiguous = true;
    for (&length, &stride) in shape.iter().zip(strides).rev().filter(|(length, _)| **length > 1) {
        let stride = usize::try_from(stride).ok()?;
        // Without gaps, a dimension's stride equals the span of the dimensions inside it.
        is_contiguous &= stride == span;
        span = span.checked_add(stride.checked_mul(length - 1)?)?;
    }
    Some((span, is_contiguous))
}
