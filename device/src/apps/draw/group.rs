//! The blocks that share a row: a cluster in the modules `draw_cluster_*`, and one block in the others.
//!
//! The compiler knows the [`width`] of the latter, and drops what only several blocks need.

use super::{THREADS, carve, of_warps, own_index};
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::SearchMemory;
use core::array::from_fn;

pub(super) use blocks::{arrive_relaxed, load_from, rank, row, store_to, sync, wait, width, width_bits};

#[cfg(feature = "cluster")]
mod blocks {
    pub(in super::super) use crate::arch::cluster::{arrive_relaxed, index as row, sync, wait, width};
    use crate::arch::shared::Shared;
    use crate::arch::{Scalar, cluster, opaque};

    /// The binary logarithm of the width, rounded up. The compiler does not compute what follows from it
    /// ahead of a loop, where that would take registers.
    #[inline(always)]
    pub(in super::super) fn width_bits() -> u32 {
        opaque(u32::BITS - (width() - 1).leading_zeros())
    }

    /// The block's rank, hidden in the same way.
    #[inline(always)]
    pub(in super::super) fn rank() -> u32 {
        opaque(cluster::rank())
    }

    /// An element of the block `rank`.
    ///
    /// # Safety
    ///
    /// That of [`Shared::at`].
    #[inline(always)]
    pub(in super::super) unsafe fn load_from<T: Scalar>(rank: u32, array: Shared<T>, index: u32) -> T {
        array.at(rank).load(index)
    }

    /// Sets an element of the block `rank`.
    ///
    /// # Safety
    ///
    /// That of [`Shared::at`].
    #[inline(always)]
    pub(in super::super) unsafe fn store_to<T: Scalar>(rank: u32, array: Shared<T>, index: u32, value: T) {
        array.at(rank).store(index, value);
    }
}

/// The same for a block on its own.
#[cfg(not(feature = "cluster"))]
mod blocks {
    use crate::arch::Scalar;
    pub(in super::super) use crate::arch::block::sync;
    use crate::arch::shared::Shared;
    pub(in super::super) use crate::arch::thread::block_index as row;

    #[inline(always)]
    pub(in super::super) fn width() -> u32 {
        1
    }

    #[inline(always)]
    pub(in super::super) fn width_bits() -> u32 {
        0
    }

    #[inline(always)]
    pub(in super::super) fn rank() -> u32 {
        0
    }

    #[inline(always)]
    pub(in super::super) unsafe fn arrive_relaxed() {}

    #[inline(always)]
    pub(in super::super) unsafe fn wait() {}

    #[inline(always)]
    pub(in super::super) unsafe fn load_from<T: Scalar>(_: u32, array: Shared<T>, index: u32) -> T {
        array.load(index)
    }

    #[inline(always)]
    pub(in super::super) unsafe fn store_to<T: Scalar>(_: u32, array: Shared<T>, index: u32, value: T) {
        array.store(index, value);
    }
}

/// Whether several blocks share the row.
#[inline(always)]
pub(super) fn is_shared() -> bool {
    width() > 1
}

/// The width, rounded up to a power of two. Work that is shared out by rank is divided by this, which is a
/// shift, and the seats from the width on have no block.
#[inline(always)]
pub(super) fn seats() -> u32 {
    1 << width_bits()
}

/// `number` divided by the [`seats`], rounded down.
#[inline(always)]
pub(super) fn share_of(number: u32) -> u32 {
    number >> width_bits()
}

/// In each lane the values of the block with the lane's rank, or `neutral` if there is no such block. One
/// barrier of the group.
///
/// # Safety
///
/// The whole group calls it together, with a `number` of 0 or 1 and at most two values, which are the same
/// within a block. All its blocks have started, and a barrier of the group has followed the last call with
/// that number.
#[inline(always)]
pub(super) unsafe fn of_blocks<const N: usize>(number: u32, values: [u64; N], neutral: [u64; N]) -> [u64; N] {
    let offset = SearchMemory::EXCHANGES + number * SearchMemory::EXCHANGE_BYTES;
    let (all, index) = (carve::<u64>(offset, 2 * MAX_CLUSTER_WIDTH), own_index());
    let at = |nth: usize, rank: u32| nth as u32 * MAX_CLUSTER_WIDTH + rank;
    if index < width() {
        (0..N).for_each(|nth| store_to(index, all, at(nth, rank()), values[nth]));
    }
    sync();
    let lane = index % WARP;
    from_fn(|nth| all.load_below(at(nth, lane), lane, width(), neutral[nth]))
}

/// The values of all the group's threads, combined by `of_lanes`, which does that for a warp.
///
/// # Safety
///
/// That of [`of_warps`] and of [`of_blocks`], both for this `number`.
#[inline(always)]
unsafe fn reduce(number: u32, value: u32, neutral: u32, of_lanes: impl Fn(u32) -> u32) -> u32 {
    let [of_warp] = of_warps(THREADS, number, [of_lanes(value).into()], neutral.into());
    let of_block = of_lanes(of_warp as u32);
    if !is_shared() {
        return of_block;
    }
    let [of_block] = of_blocks(number, [of_block.into()], [neutral.into()]);
    of_lanes(of_block as u32)
}

/// The least of the values of all the group's threads.
///
/// # Safety
///
/// As for [`reduce`].
#[inline(always)]
pub(super) unsafe fn least(number: u32, value: u32) -> u32 {
    reduce(number, value, u32::MAX, |value| warp::reduce_min(ALL, value))
}

/// The sum of the values of all the group's threads.
///
/// # Safety
///
/// As for [`reduce`].
#[inline(always)]
pub(super) unsafe fn sum(number: u32, value: u32) -> u32 {
    reduce(number, value, 0, |value| warp::reduce_add(ALL, value))
}
