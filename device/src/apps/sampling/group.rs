//! The blocks that share a row: a cluster in the modules `draw_cluster_*`, and one block in the others.
//!
//! The compiler knows the [`width`] of the latter, and drops what only several blocks need.

pub(super) use blocks::{arrive_relaxed, load_from, rank, row, store_to, sync, wait, width, width_log2};

#[cfg(feature = "cluster")]
mod blocks {
    pub(in super::super) use crate::arch::cluster::{arrive_relaxed, index as row, sync, wait, width};
    use crate::arch::shared::Shared;
    use crate::arch::{Scalar, cluster, opaque};

    /// The binary logarithm of the width, rounded up. The compiler does not compute what follows from it
    /// ahead of a loop, where that would take registers.
    #[inline(always)]
    pub(in super::super) fn width_log2() -> u32 {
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
    /// That of [`Shared::map_to_rank`].
    #[inline(always)]
    pub(in super::super) unsafe fn load_from<T: Scalar>(rank: u32, array: Shared<T>, index: u32) -> T {
        array.map_to_rank(rank).load(index)
    }

    /// Sets an element of the block `rank`.
    ///
    /// # Safety
    ///
    /// That of [`Shared::map_to_rank`].
    #[inline(always)]
    pub(in super::super) unsafe fn store_to<T: Scalar>(rank: u32, array: Shared<T>, index: u32, value: T) {
        array.map_to_rank(rank).store(index, value);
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
    pub(in super::super) fn width_log2() -> u32 {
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
pub(super) fn has_multiple_blocks() -> bool {
    width() > 1
}

/// The width, rounded up to a power of two. Work that is shared out by rank is divided by this, which is a
/// shift. The ranks from the width on have no block.
#[inline(always)]
pub(super) fn padded_width() -> u32 {
    1 << width_log2()
}

/// `number` divided by the [`padded_width`], rounded down.
#[inline(always)]
pub(super) fn divide_by_padded_width(number: u32) -> u32 {
    number >> width_log2()
}
