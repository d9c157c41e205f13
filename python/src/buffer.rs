//! The memory of an array, as the library takes it.

use crate::dtype::with_type;
use cluster_topk::KeyType;
use cluster_topk::gpu::{DeviceMemory, DeviceView, DeviceViewMut};
use cluster_topk::memory::{HostMemory, Input, Memory, Output};
use cluster_topk::partial_checks::MaybeKnownIntegers;
use std::{ptr, slice};

/// The elements from the first of an array to its last. The address is a multiple of their size, and not null
/// unless there are none.
#[derive(Clone, Copy)]
pub(crate) struct Buffer {
    pub(crate) address: usize,
    pub(crate) len: usize,
    pub(crate) dtype: KeyType,
}

impl Buffer {
    /// One of the same type that is long enough for any call. Only for calls that load kernels, and access
    /// nothing.
    pub(crate) const fn unbounded(self) -> Self {
        Self { len: usize::MAX >> 16, ..self }
    }

    /// The part behind so many of its `elements`.
    pub(crate) const fn skip(self, elements: usize) -> Self {
        assert!(elements <= self.len);
        let address = self.address + elements * crate::dtype::size(self.dtype);
        Self { address, len: self.len - elements, ..self }
    }

    /// Its integers, for the library's check of numbers.
    ///
    /// # Safety
    ///
    /// It is as [`BorrowableMemory::borrow_input`] requires, in host memory.
    pub(crate) unsafe fn as_integers<'a>(self) -> MaybeKnownIntegers<'a> {
        // SAFETY: the caller's promise; the buffer has chosen the type.
        with_type!(self.dtype, T in integers => MaybeKnownIntegers::known(unsafe { HostMemory::borrow_input::<T>(self) }.into_view()))
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        let end = |buffer: Self| buffer.address + buffer.len * crate::dtype::size(buffer.dtype);
        self.address.max(other.address) < end(self).min(end(other))
    }
}

/// A kind of memory in which an address can be borrowed.
pub(crate) trait BorrowableMemory: Memory {
    /// # Safety
    ///
    /// The buffer lies in this memory and holds `T`s. It is there, and not written, until the work that it is
    /// given to is done.
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self>;

    /// # Safety
    ///
    /// As for [`borrow_input`](Self::borrow_input), and nothing else reads it either.
    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self>;
}

/// An input, in code that is generic over the memory.
pub(crate) struct BorrowedInput<'a, T: Copy + 'a, M: Memory>(M::View<'a, T>);

/// An output, in such code.
pub(crate) struct BorrowedOutput<'a, T: Copy + 'a, M: Memory>(M::ViewMut<'a, T>);

impl<'a, T: Copy + 'a, M: Memory> Input<'a> for BorrowedInput<'a, T, M> {
    type Elem = T;
    type Memory = M;
    fn into_view(self) -> M::View<'a, T> {
        self.0
    }
}

impl<'a, T: Copy + 'a, M: Memory> Output<'a> for BorrowedOutput<'a, T, M> {
    type Elem = T;
    type Memory = M;
    fn into_view_mut(self) -> M::ViewMut<'a, T> {
        self.0
    }
}

/// A slice may not begin at null, as an empty array may.
fn non_null_ptr<T>(buffer: Buffer) -> *mut T {
    if buffer.len == 0 { ptr::dangling_mut() } else { ptr::with_exposed_provenance_mut(buffer.address) }
}

impl BorrowableMemory for HostMemory {
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self> {
        // SAFETY: the caller's promise; a buffer is aligned.
        BorrowedInput(unsafe { slice::from_raw_parts(non_null_ptr(buffer), buffer.len) })
    }

    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self> {
        // SAFETY: as above.
        BorrowedOutput(unsafe { slice::from_raw_parts_mut(non_null_ptr(buffer), buffer.len) })
    }
}

impl BorrowableMemory for DeviceMemory {
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self> {
        // SAFETY: the caller's promise; a buffer is aligned.
        BorrowedInput(unsafe { DeviceView::from_raw(buffer.address as u64, buffer.len) })
    }

    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self> {
        // SAFETY: as above.
        BorrowedOutput(unsafe { DeviceViewMut::from_raw(buffer.address as u64, buffer.len) })
    }
}
