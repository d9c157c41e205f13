//! A long row whose bound falls on a [plateau](super::super::plateau), so that too many keys would pass.
//!
//! The bound is then raised just above the plateau. If fewer than `k` keys pass, all of them are selected,
//! and each block reads its keys again, from the preferred end on, until it has the ties that are wanted.
//! These are a large part of the row, so that is soon. The last block of a split row would read alone, so
//! there the blocks make sure of that first.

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

/// The keys that a thread reads at a time in the search for ties.
const KEYS_PER_THREAD: usize = 12;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Whether the sample has a plateau in the `bucket` of its bound. Then it opens the `filter` for the keys
    /// above, unless the row is split and the ties are too far apart.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once the sample is counted. It has no NaN.
    #[inline(always)]
    pub(super) unsafe fn try_bound_above_plateau(
        &self,
        columns: LongRowSampleColumns,
        (filter, bucket): (LongRowFilter, HistogramBucket),
        bound: &mut LongRowBoundMemory,
        obstacles: &mut SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) -> bool {
        begin_stage!("plateau");
        let sampled = bound.sample_summary.load();
        let [first, second] = columns.map(|key| sampled.buckets().bucket_of(key) == bucket.index);
        // Each lane shows a column of the bucket. A warp names the last one if most show the same.
        let shown = key_to_item_value(if first { columns[0] } else { columns[1] });
        let showing = warp::ballot(warp::FULL_MASK, first | second);
        let last = warp::shuffle(warp::FULL_MASK, shown, highest_bit(showing) % WARP_SIZE);
        let agreeing = warp::ballot(warp::FULL_MASK, shown == last).count_ones();
        let names_a_key = (showing != 0) & (agreeing > (showing.count_ones() / 2).max(1));
        let named =
            if names_a_key { BiasedMinMax { min: last, biased_max: last } } else { BiasedMinMax::EMPTY };
        let best = ServingGroup::<THREADS, false>::SINGLE_BLOCK.reduce_min_max(named, exchange).min;

        // If no warp has named a key, this is a NaN. No bound lies above +∞.
        let plateau = item_value_to_key(best);
        let opens = plateau < f32::INFINITY
            && (!self.is_split() || self.has_ties_near_preferred_end(plateau, exchange));
        if opens & (thread_index() == 0) {
            bound.filter.store(LongRowFilter::new(item_value_to_key(best - 1), filter.buckets));
            bound.sample_summary.store(SampleSummary { plateau, ..sampled });
            obstacles.get_mut().store(0, 0);
        }
        block::sync();
        !plateau.is_nan()
    }

    /// Whether the row needs no ties, or a sample of single keys shows `k` of them near its preferred end.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn has_ties_near_preferred_end(&self, plateau: f32, exchange: &mut GroupExchange) -> bool {
        let row = &self.row;
        if (plateau == f32::NEG_INFINITY) & row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY) {
            return true;
        }
        let step = (row.len / THREADS).min(TIE_SEARCH_KEYS_PER_THREAD);
        let nth = thread_index() * step + hash_to_range(hash_u32(thread_index()), step);
        let [key] = row.load_normalized_keys([row.preference().index_of(nth)]);
        #[allow(clippy::float_cmp, reason = "ties are exact")]
        let (_, ties) = exchange.team::<THREADS>().exclusive_sum((key == plateau).into());
        ties >= rank_with_margin(row.fast_params.k as f32 * reciprocal(step as f32))
    }

    /// Adds the selected ties to the candidates, which are too few. Returns a splitter behind them all.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter of [`PassOutcome::ADD_PLATEAU_TIES`].
    #[inline(always)]
    pub(super) unsafe fn add_ties(
        &self,
        LongRowSplitter { block_candidate_count, needed, .. }: LongRowSplitter,
        LongRowMemory { bound, plateau_counts: record, slots, .. }: &mut LongRowMemory,
        exchange: &mut GroupExchange,
    ) -> (PassOutcome, LongRowSplitter) {
        begin_stage!("ties");
        let plateau = bound.sample_summary.load().plateau;
        let is_neg_infinity = plateau == f32::NEG_INFINITY;
        let are_absent = is_neg_infinity & self.row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY);
        // The ties may take the place of the rings. Together with the block's candidates they are at most
        // `k`.
        let have_room = self.row.fast_params.k <= self.row.parameter.get().plan.slot_capacity;
        let wanted = if have_room & !are_absent { needed } else { 0 };
        let tie_count =
            self.collect_ties(plateau, block_candidate_count, wanted, &mut slots.candidates, exchange);
        block::sync();
        let share = PlateauPortion::from_counts(
            &self.row,
            self.group(),
            PlateauCounts { better_count: block_candidate_count, tie_count, is_neg_infinity },
            record,
        );
        if !(share.contains_kth_key & have_room) {
            // The general path clears what peers may still be reading.
            self.group().sync();
            return (PassOutcome::USE_GENERAL_PATH, LongRowSplitter::NONE);
        }
        let kept = block_candidate_count + share.selected_ties;
        if IS_ASCENDING {
            if thread_index() >= WARP_SIZE {
                self.clear_bitmap(kept, &mut slots.bitmap);
            }
            block::sync();
        }
        (
            PassOutcome::READY_TO_RANK,
            LongRowSplitter::past_last_bucket(kept, share.items_in_earlier_blocks, share.missing_items),
        )
    }

    /// Puts up to `wanted` of this block's ties into the slots from `first_slot` on, in the order of
    /// preference. Returns their number.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. Nobody uses these slots.
    #[inline(always)]
    unsafe fn collect_ties(
        &self,
        plateau: f32,
        first_slot: u32,
        wanted: u32,
        candidates: &mut SharedRegion<u64>,
        exchange: &mut GroupExchange,
    ) -> u32 {
        let row = &self.row;
        let (first_index, keys) = self.block_key_span();
        let from = if self.group().rank == 0 { 0 } else { first_index.min(row.len) };
        let to = first_index.wrapping_add(keys).min(row.len);
        let index_of = |nth: u32| from + row.preference().with_len(to - from).index_of(nth);

        let mut found = 0;
        let mut done = 0;
        while (found < wanted) & (done < to - from) {
            // A warp takes adjacent keys, of which its lanes take one each in turn.
            let first = done + thread_index() / WARP_SIZE * WARP_SIZE * KEYS_PER_THREAD as u32 + lane();
            let numbers: [u32; KEYS_PER_THREAD] = from_fn(|nth| first + nth as u32 * WARP_SIZE);
            let keys = row.load_normalized_keys(numbers.map(|nth| index_of(nth.min(to - from - 1))));
            #[allow(clippy::float_cmp, reason = "ties are exact")]
            let is_tie = |nth: usize| (numbers[nth] < to - from) & (keys[nth] == plateau);
            let marks = (0..KEYS_PER_THREAD).fold(0, |marks, nth| marks | u32::from(is_tie(nth)) << nth);

            let (before, of_block) = exchange.team::<THREADS>().exclusive_sum(marks.count_ones());
            let mut next = found + warp::shuffle(warp::FULL_MASK, before, 0);
            // Opaque, so that the loop is not unrolled.
            for nth in strided(0, opaque(if next < wanted { KEYS_PER_THREAD as u32 } else { 0 }), 1) {
                let is_tie = marks >> nth & 1 != 0;
                let lanes = warp::ballot(warp::FULL_MASK, is_tie);
                let place = next + (lanes & warp::lanes_below()).count_ones();
                if is_tie & (place < wanted) {
                    let tie = LongRowCandidate { key: plateau, index: index_of(first + nth * WARP_SIZE) };
                    candidates.get_mut().store(first_slot + place, tie.to_word());
                }
                next += lanes.count_ones();
            }
            found += of_block;
            done += THREADS * KEYS_PER_THREAD as u32;
        }
        found.min(wanted)
    }
}
