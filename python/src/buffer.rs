//! The untyped memory of an array, and how it is borrowed as an input or an output of the library.

use crate::dtype::with_type;
use cluster_topk::KeyType;
use cluster_topk::gpu::{DeviceMemory, DeviceView, DeviceViewMut};
use cluster_topk::memory::{HostMemory, Input, Memory, Output};
use cluster_topk::partial_checks::MaybeKnownIntegers;
use std::{ptr, slice};

/// The memory from an array's first element to its last, including any gaps. It does not keep the array
/// alive.
///
/// `address` is aligned for `dtype`, and is not null unless `len` is 0.
#[derive(Clone, Copy)]
pub(crate) struct Buffer {
    pub(crate) address: usize,
    /// The length in elements.
    pub(crate) len: usize,
    pub(crate) dtype: KeyType,
}

impl Buffer {
    /// Returns a placeholder of the same dtype that is long enough for any call. Its memory must never be
    /// accessed, so it is only for loading kernels.
    pub(crate) const fn unbounded(self) -> Self {
        // The shift leaves room to convert the length to bytes without an overflow.
        Self { len: usize::MAX >> 16, ..self }
    }

    /// Returns the buffer without its first `elements` elements.
    pub(crate) const fn skip(self, elements: usize) -> Self {
        assert!(elements <= self.len);
        let address = self.address + elements * crate::dtype::size(self.dtype);
        Self { address, len: self.len - elements, ..self }
    }

    /// Borrows a buffer of integers for the library's [`partial_checks`](cluster_topk::partial_checks), which
    /// validate arguments without running a call. Panics if the dtype is not an integer type.
    ///
    /// # Safety
    ///
    /// The buffer must meet the conditions of [`BorrowableMemory::borrow_input`] for host memory.
    pub(crate) unsafe fn as_integers<'a>(self) -> MaybeKnownIntegers<'a> {
        // SAFETY: the caller guarantees that the buffer stays readable in host memory, and `T` is its dtype.
        with_type!(self.dtype, T in integers => MaybeKnownIntegers::known(unsafe { HostMemory::borrow_input::<T>(self) }.into_view()))
    }

    /// Returns whether the address ranges intersect. The gaps of a strided array count as part of its range.
    pub(crate) fn overlaps(self, other: Self) -> bool {
        let end = |buffer: Self| buffer.address + buffer.len * crate::dtype::size(buffer.dtype);
        self.address.max(other.address) < end(self).min(end(other))
    }
}

/// Host or device memory, in which a [`Buffer`] can be borrowed as a typed view.
pub(crate) trait BorrowableMemory: Memory {
    /// Borrows `buffer` for reading.
    ///
    /// # Safety
    ///
    /// The buffer must be in this kind of memory. `T` must have the size of the buffer's dtype, and every
    /// element must be a valid `T`. The buffer must not be freed or written until the work that uses the
    /// borrow has finished, which on a GPU includes the enqueued kernels.
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self>;

    /// Borrows `buffer` for writing.
    ///
    /// # Safety
    ///
    /// The conditions of [`borrow_input`](Self::borrow_input) apply. In addition, nothing else may read the
    /// buffer during that time.
    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self>;
}

/// A borrowed buffer that implements the library's [`Input`] for any memory `M`.
pub(crate) struct BorrowedInput<'a, T: Copy + 'a, M: Memory>(M::View<'a, T>);

/// A borrowed buffer that implements the library's [`Output`] for any memory `M`.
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

/// Returns the buffer's address as a pointer for a slice. An empty array may have a null address, but a slice
/// may not.
fn non_null_ptr<T>(buffer: Buffer) -> *mut T {
    if buffer.len == 0 { ptr::dangling_mut() } else { ptr::with_exposed_provenance_mut(buffer.address) }
}

impl BorrowableMemory for HostMemory {
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self> {
        // SAFETY: the caller guarantees `len` elements of type `T` in host memory that nothing frees or
        // writes. The pointer is aligned and not null.
        BorrowedInput(unsafe { slice::from_raw_parts(non_null_ptr(buffer), buffer.len) })
    }

    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self> {
        // SAFETY: the caller guarantees exclusive access to `len` elements of type `T` in host memory. The
        // pointer is aligned and not null.
        BorrowedOutput(unsafe { slice::from_raw_parts_mut(non_null_ptr(buffer), buffer.len) })
    }
}

impl BorrowableMemory for DeviceMemory {
    unsafe fn borrow_input<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedInput<'a, T, Self> {
        // SAFETY: the caller guarantees `len` elements of type `T` in device memory that nothing frees or
        // writes until the kernels have finished. A `Buffer` is aligned.
        BorrowedInput(unsafe { DeviceView::from_raw(buffer.address as u64, buffer.len) })
    }

    unsafe fn borrow_output<'a, T: Copy + 'a>(buffer: Buffer) -> BorrowedOutput<'a, T, Self> {
        // SAFETY: the caller guarantees exclusive access to `len` elements of type `T` in device memory until
        // the kernels have finished. A `Buffer` is aligned.
        BorrowedOutput(unsafe { DeviceViewMut::from_raw(buffer.address as u64, buffer.len) })
    }
}
