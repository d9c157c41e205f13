//! The threads that write a list: a block, or a warp that has a segment to itself.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{block_exclusive_sum, strided, warp_exclusive_sum};

/// A block of `THREADS` threads, or with `IS_WARP` one of its warps. Every operation includes a barrier, and
/// may follow any other.
pub(crate) struct OutputTeam<const THREADS: u32, const IS_WARP: bool>(());

impl<const THREADS: u32, const IS_WARP: bool> OutputTeam<THREADS, IS_WARP> {
    /// Bytes at the front of a block's shared memory that it takes.
    pub(crate) const SCRATCH_BYTES: u32 = if IS_WARP { 0 } else { 8 * extremes_scratch_len(THREADS) };

    /// # Safety
    ///
    /// All threads of the team call every operation together. Nobody else uses the scratch.
    #[inline(always)]
    pub(crate) unsafe fn new() -> Self {
        const { assert!(!IS_WARP || THREADS == WARP_SIZE) };
        Self(())
    }

    /// This thread's index in the team.
    #[inline(always)]
    pub(crate) fn thread_index(&self) -> u32 {
        if IS_WARP { thread::lane() } else { thread::index() }
    }

    #[inline(always)]
    pub(crate) fn sync(&self) {
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            unsafe { warp::sync(warp::FULL_MASK) };
        } else {
            // SAFETY: as above.
            unsafe { block::sync() };
        }
    }

    /// The sum of the values of the threads before this one, and that of all.
    #[inline(always)]
    pub(crate) fn exclusive_sum(&self, value: u32) -> (u32, u32) {
        self.sync();
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            let before = unsafe { warp_exclusive_sum(value) };
            // SAFETY: as above.
            return (before, unsafe { warp::reduce_add(warp::FULL_MASK, value) });
        }
        // SAFETY: as above.
        let scratch = unsafe { Shared::carve(0, extremes_scratch_len(THREADS)) };
        // SAFETY: as above.
        unsafe { block_exclusive_sum::<THREADS>(scratch, value) }
    }

    /// The greatest value.
    #[inline(always)]
    pub(crate) fn max<W: OrderedKey>(&self, value: W) -> W {
        self.sync();
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            return unsafe { value.warp_max() };
        }
        // SAFETY: as above.
        let scratch = unsafe { Shared::carve(0, extremes_scratch_len(THREADS)) };
        // SAFETY: as above.
        unsafe { block_extremes::<W, THREADS>(scratch, value, value) }.1
    }

    /// Writes the k-th key of a window, which is the worst of its `count` items, and the number of better
    /// ones.
    #[inline(always)]
    pub(crate) fn write_kth<K: Key, W: OrderedKey>(
        &self,
        window: &Segment<'_, K>,
        count: u32,
        index: impl Fn(u32) -> u32,
        ordered: impl Fn(u32) -> W,
    ) {
        let own_items = || strided(self.thread_index(), count, THREADS).map(&index);
        let worst = self.max(own_items().map(&ordered).fold(W::BEST, Ord::max));
        // Zeros of both signs tie: the first one counts.
        let (mut better, mut first) = (0, u32::MAX);
        for index in own_items() {
            if ordered(index) < worst { better += 1 } else { first = first.min(index) }
        }
        let (first, (_, better)) = (!self.max(!first), self.exclusive_sum(better));
        if self.thread_index() == 0 {
            window.set_kth_key(first);
            window.set_count(window.params.options.better_counts, better);
        }
    }
}
