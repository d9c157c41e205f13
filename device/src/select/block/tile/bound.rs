//! The step of the block algorithm that finds a bound on the k-th key from the tile's delegates. A *delegate*
//! is the best key of a small group of one thread's keys.

use super::BlockTile;
use crate::arch::{begin_stage, block, thread};
use crate::primitives::block_exclusive_sum;
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::select::block::pass::BUCKETS;

/// A bound on the k-th key of a tile, derived from the tile's delegates.
pub(in crate::select) struct BlockBound<W> {
    /// An interval that holds the k-th key. Its `max` is the bound, and a key *passes* if it is at most
    /// `max`. The interval starts at the best key of the segment, unless `delegate_count` is `u32::MAX`.
    pub(in crate::select) interval: KeyInterval<W>,
    /// An upper limit on the number of delegates in the interval. It is `u32::MAX` if the delegates give no
    /// useful bound, or if many of them equal the k-th key.
    pub(in crate::select) delegate_count: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const HAS_WHOLE_SM: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, HAS_WHOLE_SM>
{
    /// Returns a bound on the `k`-th key, from a histogram of the delegates. `max_ordered` is the largest
    /// possible ordered key.
    ///
    /// While more than `k + slack` delegates are within the bound, another radix pass subdivides the bucket
    /// of the `k`-th delegate. A `slack` of `u32::MAX`, which the block kernel always uses, asks for a single
    /// radix pass.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same arguments. `k` must be at
    /// least 1, and less than the number of keys.
    #[inline(always)]
    pub(in crate::select) unsafe fn find_bound(&self, k: u32, slack: u32, max_ordered: W) -> BlockBound<W> {
        begin_stage!("bound");
        let pass = Self::radix_pass();
        let mut delegates = [W::WORST; GROUPS];
        for (item, &ordered) in self.ordered_keys.iter().enumerate() {
            if let Some(delegate) = delegates.get_mut(item % GROUPS) {
                *delegate = ordered.min(*delegate);
            }
        }
        let (min, max) = self.delegate_range(&delegates, k);
        let interval = KeyInterval { min, max: max_ordered, k };
        // The delegates give a good bound only if there are at least 2k of them. A short segment cannot have
        // more delegates than keys.
        if k > self.len.min(GROUPS as u32 * THREADS) / 2 {
            return BlockBound { interval, delegate_count: u32::MAX };
        }
        let (mut delegate_interval, mut delegate_count) = (KeyInterval { max, ..interval }, u32::MAX);
        while delegate_interval.min < delegate_interval.max {
            let shift = delegate_interval.bucket_shift(BUCKETS);
            pass.clear();
            // Branchless counting requires that no delegate is better than the interval, which is true only
            // in the first pass. It is therefore used only if the caller asks for a single pass.
            let counts_branchless = Self::DISCARD_BUCKETS > 0 && slack == u32::MAX;
            // Clear the extra buckets after the histogram too, which count the delegates past the last
            // bucket.
            if counts_branchless && thread::index() < Self::DISCARD_BUCKETS {
                pass.histogram.store(BUCKETS + thread::index(), 0);
            }
            // SAFETY: the caller guarantees that all threads are here, and the loop is uniform across the
            // block.
            unsafe { block::sync() };
            for &delegate in &delegates {
                if counts_branchless {
                    pass.count_key_branchless(delegate, delegate_interval.min, shift);
                } else {
                    pass.count_key(delegate, delegate_interval, shift);
                }
            }
            // SAFETY: the interval holds at least `delegate_interval.k` delegates, which have been counted.
            let bucket = unsafe { pass.find_kth_bucket(delegate_interval.k) };
            let k_in_bucket = delegate_interval.k.wrapping_sub(bucket.count_before);
            let (is_first_pass, previous_max) = (delegate_count == u32::MAX, delegate_interval.max);
            delegate_interval = delegate_interval.narrow_to_bucket(bucket.index, shift, k_in_bucket);
            // The delegates that pass the new bound: all that are better than the bucket, and all in it.
            delegate_count = k.wrapping_sub(k_in_bucket).wrapping_add(bucket.count);
            if is_first_pass && delegate_interval.max == previous_max {
                // The k-th delegate is in the bucket at the end of the range. At least half of the delegates
                // are therefore in that bucket or worse, because k is at most half of their number. Often
                // they all equal `previous_max`, for example if most keys are masked.
                let better_count = self.count_better(previous_max);
                if better_count < k {
                    // Fewer than k keys are better than `previous_max`, so it is the k-th key.
                    let interval = KeyInterval { min: previous_max, max: previous_max, k: k - better_count };
                    return BlockBound { interval, delegate_count: u32::MAX };
                }
                if better_count - k <= slack {
                    // Enough keys are better than `previous_max`, so lower the bound by 1 to exclude it.
                    (delegate_interval.max, delegate_count) =
                        (previous_max.wrapping_sub(W::from_shifted(1, 0)), delegate_count.min(better_count));
                }
            }
            if slack == u32::MAX || delegate_count <= k.wrapping_add(slack) {
                break;
            }
            if bucket.index == 0 {
                // Check whether all delegates in the first bucket equal the best key. If so, the passes that
                // would narrow the bucket down to that key can be skipped.
                let is_best_or_outside = |&delegate: &W| delegate == min || delegate > delegate_interval.max;
                if block::sync_all(delegates.iter().all(is_best_or_outside)) {
                    (delegate_interval.max, delegate_count) = (min, u32::MAX);
                }
            }
        }
        BlockBound { interval: KeyInterval { max: delegate_interval.max, ..interval }, delegate_count }
    }

    /// Returns the number of the block's keys that are better than `limit`. Executes one block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. The call overwrites the first word per warp
    /// of the radix pass's scratch memory, so block barriers must separate it from the previous and from the
    /// next use of those words. `find_kth_bucket` ends with such a barrier.
    #[inline(always)]
    unsafe fn count_better(&self, limit: W) -> u32 {
        let mut thread_count = 0;
        for &ordered in &self.ordered_keys {
            thread_count += u32::from(ordered < limit);
        }
        // The second result of the scan is the block's total.
        block_exclusive_sum::<THREADS>(Self::radix_pass().scratch, thread_count).1
    }

    /// Returns the minimum and the maximum key for the histogram of the delegates. The minimum is the best
    /// key of the segment. If there are at least `2k` delegates, at least `k` of them are in this range.
    ///
    /// A narrower range has narrower buckets, and so gives a tighter bound. The range therefore ends at the
    /// worst delegate of a subset. For small `k`, the subset has the best delegate of each thread. For larger
    /// `k`, it has two per thread: the best of its even groups and the best of its odd groups. For the
    /// largest `k`, it has all delegates.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. The conditions of [`block_extremes`] apply
    /// to the block's min/max scratch memory.
    #[inline(always)]
    unsafe fn delegate_range(&self, delegates: &[W; GROUPS], k: u32) -> (W, W) {
        let mut even_and_odd_best = [W::WORST; 2];
        for (group, &delegate) in delegates.iter().enumerate() {
            let [even, odd] = &mut even_and_odd_best;
            let best = if group % 2 == 0 { even } else { odd };
            *best = delegate.min(*best);
        }
        // `worst_of` ignores the groups that hold only padding. Group `g` starts with the thread's item `g`,
        // so the group holds a key if that item is valid.
        let worst_of = |delegates: &[W]| {
            let unless_padding =
                |(group, &delegate)| if self.is_valid_item(group) { delegate } else { W::BEST };
            delegates.iter().enumerate().map(unless_padding).fold(W::BEST, W::max)
        };
        let [even, odd] = even_and_odd_best;
        let thread_min = even.min(odd);
        let thread_max = if k <= self.len.min(THREADS) / 2 {
            worst_of(&[thread_min])
        } else if GROUPS > 2 && k <= self.len.min(2 * THREADS) / 2 {
            worst_of(&even_and_odd_best)
        } else {
            worst_of(delegates)
        };
        block_extremes::<W, THREADS>(Self::min_max_scratch(), thread_min, thread_max)
    }

    /// Returns whether this thread's `item` is a key of the segment, rather than padding.
    #[inline(always)]
    fn is_valid_item(&self, item: usize) -> bool {
        item as u32 * THREADS < self.remaining_keys
    }
}
