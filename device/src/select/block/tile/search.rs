//! Finds the k-th key of a tile by radix passes.

use super::{BlockBound, BlockTile};
use crate::arch::{begin_stage, block};
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::select::block::pass::BUCKETS;
use crate::stages::candidates::StagedKeys;

/// The result of a search for the k-th key.
pub(super) struct BlockSearchResult<W, const ITEMS: usize, const THREADS: u32> {
    /// The interval that holds the k-th key. What is better is selected.
    pub(super) interval: KeyInterval<W>,
    /// Whether all keys of the interval are selected. Otherwise it is a single value, and some of the ties
    /// are.
    pub(super) selects_whole_interval: bool,
    /// This thread's keys within the bound, if only these were read: all that are in the interval or better.
    pub(super) staged: Option<StagedKeys<W, ITEMS, THREADS>>,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    /// Narrows the interval that holds the `k`-th key until it decides which keys are selected. Only the
    /// `staged` keys are read, if they fit.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the same bound and their staged keys; a barrier has
    /// followed the last use of the histogram.
    #[inline(always)]
    pub(super) unsafe fn search_kth_key(
        &self,
        bound: &BlockBound<W>,
        staged: Option<StagedKeys<W, ITEMS, THREADS>>,
    ) -> BlockSearchResult<W, ITEMS, THREADS> {
        begin_stage!("refine");
        let pass = Self::radix_pass();
        let (mut interval, mut selects_whole_interval, mut fits, mut within) =
            (bound.interval, false, false, self.len);
        // Without ties about k delegates are within the bound, which is at most half of all. Many more are a
        // sign of ties.
        let mut may_be_equal =
            (const { GROUPS as u32 * THREADS / 8 * 5 }..u32::MAX).contains(&bound.delegate_count);
        while !selects_whole_interval && interval.min < interval.max {
            // If all keys of the interval are equal, their extremes show that sooner than more passes. Blocks
            // that are alone test for ties in `bound`.
            if may_be_equal && !ALONE {
                // SAFETY: the branches are the same in all threads. Barriers have followed the last use of
                // the extremes.
                interval = unsafe { self.tighten_interval(interval) };
                if interval.min == interval.max {
                    break;
                }
            }
            let shift = interval.bucket_shift(BUCKETS);
            pass.clear();
            if let Some(staged) = &staged {
                // SAFETY: the loop's condition and the branch are the same in all threads.
                fits = unsafe { !block::sync_any(!staged.fits()) };
            } else {
                block::sync();
            }
            match &staged {
                Some(staged) if fits => {
                    staged.for_each(|_, ordered| pass.count_key(ordered, interval, shift))
                }
                _ => self.ordered_keys.iter().for_each(|&ordered| pass.count_key(ordered, interval, shift)),
            }
            // SAFETY: at least `interval.k` keys lie within the interval.
            let bucket = unsafe { pass.find_kth_bucket(interval.k) };
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            selects_whole_interval = bucket.count == interval.k;
            // If the pass has separated no keys, they may be equal.
            may_be_equal = bucket.count == within;
            within = bucket.count;
        }
        BlockSearchResult { interval, selects_whole_interval, staged: if fits { staged } else { None } }
    }

    /// The interval from the least to the greatest key within `interval`. One barrier.
    ///
    /// # Safety
    ///
    /// As for [`block_extremes`]. The interval holds a key.
    #[inline(always)]
    unsafe fn tighten_interval(&self, interval: KeyInterval<W>) -> KeyInterval<W> {
        // The distances of keys beyond either end wrap around, and are greater than those within.
        let (mut above, mut below) = (W::WORST, W::WORST);
        for &ordered in &self.ordered_keys {
            above = above.min(ordered.wrapping_sub(interval.min));
            below = below.min(interval.max.wrapping_sub(ordered));
        }
        let (above, inverted) =
            block_extremes::<W, THREADS>(Self::min_max_scratch(), above, below ^ W::WORST);
        KeyInterval {
            min: interval.min.saturating_add(above),
            max: interval.max.wrapping_sub(inverted ^ W::WORST),
            ..interval
        }
    }
}
