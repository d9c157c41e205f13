//! Finds the splitter in the histogram of the candidates, and decides what to do after each *pass*. A pass
//! counts the candidates, either while it streams the row or while it [narrows](super::narrow) the splitter.
//! One warp of each block makes the decision. All blocks of a cluster read the same counts, so they decide
//! the same way.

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

/// The maximum number of times that a row is streamed. That allows one read with the sample's bound, one with
/// a looser bound if too few keys pass, and one with a bound from the candidates' histogram if too many pass.
const MAX_ROW_READS: u32 = 3;
/// The maximum number of passes, including those that only count the stored candidates again.
const MAX_PASSES: u32 = 6;

/// What a block does after a pass. This is a `u32` rather than an `enum`, because it is passed through shared
/// memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PassOutcome(u32);

impl PassOutcome {
    /// The splitter has few enough keys to be ranked.
    pub(super) const READY_TO_RANK: Self = Self(0);
    /// The splitter has too many keys to rank, so it must be [narrowed](super::narrow).
    const BUCKET_TOO_FULL: Self = Self(1);
    /// There are fewer than `k` candidates, or more than the slots hold. A filter with a new bound has been
    /// stored.
    pub(super) const RETRY_WITH_NEW_BOUND: Self = Self(2);
    /// The row is left to the general path. In the last block of a split row, the general path recovers from
    /// the row's slab.
    pub(super) const USE_GENERAL_PATH: Self = Self(3);
    /// The row is split, and the block that finishes last will select from the candidates.
    pub(super) const LEFT_TO_LAST_BLOCK: Self = Self(4);
    /// There are fewer than `k` candidates, but the sample's bound was just above a
    /// [plateau](super::plateau), whose ties can make up the difference.
    pub(super) const ADD_PLATEAU_TIES: Self = Self(5);
    /// The row is split, and this block cannot write its candidates to the slab, because it has found a NaN
    /// or has too many. The general path must select from the block's part of the row.
    pub(super) const RECOVER_PART: Self = Self(6);
}

/// The bucket that contains the k-th key, with the counts that one block needs to write its output.
#[derive(Clone, Copy)]
pub(super) struct LongRowSplitter {
    /// The number of the bucket. It is [past the last bucket](Self::past_last_bucket) if there is no
    /// splitter because every candidate is selected.
    pub(super) bucket: u32,
    /// The number of candidates in the bucket, over the whole group.
    pub(super) count: u32,
    /// The number of the bucket's candidates that are selected. After a pass that has found fewer than `k`
    /// candidates, it is the number that are lacking.
    pub(super) needed: u32,
    /// The number of candidates in better buckets, over the blocks of lower rank.
    pub(super) better_in_earlier_blocks: u32,
    /// The number of candidates in this bucket, over the blocks of lower rank.
    pub(super) count_in_earlier_blocks: u32,
    /// The number of this block's candidates, in all buckets.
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

    /// Returns a splitter past the last bucket, so that all candidates are selected. `missing_items` is
    /// encoded as the distance past the last bucket, because no register is free for it.
    #[inline(always)]
    pub(super) fn past_last_bucket(
        block_candidate_count: u32,
        better_in_earlier_blocks: u32,
        missing_items: u32,
    ) -> Self {
        Self {
            bucket: BUCKETS + missing_items,
            better_in_earlier_blocks,
            block_candidate_count,
            ..Self::NONE
        }
    }

    /// Returns the number of items by which the output row falls short of `k`, as happens if the call skips
    /// keys of −∞.
    #[inline(always)]
    pub(super) fn missing_items(self) -> u32 {
        self.bucket.saturating_sub(BUCKETS)
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Waits until the group has counted its candidates, finds the splitter, and decides how to continue.
    /// `pass` counts from 0, and `capacity` is the number of candidates that each block has room for.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after they have counted their candidates. The group
    /// must pass another barrier before any of its blocks exits.
    #[inline(always)]
    pub(super) unsafe fn evaluate_pass(
        &self,
        pass: u32,
        capacity: u32,
        LongRowMemory { bound, counts, sums, pass_result, slots, .. }: &mut LongRowMemory,
    ) -> (PassOutcome, LongRowSplitter) {
        begin_stage!("scan");
        let words = pass_result.get_mut();
        self.group().sync();
        let block_candidate_count = counts.candidate_count.get().load(0);
        let peer_counters = self.sum_cluster_counts(counts, sums);
        if thread_index() < WARP_SIZE {
            let k = self.row.fast_params.k;
            let bucket = find_bucket_of_rank::<8>(
                if IN_CLUSTER { sums.total.get() } else { counts.histogram.get() },
                k,
            );
            let [max_block_candidates, fallback_flag] = peer_counters
                .map(|count| if IN_CLUSTER { warp::reduce_max(warp::FULL_MASK, count) } else { count });
            let can_be_ranked = (fallback_flag == 0)
                & (bucket.index < BUCKETS)
                & (max_block_candidates <= capacity)
                & (bucket.count <= FastPathParams::MAX_RANKED_KEYS);
            let outcome = if can_be_ranked {
                PassOutcome::READY_TO_RANK
            } else if fallback_flag != 0 {
                PassOutcome::USE_GENERAL_PATH
            } else {
                self.plan_next_pass(pass, bucket, max_block_candidates > capacity, bound)
            };
            let earlier_counts = if IN_CLUSTER {
                Self::counts_in_earlier_blocks(bucket.index, sums.prefix.get())
            } else {
                [0; 2]
            };
            if thread_index() == 0 {
                words.store16(0, Vec16([outcome.0, bucket.index, bucket.count, k - bucket.count_before]));
                if IN_CLUSTER {
                    words.store16(4, Vec16([earlier_counts[0], earlier_counts[1], 0, 0]));
                }
            }
        } else if IS_ASCENDING {
            self.clear_bitmap(block_candidate_count, &mut slots.bitmap);
        }
        block::sync();
        let Vec16([outcome, bucket, count, needed]) = words.load16(0);
        let Vec16([better_in_earlier_blocks, count_in_earlier_blocks, ..]) =
            if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        (
            PassOutcome(outcome),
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

    /// Sums the histograms of the cluster's blocks into `sums`.
    ///
    /// In each lane of the first warp, returns `[candidate_count, fallback_flag]` of one block, such that the
    /// lanes together cover all blocks of the group. In the other warps, returns zeros.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, between two barriers of the group.
    #[inline(always)]
    unsafe fn sum_cluster_counts(&self, counts: &LongRowCounts, sums: &mut ClusterSums) -> [u32; 2] {
        let group = self.group();
        let mut peer_counters = [0; 2];
        if thread_index() < WARP_SIZE {
            // Read only these two counters. A faster peer may already be changing its other counters.
            peer_counters = [&counts.candidate_count, &counts.fallback_flag]
                .map(|counter| group.load_from_lane_peer(counter.get(), 0));
        }
        if IN_CLUSTER {
            if thread_index() < BUCKETS {
                // Each thread sums one bucket over all blocks.
                let sum = group.sum_lane_count(
                    counts.histogram.get().slice(thread_index() / WARP_SIZE * WARP_SIZE, WARP_SIZE),
                );
                sums.total.get_mut().store(thread_index(), sum.total);
                sums.prefix.get_mut().store(thread_index(), sum.prefix);
            }
            block::sync();
        }
        peer_counters
    }

    /// Returns two counts of the candidates in the blocks of lower rank: those in buckets better than
    /// `bucket`, and those in `bucket` itself. `counts` is the sum of those blocks' histograms.
    ///
    /// # Safety
    ///
    /// All lanes of a warp must call this together, after [`sum_cluster_counts`](Self::sum_cluster_counts).
    #[inline(always)]
    unsafe fn counts_in_earlier_blocks(bucket: u32, counts: ReadOnlyShared<u32>) -> [u32; 2] {
        // Each lane takes eight adjacent buckets.
        let first = lane() * (BUCKETS / WARP_SIZE);
        let vectors = [0, 4].map(|offset| counts.load16(first + offset).0);
        let better_buckets = bucket.saturating_sub(first) as usize;
        let better = (0..8).map(|i| if i < better_buckets { vectors[i / 4][i % 4] } else { 0 }).sum();
        [warp::reduce_add(warp::FULL_MASK, better), counts.load(bucket % BUCKETS)]
    }

    /// Decides how to continue after a pass that did not give a splitter that can be ranked. `has_overflowed`
    /// says whether any block had more candidates than it could store. If the row is to be streamed again,
    /// this also stores the new filter.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp must call this together, between two barriers.
    #[inline(always)]
    unsafe fn plan_next_pass(
        &self,
        pass: u32,
        splitter: HistogramBucket,
        has_overflowed: bool,
        bound: &mut LongRowBoundMemory,
    ) -> PassOutcome {
        let has_too_few_candidates = splitter.index >= BUCKETS;
        if !has_too_few_candidates && !has_overflowed {
            return if pass + 1 < MAX_PASSES {
                PassOutcome::BUCKET_TOO_FULL
            } else {
                PassOutcome::USE_GENERAL_PATH
            };
        }
        // Read the plateau of every block, so that all blocks decide the same way. Their plateaus can differ
        // only if the keys have changed while the kernel runs.
        let plateau = f32::from_bits(
            self.group().load_from_lane_peer(bound.sample_summary.words(), SampleSummary::PLATEAU_OFFSET),
        );
        if has_too_few_candidates & (pass == 0) & (warp::ballot(warp::FULL_MASK, !plateau.is_nan()) != 0) {
            return if has_overflowed {
                PassOutcome::USE_GENERAL_PATH
            } else {
                PassOutcome::ADD_PLATEAU_TIES
            };
        }
        let filter = if has_too_few_candidates {
            // Loosen the bound: take the sampled key at twice the original rank, doubled again for each
            // earlier pass.
            let summary = bound.sample_summary.load();
            summary
                .filter_for_rank(
                    (2 * rank_with_margin(summary.expected_top_k_count)).wrapping_shl(pass),
                    &bound.sample_histogram,
                )
                .0
        } else {
            // Tighten the bound to the lower edge of the splitter.
            let buckets = bound.filter.load().buckets;
            LongRowFilter::new(buckets.lower_edge(splitter.index), buckets)
        };
        // Wait until all lanes have loaded the old filter before the first lane replaces it.
        warp::sync(warp::FULL_MASK);
        if thread_index() == 0 {
            bound.filter.store(filter);
        }
        // The counts cover the whole group, so this test assumes that all candidates go to one block.
        let will_fit = has_too_few_candidates
            || splitter.count_before + splitter.count <= self.row.fast_params.long_rows.candidate_capacity;
        if will_fit && pass + 1 < MAX_ROW_READS {
            PassOutcome::RETRY_WITH_NEW_BOUND
        } else {
            PassOutcome::USE_GENERAL_PATH
        }
    }
}
