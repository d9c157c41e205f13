//! Global memory.

use super::access::{check_bounds16, load16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Atomic, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// An array in global memory.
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
    /// The `len` elements at `address`. Any thread.
    ///
    /// # Safety
    ///
    /// The elements lie in memory of this GPU for as long as the kernel runs, and `address` is a multiple of
    /// the element's size. Whoever uses the handle, or one made from it, keeps indices below its length
    /// and separates a write from conflicting accesses by other threads by a barrier of their block or
    /// cluster (atomic operations at a scope that covers the threads do not conflict with each other).
    pub unsafe fn new(address: u64, len: u64) -> Self {
        Self { address, len, marker: PhantomData }
    }

    /// How many elements.
    pub fn len(self) -> u64 {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// The `len` elements from `start` on; `start + len` is at most the length.
    pub fn slice(self, start: u64, len: u64) -> Self {
        Self { address: self.address(start), len, marker: PhantomData }
    }

    /// How many elements lie before the first whose address is a multiple of 16; at most 15.
    pub fn elements_to_align16(self) -> u32 {
        ((self.address as u32).wrapping_neg() & 15) / T::BYTES
    }

    pub(super) fn address(self, index: u64) -> u64 {
        self.address.wrapping_add(index.wrapping_mul(u64::from(T::BYTES)))
    }

    #[track_caller]
    fn checked_address(self, index: u64, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index, self.len);
        }
        (device::global(), self.address(index))
    }

    /// Element `index`: PTX `ld.global`. Any thread.
    #[track_caller]
    pub fn load(self, index: u64) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// Element `index`, wanted once: PTX `ld.global.L1::no_allocate`. Any thread.
    #[track_caller]
    pub fn load_once(self, index: u64) -> T {
        self.load(index)
    }

    /// [`load_once`](Self::load_once) of element `index` where `position` < `end`, else `otherwise`. Any
    /// thread.
    #[track_caller]
    pub fn load_once_if_below(self, index: u64, position: u32, end: u32, otherwise: T) -> T {
        if position < end { self.load(index) } else { otherwise }
    }

    /// Sets element `index` if that `is_wanted`. Any thread.
    #[track_caller]
    pub fn store_if(self, index: u32, is_wanted: bool, value: T) {
        if is_wanted {
            self.store(index.into(), value);
        }
    }

    /// Asks for element `index` to be brought to the caches: PTX `prefetch.global.L1`. Any thread.
    #[track_caller]
    pub fn prefetch(self, index: u64) {
        self.checked_address(index, Op::Load);
    }

    /// Sets element `index`: PTX `st.global`. Any thread.
    #[track_caller]
    pub fn store(self, index: u64, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16: PTX `ld.global.v4.u32`.
    /// Any thread.
    #[track_caller]
    pub fn load16(self, index: u64) -> Vec16 {
        self.load16_once(index)
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16, wanted once: PTX
    /// `ld.global.L1::no_allocate.v4.u32`. Any thread.
    #[track_caller]
    pub fn load16_once(self, index: u64) -> Vec16 {
        check_bounds16::<T>(Op::Load16, index, self.len);
        load16(device::global(), self.address(index))
    }

    /// [`load16_once`](Self::load16_once) where `position` < `end`, else zeros. Any thread.
    #[track_caller]
    pub fn load16_once_if_below(self, index: u64, position: u32, end: u32) -> Vec16 {
        if position < end { self.load16_once(index) } else { Vec16([0; 4]) }
    }
}

/// Relaxed atomic operations among all threads of the GPU.
impl Global<u32> {
    /// Adds to element `index`, as one step for the GPU's threads: PTX `red.relaxed.gpu.global.add.u32`. Any
    /// thread.
    #[track_caller]
    pub fn add_in_grid(self, index: u64, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Device);
    }

    /// [`Self::add_in_grid`] that gives what was there: PTX `atom.relaxed.gpu.global.add.u32`. Any thread.
    #[track_caller]
    pub fn fetch_add_in_grid(self, index: u64, value: u32) -> u32 {
        let (space, address) = self.checked_address(index, Op::FetchAdd);
        device::atomic(space, address, 4, Atomic::Add(value.into()), Scope::Device) as u32
    }

    /// Loads element `index` again and again until its value has `passed`, and returns that: PTX
    /// `ld.relaxed.gpu.global.u32`. Any thread. The blocks that it waits for must be running.
    #[track_caller]
    pub fn wait_until(self, index: u64, passed: impl Fn(u32) -> bool) -> u32 {
        loop {
            let (space, address) = self.checked_address(index, Op::LoadRelaxed);
            let value = device::atomic_load(space, address, 4, Scope::Device, device::LoadOrder::Relaxed);
            if passed(value as u32) {
                return value as u32;
            }
        }
    }
}
