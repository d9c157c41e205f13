//! Finds the bound with which a streamed row is filtered. The planner chooses a rank, and the bound is the
//! item of that rank in the [sample](super::sample), or a slightly worse one. The keys that pass the bound
//! are the *candidates*.

use super::super::bucket_search::find_bucket_of_rank;
use super::super::group::ServingGroup;
use super::super::keys::BiasedMinMax;
use super::super::memory::GroupExchange;
use super::super::sample_runs::KEYS_PER_RUN;
use super::super::split::CandidateCounts;
use super::super::split::correlation::{LANES_PER_RUN, is_sample_correlated};
use super::buckets::GeneralBuckets;
use super::memory::{GeneralBoundMemory, GeneralMemory};
use super::sample::GeneralSampleColumns;
use super::{GeneralRow, MAX_SAMPLE_ATTEMPTS, thread_index};
use crate::arch::float::reciprocal;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::KeySamplePlan;

/// The number of buckets in the sample's histogram. One warp searches it, with eight buckets per lane.
pub(super) const SAMPLE_BUCKETS: u32 = 8 * WARP_SIZE;

/// Whether a sample's bound can be used. Only the first sample of a split row is
/// [checked](is_sample_correlated).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleQuality {
    Reliable,
    Correlated,
}

/// The state of a block's histogram search for the item of a given rank in the sample.
#[derive(Clone, Copy)]
struct GeneralBoundSearch {
    /// The item's value is in `min..=max`.
    min: u32,
    max: u32,
    /// The item's rank among the values in `min..=max`, counted from 1.
    rank: u32,
    /// The number of histogram passes that have already run.
    pass: u32,
    /// Whether the search is among keys that all equal `tied_key`. The values are then
    /// [tie-break values](super::buckets::tie_break_value) instead of ordered keys.
    is_breaking_ties: bool,
    tied_key: u32,
    /// The `[min, max]` of the first pass, from which the range of the candidates' histogram is derived.
    initial_range: [u32; 2],
}

impl GeneralBoundSearch {
    /// Calls `visit` with each of this thread's sampled values that is in `min..=max`. A thread has up to
    /// four such values, its *columns*.
    #[inline(always)]
    fn for_each_in_range(&self, columns: &GeneralSampleColumns, mut visit: impl FnMut(u32)) {
        for (i, &value) in columns.values.iter().enumerate() {
            if (columns.valid_mask >> i & 1 != 0) & (value.wrapping_sub(self.min) <= self.max - self.min) {
                visit(value);
            }
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Samples the row, starts streaming it, clears the counts, and stores the bound in `memory.bound`. One
    /// histogram pass usually finds the bound, unless the sample has outliers or many equal keys.
    ///
    /// `attempt` chooses the sample. Attempt [`MAX_SAMPLE_ATTEMPTS`] stores a bound that every key passes.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. No thread of the group may still be using this
    /// block's slots or counts, and no copy into the [rings](super::super::ring) may be in flight.
    #[inline(always)]
    pub(super) unsafe fn find_bound(
        &self,
        attempt: u32,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> SampleQuality {
        // `rematerialize` makes each step reload the parameters, so that they occupy no registers before it.
        let start_stream =
            || self.rematerialize().start_stream(&mut memory.slot_region, &mut memory.edge_keys);
        let mut columns = self.take_sample(self.planned_sample().step, attempt, start_stream);
        begin_stage!("bound");
        let row = self.rematerialize();
        memory.counts.clear::<THREADS>();
        let order = &row.params.order;
        let counts = memory.bound.sample_histogram.get_mut();
        let rank = row.planned_sample().rank;
        let mut search = GeneralBoundSearch {
            min: 0,
            max: 0,
            rank,
            pass: 0,
            is_breaking_ties: false,
            tied_key: 0,
            initial_range: [0; 2],
        };
        let mut min_max = row.initial_min_max(&columns);
        loop {
            if thread_index() < SAMPLE_BUCKETS / 4 {
                counts.store16(4 * thread_index(), Vec16([0; 4]));
            }
            // All blocks have the same sample, so a reduction within the block is enough.
            let BiasedMinMax { min, biased_max } =
                ServingGroup::<THREADS, false>::SINGLE_BLOCK.reduce_min_max(min_max, exchange);
            (search.min, search.max) = (min, biased_max.max(min));
            // Only the first pass adds a bias to the maximum. The bias keeps the worse of the two infinities,
            // which often marks a masked key, out of the range.
            if search.pass == 0 {
                search.max = biased_max.wrapping_sub(order.infinity_wrap_bias).max(min);
                search.initial_range = [min, search.max];
            } else if min == biased_max && !search.is_breaking_ties {
                // All remaining sampled keys are equal, so search among their tie-break values from here on.
                // These run from 1 to the number of keys.
                let row = self.rematerialize();
                columns = row.sample_ties(row.planned_sample().step, attempt, min);
                search = GeneralBoundSearch {
                    min: 1,
                    max: row.window().len(),
                    is_breaking_ties: true,
                    tied_key: min,
                    ..search
                };
            }
            // A gap puts all keys near zero into one bucket. Later passes must be able to separate those
            // keys.
            let has_gap = search.pass < 2 && !search.is_breaking_ties;
            let buckets = GeneralBuckets::new(search.min, search.max, order, has_gap, SAMPLE_BUCKETS);
            search.for_each_in_range(&columns, |value| counts.add(buckets.bucket_of(value), 1));
            block::sync();
            let pass_result = memory.bound.pass_result.get_mut();
            if thread_index() < WARP_SIZE {
                let is_done = self.rematerialize().finish_bound_pass(
                    &mut search,
                    &buckets,
                    attempt,
                    &mut memory.bound,
                    exchange,
                );
                if thread_index() == 0 {
                    pass_result.store16(0, Vec16([search.min, search.max, search.rank, is_done.into()]));
                }
            }
            block::sync();
            let Vec16([min, max, rank, is_done]) = pass_result.load16(0);
            if is_done != 0 {
                let needs_check = self.is_split() & (attempt == 0);
                let is_correlated = needs_check
                    && self.rematerialize().is_sample_correlated(
                        &columns,
                        max,
                        &mut memory.counts.correlation_count,
                    );
                return if is_correlated { SampleQuality::Correlated } else { SampleQuality::Reliable };
            }
            search = GeneralBoundSearch { min, max, rank, pass: opaque(search.pass + 1), ..search };
            min_max = BiasedMinMax::EMPTY;
            search.for_each_in_range(&columns, |value| min_max.include(value, 0));
        }
    }

    /// Returns whether the sampled values up to `max_value` are concentrated in so few runs of adjacent keys
    /// that the sample is [unreliable](super::super::split::correlation).
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. `correlation_count` must have been cleared, followed
    /// by a barrier.
    #[inline(always)]
    unsafe fn is_sample_correlated(
        &self,
        columns: &GeneralSampleColumns,
        max_value: u32,
        correlation_count: &mut SharedRegion<u32>,
    ) -> bool {
        // Returns 1 if column `i` holds a value that passes, and 0 otherwise.
        let passes = |i: usize| columns.valid_mask >> i & u32::from(columns.values[i] <= max_value);
        let sampled_runs =
            self.window().len() as f32 * reciprocal((KEYS_PER_RUN * self.planned_sample().step) as f32);
        is_sample_correlated(
            (0..4).map(passes).sum(),
            (sampled_runs as u32).min(THREADS / LANES_PER_RUN),
            correlation_count,
        )
    }

    /// Returns the sampling step, and the rank of the sampled key that becomes the bound.
    #[inline(always)]
    fn planned_sample(&self) -> KeySamplePlan {
        if self.reader().block_count > 1 {
            self.params.plan.multi_block_sample
        } else {
            self.params.plan.sample
        }
    }

    /// Returns this thread's contribution to the range of the first pass.
    ///
    /// The range should contain enough sampled keys to reach the bound's rank, but not many more. It starts
    /// at the best sampled key. Normally it ends at the worst of the threads' best keys, so it contains at
    /// least one key per thread. For a small rank, each set of four threads counts as one, which gives a
    /// shorter range.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together.
    #[inline(always)]
    unsafe fn initial_min_max(&self, columns: &GeneralSampleColumns) -> BiasedMinMax {
        let KeySamplePlan { step, rank } = self.planned_sample();
        let min = columns.values.into_iter().fold(u32::MAX, u32::min);
        let min_of_four_lanes = [1, 2]
            .into_iter()
            .fold(min, |best, lane_mask| best.min(warp::shuffle_xor(warp::FULL_MASK, best, lane_mask)));
        // At least `rank` sets of four threads must exist, and have keys. A set samples 16 keys at a time,
        // which stand for `16 * step` keys of the row.
        let is_rank_small = (4 * rank <= THREADS) & (16 * rank * step <= self.window().len());
        let range_end = if is_rank_small { min_of_four_lanes } else { min };
        BiasedMinMax { min, biased_max: range_end.wrapping_add(self.params.order.infinity_wrap_bias) }
    }

    /// Narrows `search` to the histogram bucket that holds its rank. If no further pass is needed, stores the
    /// bound and returns true.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp must call this together, between two barriers.
    #[inline(always)]
    unsafe fn finish_bound_pass(
        &self,
        search: &mut GeneralBoundSearch,
        buckets: &GeneralBuckets,
        attempt: u32,
        bound: &mut GeneralBoundMemory,
        exchange: &mut GroupExchange,
    ) -> bool {
        let KeySamplePlan { step, rank } = self.planned_sample();
        let bucket = find_bucket_of_rank::<8>(bound.sample_histogram.get(), search.rank);
        search.rank -= bucket.count_before;
        let [min_key, mut max_key] = search.initial_range;
        // If the whole sample has too few items to reach the rank, the bound lets every key pass.
        let mut cutoff = Cutoff::ALL;
        if bucket.index < SAMPLE_BUCKETS {
            (search.min, search.max) = buckets.bucket_range(bucket.index);
            // The bound will be the end of the bucket. That is close enough if few of the bucket's items are
            // worse than the item of the planned rank.
            let is_close = bucket.count <= search.rank + KeySamplePlan::rank_slack(rank);
            let is_one_item = search.is_breaking_ties && search.min == search.max;
            if !is_close && !is_one_item {
                return false;
            }
            cutoff = if search.is_breaking_ties {
                // In `sample_ties`, each sampled key stands for `step` indices, so allow that many more.
                Cutoff { ordered: search.tied_key, preference: search.max + step }
            } else {
                Cutoff { ordered: search.max, preference: u32::MAX }
            };
            max_key = cutoff.ordered;
        } else if search.pass == 0 && search.max < u32::MAX {
            // The first range had too few items, so continue with the values after it.
            (search.min, search.max) = (search.max + 1, u32::MAX);
            return false;
        }
        // The last attempt uses no bound.
        if attempt == MAX_SAMPLE_ATTEMPTS {
            cutoff = Cutoff::ALL;
        }
        // A sparse sample may contain none of the k best keys, so the candidates' histogram extends beyond
        // the best sampled key. The extension is at most one power of two, which is an eighth of
        // `top_octaves_span`. The range must exclude `u32::MAX`, which marks empty slots.
        let max_key = max_key.min(u32::MAX - 1);
        let min_key = min_key.min(max_key);
        let extension = (max_key - min_key).min(self.params.order.top_octaves_span / 8);
        if thread_index() == 0 {
            self.set_cutoff(cutoff, &mut bound.cutoff);
            self.set_candidate_range(
                min_key.saturating_sub(extension),
                max_key,
                cutoff == Cutoff::ALL,
                &mut bound.candidate_buckets,
                exchange,
            );
        }
        true
    }
}
