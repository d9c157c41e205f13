//! An array that DLPack has described, and how its elements lie.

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

/// A number for each dimension.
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

/// Boxed, since a call moves it often enough to show in the benchmark.
pub(crate) type Array<'py> = Box<ImportedArray<'py>>;

pub(crate) struct ImportedArray<'py> {
    /// The argument that errors name.
    pub(crate) name: &'static str,
    pub(crate) object: Bound<'py, PyAny>,
    pub(crate) device: Device,
    pub(crate) dtype: KeyType,
    pub(crate) shape: Dims,
    /// In elements.
    pub(crate) strides: Dims<i64>,
    /// That of the first element.
    pub(crate) address: usize,
    /// The memory, unless it is unaligned or a stride is negative.
    pub(crate) buffer: Option<Buffer>,
    /// The same, if it holds the elements in row-major order and nothing else.
    pub(crate) contiguous_buffer: Option<Buffer>,
    /// The export, if it came in a capsule. Else `object` keeps the memory alive.
    pub(crate) dlpack_export: Option<ImportedDlpack>,
    pub(crate) is_read_only: bool,
}

impl<'py> ImportedArray<'py> {
    /// `object`, which has described itself by `view`, if its elements have one of the `allowed` types.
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
        // In place: to move numbers that were just written shows in the benchmark.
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

    /// Refuses any other shape.
    pub(crate) fn check_shape(&self, required: &[usize]) -> PyResult<()> {
        if *self.shape == *required {
            return Ok(());
        }
        let Self { name, shape, .. } = self;
        Err(PyValueError::new_err(format!("{name} has the shape {shape:?}: it must be {required:?}")))
    }

    /// The distance between the rows along the last dimension, if these are evenly spaced, have no gaps
    /// within, and do not overlap.
    pub(crate) fn row_pitch(&self) -> Option<usize> {
        let last = self.shape.len().checked_sub(1)?;
        if self.contiguous_buffer.is_some() {
            return Some(self.shape[last]);
        }
        self.merged_stride(0..last)
            .filter(|&pitch| pitch >= self.shape[last] && self.merged_stride(last..=last) == Some(1))
    }

    /// See [`StridedView::step`].
    pub(crate) fn merged_stride(&self, dims: impl DoubleEndedIterator<Item = usize>) -> Option<usize> {
        merged_stride(&self.shape, &self.strides, dims)
    }

    /// None if the memory is unaligned or a stride is negative.
    #[inline]
    pub(crate) fn view(&self) -> Option<StridedView<'_>> {
        let is_contiguous = self.contiguous_buffer.is_some();
        Some(StridedView { shape: &self.shape, strides: &self.strides, buffer: self.buffer?, is_contiguous })
    }
}

/// How the elements of an array lie in its memory, without the object that owns them.
#[derive(Clone, Copy)]
pub(crate) struct StridedView<'a> {
    pub(crate) shape: &'a [usize],
    /// In elements.
    strides: &'a [i64],
    pub(crate) buffer: Buffer,
    pub(crate) is_contiguous: bool,
}

impl<'a> StridedView<'a> {
    /// None if the memory is unaligned or a stride is negative.
    pub(crate) fn new(
        address: usize,
        dtype: KeyType,
        shape: &'a [usize],
        strides: &'a [i64],
    ) -> Option<Self> {
        let (buffer, is_contiguous) = buffer_and_contiguity(address, dtype, shape, strides)?;
        Some(Self { shape, strides, buffer, is_contiguous })
    }

    /// The distance between the elements of the dimensions `dims`, taken as one, if it is the same
    /// everywhere.
    pub(crate) fn merged_stride(&self, dims: impl DoubleEndedIterator<Item = usize>) -> Option<usize> {
        merged_stride(self.shape, self.strides, dims)
    }
}

fn merged_stride(
    shape: &[usize],
    strides: &[i64],
    dims: impl DoubleEndedIterator<Item = usize>,
) -> Option<usize> {
    if shape.contains(&0) {
        return Some(1);
    }
    let mut step = None;
    let mut count = 1;
    // The stride of a dimension of one element means nothing.
    for dim in dims.rev().filter(|&dim| shape[dim] != 1) {
        let stride = usize::try_from(strides[dim]).ok()?;
        if step.get_or_insert(stride).checked_mul(count)? != stride {
            return None;
        }
        count *= shape[dim];
    }
    Some(step.unwrap_or(1))
}

/// The memory of an array, unless it is unaligned or a stride is negative, and whether the array is
/// contiguous.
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
    // CuPy divides strides without their sign, so that a negative one arrives as a huge one.
    isize::try_from(len.checked_mul(size)?).ok()?;
    address.is_multiple_of(size).then_some((Buffer { address, len, dtype }, is_contiguous))
}

/// How many elements lie from the first of an array that has some to its last, and whether the array is
/// contiguous. None if a stride is negative, or if no memory has so many.
#[inline]
pub(crate) fn element_span(shape: &[usize], strides: &[i64]) -> Option<(usize, bool)> {
    let mut len = 1usize;
    let mut is_contiguous = true;
    for (&length, &stride) in shape.iter().zip(strides).rev().filter(|(length, _)| **length > 1) {
        let stride = usize::try_from(stride).ok()?;
        is_contiguous &= stride == len;
        len = len.checked_add(stride.checked_mul(length - 1)?)?;
    }
    Some((len, is_contiguous))
}
