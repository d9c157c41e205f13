//! Spreads the items of crowded buckets.
//!
//! A crowded bucket has more items than a warp has lanes, so it is the only one that starts in its *line* of
//! 32 positions. Its scale lies under the number of that line, in place of the coarse histogram.

use super::scale::Scale;
use super::{CROWDED, Extent, Sorter};
use crate::arch::thread::{self, WARP};
use crate::arch::{block, warp};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{strided, warps};

/// A round usually takes seven bits or more off the range of a bucket with 512 items or more, and an item has
/// up to 96. The limit also ends the rounds if items are equal, because keys have changed while they were
/// selected. Whatever buckets are left are ranked as they are, which costs only time.
const MOST_ROUNDS: u32 = 14;

/// Only a bucket with more items is worth a further round. A bucket that is just short of crowded stays in
/// one piece, and an item before it may come to share its place. With the limit of [`CROWDED`] one round
/// would join the two, and the next would part them again.
const STILL_CROWDED: u32 = 2 * CROWDED;

impl<W: OrderedKey, const ITEMS: usize> Sorter<W, ITEMS> {
    /// Distributes the listed items again, until no bucket up to that of the `k`-th is [still
    /// crowded](STILL_CROWDED).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after they have stored the items.
    #[inline(always)]
    pub(super) unsafe fn refine(&self, k: u32) {
        let mut rounds_left = MOST_ROUNDS;
        while rounds_left > 0 {
            let count = self.fine.kept();
            self.measure_crowded(count);
            block::sync();
            let mut slots = [0; ITEMS];
            if Self::holds_any(count) {
                slots = core::array::from_fn(|nth| self.finer_bucket(Self::position(nth).min(count - 1)));
            }
            block::sync();
            self.clear();
            block::sync();
            let is_crowded = self.assign(count, k, STILL_CROWDED, &mut slots);
            let held = Self::hold(0, count, |positions| positions.map(|at| W::of_item(self.list.item(at))));
            block::sync();
            self.store(count, &slots, |nth| held[nth]);
            rounds_left = if is_crowded { rounds_left - 1 } else { 0 };
        }
    }

    /// Stores the scale of each crowded bucket among `count` listed items. A warp finds its extremes.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn measure_crowded(&self, count: u32) {
        for line in strided(thread::warp_index(), count / WARP, warps(self.threads)) {
            let Extent { start, len } = self.extent_at(line * WARP + WARP - 1);
            if len > CROWDED && start / WARP == line {
                let (mut keys, mut indices) = ((W::WORST, W::BEST), (u32::MAX, 0));
                for first in strided(0, len, 4 * WARP) {
                    for nth in 0..4 {
                        let at = start + (first + nth * WARP + thread::lane()).min(len - 1);
                        let (ordered, index) = W::of_item(self.list.item(at));
                        keys = (keys.0.min(ordered), keys.1.max(ordered));
                        indices = (indices.0.min(index), indices.1.max(index));
                    }
                }
                let keys = (keys.0.warp_min(), keys.1.warp_max());
                let indices =
                    (warp::reduce_min(warp::ALL, indices.0), warp::reduce_max(warp::ALL, indices.1));
                if thread::lane() == 0 {
                    self.coarse.words.store16(4 * line, Scale::of(keys, indices).packed());
                }
            }
        }
    }

    /// The next fine bucket of the item at a position of the list. Any thread.
    #[inline(always)]
    fn finer_bucket(&self, at: u32) -> u32 {
        let extent = self.extent_at(at);
        let mut fraction = 0;
        if extent.len > CROWDED {
            let scale = Scale::unpacked(self.coarse.words.load16(4 * (extent.start / WARP)));
            fraction = scale.fraction(W::of_item(self.list.item(at)));
        }
        extent.fine_bucket(fraction)
    }
}
