//! Loads, stores and atomic operations on global memory.

use super::access::{check_bounds16, load16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Atomic, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// A handle to an array in global memory.
pub struct Global<T> {
    address: u64,
    len: u64,
    marker: PhantomData<T>,
}

impl<T> Clone for Global<T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for Global<T> {}
impl<T> fmt::Debug for Global<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Global").finish_non_exhaustive()
    }
}

impl<T: Scalar> Global<T> {
    /// Returns a handle to the `len` elements at `address`.
    ///
    /// Creating a handle accesses no memory, and only the emulator checks indices against the length. Code
    /// that has no length at hand passes `u64::MAX`.
    ///
    /// # Safety
    ///
    /// Every element that is accessed must be in this GPU's memory for as long as the kernel runs, and
    /// `address` must be a multiple of the element size. All code that uses this handle, or a handle derived
    /// from it, must:
    ///
    /// * keep its indices below the length;
    /// * separate each write from conflicting accesses by other threads, either with a block or cluster
    ///   barrier, or with fences and atomic operations. Atomic operations do not conflict with each other if
    ///   their scope covers the threads involved.
    pub unsafe fn new(address: u64, len: u64) -> Self {
        Self { address, len, marker: PhantomData }
    }

    /// Returns the number of elements.
    pub fn len(self) -> u64 {
        self.len
    }

    /// Returns whether the array has no elements.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Returns the `len` elements that begin at element `start`. The result may extend past the end of this
    /// array, but the elements there must not be accessed.
    pub fn slice(self, start: u64, len: u64) -> Self {
        Self { address: self.address(start), len, marker: PhantomData }
    }

    /// Returns the number of elements from the start of the array to the first 16-byte aligned address. The
    /// result is at most 15, and may exceed the length.
    pub fn elements_to_align16(self) -> u32 {
        ((self.address as u32).wrapping_neg() & 15) / T::BYTES
    }

    pub(super) fn address(self, index: u64) -> u64 {
        self.address.wrapping_add(index.wrapping_mul(u64::from(T::BYTES)))
    }

    /// Checks that element `index` is in bounds, and returns its memory space and address. `op` names the
    /// operation in the fault report.
    #[track_caller]
    fn checked_address(self, index: u64, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index, self.len);
        }
        (device::global(), self.address(index))
    }

    /// Loads element `index` (PTX `ld.global`).
    #[track_caller]
    pub fn load(self, index: u64) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// Loads element `index` with a cache hint that it will not be read again (PTX
    /// `ld.global.L1::no_allocate`; PTX ISA 7.4).
    #[track_caller]
    pub fn load_once(self, index: u64) -> T {
        self.load(index)
    }

    /// Loads element `index` like [`load_once`](Self::load_once) if `position < end`, and otherwise returns
    /// `fallback`. `position` and `end` only form the condition, so `position` need not equal `index`. The
    /// load is predicated, so it needs no branch.
    #[track_caller]
    pub fn load_once_if_below(self, index: u64, position: u32, end: u32, fallback: T) -> T {
        if position < end { self.load(index) } else { fallback }
    }

    /// Stores `value` in element `index` if `condition` is true (PTX `st.global`). The store is predicated,
    /// so it needs no branch.
    #[track_caller]
    pub fn store_if(self, index: u32, condition: bool, value: T) {
        if condition {
            self.store(index.into(), value);
        }
    }

    /// Prefetches element `index` into the caches (PTX `prefetch.global.L1`).
    #[track_caller]
    pub fn prefetch(self, index: u64) {
        // The emulator has no caches, so it only checks the index.
        self.checked_address(index, Op::Load);
    }

    /// Stores `value` in element `index` (PTX `st.global`).
    #[track_caller]
    pub fn store(self, index: u64, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.global.v4.u32`).
    #[track_caller]
    pub fn load16(self, index: u64) -> Vec16 {
        // The emulator ignores cache hints.
        self.load16_once(index)
    }

    /// Loads the 16 bytes that start at element `index`, with a cache hint that they will not be read again
    /// (PTX `ld.global.L1::no_allocate.v4.u32`; PTX ISA 7.4). The element must be 16-byte aligned.
    #[track_caller]
    pub fn load16_once(self, index: u64) -> Vec16 {
        check_bounds16::<T>(Op::Load16, index, self.len);
        load16(device::global(), self.address(index))
    }

    /// Loads 16 bytes like [`load16_once`](Self::load16_once) if `position < end`, and otherwise returns
    /// zeros. `position` and `end` only form the condition. The load is predicated, so it needs no branch.
    #[track_caller]
    pub fn load16_once_if_below(self, index: u64, position: u32, end: u32) -> Vec16 {
        if position < end { self.load16_once(index) } else { Vec16([0; 4]) }
    }
}

/// Relaxed atomic operations whose scope is the whole GPU.
impl Global<u32> {
    /// Atomically adds `value` to element `index`, at GPU scope (PTX `red.relaxed.gpu.global.add.u32`).
    #[track_caller]
    pub fn add_in_grid(self, index: u64, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Device);
    }

    /// Atomically adds `value` to element `index`, at GPU scope, and returns the previous value (PTX
    /// `atom.relaxed.gpu.global.add.u32`).
    #[track_caller]
    pub fn fetch_add_in_grid(self, index: u64, value: u32) -> u32 {
        let (space, address) = self.checked_address(index, Op::FetchAdd);
        device::atomic(space, address, 4, Atomic::Add(value.into()), Scope::Device) as u32
    }

    /// Polls element `index` until `is_done` accepts its value, and returns that value (PTX
    /// `ld.relaxed.gpu.global.u32`). The blocks that this thread waits for must already be running. The loads
    /// are relaxed, so this thread needs a fence before it reads other data that those blocks wrote.
    ///
    /// On a GPU, the feature `bounded-waits` makes this function trap after ten seconds, so that the launch
    /// fails instead of hanging.
    #[track_caller]
    pub fn wait_until(self, index: u64, is_done: impl Fn(u32) -> bool) -> u32 {
        loop {
            let (space, address) = self.checked_address(index, Op::LoadRelaxed);
            let value = device::atomic_load(space, address, 4, Scope::Device, device::LoadOrder::Relaxed);
            if is_done(value as u32) {
                return value as u32;
            }
        }
    }
}
