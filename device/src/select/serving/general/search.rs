//! The search for the item of a rank among the slots of a group.
//!
//! A pass divides the range that the keys really have into buckets, counts, and goes on with the bucket of
//! that item, the *splitter*. On usual keys one pass leaves a few dozen keys in the splitter. Once all keys
//! of the splitter are equal, the slots are rewritten so that further passes go by preference.

use super::super::bucket_search::find_bucket_of_rank;
use super::super::keys::BiasedMinMax;
use super::super::memory::{ClusterSums, GroupExchange};
use super::super::split::CandidateCounts;
use super::buckets::{GeneralBuckets, tie_break_value};
use super::fill::{EMPTY_SLOT, GeneralSlots};
use super::memory::{GeneralClusterSums, GeneralCounts, GeneralMemory};
use super::{GeneralRow, lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::ties::TiePreference;
use crate::primitives::{HistogramBucket, strided};
use cluster_topk_abi::policy::ServingMemory;
use core::array::from_fn;

/// The values of the slots among which the item lies.
#[derive(Clone, Copy)]
pub(super) struct GeneralSplitter {
    pub(super) min: u32,
    pub(super) max: u32,
    /// The slots of the group with these values, and the item's rank among them.
    pub(super) count: u32,
    pub(super) rank: u32,
    /// How many slots the blocks of a lower rank have with better values, and with the values of this range.
    pub(super) better_in_earlier_blocks: u32,
    pub(super) count_in_earlier_blocks: u32,
    /// Whether values have become preferences, and the ordered key that all those slots then share.
    pub(super) is_breaking_ties: bool,
    pub(super) tied_key: u32,
}

impl GeneralSplitter {
    /// That of a search among no keys.
    pub(super) const NONE: Self = Self::from_range(0, 0, 0);

    /// The beginning of a search for the item of `rank` among these values.
    #[inline(always)]
    pub(super) const fn from_range(min: u32, max: u32, rank: u32) -> Self {
        Self {
            min,
            max,
            count: 0,
            rank,
            better_in_earlier_blocks: 0,
            count_in_earlier_blocks: 0,
            is_breaking_ties: false,
            tied_key: 0,
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `each` with the place and the values of this thread's slots, four at a time.
    #[inline(always)]
    fn for_each_four_slots(
        &self,
        slots: GeneralSlots,
        values: ReadOnlyShared<u32>,
        mut each: impl FnMut(u32, [u32; 4]),
    ) {
        strided(4 * thread_index(), slots.count, 4 * THREADS).for_each(|at| each(at, values.load16(at).0));
    }

    /// The preferences of the four slots from `at` on.
    #[inline(always)]
    fn four_preferences(
        &self,
        slots: GeneralSlots,
        values: ReadOnlyShared<u32>,
        at: u32,
        preference: TiePreference,
    ) -> [u32; 4] {
        if slots.are_contiguous {
            preference.for_four_indices(slots.first_index.wrapping_add(at))
        } else {
            values.load16(self.params.plan.slot_capacity + at).0
        }
    }

    /// Calls `each` with the value and the preference of each of this thread's keys in global memory, if no
    /// slots hold them.
    #[inline(always)]
    pub(super) fn for_each_reread_key(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        mut each: impl FnMut(u32, u32),
    ) {
        if slots.are_in_global_memory {
            let value = |ordered, preference| {
                if splitter.is_breaking_ties {
                    tie_break_value(splitter.tied_key, ordered, preference)
                } else {
                    ordered
                }
            };
            let each = |ordered, preference| each(value(ordered, preference), preference);
            self.rematerialize().for_each_global_key::<1>(each);
        }
    }

    /// Narrows a splitter to so few items that the leader can rank them. The search has had `pass` passes.
    /// Before the first, no slot has a smaller value than the splitter's least, but keys that are read
    /// again may have.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together. Before the first pass, a barrier of the block has followed
    /// the clearing of the counts.
    #[inline(always)]
    pub(super) unsafe fn find_splitter(
        &self,
        slots: GeneralSlots,
        mut splitter: GeneralSplitter,
        mut pass: u32,
        GeneralMemory { counts, sums, slots: values, .. }: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> GeneralSplitter {
        loop {
            if pass > 0 {
                self.rematerialize().tighten_to_key_range(slots, &mut splitter, values, counts, exchange);
            }
            begin_stage!("count");
            let has_gap = pass < 2 && !splitter.is_breaking_ties;
            let buckets = GeneralBuckets::new(
                splitter.min,
                splitter.max,
                &self.params.order,
                has_gap,
                self.params.plan.buckets,
            );
            // The first bucket then has all better keys, too.
            let is_open = slots.are_in_global_memory && pass == 0;
            let least = splitter.min;
            let count = counts.bucket_counter(&buckets);
            self.for_each_four_slots(slots, values.get(), |_, four| four.into_iter().for_each(count));
            self.for_each_reread_key(slots, &splitter, |value, _| {
                count(value.max(if is_open { least } else { 0 }))
            });
            self.rematerialize().build_coarse_histogram(counts);
            let is_found = self.rematerialize().narrow_to_bucket(&mut splitter, &buckets, counts, sums);
            if is_open && splitter.min == least {
                splitter.min = 0;
            }
            let is_small = splitter.count <= ServingMemory::max_ranked_keys(THREADS);
            let is_one_item = splitter.is_breaking_ties && splitter.min == splitter.max;
            // Only if keys have changed are there too few in a later pass.
            let is_done = if is_found { is_small || is_one_item } else { pass > 0 };
            if is_done {
                return splitter;
            }
            pass += 1;
        }
    }

    /// Adds up each part of the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted.
    #[inline(always)]
    unsafe fn build_coarse_histogram(&self, counts: &mut GeneralCounts) {
        block::sync();
        for nth in strided(
            thread_index() / WARP_SIZE,
            self.params.plan.buckets / ServingMemory::FINE_BUCKETS_PER_COARSE,
            const { THREADS / WARP_SIZE },
        ) {
            let sum = warp::reduce_add(
                warp::FULL_MASK,
                fine_histogram(&counts.histogram, nth).load16(4 * lane()).0.iter().sum(),
            );
            if lane() == 0 {
                counts.coarse_histogram.get_mut().store(nth, sum);
            }
        }
        self.group.sync();
    }

    /// Narrows the splitter to its bucket in the group's histograms. Returns false, and takes the values
    /// behind all buckets, if these have too few items.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, behind a barrier of the group that has followed all
    /// counting.
    #[inline(always)]
    unsafe fn narrow_to_bucket(
        &self,
        splitter: &mut GeneralSplitter,
        buckets: &GeneralBuckets,
        counts: &GeneralCounts,
        sums: &mut GeneralClusterSums,
    ) -> bool {
        begin_stage!("scan");
        let coarse = counts.coarse_histogram.get();
        let lane = lane();
        let parts = self.params.plan.buckets / ServingMemory::FINE_BUCKETS_PER_COARSE;
        let mut level = |counts: ReadOnlyShared<u32>,
                         sums: &mut ClusterSums,
                         find: &dyn Fn(ReadOnlyShared<u32>, u32) -> HistogramBucket| {
            let bucket = find(self.group.sum_counts(counts, sums), splitter.rank);
            if self.group.has_peers() {
                let ahead = sums.prefix.get();
                let before =
                    strided(lane, bucket.index.min(ahead.len()), WARP_SIZE).map(|at| ahead.load(at)).sum();
                splitter.better_in_earlier_blocks += warp::reduce_add(warp::FULL_MASK, before);
                splitter.count_in_earlier_blocks = ahead.load(bucket.index % ahead.len());
            }
            (splitter.rank, splitter.count) = (splitter.rank - bucket.count_before, bucket.count);
            bucket.index
        };
        let part = level(coarse, &mut sums.coarse, &|counts, rank| find_bucket_of_rank::<1>(counts, rank));
        if part >= parts {
            (splitter.min, splitter.max) = (splitter.max.saturating_add(1), u32::MAX);
            return false;
        }
        let bucket = level(fine_histogram(&counts.histogram, part), &mut sums.fine, &|counts, rank| {
            find_bucket_of_rank::<4>(counts, rank)
        });
        (splitter.min, splitter.max) =
            buckets.bucket_range(part * ServingMemory::FINE_BUCKETS_PER_COARSE + bucket);
        true
    }

    /// Prepares another pass: narrows the splitter to the values that its slots have. If that is one key,
    /// they become its preferences.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the same splitter.
    #[inline(always)]
    unsafe fn tighten_to_key_range(
        &self,
        slots: GeneralSlots,
        splitter: &mut GeneralSplitter,
        values: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
        exchange: &mut GroupExchange,
    ) {
        begin_stage!("tighten");
        self.group.sync();
        counts.clear::<THREADS>();
        loop {
            if splitter.min == splitter.max && !splitter.is_breaking_ties {
                self.rewrite_for_tie_break(slots, splitter, values);
            }
            let extremes = if slots.are_in_global_memory {
                // To read the keys for this would take as long as the pass that it may save.
                BiasedMinMax { min: splitter.min, biased_max: splitter.max }
            } else {
                self.min_max_in_splitter(slots, splitter, values.get())
            };
            let BiasedMinMax { min, biased_max } = self.group.reduce_min_max(extremes, exchange);
            (splitter.min, splitter.max) = (min, biased_max.max(min));
            if min < biased_max || splitter.is_breaking_ties {
                return;
            }
            // The next exchange overwrites what others may still be reading.
            self.group.sync();
        }
    }

    /// Replaces the values of this thread's slots by those [among the ties](tie_break_value) with the splitter's
    /// one key.
    #[inline(always)]
    fn rewrite_for_tie_break(
        &self,
        slots: GeneralSlots,
        splitter: &mut GeneralSplitter,
        values: &mut SharedRegion<u32>,
    ) {
        let key = splitter.min;
        let preference = self.preference();
        let values = values.get_mut();
        *splitter = GeneralSplitter {
            min: 1,
            max: self.window().len(),
            is_breaking_ties: true,
            tied_key: key,
            ..*splitter
        };
        self.for_each_four_slots(slots, ReadOnlyShared::new(values), |at, keys| {
            let preferences = self.four_preferences(slots, ReadOnlyShared::new(values), at, preference);
            values.store16(at, Vec16(from_fn(|nth| tie_break_value(key, keys[nth], preferences[nth]))));
        });
    }

    /// The extremes of this thread's slots that lie within the splitter.
    #[inline(always)]
    fn min_max_in_splitter(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        values: ReadOnlyShared<u32>,
    ) -> BiasedMinMax {
        let GeneralSplitter { min, max, .. } = *splitter;
        // The distances from both ends. Those of a value outside the splitter wrap around, and exceed its
        // width.
        let mut distances = [u32::MAX; 2];
        let mut add = |value: u32| {
            distances =
                [distances[0].min(value.wrapping_sub(min)), distances[1].min(max.wrapping_sub(value))];
        };
        if max == EMPTY_SLOT {
            let preference = self.preference();
            self.for_each_four_slots(slots, values, |at, four| {
                let preferences = self.four_preferences(slots, values, at, preference);
                (0..4)
                    .filter(|&nth| preferences[nth] <= preference.max_value())
                    .for_each(|nth| add(four[nth]));
            });
        } else {
            self.for_each_four_slots(slots, values, |_, four| four.into_iter().for_each(&mut add));
        }
        // With a splitter of all values, a thread without any has the distances that give no extremes.
        let [above, below] = distances;
        if above <= max - min {
            BiasedMinMax { min: min + above, biased_max: max - below }
        } else {
            BiasedMinMax::EMPTY
        }
    }
}

/// Part `nth` of the histogram.
#[inline(always)]
fn fine_histogram(histogram: &SharedRegion<u32>, nth: u32) -> ReadOnlyShared<u32> {
    histogram
        .get()
        .slice(nth * ServingMemory::FINE_BUCKETS_PER_COARSE, ServingMemory::FINE_BUCKETS_PER_COARSE)
}
