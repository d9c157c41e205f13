//! How many marked keys of a block lie before those of each vector of a thread.

use super::tile::ShortRowTile;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::warp_inclusive_sum;

#[derive(Clone, Copy)]
pub(super) struct VectorPrefixCounts {
    /// For each vector of the thread. Keys of 16 bits have only two.
    pub(super) prefix: [u32; 4],
    /// The marked keys of each, in a field as wide as its marks.
    pub(super) packed_counts: u32,
    /// Those of the block.
    pub(super) block_total: u32,
}

impl VectorPrefixCounts {
    /// Those of keys that have one of their two bits of the [marks](ShortRowTile::marks).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. Nobody still reads `of_warps`.
    #[inline(always)]
    pub(super) unsafe fn from_mask<K: Key, const THREADS: u32>(
        marks: u32,
        of_warps: &mut SharedRegion<u32>,
    ) -> Self {
        // One sum over the lanes counts the keys of all vectors. Each has a field as wide as its marks.
        let has_four = ShortRowTile::<K, THREADS>::VECTORS_PER_THREAD == 4;
        let own = if has_four {
            let pairs = (marks | marks >> 1) & 0x5555_5555;
            let pairs = (pairs + (pairs >> 2)) & 0x3333_3333;
            (pairs + (pairs >> 4)) & 0x0f0f_0f0f
        } else {
            (marks >> 16).count_ones() << 16 | (marks & 0xffff).count_ones()
        };
        let through = warp_inclusive_sum(own);
        let (lane, warp_index) = (thread::index() % WARP_SIZE, thread::index() / WARP_SIZE);
        let of_warps = of_warps.get_mut();
        if lane == WARP_SIZE - 1 {
            of_warps.store(warp_index, through);
        }
        block::sync();

        // A lane adds what its warp has in earlier vectors, and in the same one if that warp is earlier.
        // These sums take halves of words.
        let counts = of_warps.load_if_below(lane, lane, THREADS / WARP_SIZE, 0);
        let sum = |earlier: u32, same: u32| {
            warp::reduce_add(warp::FULL_MASK, earlier + if lane < warp_index { same } else { 0 })
        };
        let in_warp = through - own;
        if !has_four {
            let both = sum(counts << 16, counts) + in_warp;
            let block_total = warp::reduce_add(warp::FULL_MASK, (counts >> 16) + (counts & 0xffff));
            return Self { prefix: [both & 0xffff, both >> 16, 0, 0], packed_counts: own, block_total };
        }
        let split = |word: u32| [word & 0x00ff_00ff, word >> 8 & 0x00ff_00ff];
        let ([even, odd], [own_even, own_odd]) = (split(counts), split(in_warp));
        let pairs = even + odd;
        let (even, odd) = (sum(pairs << 16, even) + own_even, sum((pairs << 16) + even, odd) + own_odd);
        let block_total = warp::reduce_add(warp::FULL_MASK, (pairs >> 16) + (pairs & 0xffff));
        Self { prefix: [even & 0xffff, odd & 0xffff, even >> 16, odd >> 16], packed_counts: own, block_total }
    }
}
