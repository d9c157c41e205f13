//! The step of the block algorithm that finds the k-th key of a [`BlockTile`] with radix passes. It runs
//! after `find_bound`, whose bound gives the interval of the first pass.

use super::{BlockBound, BlockTile};
use crate::arch::{begin_stage, block};
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::select::block::pass::BUCKETS;
use crate::stages::candidates::StagedKeys;

/// The result of a search for the k-th key.
pub(super) struct BlockSearchResult<W, const ITEMS: usize, const THREADS: u32> {
    /// The interval that holds the k-th key. All keys that are better than the interval are selected.
    pub(super) interval: KeyInterval<W>,
    /// Whether all keys in the interval are selected. If not, the interval is a single value, and only
    /// `interval.k` of the keys with that value are selected.
    pub(super) selects_whole_interval: bool,
    /// This thread's [staged keys](StagedKeys), which are copies in shared memory of its keys that pass the
    /// bound. They include all of the thread's keys that are in the interval or better. The field is `None`
    /// if the search did not read the staged keys.
    pub(super) staged: Option<StagedKeys<W, ITEMS, THREADS>>,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const HAS_WHOLE_SM: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, HAS_WHOLE_SM>
{
    /// Narrows the interval of `bound` until its keys are either all selected or all equal. `staged` is this
    /// thread's keys that pass the bound, if they were copied to shared memory. If that copy is complete in
    /// every thread, the passes read only the staged keys.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `bound`, and each with its
    /// own result of `stage_candidates`. A barrier must have followed the last use of the histogram.
    #[inline(always)]
    pub(super) unsafe fn search_kth_key(
        &self,
        bound: &BlockBound<W>,
        staged: Option<StagedKeys<W, ITEMS, THREADS>>,
    ) -> BlockSearchResult<W, ITEMS, THREADS> {
        begin_stage!("refine");
        let pass = Self::radix_pass();
        let (mut interval, mut selects_whole_interval, mut all_staged_keys_fit, mut keys_in_interval) =
            (bound.interval, false, false, self.len);
        // A delegate is the best key of a small group of keys. Without ties, about k delegates pass the
        // bound, and k is at most half of all delegates. If at least five eighths of all delegates pass,
        // there are probably many ties. The range excludes the count `u32::MAX`, which means "unknown".
        let mut keys_may_be_equal =
            (const { GROUPS as u32 * THREADS / 8 * 5 }..u32::MAX).contains(&bound.delegate_count);
        while !selects_whole_interval && interval.min < interval.max {
            // If all keys in the interval are equal, comparing their minimum with their maximum detects this
            // faster than further passes would. A block that has a whole SM to itself skips the comparison,
            // and relies on the tests for ties in `find_bound`.
            if keys_may_be_equal && !HAS_WHOLE_SM {
                // SAFETY: the loop and the branch are uniform across the block, and barriers have followed
                // the last use of the min/max scratch memory.
                interval = unsafe { self.tighten_interval(interval) };
                if interval.min == interval.max {
                    break;
                }
            }
            let shift = interval.bucket_shift(BUCKETS);
            pass.clear();
            if let Some(staged) = &staged {
                // This is also the barrier that must follow `pass.clear()`.
                // SAFETY: the loop and the branch are uniform across the block.
                all_staged_keys_fit = unsafe { !block::sync_any(!staged.fits()) };
            } else {
                block::sync();
            }
            match &staged {
                Some(staged) if all_staged_keys_fit => {
                    staged.for_each(|_, ordered| pass.count_key(ordered, interval, shift))
                }
                _ => self.ordered_keys.iter().for_each(|&ordered| pass.count_key(ordered, interval, shift)),
            }
            // SAFETY: at least `interval.k` keys are within the interval, and have been counted.
            let bucket = unsafe { pass.find_kth_bucket(interval.k) };
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            selects_whole_interval = bucket.count == interval.k;
            // If all keys of the previous interval fell into the same bucket, they may be equal.
            keys_may_be_equal = bucket.count == keys_in_interval;
            keys_in_interval = bucket.count;
        }
        BlockSearchResult {
            interval,
            selects_whole_interval,
            staged: if all_staged_keys_fit { staged } else { None },
        }
    }

    /// Shrinks `interval` so that it runs from the smallest to the largest of the block's keys within it.
    /// Executes one block barrier.
    ///
    /// # Safety
    ///
    /// The conditions of [`block_extremes`] apply to the block's min/max scratch memory. At least one key
    /// must be within `interval`.
    #[inline(always)]
    unsafe fn tighten_interval(&self, interval: KeyInterval<W>) -> KeyInterval<W> {
        // Find the smallest distance of a key from each end of the interval. Keys outside the interval have
        // larger distances than the keys inside, because the subtraction wraps around where it is negative.
        let (mut gap_at_min, mut gap_at_max) = (W::WORST, W::WORST);
        for &ordered in &self.ordered_keys {
            gap_at_min = gap_at_min.min(ordered.wrapping_sub(interval.min));
            gap_at_max = gap_at_max.min(interval.max.wrapping_sub(ordered));
        }
        // One min/max reduction finds both minima, because the smallest `gap_at_max` has the largest bitwise
        // complement. XORing with `W::WORST`, whose bits are all set, takes the complement.
        let (gap_at_min, complement) =
            block_extremes::<W, THREADS>(Self::min_max_scratch(), gap_at_min, gap_at_max ^ W::WORST);
        KeyInterval {
            min: interval.min.saturating_add(gap_at_min),
            max: interval.max.wrapping_sub(complement ^ W::WORST),
            ..interval
        }
    }
}
