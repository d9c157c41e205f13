//! The threads that write a list: a block, or a warp that has a segment to itself.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{block, warp};
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{block_exclusive_sum, warp_exclusive_sum};

/// A block of `THREADS` threads, or with `IS_WARP` one of its warps. Every operation includes a barrier, and may follow any other.
pub(super) struct Team<const THREADS: u32, const IS_WARP: bool>(());

impl<const THREADS: u32, const IS_WARP: bool> Team<THREADS, IS_WARP> {
    /// Bytes at the front of a block's shared memory that it takes.
    pub(super) const SCRATCH: u32 = if IS_WARP { 0 } else { 8 * extremes_words(THREADS) };

    /// # Safety
    ///
    /// All threads of the team call every operation together. Nobody else uses the scratch.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        const { assert!(!IS_WARP || THREADS == WARP) };
        Self(())
    }

    /// This thread's number.
    #[inline(always)]
    pub(super) fn own(&self) -> u32 {
        if IS_WARP { thread::lane() } else { thread::index() }
    }

    #[inline(always)]
    pub(super) fn sync(&self) {
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            unsafe { warp::sync(warp::ALL) };
        } else {
            // SAFETY: as above.
            unsafe { block::sync() };
        }
    }

    /// The sum of the values of the threads before this one, and that of all.
    #[inline(always)]
    pub(super) fn sums(&self, value: u32) -> (u32, u32) {
        self.sync();
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            let before = unsafe { warp_exclusive_sum(value) };
            // SAFETY: as above.
            return (before, unsafe { warp::reduce_add(warp::ALL, value) });
        }
        // SAFETY: as above.
        let scratch = unsafe { Shared::carve(0, extremes_words(THREADS)) };
        // SAFETY: as above.
        unsafe { block_exclusive_sum::<THREADS>(scratch, value) }
    }

    /// The greatest value.
    #[inline(always)]
    pub(super) fn max<W: OrderedKey>(&self, value: W) -> W {
        self.sync();
        if IS_WARP {
            // SAFETY: the promise made with the team, here and below.
            return unsafe { value.warp_max() };
        }
        // SAFETY: as above.
        let scratch = unsafe { Shared::carve(0, extremes_words(THREADS)) };
        // SAFETY: as above.
        unsafe { block_extremes::<W, THREADS>(scratch, value, value) }.1
    }
}
