//! Values that the compiler computes where they are used. It would otherwise compute all that follows from
//! them ahead of a kernel's loops, and keep each result in a register.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, opaque, thread};

/// `len` elements of shared memory from byte `offset` on.
///
/// # Safety
///
/// That of [`Shared::carve`].
#[inline(always)]
pub unsafe fn carve<T: Scalar>(offset: u32, len: u32) -> Shared<T> {
    Shared::carve(opaque(offset), len)
}

/// The thread's index.
#[inline(always)]
pub fn thread_index() -> u32 {
    opaque(thread::index())
}

/// The thread's lane.
#[inline(always)]
pub fn lane() -> u32 {
    thread_index() % thread::WARP_SIZE
}
