//! Spreads the items of crowded buckets.
//!
//! A crowded bucket has more items than a warp has lanes, so it is the only one that starts in its *line* of
//! 32 positions. Its scale lies under the number of that line, in place of the coarse histogram.

use super::scale::InterpolationScale;
use super::{BucketExtent, InterpolationSorter, OVERFULL_THRESHOLD};
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{strided, warps_per_block};

/// A round usually takes seven bits or more off the range of a bucket with 512 items or more, and an item has
/// up to 96. The limit also ends the rounds if items are equal, because keys have changed while they were
/// selected. Whatever buckets are left are ranked as they are, which costs only time.
const MAX_ROUNDS: u32 = 14;

/// Only a bucket with more items is worth a further round. A bucket that is just short of crowded stays in
/// one piece, and an item before it may come to share its place. With the limit of [`OVERFULL_THRESHOLD`] one round
/// would join the two, and the next would part them again.
const STILL_OVERFULL_THRESHOLD: u32 = 2 * OVERFULL_THRESHOLD;

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// Distributes the listed items again, until no bucket up to that of the `k`-th is [still
    /// crowded](STILL_OVERFULL_THRESHOLD).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after they have stored the items.
    #[inline(always)]
    pub(super) unsafe fn refine(&self, k: u32) {
        let mut rounds_left = MAX_ROUNDS;
        while rounds_left > 0 {
            let count = self.fine.kept_count();
            self.store_overfull_scales(count);
            block::sync();
            let mut slots = [0; ITEMS];
            if Self::thread_has_items(count) {
                slots = core::array::from_fn(|nth| self.refined_bucket(Self::position(nth).min(count - 1)));
            }
            block::sync();
            self.clear_fine_histogram();
            block::sync();
            let is_crowded = self.assign_positions(count, k, STILL_OVERFULL_THRESHOLD, &mut slots);
            let held = Self::load_thread_items(0, count, |positions| {
                positions.map(|at| W::split_item(self.list.item(at)))
            });
            block::sync();
            self.store_items(count, &slots, |nth| held[nth]);
            rounds_left = if is_crowded { rounds_left - 1 } else { 0 };
        }
    }

    /// Stores the scale of each crowded bucket among `count` listed items. A warp finds its extremes.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn store_overfull_scales(&self, count: u32) {
        for line in strided(thread::warp_index(), count / WARP_SIZE, warps_per_block(self.threads)) {
            let BucketExtent { start, len } = self.extent_at(line * WARP_SIZE + WARP_SIZE - 1);
            if len > OVERFULL_THRESHOLD && start / WARP_SIZE == line {
                let (mut keys, mut indices) = ((W::WORST, W::BEST), (u32::MAX, 0));
                for first in strided(0, len, 4 * WARP_SIZE) {
                    for nth in 0..4 {
                        let at = start + (first + nth * WARP_SIZE + thread::lane()).min(len - 1);
                        let (ordered, index) = W::split_item(self.list.item(at));
                        keys = (keys.0.min(ordered), keys.1.max(ordered));
                        indices = (indices.0.min(index), indices.1.max(index));
                    }
                }
                let keys = (keys.0.warp_min(), keys.1.warp_max());
                let indices = (
                    warp::reduce_min(warp::FULL_MASK, indices.0),
                    warp::reduce_max(warp::FULL_MASK, indices.1),
                );
                if thread::lane() == 0 {
                    self.coarse.words.store16(4 * line, InterpolationScale::new(keys, indices).pack());
                }
            }
        }
    }

    /// The next fine bucket of the item at a position of the list. Any thread.
    #[inline(always)]
    fn refined_bucket(&self, at: u32) -> u32 {
        let extent = self.extent_at(at);
        let mut fraction = 0;
        if extent.len > OVERFULL_THRESHOLD {
            let scale = InterpolationScale::unpack(self.coarse.words.load16(4 * (extent.start / WARP_SIZE)));
            fraction = scale.fraction(W::split_item(self.list.item(at)));
        }
        extent.fine_bucket(fraction)
    }
}
