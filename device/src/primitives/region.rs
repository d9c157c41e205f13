//! A part of shared memory, whose handle shows who writes it.

use super::rematerialize;
#[cfg(feature = "cluster")]
use crate::arch::cluster::ClusterShared;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, Vec16};
use core::marker::PhantomData;

/// It is not `Copy`, so only a function that has it by `&mut` writes. It holds constants, and so takes no
/// registers.
#[derive(Debug)]
pub struct SharedRegion<T> {
    offset: u32,
    len: u32,
    marker: PhantomData<T>,
}

impl<T: Scalar> SharedRegion<T> {
    /// The `len` elements from byte `offset` on.
    ///
    /// # Safety
    ///
    /// That of [`Shared::carve`], for each use.
    #[inline(always)]
    pub const unsafe fn new(offset: u32, len: u32) -> Self {
        Self { offset, len, marker: PhantomData }
    }

    /// The byte at which it begins.
    #[inline(always)]
    pub const fn offset(&self) -> u32 {
        self.offset
    }

    /// The elements, to be read.
    #[inline(always)]
    pub fn get(&self) -> ReadOnlyShared<T> {
        ReadOnlyShared(self.elements())
    }

    /// The same, to be written.
    #[inline(always)]
    pub fn get_mut(&mut self) -> Shared<T> {
        self.elements()
    }

    /// The compiler does not compute their addresses ahead of a loop, where each would take a register.
    #[inline(always)]
    fn elements(&self) -> Shared<T> {
        // SAFETY: the promise made with the region.
        unsafe { rematerialize::carve(self.offset, self.len) }
    }
}

/// A [`Shared`] array with only those of its methods that write nothing.
#[derive(Clone, Copy, Debug)]
pub struct ReadOnlyShared<T>(Shared<T>);

impl<T: Scalar> ReadOnlyShared<T> {
    /// An `array` that its writer lends to a reader.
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
    pub fn load_if_below(self, index: u32, position: u32, end: u32, otherwise: T) -> T {
        self.0.load_if_below(index, position, end, otherwise)
    }

    /// See [`Shared::load16`].
    #[inline(always)]
    pub fn load16(self, index: u32) -> Vec16 {
        self.0.load16(index)
    }

    /// The same array in the cluster's block `rank`.
    ///
    /// # Safety
    ///
    /// That of [`Shared::map_to_rank`].
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn map_to_rank(self, rank: u32) -> ReadOnlyClusterShared<T> {
        ReadOnlyClusterShared(self.0.map_to_rank(rank))
    }
}

/// Likewise a [`ClusterShared`] array.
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
