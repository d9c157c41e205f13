//! The refinement step of the interpolation sort, which spreads the items of each *overfull* bucket of the
//! fine histogram (one with more than 32 items) over several buckets.
//!
//! Each overfull bucket needs its own [scale](InterpolationScale), which interpolates between the bucket's
//! smallest and largest item. To find a slot for that scale, the list is divided into *chunks* of 32
//! positions. An overfull bucket is longer than a chunk, so at most one such bucket starts in each chunk. Its
//! scale is stored in the slot with the number of that chunk. A slot has four words, in the memory of the
//! coarse histogram, which is free by then.

use super::scale::InterpolationScale;
use super::{BucketExtent, InterpolationSorter, OVERFULL_THRESHOLD};
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{strided, warps_per_block};

/// The maximum number of refinement rounds.
///
/// For a bucket with at least 512 items, a round usually narrows the range of the items by at least 7 bits,
/// so 14 rounds cover the 96 bits of a 64-bit key and its index. The limit also ends the loop if some items
/// are identical, which can happen if the keys changed during the selection. Buckets that remain overfull are
/// still ranked correctly, only more slowly.
const MAX_ROUNDS: u32 = 14;

/// After the first round, another round runs only if a bucket has more than this many items.
///
/// The threshold is higher than [`OVERFULL_THRESHOLD`] to prevent oscillation. A round does not split a
/// bucket that is almost overfull, but may move the preceding item into it, which makes it overfull. With the
/// lower threshold, the next round would move that item out again, and so on.
const STILL_OVERFULL_THRESHOLD: u32 = 2 * OVERFULL_THRESHOLD;

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// Redistributes the items in the list until no bucket, up to the one with the `k`-th item, has more than
    /// [`STILL_OVERFULL_THRESHOLD`] items. Runs at least one round, and at most [`MAX_ROUNDS`].
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `k`, after
    /// [`store_items`](Self::store_items).
    #[inline(always)]
    pub(super) unsafe fn refine(&self, k: u32) {
        let mut remaining_rounds = MAX_ROUNDS;
        while remaining_rounds > 0 {
            let count = self.fine.kept_count();
            self.store_overfull_scales(count);
            block::sync();
            // Each placement starts as an item's new fine bucket. `assign_positions` adds the item's new
            // position in the list.
            let mut placements = [0; ITEMS];
            if Self::thread_has_items(count) {
                placements = core::array::from_fn(|i| self.refined_bucket(Self::position(i).min(count - 1)));
            }
            block::sync();
            self.clear_fine_histogram();
            block::sync();
            let has_overfull_bucket =
                self.assign_positions(count, k, STILL_OVERFULL_THRESHOLD, &mut placements);
            let thread_items = Self::load_thread_items(0, count, |positions| {
                positions.map(|position| W::split_item(self.list.item(position)))
            });
            block::sync();
            self.store_items(count, &placements, |i| thread_items[i]);
            remaining_rounds = if has_overfull_bucket { remaining_rounds - 1 } else { 0 };
        }
    }

    /// Computes and stores the scale of each overfull bucket among the first `count` items of the list. For
    /// each such bucket, one warp finds the range of the keys and of the indices.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together.
    #[inline(always)]
    unsafe fn store_overfull_scales(&self, count: u32) {
        for chunk in strided(thread::warp_index(), count / WARP_SIZE, warps_per_block(self.threads)) {
            // An overfull bucket that starts in this chunk contains the chunk's last position.
            let BucketExtent { start, len } = self.extent_at(chunk * WARP_SIZE + WARP_SIZE - 1);
            if len > OVERFULL_THRESHOLD && start / WARP_SIZE == chunk {
                let (mut key_range, mut index_range) = ((W::WORST, W::BEST), (u32::MAX, 0));
                // Each lane loads four items per iteration. Positions past the end of the bucket repeat its
                // last item, which does not change the ranges.
                for first in strided(0, len, 4 * WARP_SIZE) {
                    for i in 0..4 {
                        let position = start + (first + i * WARP_SIZE + thread::lane()).min(len - 1);
                        let (ordered, index) = W::split_item(self.list.item(position));
                        key_range = (key_range.0.min(ordered), key_range.1.max(ordered));
                        index_range = (index_range.0.min(index), index_range.1.max(index));
                    }
                }
                let key_range = (key_range.0.warp_min(), key_range.1.warp_max());
                let index_range = (
                    warp::reduce_min(warp::FULL_MASK, index_range.0),
                    warp::reduce_max(warp::FULL_MASK, index_range.1),
                );
                if thread::lane() == 0 {
                    self.coarse
                        .words
                        .store16(4 * chunk, InterpolationScale::new(key_range, index_range).pack());
                }
            }
        }
    }

    /// Returns the new fine bucket of the item at the given position of the list.
    #[inline(always)]
    fn refined_bucket(&self, position: u32) -> u32 {
        let extent = self.extent_at(position);
        // A bucket that is not overfull stays together, because all of its items get the fraction 0.
        let mut fraction = 0;
        if extent.len > OVERFULL_THRESHOLD {
            let scale = InterpolationScale::unpack(self.coarse.words.load16(4 * (extent.start / WARP_SIZE)));
            fraction = scale.fraction(W::split_item(self.list.item(position)));
        }
        extent.fine_bucket(fraction)
    }
}
