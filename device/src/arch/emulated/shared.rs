//! This block's shared memory.
//!
//! All shared memory is dynamic, because Rust cannot declare static shared memory. Offsets are in bytes from
//! the start of the block's dynamic shared memory.

use super::access::{check_bounds16, load16, store16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Atomic, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// The alignment of the start of dynamic shared memory, in bytes.
pub const BASE_ALIGN: u32 = 128;

/// A handle to an array in this block's shared memory.
pub struct Shared<T> {
    offset: u32,
    len: u32,
    marker: PhantomData<T>,
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for Shared<T> {}
impl<T> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl<T: Scalar> Shared<T> {
    /// Returns a handle to the `len` elements that start `offset` bytes into dynamic shared memory.
    ///
    /// # Safety
    ///
    /// The launch must provide these bytes, and `offset` must be a multiple of the element size. All code
    /// that uses this handle, or a handle derived from it, must:
    ///
    /// * keep its indices below the length;
    /// * read only elements that have been written;
    /// * use a barrier to separate each write from conflicting accesses by other threads. Atomic operations
    ///   do not conflict with each other if their scope covers the threads involved.
    #[track_caller]
    pub unsafe fn carve(offset: u32, len: u32) -> Self {
        device::check_aligned(offset, T::BYTES);
        Self { offset, len, marker: PhantomData }
    }

    /// Returns the number of elements.
    pub fn len(self) -> u32 {
        self.len
    }

    /// Returns whether the array has no elements.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Returns the `len` elements that begin at element `start`. `start + len` must not exceed the array's
    /// length.
    #[track_caller]
    pub fn slice(self, start: u32, len: u32) -> Self {
        if u64::from(start) + u64::from(len) > u64::from(self.len) {
            device::index_out_of_bounds(Op::Carve, u64::from(start) + u64::from(len), self.len.into());
        }
        Self { offset: self.offset(start), len, marker: PhantomData }
    }

    /// Reinterprets the array's bytes as elements of type `U`. The array must be aligned for `U`.
    #[track_caller]
    pub fn cast<U: Scalar>(self) -> Shared<U> {
        let bytes = self.len.wrapping_mul(T::BYTES);
        device::check_aligned(self.offset, U::BYTES);
        Shared { offset: self.offset, len: bytes / U::BYTES, marker: PhantomData }
    }

    /// Returns the byte offset of element `index` in the block's shared memory.
    pub(super) fn offset(self, index: u32) -> u32 {
        self.offset.wrapping_add(index.wrapping_mul(T::BYTES))
    }

    /// Checks that element `index` is in bounds, and returns its memory space and address. `op` names the
    /// operation in the fault report.
    #[track_caller]
    fn checked_address(self, index: u32, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index.into(), self.len.into());
        }
        (device::own_shared(), self.offset(index).into())
    }

    /// Checks that the 16 bytes from element `index` on are in bounds, and returns their memory space and
    /// address.
    #[track_caller]
    fn checked_address16(self, index: u32, op: Op) -> (Space, u64) {
        check_bounds16::<T>(op, index.into(), self.len.into());
        (device::own_shared(), self.offset(index).into())
    }

    /// Loads element `index` (PTX `ld.shared`).
    #[track_caller]
    pub fn load(self, index: u32) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// Loads element `index` if `position < end`, and otherwise returns `fallback`. `position` and `end` only
    /// form the condition, so `position` need not equal `index`. The load is predicated, so it needs no
    /// branch.
    #[track_caller]
    pub fn load_if_below(self, index: u32, position: u32, end: u32, fallback: T) -> T {
        if position < end { self.load(index) } else { fallback }
    }

    /// Stores `value` in element `index` (PTX `st.shared`).
    #[track_caller]
    pub fn store(self, index: u32, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }

    /// Appends `value` to a list if `value <= max`, and otherwise does nothing. This handle is the list's
    /// write cursor: the value is stored in element 0, and the handle then advances by `step` elements.
    ///
    /// The last argument is a pair `(flags, flag)`. If the value is appended, the function also executes
    /// `*flags |= flag`, so that the caller can tell which of its values are in the list.
    ///
    /// The instructions are predicated, so they need no branch.
    #[track_caller]
    pub fn append_if_at_most(&mut self, value: T, max: T, step: u32, (flags, flag): (&mut u32, u32)) {
        if value.widen() <= max.widen() {
            self.store(0, value);
            *flags |= flag;
            *self = Self { offset: self.offset(step), len: self.len.saturating_sub(step), ..*self };
        }
    }

    /// Returns a handle that starts where `self` or `last` starts, whichever address is lower. This keeps a
    /// [write cursor](Self::append_if_at_most) from advancing past `last`.
    pub fn clamp_start(self, last: Self) -> Self {
        if self.offset < last.offset { self } else { last }
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.shared.v4.u32`).
    #[track_caller]
    pub fn load16(self, index: u32) -> Vec16 {
        let (space, address) = self.checked_address16(index, Op::Load16);
        load16(space, address)
    }

    /// Stores 16 bytes starting at element `index`, which must be 16-byte aligned (PTX `st.shared.v4.u32`).
    #[track_caller]
    pub fn store16(self, index: u32, value: Vec16) {
        let (space, address) = self.checked_address16(index, Op::Store16);
        store16(space, address, value);
    }

    /// Returns a handle to the array at the same offset in the shared memory of the cluster's block `rank`
    /// (PTX `mapa.shared::cluster.u32`; sm_90, PTX ISA 7.8).
    ///
    /// # Safety
    ///
    /// `rank` must be below the cluster's width. Block `rank` must have started before the first access
    /// through the handle, which a cluster barrier can ensure. It must not exit before the last access.
    #[cfg(feature = "cluster")]
    #[track_caller]
    pub unsafe fn map_to_rank(self, rank: u32) -> super::cluster::ClusterShared<T> {
        super::cluster::ClusterShared::map(self.offset, self.len, rank)
    }
}

/// Relaxed atomic operations. Each operation is atomic only among the threads of its scope, which is part of
/// the instruction.
impl Shared<u32> {
    /// Atomically adds `value` to element `index`, at block scope (PTX `red.relaxed.cta.shared.add.u32`).
    #[track_caller]
    pub fn add(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Block);
    }

    /// Atomically adds `value` to element `index`, at cluster scope (PTX
    /// `red.relaxed.cluster.shared.add.u32`; sm_90, PTX ISA 7.8).
    #[cfg(feature = "cluster")]
    #[track_caller]
    pub fn add_in_cluster(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Cluster);
    }

    /// Atomically adds `value` to element `index`, at block scope, and returns the previous value (PTX
    /// `atom.relaxed.cta.shared.add.u32`).
    #[track_caller]
    pub fn fetch_add(self, index: u32, value: u32) -> u32 {
        let (space, address) = self.checked_address(index, Op::FetchAdd);
        device::atomic(space, address, 4, Atomic::Add(value.into()), Scope::Block) as u32
    }
}
