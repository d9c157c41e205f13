//! This block's shared memory.
//!
//! Offsets count from the front of the dynamic shared memory of the launch.

use super::access::{check_bounds16, load16, store16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Atomic, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// The alignment of the front of dynamic shared memory.
pub const BASE_ALIGN: u32 = 128;

/// An array in this block's shared memory.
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
    /// The `len` elements that start `offset` bytes into dynamic shared memory. Any thread.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes, and `offset` is a multiple of the element's size. Whoever uses the
    /// handle, or one made from it, keeps indices below its length, reads what has been written, and
    /// separates a write from conflicting accesses by other threads by a barrier (atomic operations at a
    /// scope that covers the threads do not conflict with each other).
    #[track_caller]
    pub unsafe fn carve(offset: u32, len: u32) -> Self {
        device::check_aligned(offset, T::BYTES);
        Self { offset, len, marker: PhantomData }
    }

    /// How many elements.
    pub fn len(self) -> u32 {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// The `len` elements from `start` on; `start + len` is at most the length.
    #[track_caller]
    pub fn slice(self, start: u32, len: u32) -> Self {
        if u64::from(start) + u64::from(len) > u64::from(self.len) {
            device::index_out_of_bounds(Op::Carve, u64::from(start) + u64::from(len), self.len.into());
        }
        Self { offset: self.offset(start), len, marker: PhantomData }
    }

    /// The same bytes as elements of another width; the address is a multiple of it.
    #[track_caller]
    pub fn cast<U: Scalar>(self) -> Shared<U> {
        let bytes = self.len.wrapping_mul(T::BYTES);
        device::check_aligned(self.offset, U::BYTES);
        Shared { offset: self.offset, len: bytes / U::BYTES, marker: PhantomData }
    }

    pub(super) fn offset(self, index: u32) -> u32 {
        self.offset.wrapping_add(index.wrapping_mul(T::BYTES))
    }

    #[track_caller]
    fn checked_address(self, index: u32, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index.into(), self.len.into());
        }
        (device::own_shared(), self.offset(index).into())
    }

    /// The place of the 16 bytes that start at element `index`.
    #[track_caller]
    fn checked_address16(self, index: u32, op: Op) -> (Space, u64) {
        check_bounds16::<T>(op, index.into(), self.len.into());
        (device::own_shared(), self.offset(index).into())
    }

    /// Element `index`: PTX `ld.shared`. Any thread.
    #[track_caller]
    pub fn load(self, index: u32) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// [`load`](Self::load) of element `index` where `position` < `end`, else `otherwise`, without a branch.
    /// Any thread.
    #[track_caller]
    pub fn load_if_below(self, index: u32, position: u32, end: u32, otherwise: T) -> T {
        if position < end { self.load(index) } else { otherwise }
    }

    /// Sets element `index`: PTX `st.shared`. Any thread.
    #[track_caller]
    pub fn store(self, index: u32, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }

    /// If `value` is at most `greatest`, sets the first element to it, sets `flag` in `flags`, and moves this
    /// handle on by `step` elements. Without a branch. Any thread.
    #[track_caller]
    pub fn append_if_at_most(&mut self, value: T, greatest: T, step: u32, (flags, flag): (&mut u32, u32)) {
        if value.widen() <= greatest.widen() {
            self.store(0, value);
            *flags |= flag;
            *self = Self { offset: self.offset(step), len: self.len.saturating_sub(step), ..*self };
        }
    }

    /// This array, or `last` if that begins before.
    pub fn clamp_start(self, last: Self) -> Self {
        if self.offset < last.offset { self } else { last }
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16: PTX `ld.shared.v4.u32`.
    /// Any thread.
    #[track_caller]
    pub fn load16(self, index: u32) -> Vec16 {
        let (space, address) = self.checked_address16(index, Op::Load16);
        load16(space, address)
    }

    /// Sets the 16 bytes that start at element `index`, whose address is a multiple of 16: PTX
    /// `st.shared.v4.u32`. Any thread.
    #[track_caller]
    pub fn store16(self, index: u32, value: Vec16) {
        let (space, address) = self.checked_address16(index, Op::Store16);
        store16(space, address, value);
    }

    /// The same array in the shared memory of the cluster's block `rank`: PTX `mapa.shared::cluster.u32`. Any
    /// thread.
    ///
    /// # Safety
    ///
    /// `rank` is below the cluster's width. The block has started before the first access by the handle,
    /// which a barrier of the cluster says, and does not exit before the last.
    #[cfg(feature = "cluster")]
    #[track_caller]
    pub unsafe fn map_to_rank(self, rank: u32) -> super::cluster::ClusterShared<T> {
        super::cluster::ClusterShared::map(self.offset, self.len, rank)
    }
}

/// Relaxed atomic operations. Each names the threads among which it is one: its scope is part of the
/// instruction.
impl Shared<u32> {
    /// Adds to element `index`, as one step for the block's threads: PTX `red.relaxed.cta.shared.add.u32`.
    /// Any thread.
    #[track_caller]
    pub fn add(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Block);
    }

    /// Adds to element `index`, as one step for the cluster's threads: PTX
    /// `red.relaxed.cluster.shared.add.u32`. Any thread.
    #[cfg(feature = "cluster")]
    #[track_caller]
    pub fn add_in_cluster(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Cluster);
    }

    /// [`Self::add`] that gives what was there: PTX `atom.relaxed.cta.shared.add.u32`. Any thread.
    #[track_caller]
    pub fn fetch_add(self, index: u32, value: u32) -> u32 {
        let (space, address) = self.checked_address(index, Op::FetchAdd);
        device::atomic(space, address, 4, Atomic::Add(value.into()), Scope::Block) as u32
    }
}
