//! A reference to one of torch's tensors.

use super::stable_abi::{TensorGetterFn, TensorHandle, TorchApi, TorchError};
use crate::argument::Object;
use crate::array::{self, Dims, StridedView};
use crate::buffer::Buffer;
use crate::dtype;
use cluster_topk::KeyType;
use std::mem::{ManuallyDrop, MaybeUninit};
use std::{ptr, slice};

/// The type and the index of a device, in torch's numbers.
#[derive(Clone, Copy)]
pub(super) struct TorchDevice {
    pub(super) device_type: i32,
    pub(super) index: i32,
}

/// Where a tensor lies in its storage, which a program may have freed or shrunk.
pub(crate) struct StorageExtent {
    pub(crate) bytes: usize,
    /// How many elements lie before the first of the tensor.
    pub(crate) offset: usize,
}

impl StorageExtent {
    /// Whether it has memory for a `span` of elements, the first of which has that `address`.
    pub(crate) const fn contains_span(&self, address: usize, span: usize, dtype: KeyType) -> bool {
        let size = dtype::size(dtype);
        // That of torch's tensors of zeros has a size, but begins at null.
        address != self.offset * size && self.offset + span <= self.bytes / size
    }
}

/// It keeps the tensor alive until it is dropped.
pub(crate) struct Tensor {
    pub(super) torch: &'static TorchApi,
    handle: TensorHandle,
}

impl Tensor {
    /// # Safety
    ///
    /// The entry of a stack is a tensor, and the caller owns it.
    pub(super) const unsafe fn from_stack_entry(torch: &'static TorchApi, entry: u64) -> Self {
        Self { torch, handle: ptr::with_exposed_provenance_mut(entry as usize) }
    }

    /// None if this version of torch has no function for that, or if it fails.
    pub(crate) fn from_pyobject(torch: &'static TorchApi, object: &Object<'_>) -> Option<Self> {
        let of_object = torch.tensor_from_pyobject?;
        let mut handle = ptr::null_mut();
        // SAFETY: the object is alive, this thread has the GIL, and the place is there to be written.
        unsafe { of_object(object.as_ptr().cast(), &raw mut handle) }.into_result().ok()?;
        Some(Self { torch, handle })
    }

    /// Gives the reference up, to whoever takes the entry.
    pub(super) fn into_stack_entry(self) -> u64 {
        ManuallyDrop::new(self).handle.expose_provenance() as u64
    }

    pub(super) const fn handle(&self) -> TensorHandle {
        self.handle
    }

    /// A new tensor, from torch's allocator.
    pub(super) fn empty(
        torch: &'static TorchApi,
        (shape, strides): (&[usize], &[i64]),
        dtype: i32,
        TorchDevice { device_type, index }: TorchDevice,
    ) -> Result<Self, TorchError> {
        assert_eq!(shape.len(), strides.len());
        let (rank, mut handle) = (shape.len() as i64, ptr::null_mut());
        let empty = torch.functions.empty_strided;
        // SAFETY: both lists have `rank` numbers of 64 bits, and the place is there to be written.
        unsafe { empty(rank, shape.as_ptr(), strides.as_ptr(), dtype, device_type, index, &raw mut handle) }
            .into_result()?;
        Ok(Self { torch, handle })
    }

    /// A reference to no tensor.
    pub(super) fn undefined(torch: &'static TorchApi) -> Result<Self, TorchError> {
        let mut handle = ptr::null_mut();
        // SAFETY: the place is there to be written.
        unsafe { (torch.functions.new_undefined_tensor)(&raw mut handle) }.into_result()?;
        Ok(Self { torch, handle })
    }

    pub(super) fn clone_reference(&self) -> Result<Self, TorchError> {
        let other = Self::undefined(self.torch)?;
        // SAFETY: both handles are alive.
        unsafe { (self.torch.functions.assign)(self.handle, other.handle) }.into_result()?;
        Ok(other)
    }

    fn get_property<T>(&self, getter: TensorGetterFn<T>) -> Result<T, TorchError> {
        let mut value = MaybeUninit::uninit();
        // SAFETY: the handle is alive, and the place is there to be written.
        unsafe { getter(self.handle, value.as_mut_ptr()) }.into_result()?;
        // SAFETY: a getter that succeeds has written it.
        Ok(unsafe { value.assume_init() })
    }

    fn get_per_dim_property<T>(&self, getter: TensorGetterFn<*const T>) -> Result<&[T], TorchError> {
        let rank = self.get_property(self.torch.functions.ndim)? as usize;
        if rank == 0 {
            return Ok(&[]);
        }
        let numbers = self.get_property(getter)?;
        // SAFETY: the tensor has so many, and keeps them until it is resized. As for torch's own kernels, the
        // user's other threads do not do that during a call.
        Ok(unsafe { slice::from_raw_parts(numbers, rank) })
    }

    /// torch's sizes have 64 bits, as has every platform of torch, and are never negative.
    pub(super) fn shape(&self) -> Result<&[usize], TorchError> {
        self.get_per_dim_property(self.torch.functions.sizes)
    }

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

    /// See [`array::span`]. torch makes no tensor that has none.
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

    /// Whether its storage holds all its elements, of which there are some.
    pub(super) fn fits_in_storage(&self, dtype: KeyType) -> Result<bool, TorchError> {
        Ok(self.storage()?.contains_span(self.address()?, self.element_span()?, dtype))
    }

    /// That of its first element, for reading.
    pub(super) fn address(&self) -> Result<usize, TorchError> {
        Ok(self.get_property(self.torch.functions.const_data)?.expose_provenance())
    }

    /// The elements, of which there are some, for reading. None if they are unaligned.
    pub(super) fn view(&self, dtype: KeyType) -> Result<Option<StridedView<'_>>, TorchError> {
        Ok(StridedView::new(self.address()?, dtype, self.shape()?, self.strides()?))
    }

    /// The memory of a new tensor of `len` elements without gaps, for writing.
    pub(super) fn output_buffer(&self, len: usize, dtype: KeyType) -> Result<Buffer, TorchError> {
        Ok(Buffer {
            address: self.get_property(self.torch.functions.mutable_data)?.expose_provenance(),
            len,
            dtype,
        })
    }

    /// Takes the elements of a tensor of the same shape and device, by torch's kernel, which may start threads.
    pub(super) fn copy_from(&self, source: &Self) -> Result<(), TorchError> {
        // SAFETY: both handles are alive.
        unsafe { (self.torch.functions.copy)(self.handle, source.handle, 0) }.into_result()
    }
}

impl Drop for Tensor {
    fn drop(&mut self) {
        // SAFETY: the handle is alive, and nothing else has it.
        let _ = unsafe { (self.torch.functions.delete_tensor)(self.handle) };
    }
}

/// The strides without gaps at which `innermost`, if there is one, varies fastest, and the other dimensions
/// are in row-major order. As in torch, an empty dimension counts as one element.
pub(super) fn dense_strides(shape: &[usize], innermost: Option<usize>) -> Dims<i64> {
    let mut strides = Dims::from_elem(0, shape.len());
    let mut stride = 1i64;
    for dim in innermost.into_iter().chain((0..shape.len()).rev().filter(|&dim| Some(dim) != innermost)) {
        strides[dim] = stride;
        stride = stride.saturating_mul(shape[dim].max(1) as i64);
    }
    strides
}
