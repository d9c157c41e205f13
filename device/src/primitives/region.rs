//! A part of shared memory, whose handle shows who writes it.

use super::afresh;
use crate::arch::Scalar;
use crate::arch::shared::Shared;
use core::marker::PhantomData;

/// It is not `Copy`, so only a function that has it by `&mut` writes. It holds constants, and so takes no
/// registers.
#[derive(Debug)]
pub struct Region<T> {
    offset: u32,
    len: u32,
    of: PhantomData<T>,
}

impl<T: Scalar> Region<T> {
    /// The `len` elements from byte `offset` on.
    ///
    /// # Safety
    ///
    /// That of [`Shared::carve`], for each use.
    #[inline(always)]
    pub const unsafe fn new(offset: u32, len: u32) -> Self {
        Self { offset, len, of: PhantomData }
    }

    /// The byte at which it begins.
    #[inline(always)]
    pub const fn offset(&self) -> u32 {
        self.offset
    }

    /// The elements, to be read. The compiler does not compute their addresses ahead of a loop, where each
    /// would take a register.
    #[inline(always)]
    pub fn get(&self) -> Shared<T> {
        // SAFETY: the promise made with the region.
        unsafe { afresh::carve(self.offset, self.len) }
    }

    /// The same, to be written.
    #[inline(always)]
    pub fn get_mut(&mut self) -> Shared<T> {
        self.get()
    }
}
