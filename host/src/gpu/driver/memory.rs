//! Views of device memory, and the traits that make cudarc's buffers usable as inputs and outputs.

use super::stream_order::StreamOrder;
use crate::error::{BufferName, Error};
use crate::memory::{Input, Memory, Output};
use core::marker::PhantomData;
use cudarc::driver::{CudaSlice, CudaView, CudaViewMut, DevicePtr, DevicePtrMut, DeviceSlice};

/// The memory of a CUDA device, which holds cudarc's slices and views, and
/// [raw pointers](DeviceView::from_raw).
///
/// GPU calls return before their work has finished. See [`manual::streams`](crate::manual::streams) for what
/// this means for each kind of buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceMemory;

/// A read-only view of elements in device memory.
pub struct DeviceView<'a, T> {
    pub(in crate::gpu) source: BufferSource<'a>,
    pub(in crate::gpu) len: usize,
    pub(in crate::gpu) marker: PhantomData<&'a [T]>,
}

/// A mutable view of elements in device memory.
pub struct DeviceViewMut<'a, T> {
    pub(in crate::gpu) source: BufferSourceMut<'a>,
    pub(in crate::gpu) len: usize,
    pub(in crate::gpu) marker: PhantomData<&'a mut [T]>,
}

/// Where a [`DeviceView`] gets its address from.
#[derive(Clone, Copy)]
pub(in crate::gpu) enum BufferSource<'a> {
    /// A cudarc buffer, or a cust buffer that a scope has borrowed. [`StreamOrder`] orders the call with the
    /// buffer's other uses.
    Managed(&'a dyn ReadableBuffer),
    /// A raw device address. The user is responsible for its lifetime and for stream ordering.
    Raw(u64),
}

/// Where a [`DeviceViewMut`] gets its address from. The variants correspond to those of [`BufferSource`].
pub(in crate::gpu) enum BufferSourceMut<'a> {
    Managed(&'a mut dyn WritableBuffer),
    Raw(u64),
}

/// A buffer that a call may read.
pub(in crate::gpu) trait ReadableBuffer {
    /// Returns the buffer's device address, and registers the buffer in `streams`. `name` identifies the
    /// buffer in errors.
    fn acquire_for_read<'s>(&'s self, streams: &mut StreamOrder<'s>, name: BufferName) -> Result<u64, Error>;
}

/// A buffer that a call may write.
pub(in crate::gpu) trait WritableBuffer {
    /// Returns the buffer's device address, and registers the buffer in `streams`. `name` identifies the
    /// buffer in errors.
    fn acquire_for_write<'s>(
        &'s mut self,
        streams: &mut StreamOrder<'s>,
        name: BufferName,
    ) -> Result<u64, Error>;
}

impl BufferSource<'_> {
    /// Returns the device address, and registers a managed buffer in `streams` for reading.
    pub(in crate::gpu) fn acquire<'s>(
        &'s self,
        streams: &mut StreamOrder<'s>,
        name: BufferName,
    ) -> Result<u64, Error> {
        match self {
            Self::Managed(buffer) => buffer.acquire_for_read(streams, name),
            Self::Raw(address) => Ok(*address),
        }
    }
}

impl BufferSourceMut<'_> {
    /// Returns the device address, and registers a managed buffer in `streams` for writing.
    pub(in crate::gpu) fn acquire<'s>(
        &'s mut self,
        streams: &mut StreamOrder<'s>,
        name: BufferName,
    ) -> Result<u64, Error> {
        match self {
            Self::Managed(buffer) => buffer.acquire_for_write(streams, name),
            Self::Raw(address) => Ok(*address),
        }
    }
}

impl<T> DeviceView<'_, T> {
    /// Creates a view of `len` elements at the device pointer `address`.
    ///
    /// # Safety
    ///
    /// The elements must be in the memory of the engine's device, initialised, and aligned for `T`. They must
    /// not be freed or written until every call that uses the view has completed on the engine's stream.
    #[allow(unsafe_code, reason = "the library cannot check a raw address")]
    #[must_use]
    pub const unsafe fn from_raw(address: u64, len: usize) -> Self {
        Self { source: BufferSource::Raw(address), len, marker: PhantomData }
    }
}

impl<T> DeviceViewMut<'_, T> {
    /// Creates a mutable view of `len` elements at the device pointer `address`.
    ///
    /// # Safety
    ///
    /// The elements must be in the memory of the engine's device, and aligned for `T`. Nothing else may free,
    /// read or write them until the call that uses the view has completed on the engine's stream.
    #[allow(unsafe_code, reason = "the library cannot check a raw address")]
    #[must_use]
    pub const unsafe fn from_raw(address: u64, len: usize) -> Self {
        Self { source: BufferSourceMut::Raw(address), len, marker: PhantomData }
    }
}

impl<T> Clone for DeviceView<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for DeviceView<'_, T> {}

impl<T> core::fmt::Debug for DeviceView<'_, T> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("DeviceView").field("len", &self.len).finish_non_exhaustive()
    }
}
impl<T> core::fmt::Debug for DeviceViewMut<'_, T> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("DeviceViewMut").field("len", &self.len).finish_non_exhaustive()
    }
}

impl crate::memory::Sealed for DeviceMemory {}
impl Memory for DeviceMemory {
    type View<'a, T: Copy + 'a> = DeviceView<'a, T>;
    type ViewMut<'a, T: Copy + 'a> = DeviceViewMut<'a, T>;
    const NAME: &'static str = "device memory";

    fn view_len<'a, T: Copy + 'a>(view: &DeviceView<'a, T>) -> usize {
        view.len
    }
    fn view_mut_len<'a, T: Copy + 'a>(view: &DeviceViewMut<'a, T>) -> usize {
        view.len
    }
    fn bytes<'a, T: bytemuck::Pod + 'a>(view: DeviceView<'a, T>) -> DeviceView<'a, u8> {
        DeviceView { source: view.source, len: view.len * size_of::<T>(), marker: PhantomData }
    }
    fn bytes_mut<'a, T: bytemuck::Pod + 'a>(view: DeviceViewMut<'a, T>) -> DeviceViewMut<'a, u8> {
        DeviceViewMut { source: view.source, len: view.len * size_of::<T>(), marker: PhantomData }
    }
    fn cast_mut<'a, T: bytemuck::Pod, U: bytemuck::Pod>(view: Self::ViewMut<'a, T>) -> Self::ViewMut<'a, U> {
        const { assert!(size_of::<T>() == size_of::<U>() && align_of::<T>() == align_of::<U>()) };
        DeviceViewMut { source: view.source, len: view.len, marker: PhantomData }
    }
}

impl<'a, T: Copy + 'a> Input<'a> for DeviceView<'a, T> {
    type Elem = T;
    type Memory = DeviceMemory;
    fn into_view(self) -> Self {
        self
    }
}
impl<'a, T: Copy + 'a> Output<'a> for DeviceViewMut<'a, T> {
    type Elem = T;
    type Memory = DeviceMemory;
    fn into_view_mut(self) -> Self {
        self
    }
}

macro_rules! impl_readable {
    ($($buffer:ty),*) => {$(
        impl<T> ReadableBuffer for $buffer {
            fn acquire_for_read<'s>(&'s self, streams: &mut StreamOrder<'s>, name: BufferName) -> Result<u64, Error> {
                let owner = DeviceSlice::stream(self).clone();
                streams.add_owner(&owner, name)?;
                let (address, access) = self.device_ptr(streams.engine_stream());
                streams.add_access_event(access, owner);
                Ok(address)
            }
        }
        impl<'a, T: Copy + 'a> Input<'a> for &'a $buffer {
            type Elem = T;
            type Memory = DeviceMemory;
            fn into_view(self) -> DeviceView<'a, T> {
                DeviceView { source: BufferSource::Managed(self), len: self.len(), marker: PhantomData }
            }
        }
    )*};
}
impl_readable!(CudaSlice<T>, CudaView<'_, T>);

macro_rules! impl_writable {
    ($($buffer:ty),*) => {$(
        impl<T> WritableBuffer for $buffer {
            fn acquire_for_write<'s>(&'s mut self, streams: &mut StreamOrder<'s>, name: BufferName) -> Result<u64, Error> {
                let owner = DeviceSlice::stream(self).clone();
                streams.add_owner(&owner, name)?;
                let (address, access) = self.device_ptr_mut(streams.engine_stream());
                streams.add_access_event(access, owner);
                Ok(address)
            }
        }
        impl<'a, T: Copy + 'a> Output<'a> for &'a mut $buffer {
            type Elem = T;
            type Memory = DeviceMemory;
            fn into_view_mut(self) -> DeviceViewMut<'a, T> {
                let len = self.len();
                DeviceViewMut { source: BufferSourceMut::Managed(self), len, marker: PhantomData }
            }
        }
    )*};
}
impl_writable!(CudaSlice<T>, CudaViewMut<'_, T>);
