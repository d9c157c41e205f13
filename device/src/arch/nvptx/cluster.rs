//! Thread-block clusters (sm_90): block ranks, the cluster barrier, and access to the shared memory of the
//! cluster's other blocks.
//!
//! This module also works in a launch without clusters, where each block counts as a cluster of width 1.

use super::access::{AccessIn, ClusterSpace};
use super::intrinsics;
use crate::arch::{Scalar, Vec16};
use core::arch::asm;
use core::fmt;
use core::marker::PhantomData;
use core::num::NonZero;

/// Returns this block's rank in its cluster (PTX `%cluster_ctarank`; sm_90, PTX ISA 7.8).
#[inline(always)]
pub fn rank() -> u32 {
    intrinsics::cluster_rank()
}

/// Returns the number of blocks in the cluster (PTX `%cluster_nctarank`; sm_90, PTX ISA 7.8).
#[inline(always)]
pub fn width() -> u32 {
    intrinsics::cluster_width()
}

/// Returns the cluster's index in the grid.
///
/// This function avoids `%clusterid.x`, because versions 12.4 to 13.3 of the assembler `ptxas` compute that
/// value in `f32`, which gives wrong results for grids of 2^24 or more blocks.
#[inline(always)]
pub fn index() -> u32 {
    // SAFETY: the cluster contains this block, so its width is at least 1.
    super::thread::block_index() / unsafe { NonZero::new_unchecked(width()) }
}

/// Arrives at the cluster barrier without waiting, and releases this thread's earlier writes (PTX
/// `barrier.cluster.arrive.aligned`, which defaults to `.release`; sm_90, PTX ISA 8.0 for these semantics).
///
/// # Safety
///
/// All threads of the cluster that have not exited must call this function, and all threads of a warp must do
/// so at the same call site. Each thread must call [`wait`] before it arrives again.
#[inline(always)]
pub unsafe fn arrive() {
    intrinsics::cluster_arrive()
}

/// Arrives at the cluster barrier like [`arrive`], but does not release this thread's writes (PTX
/// `barrier.cluster.arrive.relaxed.aligned`; sm_90, PTX ISA 8.0).
///
/// # Safety
///
/// The conditions of [`arrive`] apply.
#[inline(always)]
pub unsafe fn arrive_relaxed() {
    intrinsics::cluster_arrive_relaxed()
}

/// Waits until all threads of the cluster have arrived, and acquires the writes that they released (PTX
/// `barrier.cluster.wait.aligned`, which defaults to `.acquire`; sm_90, PTX ISA 8.0 for these semantics).
///
/// # Safety
///
/// Each thread must call this function exactly once after each [`arrive`] or [`arrive_relaxed`], and all
/// threads of a warp must do so at the same call site.
#[inline(always)]
pub unsafe fn wait() {
    intrinsics::cluster_wait()
}

/// Synchronises all threads of the cluster, by calling [`arrive`] and then [`wait`].
///
/// # Safety
///
/// All threads of the cluster that have not exited must call this function, and all threads of a warp must do
/// so at the same call site. No thread may have an earlier arrival for which it has not yet called [`wait`].
#[inline(always)]
pub unsafe fn sync() {
    arrive();
    // SAFETY: the caller guarantees that whole warps make this call, and each thread has just arrived.
    unsafe { wait() }
}

/// A handle to an array in the shared memory of any block of this cluster. It is created by
/// [`Shared::map_to_rank`](super::shared::Shared::map_to_rank).
pub struct ClusterShared<T> {
    /// The array's address in PTX's `.shared::cluster` state space. It must not be used as a pointer or as a
    /// `.shared` address, even if the array belongs to this block.
    start: u32,
    marker: PhantomData<T>,
}

impl<T> Clone for ClusterShared<T> {
    #[inline(always)]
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
    /// Maps an address in this block's shared memory to the same offset in block `rank`.
    #[inline(always)]
    pub(super) fn map(address: u32, rank: u32) -> Self {
        let mapped: u32;
        // SAFETY: the instruction only converts an address, and accesses no memory.
        unsafe {
            asm!("mapa.shared::cluster.u32 {}, {}, {};", out(reg32) mapped, in(reg32) address, in(reg32) rank,
                 options(pure, nomem, nostack, preserves_flags));
        }
        Self { start: mapped, marker: PhantomData }
    }

    #[inline(always)]
    fn address(self, index: u32) -> u32 {
        self.start.wrapping_add(index.wrapping_mul(T::BYTES))
    }

    /// Loads element `index` (PTX `ld.shared::cluster`; sm_90, PTX ISA 7.8).
    #[inline(always)]
    pub fn load(self, index: u32) -> T {
        // SAFETY: the conditions of `Shared::carve` and `Shared::map_to_rank` cover this access.
        unsafe { <T as AccessIn<ClusterSpace>>::load(self.address(index)) }
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.shared::cluster.v4.u32`; sm_90, PTX ISA 7.8).
    #[inline(always)]
    pub fn load16(self, index: u32) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the conditions of `Shared::carve` and `Shared::map_to_rank` cover this access.
        unsafe {
            asm!("ld.shared::cluster.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b, out(reg32) c,
                 out(reg32) d, in(reg32) self.address(index), options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// Stores `value` in element `index` (PTX `st.shared::cluster`; sm_90, PTX ISA 7.8).
    #[inline(always)]
    pub fn store(self, index: u32, value: T) {
        // SAFETY: the conditions of `Shared::carve` and `Shared::map_to_rank` cover this access.
        unsafe { <T as AccessIn<ClusterSpace>>::store(self.address(index), value) }
    }
}

impl ClusterShared<u32> {
    /// Atomically adds `value` to element `index`, at cluster scope (PTX
    /// `red.relaxed.cluster.shared::cluster.add.u32`; sm_90, PTX ISA 7.8).
    #[inline(always)]
    pub fn add(self, index: u32, value: u32) {
        // SAFETY: the conditions of `Shared::carve` and `Shared::map_to_rank` cover this access.
        unsafe {
            asm!("red.relaxed.cluster.shared::cluster.add.u32 [{}], {};", in(reg32) self.address(index), in(reg32) value,
                 options(nostack, preserves_flags));
        }
    }
}
