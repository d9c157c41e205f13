//! How many marked keys of a block lie before those of each vector of a thread.

use super::tile::Tile;
use crate::arch::thread::{self, WARP};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::warp_inclusive_sum;

#[derive(Clone, Copy)]
pub(super) struct Places {
    /// For each vector of the thread. Keys of 16 bits have only two.
    pub(super) before: [u32; 4],
    /// The marked keys of each, in a field as wide as its marks.
    pub(super) counts: u32,
    /// Those of the block.
    pub(super) all: u32,
}

impl Places {
    /// Those of keys that have one of their two bits of the [marks](Tile::marks).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. Nobody still reads `of_warps`.
    #[inline(always)]
    pub(super) unsafe fn of<K: Key, const THREADS: u32>(marks: u32, of_warps: &mut Region<u32>) -> Self {
        // One sum over the lanes counts the keys of all vectors. Each has a field as wide as its marks.
        let has_four = Tile::<K, THREADS>::VECTORS == 4;
        let own = if has_four {
            let pairs = (marks | marks >> 1) & 0x5555_5555;
            let pairs = (pairs + (pairs >> 2)) & 0x3333_3333;
            (pairs + (pairs >> 4)) & 0x0f0f_0f0f
        } else {
            (marks >> 16).count_ones() << 16 | (marks & 0xffff).count_ones()
        };
        let through = warp_inclusive_sum(own);
        let (lane, warp_index) = (thread::index() % WARP, thread::index() / WARP);
        let of_warps = of_warps.get_mut();
        if lane == WARP - 1 {
            of_warps.store(warp_index, through);
        }
        block::sync();

        // A lane adds what its warp has in earlier vectors, and in the same one if that warp is earlier.
        // These sums take halves of words.
        let counts = of_warps.load_below(lane, lane, THREADS / WARP, 0);
        let sum = |earlier: u32, same: u32| {
            warp::reduce_add(warp::ALL, earlier + if lane < warp_index { same } else { 0 })
        };
        let in_warp = through - own;
        if !has_four {
            let both = sum(counts << 16, counts) + in_warp;
            let all = warp::reduce_add(warp::ALL, (counts >> 16) + (counts & 0xffff));
            return Self { before: [both & 0xffff, both >> 16, 0, 0], counts: own, all };
        }
        let split = |word: u32| [word & 0x00ff_00ff, word >> 8 & 0x00ff_00ff];
        let ([even, odd], [own_even, own_odd]) = (split(counts), split(in_warp));
        let pairs = even + odd;
        let (even, odd) = (sum(pairs << 16, even) + own_even, sum((pairs << 16) + even, odd) + own_odd);
        let all = warp::reduce_add(warp::ALL, (pairs >> 16) + (pairs & 0xffff));
        Self { before: [even & 0xffff, odd & 0xffff, even >> 16, odd >> 16], counts: own, all }
    }
}
