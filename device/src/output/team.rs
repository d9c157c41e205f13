//! Collective operations for the threads that write an output row together, which are a block or a warp.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{block_exclusive_sum, strided, warp_exclusive_sum};

/// The threads that write an output row together: a block of `THREADS` threads, or one warp if `IS_WARP` is
/// true. Every collective operation starts with a barrier, so the operations can be called in any sequence.
pub(crate) struct OutputTeam<const THREADS: u32, const IS_WARP: bool>(());

impl<const THREADS: u32, const IS_WARP: bool> OutputTeam<THREADS, IS_WARP> {
    /// The number of bytes at the start of the block's shared memory that the operations use as scratch. A
    /// block needs room for the widest ordered keys, which have 8 bytes.
    pub(crate) const SCRATCH_BYTES: u32 = if IS_WARP { 0 } else { 8 * extremes_scratch_len(THREADS) };

    /// Creates the team of the calling thread.
    ///
    /// # Safety
    ///
    /// All threads of the team must call each collective operation together. Each operation may overwrite the
    /// first [`SCRATCH_BYTES`](Self::SCRATCH_BYTES) bytes of shared memory. Nothing else may keep data there
    /// across an operation, or use those bytes after an operation until a block barrier has followed.
    #[inline(always)]
    pub(crate) unsafe fn new() -> Self {
        const { assert!(!IS_WARP || THREADS == WARP_SIZE) };
        Self(())
    }

    #[inline(always)]
    pub(crate) fn thread_index(&self) -> u32 {
        if IS_WARP { thread::lane() } else { thread::index() }
    }

    #[inline(always)]
    pub(crate) fn sync(&self) {
        if IS_WARP {
            // SAFETY: the caller of `new` guarantees that all threads of the team are here.
            unsafe { warp::sync(warp::FULL_MASK) };
        } else {
            // SAFETY: the caller of `new` guarantees that all threads of the team are here.
            unsafe { block::sync() };
        }
    }

    /// Returns the exclusive prefix sum of `value` over the team's threads, and the total.
    #[inline(always)]
    pub(crate) fn exclusive_sum(&self, value: u32) -> (u32, u32) {
        self.sync();
        if IS_WARP {
            // SAFETY: the caller of `new` guarantees that all lanes are here.
            let before = unsafe { warp_exclusive_sum(value) };
            // SAFETY: the caller of `new` guarantees that all lanes are here.
            return (before, unsafe { warp::reduce_add(warp::FULL_MASK, value) });
        }
        // SAFETY: the caller of `new` guarantees that the scratch memory is reserved for the team. The length
        // is the one that `max` needs, which is more than a prefix sum needs.
        let scratch = unsafe { Shared::carve(0, extremes_scratch_len(THREADS)) };
        // SAFETY: all threads of the block are here, and the barrier above has ended the last use of
        // `scratch`.
        unsafe { block_exclusive_sum::<THREADS>(scratch, value) }
    }

    /// Returns the maximum of `value` over the team's threads, in every thread.
    #[inline(always)]
    pub(crate) fn max<W: OrderedKey>(&self, value: W) -> W {
        self.sync();
        if IS_WARP {
            // SAFETY: the caller of `new` guarantees that all lanes are here.
            return unsafe { value.warp_max() };
        }
        // SAFETY: the caller of `new` guarantees that the scratch memory is reserved for the team.
        let scratch = unsafe { Shared::carve(0, extremes_scratch_len(THREADS)) };
        // SAFETY: all threads of the block are here, and the barrier above has ended the last use of
        // `scratch`.
        unsafe { block_extremes::<W, THREADS>(scratch, value, value) }.1
    }

    /// Writes the call's outputs for the k-th key: the worst of the `count` selected items, and the number of
    /// items that are better. `count` must be at least 1. `window` is the segment without the keys that an
    /// option forces into the result.
    ///
    /// `index_of(i)` returns the index of the `i`-th item in `window`, and `ordered_key_at(index)` returns
    /// the [ordered key](crate::primitives::ordered_key) at an index.
    #[inline(always)]
    pub(crate) fn write_kth<K: Key, W: OrderedKey>(
        &self,
        window: &Segment<'_, K>,
        count: u32,
        index_of: impl Fn(u32) -> u32,
        ordered_key_at: impl Fn(u32) -> W,
    ) {
        let item_indices = || strided(self.thread_index(), count, THREADS).map(&index_of);
        let kth_ordered = self.max(item_indices().map(&ordered_key_at).fold(W::BEST, Ord::max));
        // −0.0 and +0.0 tie, so it matters which tie is written. Take the one with the lowest index.
        let (mut better_count, mut first_tie_index) = (0, u32::MAX);
        for index in item_indices() {
            if ordered_key_at(index) < kth_ordered {
                better_count += 1
            } else {
                first_tie_index = first_tie_index.min(index)
            }
        }
        // The team has no operation for a minimum, so use `min(x) = !max(!x)`.
        let (first_tie_index, (_, better_count)) =
            (!self.max(!first_tie_index), self.exclusive_sum(better_count));
        if self.thread_index() == 0 {
            window.set_kth_key(first_tie_index);
            window.set_count(window.params.options.better_counts, better_count);
        }
    }
}
