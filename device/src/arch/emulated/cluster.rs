//! Thread-block clusters (sm_90): block ranks, the cluster barrier, and access to the shared memory of the
//! cluster's other blocks.
//!
//! This module also works in a launch without clusters, where each block counts as a cluster of width 1.

use super::access::{check_bounds16, load16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// Returns this block's rank in its cluster (PTX `%cluster_ctarank`; sm_90, PTX ISA 7.8).
pub fn rank() -> u32 {
    device::cluster_rank()
}

/// Returns the number of blocks in the cluster (PTX `%cluster_nctarank`; sm_90, PTX ISA 7.8).
pub fn width() -> u32 {
    device::cluster_width()
}

/// Returns the cluster's index in the grid.
pub fn index() -> u32 {
    device::block_index() / device::cluster_width()
}

/// Arrives at the cluster barrier without waiting, and releases this thread's earlier writes (PTX
/// `barrier.cluster.arrive.aligned`, which defaults to `.release`; sm_90, PTX ISA 8.0 for these semantics).
///
/// # Safety
///
/// All threads of the cluster that have not exited must call this function, and all threads of a warp must do
/// so at the same call site. Each thread must call [`wait`] before it arrives again.
#[track_caller]
pub unsafe fn arrive() {
    device::cluster_arrive();
}

/// Arrives at the cluster barrier like [`arrive`], but does not release this thread's writes (PTX
/// `barrier.cluster.arrive.relaxed.aligned`; sm_90, PTX ISA 8.0).
///
/// # Safety
///
/// The conditions of [`arrive`] apply.
#[track_caller]
pub unsafe fn arrive_relaxed() {
    device::cluster_arrive_relaxed();
}

/// Waits until all threads of the cluster have arrived, and acquires the writes that they released (PTX
/// `barrier.cluster.wait.aligned`, which defaults to `.acquire`; sm_90, PTX ISA 8.0 for these semantics).
///
/// # Safety
///
/// Each thread must call this function exactly once after each [`arrive`] or [`arrive_relaxed`], and all
/// threads of a warp must do so at the same call site.
#[track_caller]
pub unsafe fn wait() {
    device::cluster_wait();
}

/// Synchronises all threads of the cluster, by calling [`arrive`] and then [`wait`].
///
/// # Safety
///
/// All threads of the cluster that have not exited must call this function, and all threads of a warp must do
/// so at the same call site. No thread may have an earlier arrival for which it has not yet called [`wait`].
#[track_caller]
pub unsafe fn sync() {
    device::cluster_arrive();
    device::cluster_wait();
}

/// A handle to an array in the shared memory of any block of this cluster. It is created by
/// [`Shared::map_to_rank`](super::shared::Shared::map_to_rank).
pub struct ClusterShared<T> {
    /// The shared memory of the block that owns the array.
    space: Space,
    /// The array's byte offset in that block's shared memory.
    start: u32,
    len: u32,
    marker: PhantomData<T>,
}

impl<T> Clone for ClusterShared<T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for ClusterShared<T> {}
impl<T> fmt::Debug for ClusterShared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterShared").finish_non_exhaustive()
    }
}

impl<T: Scalar> ClusterShared<T> {
    /// Maps the array at byte offset `start` in this block's shared memory to the same offset in block
    /// `rank`.
    #[track_caller]
    pub(super) fn map(start: u32, len: u32, rank: u32) -> Self {
        Self { space: device::shared_of(rank), start, len, marker: PhantomData }
    }

    /// Checks that element `index` is in bounds, and returns its memory space and address. `op` names the
    /// operation in the fault report.
    #[track_caller]
    fn checked_address(self, index: u32, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index.into(), self.len.into());
        }
        (self.space, u64::from(self.start) + u64::from(index) * u64::from(T::BYTES))
    }

    /// Loads element `index` (PTX `ld.shared::cluster`; sm_90, PTX ISA 7.8).
    #[track_caller]
    pub fn load(self, index: u32) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.shared::cluster.v4.u32`; sm_90, PTX ISA 7.8).
    #[track_caller]
    pub fn load16(self, index: u32) -> Vec16 {
        check_bounds16::<T>(Op::Load16, index.into(), self.len.into());
        let (space, address) = self.checked_address(index, Op::Load16);
        load16(space, address)
    }

    /// Stores `value` in element `index` (PTX `st.shared::cluster`; sm_90, PTX ISA 7.8).
    #[track_caller]
    pub fn store(self, index: u32, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }
}

impl ClusterShared<u32> {
    /// Atomically adds `value` to element `index`, at cluster scope (PTX
    /// `red.relaxed.cluster.shared::cluster.add.u32`; sm_90, PTX ISA 7.8).
    #[track_caller]
    pub fn add(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Cluster);
    }
}
