//! Handles to shared memory that distinguish reading from writing, so that a function's signature shows which
//! regions it can modify.

use super::rematerialize;
#[cfg(feature = "cluster")]
use crate::arch::cluster::ClusterShared;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, Vec16};
use core::marker::PhantomData;

/// A region of shared memory. Unlike [`Shared`], it is not `Copy`, so a function needs `&mut` access to write
/// to it.
///
/// The offset and the length are normally compile-time constants, so a region occupies no registers.
#[derive(Debug)]
pub struct SharedRegion<T> {
    offset: u32,
    len: u32,
    marker: PhantomData<T>,
}

impl<T: Scalar> SharedRegion<T> {
    /// Returns the region of `len` elements that starts `offset` bytes into shared memory.
    ///
    /// # Safety
    ///
    /// The conditions of [`Shared::carve`] apply to every handle that is obtained from the region.
    #[inline(always)]
    pub const unsafe fn new(offset: u32, len: u32) -> Self {
        Self { offset, len, marker: PhantomData }
    }

    /// Returns the region's byte offset in shared memory.
    #[inline(always)]
    pub const fn offset(&self) -> u32 {
        self.offset
    }

    /// Returns a handle for reading the region.
    #[inline(always)]
    pub fn get(&self) -> ReadOnlyShared<T> {
        ReadOnlyShared(self.elements())
    }

    /// Returns a handle for reading and writing the region.
    #[inline(always)]
    pub fn get_mut(&mut self) -> Shared<T> {
        self.elements()
    }

    /// Returns a handle to the region, whose address is [recomputed](rematerialize) at each call. Otherwise
    /// the compiler would compute the addresses of the elements before a loop, and each would occupy a
    /// register.
    #[inline(always)]
    fn elements(&self) -> Shared<T> {
        // SAFETY: the caller of `new` guarantees the conditions of `Shared::carve`.
        unsafe { rematerialize::carve(self.offset, self.len) }
    }
}

/// A read-only handle to a [`Shared`] array.
#[derive(Clone, Copy, Debug)]
pub struct ReadOnlyShared<T>(Shared<T>);

impl<T: Scalar> ReadOnlyShared<T> {
    /// Returns a read-only handle to `array`.
    #[inline(always)]
    pub fn new(array: Shared<T>) -> Self {
        Self(array)
    }

    /// See [`Shared::len`].
    #[inline(always)]
    pub fn len(self) -> u32 {
        self.0.len()
    }

    /// See [`Shared::is_empty`].
    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// See [`Shared::slice`].
    #[inline(always)]
    pub fn slice(self, start: u32, len: u32) -> Self {
        Self(self.0.slice(start, len))
    }

    /// See [`Shared::cast`].
    #[inline(always)]
    pub fn cast<U: Scalar>(self) -> ReadOnlyShared<U> {
        ReadOnlyShared(self.0.cast())
    }

    /// See [`Shared::load`].
    #[inline(always)]
    pub fn load(self, index: u32) -> T {
        self.0.load(index)
    }

    /// See [`Shared::load_if_below`].
    #[inline(always)]
    pub fn load_if_below(self, index: u32, position: u32, end: u32, fallback: T) -> T {
        self.0.load_if_below(index, position, end, fallback)
    }

    /// See [`Shared::load16`].
    #[inline(always)]
    pub fn load16(self, index: u32) -> Vec16 {
        self.0.load16(index)
    }

    /// Returns a read-only handle to the array at the same offset in the cluster's block `rank`.
    ///
    /// # Safety
    ///
    /// The conditions of [`Shared::map_to_rank`] apply.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn map_to_rank(self, rank: u32) -> ReadOnlyClusterShared<T> {
        ReadOnlyClusterShared(self.0.map_to_rank(rank))
    }
}

/// A read-only handle to a [`ClusterShared`] array.
#[cfg(feature = "cluster")]
#[derive(Clone, Copy, Debug)]
pub struct ReadOnlyClusterShared<T>(ClusterShared<T>);

#[cfg(feature = "cluster")]
impl<T: Scalar> ReadOnlyClusterShared<T> {
    /// See [`ClusterShared::load`].
    #[inline(always)]
    pub fn load(self, index: u32) -> T {
        self.0.load(index)
    }

    /// See [`ClusterShared::load16`].
    #[inline(always)]
    pub fn load16(self, index: u32) -> Vec16 {
        self.0.load16(index)
    }
}
