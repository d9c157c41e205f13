//! Stores and counts the candidates of a streamed row, and runs the first pass of the search among them.
//!
//! Each candidate is added to the histogram when it is stored. The first pass therefore only has to scan the
//! histogram, which one warp does.

use super::super::bucket_search::{coarse_bucket_count, find_lane_of_rank};
use super::super::memory::{GroupExchange, SharedCell};
use super::buckets::GeneralBuckets;
use super::fill::{EMPTY_SLOT, GeneralSlots};
use super::memory::{GeneralCounts, GeneralMemory};
use super::splitter::GeneralSplitter;
use super::{GeneralRow, lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;
use cluster_topk_abi::policy::ServingMemory;

/// The number of buckets in the first pass. Every plan's histogram has at least this many.
const CANDIDATE_BUCKETS: u32 = WARP_SIZE * WARP_SIZE;

/// What the group must do after the first pass. This is a `u32` rather than an `enum` because it is stored in
/// shared memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstPassOutcome(u32);

impl FirstPassOutcome {
    /// The splitter has few enough keys for the leader to rank them. With a `selected_count` of 0, this
    /// outcome means that nothing is selected: either no key can be, or the blocks have used different bounds
    /// in the last attempt.
    pub(super) const READY_TO_RANK: Self = Self(0);
    /// The search needs more passes over the candidates.
    const NEEDS_MORE_PASSES: Self = Self(1);
    /// There are too few candidates or too many for the slots, or the blocks have used different bounds. The
    /// row must be sampled and streamed again. The last attempt never has this outcome.
    pub(super) const RETRY_WITH_NEW_BOUND: Self = Self(2);
    /// No attempts at sampling a bound are left. The search starts over without a bound, and rereads all keys
    /// from global memory in each pass.
    pub(super) const REREAD_IN_EACH_PASS: Self = Self(3);
}

/// The result of the first pass over the candidates.
#[derive(Clone, Copy)]
pub(super) struct FirstPassResult {
    pub(super) outcome: FirstPassOutcome,
    pub(super) splitter: GeneralSplitter,
    /// The number of candidates in this block's slots.
    pub(super) candidate_count: u32,
    /// The number of items that are selected from the row. It is less than `k` if a mask or the skipping of
    /// −∞ leaves fewer than `k` keys to select from.
    pub(super) selected_count: u32,
}

/// The histogram in which candidates are counted while the row is streamed.
#[derive(Clone, Copy)]
pub(super) struct CandidateHistogram {
    buckets: GeneralBuckets,
    histogram: Shared<u32>,
}

impl CandidateHistogram {
    #[inline(always)]
    pub(super) fn new(buckets: &SharedCell<GeneralBuckets>, histogram: &mut SharedRegion<u32>) -> Self {
        Self { buckets: buckets.load(), histogram: histogram.get_mut() }
    }

    /// Counts a candidate. A key that is better than the buckets' range goes into the first bucket, and a key
    /// that is worse is not counted. A worse candidate can exist if the bound lets every key pass, because
    /// the range is then only an estimate. It is still stored, and later passes search it if no bucket holds
    /// the k-th key.
    #[inline(always)]
    pub(super) fn add(self, ordered: u32) {
        let (min_key, max_key) = self.buckets.range();
        if ordered <= max_key {
            self.histogram.add(self.buckets.bucket_of(ordered.max(min_key)), 1);
        }
    }
}

/// Stores candidates in the slots, and adds them to the histogram.
#[derive(Clone, Copy)]
pub(super) struct CandidateWriter {
    candidate_count: Shared<u32>,
    histogram: CandidateHistogram,
    /// The slots for the candidates' keys, excluding the part that the ring buffers occupy.
    keys: Shared<u32>,
    /// The candidates' [tie-break preferences](crate::primitives::ties), in the same order as `keys`.
    preferences: Shared<u32>,
}

impl CandidateWriter {
    #[inline(always)]
    pub(super) fn new(
        plan: &ServingPlan,
        buckets: &SharedCell<GeneralBuckets>,
        slot_region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) -> Self {
        let candidate_count = counts.candidate_count.get_mut();
        let histogram = CandidateHistogram::new(buckets, &mut counts.histogram);
        let (slot_region, capacity) = (slot_region.get_mut(), plan.candidate_capacity());
        Self {
            candidate_count,
            histogram,
            keys: slot_region.slice(0, capacity),
            preferences: slot_region.slice(plan.slot_capacity, capacity),
        }
    }

    /// Reserves `count` slots and returns the first. The slots may exceed the capacity, which
    /// [`write`](Self::write) checks.
    #[inline(always)]
    pub(super) fn reserve(self, count: u32) -> u32 {
        self.candidate_count.fetch_add(0, count)
    }

    /// Adds a candidate to the histogram, and stores it if `slot` is within the capacity.
    #[inline(always)]
    pub(super) fn write(self, slot: u32, ordered: u32, preference: u32) {
        self.histogram.add(ordered);
        if slot < self.keys.len() {
            self.keys.store(slot, ordered);
            self.preferences.store(slot, preference);
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Sets the range of the candidates' histogram to `min_key..=max_key`, and publishes the range to the
    /// group. `admits_all` says whether the bound lets every key pass. Thread 0 calls this, and a barrier
    /// must follow.
    #[inline(always)]
    pub(super) fn set_candidate_range(
        &self,
        min_key: u32,
        max_key: u32,
        admits_all: bool,
        buckets: &mut SharedCell<GeneralBuckets>,
        exchange: &mut GroupExchange,
    ) {
        // The `true` makes all keys near zero share one bucket, so that tiny magnitudes do not take up most
        // of the buckets. `GeneralBuckets` calls that range of keys its *gap*.
        buckets.store(GeneralBuckets::new(min_key, max_key, &self.params.order, true, CANDIDATE_BUCKETS));
        self.group.publish([min_key, max_key, admits_all.into(), 0], exchange);
    }

    /// Pads the candidates with empty slots to a multiple of four, because later passes load four slots at a
    /// time. A barrier must follow.
    #[inline(always)]
    pub(super) fn pad_slots(&self, slots: GeneralSlots, slot_region: &mut SharedRegion<u32>) -> GeneralSlots {
        let count = slots.count.next_multiple_of(4);
        for slot in strided(slots.count + thread_index(), count, THREADS) {
            slot_region.get_mut().store(slot, EMPTY_SLOT);
            // The slot's preference is stored in the second half of the region.
            slot_region.get_mut().store(self.params.plan.slot_capacity + slot, u32::MAX);
        }
        GeneralSlots { count, ..slots }
    }

    /// Waits until the whole group has collected its candidates, and finds the bucket that holds the k-th
    /// key.
    ///
    /// `is_split` says that this is the last block of a split row, which has loaded its candidates from the
    /// slab. `is_last_attempt` says that no further sample may be tried. That attempt streams the row without
    /// a bound.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after they have counted their candidates. The group
    /// must pass another barrier before any block exits.
    #[inline(always)]
    pub(super) unsafe fn run_first_pass(
        &self,
        is_split: bool,
        is_last_attempt: bool,
        GeneralMemory { counts, bound, first_pass_result, .. }: &mut GeneralMemory,
        exchange: &GroupExchange,
    ) -> FirstPassResult {
        begin_stage!("scan");
        block::sync();
        if thread_index() < WARP_SIZE {
            // Each lane sums 32 adjacent buckets into one coarse bucket, with 8 loads in flight.
            counts
                .coarse_histogram
                .get_mut()
                .store(lane(), coarse_bucket_count(counts.histogram.get(), lane(), 8));
        }
        if self.group.has_peers() {
            self.group.sync();
        }
        let words = first_pass_result.get_mut();
        if thread_index() < WARP_SIZE {
            // `rematerialize` makes this step reload the parameters, so that they occupy no registers until
            // here.
            let FirstPassResult { outcome, splitter, candidate_count, selected_count } = self
                .rematerialize()
                .evaluate_first_pass(is_split, is_last_attempt, counts, &bound.candidate_buckets, exchange);
            if thread_index() == 0 {
                words.store16(0, Vec16([splitter.min, splitter.max, splitter.count, splitter.rank]));
                words.store16(
                    4,
                    Vec16([splitter.better_in_earlier_blocks, splitter.count_in_earlier_blocks, 0, 0]),
                );
                words.store16(8, Vec16([outcome.0, candidate_count, selected_count, 0]));
            }
        }
        block::sync();
        let Vec16([min_key, max_key, count, rank]) = words.load16(0);
        let Vec16([better_in_earlier_blocks, count_in_earlier_blocks, ..]) =
            if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        let Vec16([outcome, candidate_count, selected_count, _]) = words.load16(8);
        let splitter = GeneralSplitter {
            count,
            better_in_earlier_blocks,
            count_in_earlier_blocks,
            ..GeneralSplitter::from_range(min_key, max_key, rank)
        };
        FirstPassResult { outcome: FirstPassOutcome(outcome), splitter, candidate_count, selected_count }
    }

    /// Checks that the bound gave a usable set of candidates, and searches the group's histogram for the k-th
    /// key. All blocks of the group arrive at the same outcome.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp must call this together, between two group barriers.
    #[inline(always)]
    unsafe fn evaluate_first_pass(
        &self,
        is_split: bool,
        is_last_attempt: bool,
        counts: &GeneralCounts,
        buckets: &SharedCell<GeneralBuckets>,
        exchange: &GroupExchange,
    ) -> FirstPassResult {
        let plan = &self.params.plan;
        let counter = counts.candidate_count.get();
        // Each lane gets the count of one coarse bucket, summed over the group's blocks.
        let coarse = self.group.sum_lane_count(counts.coarse_histogram.get());
        let summary = self.group.summarize_candidates(counter, exchange);
        let k = self.window().selected_count();
        let selected_count = k.min(summary.total);
        // The last block of a split row has already checked that the candidates fit.
        let fits = is_split || summary.max_per_block <= plan.candidate_capacity();
        let is_bound_usable = summary.bounds_agree && fits && (summary.total >= k || summary.admits_all);
        let [min_key, max_key] = summary.bucket_range;

        let empty_result = FirstPassResult {
            outcome: FirstPassOutcome::READY_TO_RANK,
            splitter: GeneralSplitter::NONE,
            candidate_count: 0,
            selected_count: 0,
        };
        if !is_bound_usable && !is_last_attempt {
            return FirstPassResult { outcome: FirstPassOutcome::RETRY_WITH_NEW_BOUND, ..empty_result };
        }
        // The blocks can have used different bounds only if the keys have changed while the kernel runs. Such
        // blocks would disagree about which barriers to wait at, so nothing is selected in that case.
        if !summary.bounds_agree || selected_count == 0 {
            return empty_result;
        }
        if is_last_attempt {
            let splitter = GeneralSplitter::from_range(min_key, max_key, selected_count);
            return FirstPassResult {
                outcome: FirstPassOutcome::REREAD_IN_EACH_PASS,
                splitter,
                candidate_count: 0,
                selected_count,
            };
        }

        // Start with the splitter for the case that no bucket holds the k-th key: all ordered keys after the
        // last bucket.
        let coarse_bucket = find_lane_of_rank(coarse.total, selected_count);
        let mut splitter =
            GeneralSplitter::from_range(max_key + 1, u32::MAX, selected_count - coarse_bucket.count_before);
        let mut lane_better_in_earlier_blocks = if lane() < coarse_bucket.index { coarse.prefix } else { 0 };
        let mut outcome = FirstPassOutcome::NEEDS_MORE_PASSES;
        if coarse_bucket.index < WARP_SIZE {
            // Repeat the search among the 32 buckets of the coarse bucket.
            let fine = self
                .group
                .sum_lane_count(counts.histogram.get().slice(WARP_SIZE * coarse_bucket.index, WARP_SIZE));
            let bucket = find_lane_of_rank(fine.total, splitter.rank);
            let (bucket_min, bucket_max) =
                buckets.load().bucket_range(WARP_SIZE * coarse_bucket.index + bucket.index);
            // The first bucket also counts all keys that are better than its range.
            splitter = GeneralSplitter::from_range(
                if bucket_min == min_key { 0 } else { bucket_min },
                bucket_max,
                splitter.rank - bucket.count_before,
            );
            splitter.count = bucket.count;
            if IN_CLUSTER {
                splitter.count_in_earlier_blocks = warp::shuffle(warp::FULL_MASK, fine.prefix, bucket.index);
                lane_better_in_earlier_blocks += if lane() < bucket.index { fine.prefix } else { 0 };
            }
            if bucket.count <= ServingMemory::max_ranked_keys(THREADS) {
                outcome = FirstPassOutcome::READY_TO_RANK;
            }
        }
        if IN_CLUSTER {
            splitter.better_in_earlier_blocks =
                warp::reduce_add(warp::FULL_MASK, lane_better_in_earlier_blocks);
        }
        FirstPassResult { outcome, splitter, candidate_count: counter.load(0), selected_count }
    }
}
