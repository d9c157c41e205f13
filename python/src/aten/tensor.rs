//! An owned reference to a torch tensor, accessed through torch's C interface.

use super::stable_abi::{TensorGetterFn, TensorHandle, TorchApi, TorchError};
use crate::argument::Object;
use crate::array::{self, Dims, StridedView};
use crate::buffer::Buffer;
use crate::dtype;
use cluster_topk::KeyType;
use std::mem::{ManuallyDrop, MaybeUninit};
use std::{ptr, slice};

/// A device, as torch's code for the device type and the device's index.
#[derive(Clone, Copy)]
pub(super) struct TorchDevice {
    pub(super) device_type: i32,
    pub(super) index: i32,
}

/// The size of a tensor's storage, which a program may have freed or shrunk, and the tensor's position in it.
pub(crate) struct StorageExtent {
    pub(crate) bytes: usize,
    /// The tensor's offset in the storage, in elements.
    pub(crate) offset: usize,
}

impl StorageExtent {
    /// Returns whether the storage holds the `span` elements of a tensor whose first element is at `address`.
    pub(crate) const fn contains_span(&self, address: usize, span: usize, dtype: KeyType) -> bool {
        let size = dtype::size(dtype);
        // The storage of torch's `ZeroTensor` has a nonzero size, but a null base address. The first
        // element's address then equals its offset in bytes.
        address != self.offset * size && self.offset + span <= self.bytes / size
    }
}

/// A reference that keeps a tensor alive until it is dropped.
pub(crate) struct Tensor {
    pub(super) torch: &'static TorchApi,
    handle: TensorHandle,
}

impl Tensor {
    /// Takes ownership of a tensor on a dispatcher stack.
    ///
    /// # Safety
    ///
    /// `entry` must be a stack entry that holds a tensor reference, and the caller must own that reference.
    pub(super) const unsafe fn from_stack_entry(torch: &'static TorchApi, entry: u64) -> Self {
        Self { torch, handle: ptr::with_exposed_provenance_mut(entry as usize) }
    }

    /// Returns a reference to the tensor in a Python object. Returns `None` if that fails, or if torch is too
    /// old.
    pub(crate) fn from_pyobject(torch: &'static TorchApi, object: &Object<'_>) -> Option<Self> {
        let tensor_from_pyobject = torch.tensor_from_pyobject?;
        let mut handle = ptr::null_mut();
        // SAFETY: `object` is alive, the GIL is held, and `handle` is a valid output location.
        unsafe { tensor_from_pyobject(object.as_ptr().cast(), &raw mut handle) }.into_result().ok()?;
        Some(Self { torch, handle })
    }

    /// Converts the reference to a stack entry. Whoever takes the entry owns the reference.
    pub(super) fn into_stack_entry(self) -> u64 {
        ManuallyDrop::new(self).handle.expose_provenance() as u64
    }

    pub(super) const fn handle(&self) -> TensorHandle {
        self.handle
    }

    /// Allocates an uninitialised tensor with torch's allocator. `dtype` is torch's code for the element
    /// type.
    pub(super) fn empty(
        torch: &'static TorchApi,
        (shape, strides): (&[usize], &[i64]),
        dtype: i32,
        TorchDevice { device_type, index }: TorchDevice,
    ) -> Result<Self, TorchError> {
        assert_eq!(shape.len(), strides.len());
        let (ndim, mut handle) = (shape.len() as i64, ptr::null_mut());
        let empty = torch.functions.empty_strided;
        // SAFETY: `shape` and `strides` both have `ndim` 64-bit elements, and `handle` is a valid output
        // location.
        unsafe { empty(ndim, shape.as_ptr(), strides.as_ptr(), dtype, device_type, index, &raw mut handle) }
            .into_result()?;
        Ok(Self { torch, handle })
    }

    /// Creates an undefined tensor, which is a reference that points to no tensor.
    pub(super) fn undefined(torch: &'static TorchApi) -> Result<Self, TorchError> {
        let mut handle = ptr::null_mut();
        // SAFETY: `handle` is a valid output location.
        unsafe { (torch.functions.new_undefined_tensor)(&raw mut handle) }.into_result()?;
        Ok(Self { torch, handle })
    }

    /// Returns another reference to the same tensor. No elements are copied.
    pub(super) fn clone_reference(&self) -> Result<Self, TorchError> {
        let clone = Self::undefined(self.torch)?;
        // SAFETY: both handles are alive.
        unsafe { (self.torch.functions.assign)(self.handle, clone.handle) }.into_result()?;
        Ok(clone)
    }

    fn get_property<T>(&self, getter: TensorGetterFn<T>) -> Result<T, TorchError> {
        let mut value = MaybeUninit::uninit();
        // SAFETY: the handle is alive, and `value` is a valid output location.
        unsafe { getter(self.handle, value.as_mut_ptr()) }.into_result()?;
        // SAFETY: the getter has succeeded, so it has written `value`.
        Ok(unsafe { value.assume_init() })
    }

    fn get_per_dim_property<T>(&self, getter: TensorGetterFn<*const T>) -> Result<&[T], TorchError> {
        let ndim = self.get_property(self.torch.functions.ndim)? as usize;
        if ndim == 0 {
            return Ok(&[]);
        }
        let values = self.get_property(getter)?;
        // SAFETY: the array has `ndim` elements, and stays valid until the tensor is resized. As with torch's
        // own kernels, the user's other threads must not resize the tensor during a call.
        Ok(unsafe { slice::from_raw_parts(values, ndim) })
    }

    /// Returns the shape. torch's `int64_t` sizes can be read as `usize`, because they are never negative and
    /// torch supports only 64-bit platforms.
    pub(super) fn shape(&self) -> Result<&[usize], TorchError> {
        self.get_per_dim_property(self.torch.functions.sizes)
    }

    /// Returns torch's code for the element type, which [`TorchApi::key_type`] converts.
    pub(super) fn dtype(&self) -> Result<i32, TorchError> {
        self.get_property(self.torch.functions.dtype)
    }

    pub(super) fn device(&self) -> Result<TorchDevice, TorchError> {
        let functions = &self.torch.functions;
        Ok(TorchDevice {
            device_type: self.get_property(functions.device_type)?,
            index: self.get_property(functions.device_index)?,
        })
    }

    pub(super) fn strides(&self) -> Result<&[i64], TorchError> {
        self.get_per_dim_property(self.torch.functions.strides)
    }

    /// Returns the [span](array::element_span) of a non-empty tensor: the number of elements from its first
    /// to its last, including any gaps.
    pub(super) fn element_span(&self) -> Result<usize, TorchError> {
        array::element_span(self.shape()?, self.strides()?).map(|(span, _)| span).ok_or(TorchError)
    }

    pub(crate) fn storage(&self) -> Result<StorageExtent, TorchError> {
        let functions = &self.torch.functions;
        Ok(StorageExtent {
            bytes: self.get_property(functions.storage_bytes)? as usize,
            offset: self.get_property(functions.storage_offset)? as usize,
        })
    }

    /// Returns whether the storage holds all elements of the tensor, which must not be empty.
    pub(super) fn fits_in_storage(&self, dtype: KeyType) -> Result<bool, TorchError> {
        Ok(self.storage()?.contains_span(self.address()?, self.element_span()?, dtype))
    }

    /// Returns the address of the first element, for reading only.
    pub(super) fn address(&self) -> Result<usize, TorchError> {
        Ok(self.get_property(self.torch.functions.const_data)?.expose_provenance())
    }

    /// Returns the layout of a non-empty tensor, for reading only. Returns `None` if its memory is unaligned.
    pub(super) fn view(&self, dtype: KeyType) -> Result<Option<StridedView<'_>>, TorchError> {
        Ok(StridedView::new(self.address()?, dtype, self.shape()?, self.strides()?))
    }

    /// Returns the first `len` elements of a newly allocated tensor's memory, for writing.
    pub(super) fn output_buffer(&self, len: usize, dtype: KeyType) -> Result<Buffer, TorchError> {
        Ok(Buffer {
            address: self.get_property(self.torch.functions.mutable_data)?.expose_provenance(),
            len,
            dtype,
        })
    }

    /// Copies from a tensor with the same shape and device. This uses torch's kernel, which may start
    /// threads.
    pub(super) fn copy_from(&self, source: &Self) -> Result<(), TorchError> {
        let non_blocking = 0;
        // SAFETY: both handles are alive.
        unsafe { (self.torch.functions.copy)(self.handle, source.handle, non_blocking) }.into_result()
    }
}

impl Drop for Tensor {
    fn drop(&mut self) {
        // SAFETY: the handle is alive, and this value is its only owner.
        let _ = unsafe { (self.torch.functions.delete_tensor)(self.handle) };
    }
}

/// Returns the strides of a tensor without gaps. The dimension `innermost`, if given, varies fastest, and the
/// other dimensions are in row-major order. As in torch, a dimension of size 0 counts as size 1.
pub(super) fn dense_strides(shape: &[usize], innermost: Option<usize>) -> Dims<i64> {
    let mut strides = Dims::from_elem(0, shape.len());
    let mut stride = 1i64;
    for dim in innermost.into_iter().chain((0..shape.len()).rev().filter(|&dim| Some(dim) != innermost)) {
        strides[dim] = stride;
        stride = stride.saturating_mul(shape[dim].max(1) as i64);
    }
    strides
}
