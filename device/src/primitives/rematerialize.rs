//! Values that are *rematerialised*: recomputed at each use, instead of being kept in a register.
//!
//! Normally the compiler hoists everything that depends only on a constant or on the thread's index out of a
//! kernel's loops, and each hoisted value then occupies a register. These functions prevent that by passing
//! the value through [`opaque`], so call them where the value is needed, inside the loop.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, opaque, thread};

/// Returns a handle to the `len` elements that start `offset` bytes into shared memory. The compiler cannot
/// hoist addresses that are derived from the handle.
///
/// # Safety
///
/// The conditions of [`Shared::carve`] apply.
#[inline(always)]
pub unsafe fn carve<T: Scalar>(offset: u32, len: u32) -> Shared<T> {
    Shared::carve(opaque(offset), len)
}

/// Returns the thread's index in its block. The compiler cannot hoist values that are derived from it.
#[inline(always)]
pub fn thread_index() -> u32 {
    opaque(thread::index())
}

/// Returns the thread's lane in its warp. The compiler cannot hoist values that are derived from it.
#[inline(always)]
pub fn lane() -> u32 {
    thread_index() % thread::WARP_SIZE
}
