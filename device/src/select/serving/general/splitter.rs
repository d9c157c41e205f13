//! Searches the slots of a group for the item of a given rank, with repeated histogram passes.
//!
//! Each pass divides the actual range of the remaining keys into buckets, counts the keys, and continues with
//! the bucket that holds the item, which is the *splitter*. With typical keys, one pass leaves a few dozen
//! keys in the splitter. If all keys in the splitter are equal, the slots are rewritten with [tie-break
//! values](tie_break_value), so that further passes search by preference.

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

/// The range `min..=max` of slot values that contains the k-th item. A slot's *value* is its ordered key, or
/// later its [tie-break value](tie_break_value).
#[derive(Clone, Copy)]
pub(super) struct GeneralSplitter {
    pub(super) min: u32,
    pub(super) max: u32,
    /// The number of the whole group's items whose value is in the range. It is 0 until a pass has counted
    /// them.
    pub(super) count: u32,
    /// The k-th item's rank among the values in the range, counted from 1.
    pub(super) rank: u32,
    /// The number of items with a value below `min`, in the group's blocks that precede this block.
    pub(super) better_in_earlier_blocks: u32,
    /// The number of items with a value in the range, in the group's blocks that precede this block.
    pub(super) count_in_earlier_blocks: u32,
    /// Whether the search is among keys that all equal `tied_key`. The values are then [tie-break
    /// values](tie_break_value) instead of ordered keys.
    pub(super) is_breaking_ties: bool,
    pub(super) tied_key: u32,
}

impl GeneralSplitter {
    /// The splitter of a row from which nothing is selected.
    pub(super) const NONE: Self = Self::from_range(0, 0, 0);

    /// Returns the initial state of a search for the item of `rank` among the values `min..=max`.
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
    /// Calls `visit(first_slot, four_values)` for each set of four adjacent slots that this thread handles.
    #[inline(always)]
    fn for_each_four_slots(
        &self,
        slots: GeneralSlots,
        slot_region: ReadOnlyShared<u32>,
        mut visit: impl FnMut(u32, [u32; 4]),
    ) {
        strided(4 * thread_index(), slots.count, 4 * THREADS)
            .for_each(|slot| visit(slot, slot_region.load16(slot).0));
    }

    /// Returns the tie-break preferences of the four slots from `slot` on.
    #[inline(always)]
    fn four_preferences(
        &self,
        slots: GeneralSlots,
        slot_region: ReadOnlyShared<u32>,
        slot: u32,
        preference: TiePreference,
    ) -> [u32; 4] {
        if slots.are_contiguous {
            preference.for_four_indices(slots.first_index.wrapping_add(slot))
        } else {
            slot_region.load16(self.params.plan.slot_capacity + slot).0
        }
    }

    /// If the search rereads the keys from global memory, calls `visit(value, preference)` for each of this
    /// thread's keys. Does nothing if the keys are in the slots.
    #[inline(always)]
    pub(super) fn for_each_reread_key(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        mut visit: impl FnMut(u32, u32),
    ) {
        if slots.are_in_global_memory {
            let value = |ordered, preference| {
                if splitter.is_breaking_ties {
                    tie_break_value(splitter.tied_key, ordered, preference)
                } else {
                    ordered
                }
            };
            let visit = |ordered, preference| visit(value(ordered, preference), preference);
            // `rematerialize` makes this step reload the parameters, so that they occupy no registers until
            // here. The 1 is the number of keys that are loaded at a time.
            self.rematerialize().for_each_global_key::<1>(visit);
        }
    }

    /// Narrows `splitter` until it has few enough items for the leader to rank. `pass` is the number of
    /// passes that have already run.
    ///
    /// If `pass` is 0, no slot may hold a value below `splitter.min`, because that value would not be
    /// counted. Keys that are reread from global memory may be below it.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together. If `pass` is 0, the counts must have been cleared,
    /// followed by a block barrier.
    #[inline(always)]
    pub(super) unsafe fn find_splitter(
        &self,
        slots: GeneralSlots,
        mut splitter: GeneralSplitter,
        mut pass: u32,
        GeneralMemory { counts, sums, slot_region, .. }: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> GeneralSplitter {
        loop {
            if pass > 0 {
                self.rematerialize().tighten_to_key_range(
                    slots,
                    &mut splitter,
                    slot_region,
                    counts,
                    exchange,
                );
            }
            begin_stage!("count");
            // A gap puts all keys near zero into one bucket. Later passes must be able to separate those
            // keys.
            let has_gap = pass < 2 && !splitter.is_breaking_ties;
            let buckets = GeneralBuckets::new(
                splitter.min,
                splitter.max,
                &self.params.order,
                has_gap,
                self.params.plan.buckets,
            );
            // In the first pass over reread keys, the first bucket also counts all keys below the range.
            let counts_better_keys = slots.are_in_global_memory && pass == 0;
            let pass_min = splitter.min;
            let add_to_histogram = counts.bucket_counter(&buckets);
            self.for_each_four_slots(slots, slot_region.get(), |_, four_values| {
                four_values.into_iter().for_each(add_to_histogram)
            });
            self.for_each_reread_key(slots, &splitter, |value, _| {
                add_to_histogram(value.max(if counts_better_keys { pass_min } else { 0 }))
            });
            self.rematerialize().build_coarse_histogram(counts);
            let is_found = self.rematerialize().narrow_to_bucket(&mut splitter, &buckets, counts, sums);
            // If the splitter is the first bucket, extend it to the keys below the range, which it has
            // counted.
            if counts_better_keys && splitter.min == pass_min {
                splitter.min = 0;
            }
            let is_small = splitter.count <= ServingMemory::max_ranked_keys(THREADS);
            let is_one_item = splitter.is_breaking_ties && splitter.min == splitter.max;
            // If the first pass has not found the item, it is worse than the initial range, so the search
            // continues there. A later pass can fail only if the keys have changed while the kernel runs.
            let is_done = if is_found { is_small || is_one_item } else { pass > 0 };
            if is_done {
                return splitter;
            }
            pass += 1;
        }
    }

    /// Builds the coarse histogram, and then waits for the whole group. A *coarse bucket* is the sum of 128
    /// adjacent *fine buckets* of the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after they have added their values to the histogram.
    #[inline(always)]
    unsafe fn build_coarse_histogram(&self, counts: &mut GeneralCounts) {
        block::sync();
        for coarse_bucket in strided(
            thread_index() / WARP_SIZE,
            self.params.plan.buckets / ServingMemory::FINE_BUCKETS_PER_COARSE,
            const { THREADS / WARP_SIZE },
        ) {
            let sum = warp::reduce_add(
                warp::FULL_MASK,
                fine_histogram(&counts.histogram, coarse_bucket).load16(4 * lane()).0.iter().sum(),
            );
            if lane() == 0 {
                counts.coarse_histogram.get_mut().store(coarse_bucket, sum);
            }
        }
        self.group.sync();
    }

    /// Narrows `splitter` to the bucket that holds the k-th item, according to the sum of the group's
    /// histograms, and returns true. If the buckets have too few items, sets `splitter` to the values after
    /// the last bucket and returns false.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after a group barrier that follows all counting.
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
        let coarse_bucket_count = self.params.plan.buckets / ServingMemory::FINE_BUCKETS_PER_COARSE;
        // Finds the bucket of the k-th item in the coarse or the fine histogram, updates the counts in
        // `splitter`, and returns the bucket's index.
        let mut search_level =
            |counts: ReadOnlyShared<u32>,
             sums: &mut ClusterSums,
             find: &dyn Fn(ReadOnlyShared<u32>, u32) -> HistogramBucket| {
                let bucket = find(self.group.sum_counts(counts, sums), splitter.rank);
                if self.group.has_peers() {
                    let prefixes = sums.prefix.get();
                    let before = strided(lane, bucket.index.min(prefixes.len()), WARP_SIZE)
                        .map(|i| prefixes.load(i))
                        .sum();
                    splitter.better_in_earlier_blocks += warp::reduce_add(warp::FULL_MASK, before);
                    splitter.count_in_earlier_blocks = prefixes.load(bucket.index % prefixes.len());
                }
                (splitter.rank, splitter.count) = (splitter.rank - bucket.count_before, bucket.count);
                bucket.index
            };
        let coarse_bucket =
            search_level(coarse, &mut sums.coarse, &|counts, rank| find_bucket_of_rank::<1>(counts, rank));
        if coarse_bucket >= coarse_bucket_count {
            (splitter.min, splitter.max) = (splitter.max.saturating_add(1), u32::MAX);
            return false;
        }
        let bucket = search_level(
            fine_histogram(&counts.histogram, coarse_bucket),
            &mut sums.fine,
            &|counts, rank| find_bucket_of_rank::<4>(counts, rank),
        );
        (splitter.min, splitter.max) =
            buckets.bucket_range(coarse_bucket * ServingMemory::FINE_BUCKETS_PER_COARSE + bucket);
        true
    }

    /// Prepares another pass: clears the counts, and shrinks `splitter` to the range of the values that
    /// actually occur in it. If all these values are the same key, the search switches to breaking that key's
    /// ties. If the keys are reread from global memory, the range is not shrunk.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the same `splitter.min` and `splitter.max`.
    #[inline(always)]
    unsafe fn tighten_to_key_range(
        &self,
        slots: GeneralSlots,
        splitter: &mut GeneralSplitter,
        slot_region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
        exchange: &mut GroupExchange,
    ) {
        begin_stage!("tighten");
        self.group.sync();
        counts.clear::<THREADS>();
        loop {
            if splitter.min == splitter.max && !splitter.is_breaking_ties {
                self.rewrite_for_tie_break(slots, splitter, slot_region);
            }
            // No bias is used here, so `biased_max` is the plain maximum.
            let min_max = if slots.are_in_global_memory {
                // Rereading the keys to find their range would take as long as the pass that it might save.
                BiasedMinMax { min: splitter.min, biased_max: splitter.max }
            } else {
                self.min_max_in_splitter(slots, splitter, slot_region.get())
            };
            let BiasedMinMax { min, biased_max } = self.group.reduce_min_max(min_max, exchange);
            (splitter.min, splitter.max) = (min, biased_max.max(min));
            if min < biased_max || splitter.is_breaking_ties {
                return;
            }
            // The next reduction overwrites shared memory that other threads may still be reading.
            self.group.sync();
        }
    }

    /// Replaces the key in each of this thread's slots with its [`tie_break_value`], and sets `splitter` to
    /// the range of the tied items' values. The splitter must consist of a single key.
    #[inline(always)]
    fn rewrite_for_tie_break(
        &self,
        slots: GeneralSlots,
        splitter: &mut GeneralSplitter,
        slot_region: &mut SharedRegion<u32>,
    ) {
        let key = splitter.min;
        let preference = self.preference();
        let slot_region = slot_region.get_mut();
        *splitter = GeneralSplitter {
            min: 1,
            max: self.window().len(),
            is_breaking_ties: true,
            tied_key: key,
            ..*splitter
        };
        self.for_each_four_slots(slots, ReadOnlyShared::new(slot_region), |slot, keys| {
            let preferences =
                self.four_preferences(slots, ReadOnlyShared::new(slot_region), slot, preference);
            slot_region.store16(slot, Vec16(from_fn(|i| tie_break_value(key, keys[i], preferences[i]))));
        });
    }

    /// Returns the minimum and the maximum of this thread's slot values that are within `splitter`.
    #[inline(always)]
    fn min_max_in_splitter(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        slot_region: ReadOnlyShared<u32>,
    ) -> BiasedMinMax {
        let GeneralSplitter { min, max, .. } = *splitter;
        // Track the smallest distances `[value - min, max - value]` from the two ends of the splitter. For a
        // value outside the splitter, both distances exceed the splitter's width or wrap around, so no
        // comparison with the ends is needed.
        let mut distances = [u32::MAX; 2];
        let mut add = |value: u32| {
            distances =
                [distances[0].min(value.wrapping_sub(min)), distances[1].min(max.wrapping_sub(value))];
        };
        if max == EMPTY_SLOT {
            // The splitter includes the value of empty slots, so these must be excluded by their preference.
            let preference = self.preference();
            self.for_each_four_slots(slots, slot_region, |slot, four_values| {
                let preferences = self.four_preferences(slots, slot_region, slot, preference);
                (0..4)
                    .filter(|&i| preferences[i] <= preference.max_value())
                    .for_each(|i| add(four_values[i]));
            });
        } else {
            self.for_each_four_slots(slots, slot_region, |_, four_values| {
                four_values.into_iter().for_each(&mut add)
            });
        }
        // If the splitter covers the whole `u32` range, even a thread without any values takes the first
        // branch. Its initial distances then give `BiasedMinMax::EMPTY`, so the result is still correct.
        let [above_min, below_max] = distances;
        if above_min <= max - min {
            BiasedMinMax { min: min + above_min, biased_max: max - below_max }
        } else {
            BiasedMinMax::EMPTY
        }
    }
}

/// Returns the fine buckets that make up `coarse_bucket`.
#[inline(always)]
fn fine_histogram(histogram: &SharedRegion<u32>, coarse_bucket: u32) -> ReadOnlyShared<u32> {
    histogram
        .get()
        .slice(coarse_bucket * ServingMemory::FINE_BUCKETS_PER_COARSE, ServingMemory::FINE_BUCKETS_PER_COARSE)
}
