//! Thread block clusters (sm_90): ranks, the cluster barrier, and the shared memory of the cluster's other
//! blocks.
//!
//! A launch without clusters is one of width 1: everything here works there too.

use super::access::{check_bounds16, load16};
use crate::arch::{Scalar, Vec16};
use cluster_topk_emulate::device::{self, Space};
use cluster_topk_emulate::{Op, Scope};
use core::fmt;
use core::marker::PhantomData;

/// The block's rank in its cluster: PTX `%cluster_ctarank`. Any thread.
pub fn rank() -> u32 {
    device::cluster_rank()
}

/// The blocks of a cluster: PTX `%cluster_nctarank`. Any thread.
pub fn width() -> u32 {
    device::cluster_width()
}

/// The cluster's index in the grid. Any thread.
pub fn index() -> u32 {
    device::block_index() / device::cluster_width()
}

/// Arrives at the cluster barrier and releases what this thread wrote: PTX `barrier.cluster.arrive.aligned`.
/// Does not wait.
///
/// # Safety
///
/// All threads of the cluster that have not exited call it, whole warps at one call site, and each calls
/// [`wait`] before it arrives again.
#[track_caller]
pub unsafe fn arrive() {
    device::cluster_arrive();
}

/// [`arrive`] that releases nothing: PTX `barrier.cluster.arrive.relaxed.aligned`.
///
/// # Safety
///
/// As for [`arrive`].
#[track_caller]
pub unsafe fn arrive_relaxed() {
    device::cluster_arrive_relaxed();
}

/// Waits until all threads of the cluster have arrived, and sees what they released: PTX
/// `barrier.cluster.wait.aligned`.
///
/// # Safety
///
/// Each thread calls it once after each [`arrive`] or [`arrive_relaxed`], whole warps at one call site.
#[track_caller]
pub unsafe fn wait() {
    device::cluster_wait();
}

/// [`arrive`], then [`wait`].
///
/// # Safety
///
/// All threads of the cluster that have not exited call it, whole warps at one call site; none has arrived
/// without waiting.
#[track_caller]
pub unsafe fn sync() {
    device::cluster_arrive();
    device::cluster_wait();
}

/// An array in the shared memory of a block of this cluster.
pub struct ClusterShared<T> {
    /// The block's shared memory.
    space: Space,
    /// Where the array starts in it, in bytes.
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
    #[track_caller]
    pub(super) fn map(start: u32, len: u32, rank: u32) -> Self {
        Self { space: device::shared_of(rank), start, len, marker: PhantomData }
    }

    #[track_caller]
    fn checked_address(self, index: u32, op: Op) -> (Space, u64) {
        if index >= self.len {
            device::index_out_of_bounds(op, index.into(), self.len.into());
        }
        (self.space, u64::from(self.start) + u64::from(index) * u64::from(T::BYTES))
    }

    /// Element `index`: PTX `ld.shared::cluster`. Any thread.
    #[track_caller]
    pub fn load(self, index: u32) -> T {
        let (space, address) = self.checked_address(index, Op::Load);
        T::truncate(device::load(space, address, T::BYTES) as u64)
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16: PTX
    /// `ld.shared::cluster.v4.u32`. Any thread.
    #[track_caller]
    pub fn load16(self, index: u32) -> Vec16 {
        check_bounds16::<T>(Op::Load16, index.into(), self.len.into());
        let (space, address) = self.checked_address(index, Op::Load16);
        load16(space, address)
    }

    /// Sets element `index`: PTX `st.shared::cluster`. Any thread.
    #[track_caller]
    pub fn store(self, index: u32, value: T) {
        let (space, address) = self.checked_address(index, Op::Store);
        device::store(space, address, T::BYTES, value.widen().into());
    }
}

impl ClusterShared<u32> {
    /// Adds to element `index`, as one step for the cluster's threads: PTX
    /// `red.relaxed.cluster.shared::cluster.add.u32`. Any thread.
    #[track_caller]
    pub fn add(self, index: u32, value: u32) {
        let (space, address) = self.checked_address(index, Op::Add);
        device::reduce_add(space, address, 4, value.into(), Scope::Cluster);
    }
}
