//! Handles a long row whose bound falls on a [plateau](super::super::plateau), so that too many keys would
//! pass.
//!
//! The bound is raised to just above the plateau. If fewer than `k` keys pass it, all of them are selected.
//! Each block then reads its keys again, starting at the end that the tie-break prefers, until it has enough
//! ties. The ties make up a large part of the row, so this search is usually short.
//!
//! In a split row, the block that finishes last has to search for the ties alone. Before they raise the
//! bound, the blocks therefore check that there are enough ties near the preferred end.

use super::super::plateau::{PlateauCounts, PlateauPortion};
use super::super::row::{item_value_to_key, key_to_item_value};
use super::LongRow;
use super::filter::{LongRowCandidate, LongRowFilter};
use super::memory::{LongRowBoundMemory, LongRowMemory};
use super::pass_outcome::{LongRowSplitter, PassOutcome};
use super::sample::{LongRowSampleColumns, SampleSummary, rank_with_margin};
use crate::arch::compare::highest_bit;
use crate::arch::float::reciprocal;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::{HistogramBucket, strided};
use crate::select::serving::group::ServingGroup;
use crate::select::serving::keys::BiasedMinMax;
use crate::select::serving::memory::GroupExchange;
use crate::select::serving::sample_runs::hash_to_range;
use crate::select::serving::split::TIE_SEARCH_KEYS_PER_THREAD;
use crate::select::serving::{IS_ASCENDING, lane, thread_index};
use cluster_topk_abi::hash_u32;
use cluster_topk_abi::params::FastPathFlags;
use core::array::from_fn;

/// The number of keys that a thread loads in each iteration of the search for ties.
const KEYS_PER_THREAD: usize = 12;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns whether the sample has a plateau in `bucket`, the bucket that contains the sample's bound.
    ///
    /// If so, this stores a usable filter that passes only the keys above the plateau, and clears
    /// `fallback_flag`. There are two exceptions, in which it returns true but changes nothing: the plateau
    /// is +∞, or the row is split and has too few ties near the end that the tie-break prefers.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after the sample has been counted. The sample must
    /// not contain a NaN.
    #[inline(always)]
    pub(super) unsafe fn try_bound_above_plateau(
        &self,
        columns: LongRowSampleColumns,
        (filter, bucket): (LongRowFilter, HistogramBucket),
        bound: &mut LongRowBoundMemory,
        fallback_flag: &mut SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) -> bool {
        begin_stage!("plateau");
        let summary = bound.sample_summary.load();
        let [first_in_bucket, second_in_bucket] =
            columns.map(|key| summary.buckets().bucket_of(key) == bucket.index);
        // Each lane that has a column in the bucket proposes that column's key. A warp then counts the lanes
        // that have the same key as its highest proposing lane. It votes for that key if the count is at
        // least two, and exceeds half the number of proposing lanes. The best key with a vote is the plateau.
        let proposal = key_to_item_value(if first_in_bucket { columns[0] } else { columns[1] });
        let proposing_lanes = warp::ballot(warp::FULL_MASK, first_in_bucket | second_in_bucket);
        let last_proposal =
            warp::shuffle(warp::FULL_MASK, proposal, highest_bit(proposing_lanes) % WARP_SIZE);
        let agreeing_count = warp::ballot(warp::FULL_MASK, proposal == last_proposal).count_ones();
        let has_vote = (proposing_lanes != 0) & (agreeing_count > (proposing_lanes.count_ones() / 2).max(1));
        let vote = if has_vote {
            BiasedMinMax { min: last_proposal, biased_max: last_proposal }
        } else {
            BiasedMinMax::EMPTY
        };
        let best_vote = ServingGroup::<THREADS, false>::SINGLE_BLOCK.reduce_min_max(vote, exchange).min;

        // If no warp has voted, `plateau` is a NaN. The comparison with +∞ rejects a NaN, and also +∞ itself,
        // because no bound is above it.
        let plateau = item_value_to_key(best_vote);
        let is_usable = plateau < f32::INFINITY
            && (!self.is_split() || self.has_ties_near_preferred_end(plateau, exchange));
        if is_usable & (thread_index() == 0) {
            // `best_vote - 1` is the item value of the next better key.
            bound.filter.store(LongRowFilter::new(item_value_to_key(best_vote - 1), filter.buckets));
            bound.sample_summary.store(SampleSummary { plateau, ..summary });
            fallback_flag.get_mut().store(0, 0);
        }
        block::sync();
        !plateau.is_nan()
    }

    /// Returns whether a sample of single keys indicates at least `k` ties near the end of the row that the
    /// tie-break prefers. Also returns true if the plateau is −∞ and the call skips −∞, because no ties are
    /// needed then.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together.
    #[inline(always)]
    unsafe fn has_ties_near_preferred_end(&self, plateau: f32, exchange: &mut GroupExchange) -> bool {
        let row = &self.row;
        if (plateau == f32::NEG_INFINITY) & row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY) {
            return true;
        }
        let step = (row.len / THREADS).min(TIE_SEARCH_KEYS_PER_THREAD);
        // A key's tie-break preference is its distance from the preferred end.
        let preference = thread_index() * step + hash_to_range(hash_u32(thread_index()), step);
        let [key] = row.load_normalized_keys([row.preference().index_of(preference)]);
        // Only the block's total is needed, not the prefix sum.
        #[allow(clippy::float_cmp, reason = "a tie means exact equality")]
        let (_, ties) = exchange.team::<THREADS>().exclusive_sum((key == plateau).into());
        ties >= rank_with_margin(row.fast_params.k as f32 * reciprocal(step as f32))
    }

    /// Adds the selected keys of the plateau to the candidates. The group must have fewer than `k`
    /// candidates.
    ///
    /// Returns [`PassOutcome::READY_TO_RANK`] with a splitter that selects all candidates. If the plateau is
    /// −∞ and the call skips −∞, no key is added, and the splitter records how many items are missing. If the
    /// k-th key is not on the plateau, or the slots cannot hold `k` items, returns
    /// [`PassOutcome::USE_GENERAL_PATH`].
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the splitter of
    /// [`PassOutcome::ADD_PLATEAU_TIES`].
    #[inline(always)]
    pub(super) unsafe fn add_ties(
        &self,
        LongRowSplitter { block_candidate_count, needed, .. }: LongRowSplitter,
        LongRowMemory { bound, plateau_counts, slots, .. }: &mut LongRowMemory,
        exchange: &mut GroupExchange,
    ) -> (PassOutcome, LongRowSplitter) {
        begin_stage!("ties");
        let plateau = bound.sample_summary.load().plateau;
        let is_neg_infinity = plateau == f32::NEG_INFINITY;
        let skips_ties = is_neg_infinity & self.row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY);
        // The ties may extend into the ring buffers, which are no longer in use. The block's candidates and
        // ties together number at most `k`.
        let ties_fit = self.row.fast_params.k <= self.row.parameter.get().plan.slot_capacity;
        let max_ties = if ties_fit & !skips_ties { needed } else { 0 };
        let tie_count =
            self.collect_ties(plateau, block_candidate_count, max_ties, &mut slots.candidates, exchange);
        block::sync();
        let portion = PlateauPortion::from_counts(
            &self.row,
            self.group(),
            PlateauCounts { better_count: block_candidate_count, tie_count, is_neg_infinity },
            plateau_counts,
        );
        if !(portion.contains_kth_key & ties_fit) {
            // The general path clears shared memory that peers may still be reading.
            self.group().sync();
            return (PassOutcome::USE_GENERAL_PATH, LongRowSplitter::NONE);
        }
        let candidate_count = block_candidate_count + portion.selected_ties;
        if IS_ASCENDING {
            if thread_index() >= WARP_SIZE {
                self.clear_bitmap(candidate_count, &mut slots.bitmap);
            }
            block::sync();
        }
        (
            PassOutcome::READY_TO_RANK,
            LongRowSplitter::past_last_bucket(
                candidate_count,
                portion.items_in_earlier_blocks,
                portion.missing_items,
            ),
        )
    }

    /// Stores up to `max_ties` of this block's ties as candidates, in order of tie-break preference, starting
    /// at `first_slot`. Returns the number of ties stored.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may be using the slots from
    /// `first_slot` on.
    #[inline(always)]
    unsafe fn collect_ties(
        &self,
        plateau: f32,
        first_slot: u32,
        max_ties: u32,
        candidates: &mut SharedRegion<u64>,
        exchange: &mut GroupExchange,
    ) -> u32 {
        let row = &self.row;
        let (first_index, key_count) = self.block_key_span();
        // In the block of rank 0, `first_index` can be a wrapped negative number.
        let start = if self.group().rank == 0 { 0 } else { first_index.min(row.len) };
        let end = first_index.wrapping_add(key_count).min(row.len);
        // Here a preference is a key's distance from the preferred end of the block's part of the row.
        let index_of = |preference: u32| start + row.preference().with_len(end - start).index_of(preference);

        let mut found_ties = 0;
        let mut searched_keys = 0;
        while (found_ties < max_ties) & (searched_keys < end - start) {
            // Each warp takes a contiguous range of keys, which is striped across its lanes.
            let first =
                searched_keys + thread_index() / WARP_SIZE * WARP_SIZE * KEYS_PER_THREAD as u32 + lane();
            let preferences: [u32; KEYS_PER_THREAD] = from_fn(|i| first + i as u32 * WARP_SIZE);
            let keys = row.load_normalized_keys(
                preferences.map(|preference| index_of(preference.min(end - start - 1))),
            );
            #[allow(clippy::float_cmp, reason = "a tie means exact equality")]
            let is_tie = |i: usize| (preferences[i] < end - start) & (keys[i] == plateau);
            let tie_mask = (0..KEYS_PER_THREAD).fold(0, |tie_mask, i| tie_mask | u32::from(is_tie(i)) << i);

            let (earlier_ties, block_ties) = exchange.team::<THREADS>().exclusive_sum(tie_mask.count_ones());
            // The number of ties that are preferred to the warp's first tie. A warp whose ties are all past
            // `max_ties` skips the loop.
            let mut next_rank = found_ties + warp::shuffle(warp::FULL_MASK, earlier_ties, 0);
            // The opaque value keeps the compiler from unrolling the loop.
            for i in strided(0, opaque(if next_rank < max_ties { KEYS_PER_THREAD as u32 } else { 0 }), 1) {
                let is_tie = tie_mask >> i & 1 != 0;
                let lanes = warp::ballot(warp::FULL_MASK, is_tie);
                let tie_rank = next_rank + (lanes & warp::lanes_below()).count_ones();
                if is_tie & (tie_rank < max_ties) {
                    let tie = LongRowCandidate { key: plateau, index: index_of(first + i * WARP_SIZE) };
                    candidates.get_mut().store(first_slot + tie_rank, tie.to_word());
                }
                next_rank += lanes.count_ones();
            }
            found_ties += block_ties;
            searched_keys += THREADS * KEYS_PER_THREAD as u32;
        }
        found_ties.min(max_ties)
    }
}
