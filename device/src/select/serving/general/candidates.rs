//! The candidates of a streamed row. They are counted as they are kept, so the first pass of their search is
//! only a scan, which one warp does.

use super::super::bucket_search::{coarse_bucket_count, find_lane_of_rank};
use super::super::memory::{GroupExchange, SharedCell};
use super::buckets::GeneralBuckets;
use super::fill::{EMPTY_SLOT, GeneralSlots};
use super::memory::{GeneralCounts, GeneralMemory};
use super::search::GeneralSplitter;
use super::{GeneralRow, lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;
use cluster_topk_abi::policy::ServingMemory;

/// The buckets of the first pass. No plan has fewer.
const CANDIDATE_BUCKETS: u32 = WARP_SIZE * WARP_SIZE;

/// How a row goes on after the first pass. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstPassOutcome(u32);

impl FirstPassOutcome {
    /// The leader can rank the keys of the splitter.
    pub(super) const READY_TO_RANK: Self = Self(0);
    /// The search needs more passes over the candidates.
    const NEEDS_MORE_PASSES: Self = Self(1);
    /// There are too few candidates, or too many for the slots.
    pub(super) const RETRY_WITH_NEW_BOUND: Self = Self(2);
    /// That was the last attempt: the search begins anew, and reads all keys in each pass.
    pub(super) const REREAD_IN_EACH_PASS: Self = Self(3);
}

/// What the first pass has found.
#[derive(Clone, Copy)]
pub(super) struct FirstPassResult {
    pub(super) outcome: FirstPassOutcome,
    pub(super) splitter: GeneralSplitter,
    /// The candidates in this block's slots.
    pub(super) candidate_count: u32,
    /// The items of the row. There are fewer than `k` if so many keys are absent.
    pub(super) selected_count: u32,
}

/// What counts a candidate.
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

    #[inline(always)]
    pub(super) fn add(self, ordered: u32) {
        let (least, greatest) = self.buckets.range();
        if ordered <= greatest {
            self.histogram.add(self.buckets.bucket_of(ordered.max(least)), 1);
        }
    }
}

/// What counts a candidate, and puts it into a slot.
#[derive(Clone, Copy)]
pub(super) struct CandidateWriter {
    candidate_count: Shared<u32>,
    histogram: CandidateHistogram,
    /// The slots in which no ring lies.
    keys: Shared<u32>,
    preferences: Shared<u32>,
}

impl CandidateWriter {
    #[inline(always)]
    pub(super) fn new(
        plan: &ServingPlan,
        buckets: &SharedCell<GeneralBuckets>,
        slots: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) -> Self {
        let candidate_count = counts.candidate_count.get_mut();
        let counter = CandidateHistogram::new(buckets, &mut counts.histogram);
        let (slots, room) = (slots.get_mut(), plan.candidate_capacity());
        Self {
            candidate_count,
            histogram: counter,
            keys: slots.slice(0, room),
            preferences: slots.slice(plan.slot_capacity, room),
        }
    }

    /// The first of `count` further slots. They may lie behind the last.
    #[inline(always)]
    pub(super) fn reserve(self, count: u32) -> u32 {
        self.candidate_count.fetch_add(0, count)
    }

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
    /// Sets the range over which candidates are counted. Better ones count as the least, and worse ones not
    /// at all. Thread 0, and a barrier follows.
    #[inline(always)]
    pub(super) fn set_candidate_range(
        &self,
        least: u32,
        greatest: u32,
        admits_all: bool,
        buckets: &mut SharedCell<GeneralBuckets>,
        exchange: &mut GroupExchange,
    ) {
        buckets.store(GeneralBuckets::new(least, greatest, &self.params.order, true, CANDIDATE_BUCKETS));
        self.group.publish([least, greatest, admits_all.into(), 0], exchange);
    }

    /// Completes the last four slots with empty ones, for further passes. A barrier follows.
    #[inline(always)]
    pub(super) fn pad_slots(&self, slots: GeneralSlots, values: &mut SharedRegion<u32>) -> GeneralSlots {
        let count = slots.count.next_multiple_of(4);
        for at in strided(slots.count + thread_index(), count, THREADS) {
            values.get_mut().store(at, EMPTY_SLOT);
            values.get_mut().store(self.params.plan.slot_capacity + at, u32::MAX);
        }
        GeneralSlots { count, ..slots }
    }

    /// Waits for the candidates of the group, and finds the bucket of the k-th.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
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
        let Vec16([least, greatest, count, rank]) = words.load16(0);
        let Vec16([better_in_earlier_blocks, count_in_earlier_blocks, ..]) =
            if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        let Vec16([verdict, candidate_count, selected_count, _]) = words.load16(8);
        let splitter = GeneralSplitter {
            count,
            better_in_earlier_blocks,
            count_in_earlier_blocks,
            ..GeneralSplitter::from_range(least, greatest, rank)
        };
        FirstPassResult { outcome: FirstPassOutcome(verdict), splitter, candidate_count, selected_count }
    }

    /// The first pass. All blocks of the group come to the same verdict.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers of the group.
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
        let coarse = self.group.sum_lane_count(counts.coarse_histogram.get());
        let of_group = self.group.summarize_candidates(counter, exchange);
        let k = self.window().selected_count();
        let selected_count = k.min(of_group.total);
        let fits = is_split || of_group.max_per_block <= plan.candidate_capacity();
        let is_good = of_group.bounds_agree && fits && (of_group.total >= k || of_group.admits_all);
        let [least, greatest] = of_group.bucket_range;

        let nothing = FirstPassResult {
            outcome: FirstPassOutcome::READY_TO_RANK,
            splitter: GeneralSplitter::NONE,
            candidate_count: 0,
            selected_count: 0,
        };
        if !is_good && !is_last_attempt {
            return FirstPassResult { outcome: FirstPassOutcome::RETRY_WITH_NEW_BOUND, ..nothing };
        }
        // Blocks with other buckets would disagree about their barriers. Keys have changed then, and nothing
        // is selected.
        if !of_group.bounds_agree || selected_count == 0 {
            return nothing;
        }
        if is_last_attempt {
            let splitter = GeneralSplitter::from_range(least, greatest, selected_count);
            return FirstPassResult {
                outcome: FirstPassOutcome::REREAD_IN_EACH_PASS,
                splitter,
                candidate_count: 0,
                selected_count,
            };
        }

        // The ordered keys behind all buckets, unless one of these has the k-th.
        let part = find_lane_of_rank(coarse.total, selected_count);
        let mut splitter =
            GeneralSplitter::from_range(greatest + 1, u32::MAX, selected_count - part.count_before);
        let mut better_ahead = if lane() < part.index { coarse.prefix } else { 0 };
        let mut outcome = FirstPassOutcome::NEEDS_MORE_PASSES;
        if part.index < WARP_SIZE {
            let fine =
                self.group.sum_lane_count(counts.histogram.get().slice(WARP_SIZE * part.index, WARP_SIZE));
            let bucket = find_lane_of_rank(fine.total, splitter.rank);
            let (from, to) = buckets.load().bucket_range(WARP_SIZE * part.index + bucket.index);
            // The first bucket has all better keys, too.
            splitter = GeneralSplitter::from_range(
                if from == least { 0 } else { from },
                to,
                splitter.rank - bucket.count_before,
            );
            splitter.count = bucket.count;
            if IN_CLUSTER {
                splitter.count_in_earlier_blocks = warp::shuffle(warp::FULL_MASK, fine.prefix, bucket.index);
                better_ahead += if lane() < bucket.index { fine.prefix } else { 0 };
            }
            if bucket.count <= ServingMemory::max_ranked_keys(THREADS) {
                outcome = FirstPassOutcome::READY_TO_RANK;
            }
        }
        if IN_CLUSTER {
            splitter.better_in_earlier_blocks = warp::reduce_add(warp::FULL_MASK, better_ahead);
        }
        FirstPassResult { outcome, splitter, candidate_count: counter.load(0), selected_count }
    }
}
