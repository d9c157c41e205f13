//! The *group*: the blocks that share a row. It is a cluster if the crate is compiled with the feature
//! `cluster`, and a single block otherwise.
//!
//! For a single block, [`width`] is the constant 1, so the compiler removes the code that only clusters need.

pub(super) use blocks::{arrive_relaxed, load_from, rank, row, store_to, sync, wait, width, width_log2};

/// The group operations for a cluster. Each cluster has one row, so `row` returns the cluster's index.
#[cfg(feature = "cluster")]
mod blocks {
    pub(in super::super) use crate::arch::cluster::{arrive_relaxed, index as row, sync, wait, width};
    use crate::arch::shared::Shared;
    use crate::arch::{Scalar, cluster, opaque};

    /// Returns the base-2 logarithm of the cluster width, rounded up. `opaque` stops the compiler from
    /// hoisting derived values out of loops, where they would occupy registers.
    #[inline(always)]
    pub(in super::super) fn width_log2() -> u32 {
        opaque(u32::BITS - (width() - 1).leading_zeros())
    }

    /// Returns this block's rank in the cluster. `opaque` stops the compiler from hoisting derived values out
    /// of loops, where they would occupy registers.
    #[inline(always)]
    pub(in super::super) fn rank() -> u32 {
        opaque(cluster::rank())
    }

    /// Loads `array[index]` from the shared memory of block `rank`.
    ///
    /// # Safety
    ///
    /// The conditions of [`Shared::map_to_rank`] apply.
    #[inline(always)]
    pub(in super::super) unsafe fn load_from<T: Scalar>(rank: u32, array: Shared<T>, index: u32) -> T {
        array.map_to_rank(rank).load(index)
    }

    /// Stores `value` to `array[index]` in the shared memory of block `rank`.
    ///
    /// # Safety
    ///
    /// The conditions of [`Shared::map_to_rank`] apply.
    #[inline(always)]
    pub(in super::super) unsafe fn store_to<T: Scalar>(rank: u32, array: Shared<T>, index: u32, value: T) {
        array.map_to_rank(rank).store(index, value);
    }
}

/// The group operations for a single block. The split barrier (`arrive_relaxed` and `wait`) only ensures that
/// the other blocks have started, so here it does nothing.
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

/// Returns whether several blocks share the row.
#[inline(always)]
pub(super) fn has_multiple_blocks() -> bool {
    width() > 1
}

/// Returns the number of blocks in the group, rounded up to a power of two. Work is divided into this many
/// parts, so that the division is a shift. There may therefore be more parts than blocks.
#[inline(always)]
pub(super) fn padded_width() -> u32 {
    1 << width_log2()
}

/// Returns `value` divided by the [`padded_width`], rounded down.
#[inline(always)]
pub(super) fn divide_by_padded_width(value: u32) -> u32 {
    value >> width_log2()
}
