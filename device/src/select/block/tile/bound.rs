//! Bounds the k-th key of a tile by its delegates: the best keys of small groups.

use super::BlockTile;
use crate::arch::{begin_stage, block, thread};
use crate::primitives::block_exclusive_sum;
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::select::block::pass::BUCKETS;

/// The bound that the delegates give for the k-th key.
pub(in crate::select) struct BlockBound<W> {
    /// The interval that holds it. It starts at the best key, unless `delegates` is `u32::MAX`.
    pub(in crate::select) interval: KeyInterval<W>,
    /// At least as many as there are delegates within it; `u32::MAX` if they do not bound the k-th key, or
    /// if many of them equal it.
    pub(in crate::select) delegate_count: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    /// Bounds the `k`-th key by the delegates. The bucket that holds their `k`-th is divided again as long as
    /// it leaves more than `slack` delegates too many; not if that is `u32::MAX`. No key is worse than
    /// `worst`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together with the same `k`, 0 < `k` < number of keys.
    #[inline(always)]
    pub(in crate::select) unsafe fn find_bound(&self, k: u32, slack: u32, worst: W) -> BlockBound<W> {
        begin_stage!("bound");
        let pass = Self::radix_pass();
        let mut held_best = [W::WORST; GROUPS];
        for (item, &ordered) in self.ordered_keys.iter().enumerate() {
            if let Some(delegate) = held_best.get_mut(item % GROUPS) {
                *delegate = ordered.min(*delegate);
            }
        }
        let (min, max) = self.delegate_range(&held_best, k);
        let interval = KeyInterval { min, max: worst, k };
        // Delegates bound the k-th key well if there are at least twice as many as k. A short segment has no
        // more of them than keys.
        if k > self.len.min(GROUPS as u32 * THREADS) / 2 {
            return BlockBound { interval, delegate_count: u32::MAX };
        }
        let (mut of_delegates, mut delegate_count) = (KeyInterval { max, ..interval }, u32::MAX);
        while of_delegates.min < of_delegates.max {
            let shift = of_delegates.bucket_shift(BUCKETS);
            pass.clear();
            // In the first pass no delegate is better than the interval.
            let counts_all = Self::DISCARD_BINS > 0 && slack == u32::MAX;
            if counts_all && thread::index() < Self::DISCARD_BINS {
                pass.histogram.store(BUCKETS + thread::index(), 0);
            }
            // SAFETY: the caller's promise, and the loop's condition is the same in all threads.
            unsafe { block::sync() };
            for &delegate in &held_best {
                if counts_all {
                    pass.count_key_branchless(delegate, of_delegates.min, shift);
                } else {
                    pass.count_key(delegate, of_delegates, shift);
                }
            }
            // SAFETY: at least as many delegates lie within the interval: those of the k best groups.
            let bucket = unsafe { pass.find_kth_bucket(of_delegates.k) };
            let left = of_delegates.k.wrapping_sub(bucket.count_before);
            let (is_first, last) = (delegate_count == u32::MAX, of_delegates.max);
            of_delegates = of_delegates.narrow_to_bucket(bucket.index, shift, left);
            delegate_count = k.wrapping_sub(left).wrapping_add(bucket.count);
            if is_first && of_delegates.max == last {
                // Half of the delegates are in the last bucket. Often they equal the worst one, as under a
                // mask.
                let better = self.count_better(last);
                if better < k {
                    let interval = KeyInterval { min: last, max: last, k: k - better };
                    return BlockBound { interval, delegate_count: u32::MAX };
                }
                if better - k <= slack {
                    (of_delegates.max, delegate_count) =
                        (last.wrapping_sub(W::from_shifted(1, 0)), delegate_count.min(better));
                }
            }
            if slack == u32::MAX || delegate_count <= k.wrapping_add(slack) {
                break;
            }
            if bucket.index == 0 {
                // If many keys equal the best one, this saves the passes that would narrow the bucket to it.
                let is_best_or_later = |&delegate: &W| delegate == min || delegate > of_delegates.max;
                if block::sync_all(held_best.iter().all(is_best_or_later)) {
                    (of_delegates.max, delegate_count) = (min, u32::MAX);
                }
            }
        }
        BlockBound { interval: KeyInterval { max: of_delegates.max, ..interval }, delegate_count }
    }

    /// The number of the block's keys that are better than `limit`. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the last scan, and one follows
    /// before the next.
    #[inline(always)]
    unsafe fn count_better(&self, limit: W) -> u32 {
        let mut own = 0;
        for &ordered in &self.ordered_keys {
            own += u32::from(ordered < limit);
        }
        block_exclusive_sum::<THREADS>(Self::radix_pass().scratch, own).1
    }

    /// The range of the delegates' histogram. It holds at least `k` delegates if there are `2 k` or more.
    ///
    /// A narrower range has narrower buckets and gives a tighter bound. So for small `k` it ends at the worst
    /// of the threads' best delegates. For larger `k` each thread counts with two: the best of its even
    /// groups and the best of its odd groups.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn delegate_range(&self, delegates: &[W; GROUPS], k: u32) -> (W, W) {
        let mut halves = [W::WORST; 2];
        for (group, &delegate) in delegates.iter().enumerate() {
            let [even, odd] = &mut halves;
            let half = if group % 2 == 0 { even } else { odd };
            *half = delegate.min(*half);
        }
        // The first key of group `g` is item `g`. Groups without keys do not count.
        let worst_of = |delegates: &[W]| {
            let of_key = |(group, &delegate)| if self.is_valid_item(group) { delegate } else { W::BEST };
            delegates.iter().enumerate().map(of_key).fold(W::BEST, W::max)
        };
        let [even, odd] = halves;
        let least = even.min(odd);
        let greatest = if k <= self.len.min(THREADS) / 2 {
            worst_of(&[least])
        } else if GROUPS > 2 && k <= self.len.min(2 * THREADS) / 2 {
            worst_of(&halves)
        } else {
            worst_of(delegates)
        };
        block_extremes::<W, THREADS>(Self::min_max_scratch(), least, greatest)
    }

    #[inline(always)]
    fn is_valid_item(&self, item: usize) -> bool {
        item as u32 * THREADS < self.remaining_keys
    }
}
