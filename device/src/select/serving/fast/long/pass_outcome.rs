//! What the counts of the candidates say. One warp of each block decides, and all blocks of a cluster decide
//! alike, since they read the same counts.

use super::LongRow;
use super::filter::{BUCKETS, LongRowFilter};
use super::memory::{LongRowBoundMemory, LongRowCounts, LongRowMemory};
use super::sample::{SampleSummary, rank_with_margin};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::HistogramBucket;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnlyShared;
use crate::select::serving::bucket_search::find_bucket_of_rank;
use crate::select::serving::memory::ClusterSums;
use crate::select::serving::{IS_ASCENDING, lane, thread_index};
use cluster_topk_abi::params::FastPathParams;

/// A row is streamed at most so often: with the sample's bound, with a looser one, and with the exact one
/// that the counts of too many candidates give.
const MAX_ROW_READS: u32 = 3;
/// The most passes, including those over the candidates alone.
const MAX_PASSES: u32 = 6;

/// How a row goes on. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PassOutcome(u32);

impl PassOutcome {
    /// The keys of the splitter can be ranked.
    pub(super) const READY_TO_RANK: Self = Self(0);
    /// They are too many for that.
    const BUCKET_TOO_FULL: Self = Self(1);
    /// There are too few candidates, or too many for the slots. The filter has a new bound.
    pub(super) const RETRY_WITH_NEW_BOUND: Self = Self(2);
    /// The row is left to the general path.
    pub(super) const USE_GENERAL_PATH: Self = Self(3);
    /// Another block of the split row selects.
    pub(super) const LEFT_TO_LAST_BLOCK: Self = Self(4);
    /// There are too few candidates, but the first bound lay just above a [plateau](super::plateau).
    pub(super) const ADD_PLATEAU_TIES: Self = Self(5);
    /// The block cannot hand over its candidates of a split row.
    pub(super) const RECOVER_PART: Self = Self(6);
}

/// The bucket of the k-th key, as a block of the group sees it.
#[derive(Clone, Copy)]
pub(super) struct LongRowSplitter {
    pub(super) bucket: u32,
    /// The group's keys in it, and how many of them are selected.
    pub(super) count: u32,
    pub(super) needed: u32,
    /// How many keys the blocks of a lower rank have in better buckets, and in this one.
    pub(super) better_in_earlier_blocks: u32,
    pub(super) count_in_earlier_blocks: u32,
    /// The candidates of this block.
    pub(super) block_candidate_count: u32,
}

impl LongRowSplitter {
    pub(super) const NONE: Self = Self {
        bucket: 0,
        count: 0,
        needed: 0,
        better_in_earlier_blocks: 0,
        count_in_earlier_blocks: 0,
        block_candidate_count: 0,
    };

    /// One that is behind all buckets, so that all candidates are selected. If the row has fewer items than
    /// `k`, it is so many buckets further behind: no register is free for that number.
    #[inline(always)]
    pub(super) fn past_last_bucket(
        block_candidate_count: u32,
        better_in_earlier_blocks: u32,
        missing: u32,
    ) -> Self {
        Self { bucket: BUCKETS + missing, better_in_earlier_blocks, block_candidate_count, ..Self::NONE }
    }

    /// How many items the row has fewer than `k`.
    #[inline(always)]
    pub(super) fn missing_items(self) -> u32 {
        self.bucket.saturating_sub(BUCKETS)
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Waits for the counts of the group, and judges this `pass`. A block has had `room` for so many
    /// candidates.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
    #[inline(always)]
    pub(super) unsafe fn evaluate_pass(
        &self,
        pass: u32,
        room: u32,
        LongRowMemory { bound, counts, sums, pass_result, slots, .. }: &mut LongRowMemory,
    ) -> (PassOutcome, LongRowSplitter) {
        begin_stage!("scan");
        let words = pass_result.get_mut();
        self.group().sync();
        let block_candidate_count = counts.candidate_count.get().load(0);
        let of_member = self.sum_cluster_counts(counts, sums);
        if thread_index() < WARP_SIZE {
            let k = self.row.fast_params.k;
            let bucket = find_bucket_of_rank::<8>(
                if IN_CLUSTER { sums.total.get() } else { counts.histogram.get() },
                k,
            );
            let [most_kept, obstacles] = of_member
                .map(|count| if IN_CLUSTER { warp::reduce_max(warp::FULL_MASK, count) } else { count });
            let is_decided = (obstacles == 0)
                & (bucket.index < BUCKETS)
                & (most_kept <= room)
                & (bucket.count <= FastPathParams::MAX_RANKED_KEYS);
            let verdict = if is_decided {
                PassOutcome::READY_TO_RANK
            } else if obstacles != 0 {
                PassOutcome::USE_GENERAL_PATH
            } else {
                self.plan_next_pass(pass, bucket, most_kept > room, bound)
            };
            let ahead = if IN_CLUSTER {
                Self::counts_in_earlier_blocks(bucket.index, sums.prefix.get())
            } else {
                [0; 2]
            };
            if thread_index() == 0 {
                words.store16(0, Vec16([verdict.0, bucket.index, bucket.count, k - bucket.count_before]));
                if IN_CLUSTER {
                    words.store16(4, Vec16([ahead[0], ahead[1], 0, 0]));
                }
            }
        } else if IS_ASCENDING {
            self.clear_bitmap(block_candidate_count, &mut slots.bitmap);
        }
        block::sync();
        let Vec16([verdict, bucket, count, needed]) = words.load16(0);
        let Vec16([better_in_earlier_blocks, count_in_earlier_blocks, ..]) =
            if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        (
            PassOutcome(verdict),
            LongRowSplitter {
                bucket,
                count,
                needed,
                better_in_earlier_blocks,
                count_in_earlier_blocks,
                block_candidate_count,
            },
        )
    }

    /// Adds up the histograms of a cluster. Returns in the first warp the candidates and the obstacles of a
    /// block of the group, and of each block in some lane.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers of the group.
    #[inline(always)]
    unsafe fn sum_cluster_counts(&self, counts: &LongRowCounts, sums: &mut ClusterSums) -> [u32; 2] {
        let group = self.group();
        let mut of_member = [0; 2];
        if thread_index() < WARP_SIZE {
            // A block that is ahead already uses the other counters.
            of_member = [&counts.candidate_count, &counts.fallback_flag]
                .map(|counter| group.load_from_lane_peer(counter.get(), 0));
        }
        if IN_CLUSTER {
            if thread_index() < BUCKETS {
                let sum = group.sum_lane_count(
                    counts.histogram.get().slice(thread_index() / WARP_SIZE * WARP_SIZE, WARP_SIZE),
                );
                sums.total.get_mut().store(thread_index(), sum.total);
                sums.prefix.get_mut().store(thread_index(), sum.prefix);
            }
            block::sync();
        }
        of_member
    }

    /// How many keys the blocks of a lower rank have in better buckets than that one, and in it, by their
    /// `counts`.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, behind [`sum_cluster_counts`](Self::sum_cluster_counts).
    #[inline(always)]
    unsafe fn counts_in_earlier_blocks(bucket: u32, counts: ReadOnlyShared<u32>) -> [u32; 2] {
        let first = lane() * (BUCKETS / WARP_SIZE);
        let fours = [0, 4].map(|at| counts.load16(first + at).0);
        let before = bucket.saturating_sub(first) as usize;
        let better = (0..8).map(|nth| if nth < before { fours[nth / 4][nth % 4] } else { 0 }).sum();
        [warp::reduce_add(warp::FULL_MASK, better), counts.load(bucket % BUCKETS)]
    }

    /// The verdict on a `pass` that has not decided. Stores the filter for another stream.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers.
    #[inline(always)]
    unsafe fn plan_next_pass(
        &self,
        pass: u32,
        splitter: HistogramBucket,
        has_overflowed: bool,
        bound: &mut LongRowBoundMemory,
    ) -> PassOutcome {
        let are_too_few = splitter.index >= BUCKETS;
        if !are_too_few && !has_overflowed {
            return if pass + 1 < MAX_PASSES {
                PassOutcome::BUCKET_TOO_FULL
            } else {
                PassOutcome::USE_GENERAL_PATH
            };
        }
        // Any block's plateau counts, so that all decide alike even if keys have changed.
        let plateau = f32::from_bits(
            self.group().load_from_lane_peer(bound.sample_summary.words(), SampleSummary::PLATEAU_OFFSET),
        );
        if are_too_few & (pass == 0) & (warp::ballot(warp::FULL_MASK, !plateau.is_nan()) != 0) {
            return if has_overflowed {
                PassOutcome::USE_GENERAL_PATH
            } else {
                PassOutcome::ADD_PLATEAU_TIES
            };
        }
        let filter = if are_too_few {
            let sampled = bound.sample_summary.load();
            sampled
                .filter_for_rank(
                    (2 * rank_with_margin(sampled.expected_top_k_count)).wrapping_shl(pass),
                    &bound.sample_histogram,
                )
                .0
        } else {
            let buckets = bound.filter.load().buckets;
            LongRowFilter::new(buckets.lower_edge(splitter.index), buckets)
        };
        // The other lanes have loaded what the first one replaces.
        warp::sync(warp::FULL_MASK);
        if thread_index() == 0 {
            bound.filter.store(filter);
        }
        let will_fit = are_too_few
            || splitter.count_before + splitter.count <= self.row.fast_params.long_rows.candidate_capacity;
        if will_fit && pass + 1 < MAX_ROW_READS {
            PassOutcome::RETRY_WITH_NEW_BOUND
        } else {
            PassOutcome::USE_GENERAL_PATH
        }
    }
}
