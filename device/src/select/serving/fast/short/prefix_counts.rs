//! A block-wide prefix sum over [key masks](super::tile), in index order.

use super::tile::ShortRowTile;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::warp_inclusive_sum;

/// One thread's result of a prefix sum over a block's *flagged* keys, which are the keys that have a bit set
/// in a [key mask](super::tile).
#[derive(Clone, Copy)]
pub(super) struct VectorPrefixCounts {
    /// For each of the thread's vectors, the number of flagged keys in the block that precede it. With 16-bit
    /// keys, a thread has only two vectors.
    pub(super) prefix: [u32; 4],
    /// The number of flagged keys in each of the thread's vectors. Each count is a bit field as wide as the
    /// vector's part of a key mask: 8 bits for 32-bit keys, and 16 bits for 16-bit keys.
    pub(super) packed_counts: u32,
    /// The number of flagged keys in the whole block.
    pub(super) block_total: u32,
}

impl VectorPrefixCounts {
    /// Counts the keys that are flagged in each thread's [key mask](super::tile). At most one of a key's two
    /// bits may be set.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may still be reading `warp_counts`.
    #[inline(always)]
    pub(super) unsafe fn from_mask<K: Key, const THREADS: u32>(
        mask: u32,
        warp_counts: &mut SharedRegion<u32>,
    ) -> Self {
        // The counts of all vectors are packed into one word, so that a single warp scan sums all of them.
        let has_four_vectors = ShortRowTile::<K, THREADS>::VECTORS_PER_THREAD == 4;
        let packed_counts = if has_four_vectors {
            // Count the flagged keys in each byte of the mask: reduce each key's two bits to one, and then
            // add neighbouring fields twice, as in a software population count.
            let bit_sums = (mask | mask >> 1) & 0x5555_5555;
            let bit_sums = (bit_sums + (bit_sums >> 2)) & 0x3333_3333;
            (bit_sums + (bit_sums >> 4)) & 0x0f0f_0f0f
        } else {
            (mask >> 16).count_ones() << 16 | (mask & 0xffff).count_ones()
        };
        let inclusive_sum = warp_inclusive_sum(packed_counts);
        let (lane, warp_index) = (thread::index() % WARP_SIZE, thread::index() / WARP_SIZE);
        let warp_counts = warp_counts.get_mut();
        if lane == WARP_SIZE - 1 {
            warp_counts.store(warp_index, inclusive_sum);
        }
        block::sync();

        // In index order, vector 0 of all threads comes first, then vector 1, and so on. The keys that
        // precede a vector are therefore the block's keys in all earlier vectors, the earlier warps' keys in
        // the same vector, and the earlier lanes' keys in the same vector.
        //
        // Lane `i` loads the counts of warp `i`, or 0 if there is no such warp, and `sum` adds up the first
        // two of these three terms. These sums need 16 bits each, so a word holds two of them. A shift by 16
        // turns the count in the lower half into an earlier vector's count for the upper half.
        let counts = warp_counts.load_if_below(lane, lane, THREADS / WARP_SIZE, 0);
        let sum = |earlier_vectors: u32, same_vector: u32| {
            warp::reduce_add(
                warp::FULL_MASK,
                earlier_vectors + if lane < warp_index { same_vector } else { 0 },
            )
        };
        let lane_prefix = inclusive_sum - packed_counts;
        if !has_four_vectors {
            let packed_prefix = sum(counts << 16, counts) + lane_prefix;
            let block_total = warp::reduce_add(warp::FULL_MASK, (counts >> 16) + (counts & 0xffff));
            return Self {
                prefix: [packed_prefix & 0xffff, packed_prefix >> 16, 0, 0],
                packed_counts,
                block_total,
            };
        }
        // Widen the four 8-bit counts to 16 bits. `even` has vectors 0 and 2, `odd` has vectors 1 and 3, and
        // `pair_sums` has the sums 0 + 1 and 2 + 3.
        let split = |word: u32| [word & 0x00ff_00ff, word >> 8 & 0x00ff_00ff];
        let ([even, odd], [lane_even, lane_odd]) = (split(counts), split(lane_prefix));
        let pair_sums = even + odd;
        let (even, odd) =
            (sum(pair_sums << 16, even) + lane_even, sum((pair_sums << 16) + even, odd) + lane_odd);
        let block_total = warp::reduce_add(warp::FULL_MASK, (pair_sums >> 16) + (pair_sums & 0xffff));
        Self { prefix: [even & 0xffff, odd & 0xffff, even >> 16, odd >> 16], packed_counts, block_total }
    }
}
