//! The bound that the keys of a streamed row are filtered by: an item of a certain rank in the
//! [sample](super::sample). The keys within it are the *candidates*.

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

pub(super) const SAMPLE_BUCKETS: u32 = 8 * WARP_SIZE;

/// Whether a bound can be used. Only the first sample of a split row is [doubted](is_sample_correlated).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleQuality {
    Reliable,
    Correlated,
}

/// The search for the item of a rank among the columns of a block.
#[derive(Clone, Copy)]
struct GeneralBoundSearch {
    /// The values among which the item lies, and its rank among them.
    min: u32,
    max: u32,
    rank: u32,
    pass: u32,
    /// Whether values have become preferences, and the ordered key that these items share.
    is_breaking_ties: bool,
    tied_key: u32,
    /// The range of the first pass.
    initial_range: [u32; 2],
}

impl GeneralBoundSearch {
    /// Calls `each` with the thread's values that lie within the range.
    #[inline(always)]
    fn for_each_in_range(&self, columns: &GeneralSampleColumns, mut each: impl FnMut(u32)) {
        for (nth, &value) in columns.values.iter().enumerate() {
            if (columns.valid_mask >> nth & 1 != 0) & (value.wrapping_sub(self.min) <= self.max - self.min) {
                each(value);
            }
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Samples the row, starts its stream, clears the counts, and sets the bound for the filter. One pass
    /// finds it, unless there are outliers or ties.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub(super) unsafe fn find_bound(
        &self,
        attempt: u32,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) -> SampleQuality {
        let start_stream = || self.rematerialize().start_stream(&mut memory.slots, &mut memory.edge_keys);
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
        let mut extremes = row.initial_min_max(&columns);
        loop {
            if thread_index() < SAMPLE_BUCKETS / 4 {
                counts.store16(4 * thread_index(), Vec16([0; 4]));
            }
            let BiasedMinMax { min, biased_max } =
                ServingGroup::<THREADS, false>::SINGLE_BLOCK.reduce_min_max(extremes, exchange);
            (search.min, search.max) = (min, biased_max.max(min));
            if search.pass == 0 {
                search.max = biased_max.wrapping_sub(order.infinity_wrap_bias).max(min);
                search.initial_range = [min, search.max];
            } else if min == biased_max && !search.is_breaking_ties {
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
            let has_gap = search.pass < 2 && !search.is_breaking_ties;
            let buckets = GeneralBuckets::new(search.min, search.max, order, has_gap, SAMPLE_BUCKETS);
            search.for_each_in_range(&columns, |value| counts.add(buckets.bucket_of(value), 1));
            block::sync();
            let verdict = memory.bound.pass_result.get_mut();
            if thread_index() < WARP_SIZE {
                let is_done = self.rematerialize().finish_bound_pass(
                    &mut search,
                    &buckets,
                    attempt,
                    &mut memory.bound,
                    exchange,
                );
                if thread_index() == 0 {
                    verdict.store16(0, Vec16([search.min, search.max, search.rank, is_done.into()]));
                }
            }
            block::sync();
            let Vec16([min, max, rank, is_done]) = verdict.load16(0);
            if is_done != 0 {
                let is_checked = self.is_split() & (attempt == 0);
                let is_in_doubt = is_checked
                    && self.rematerialize().is_sample_correlated(
                        &columns,
                        max,
                        &mut memory.counts.correlation_count,
                    );
                return if is_in_doubt { SampleQuality::Correlated } else { SampleQuality::Reliable };
            }
            search = GeneralBoundSearch { min, max, rank, pass: opaque(search.pass + 1), ..search };
            extremes = BiasedMinMax::EMPTY;
            search.for_each_in_range(&columns, |value| extremes.include(value, 0));
        }
    }

    /// Whether the columns up to the value `greatest` cast doubt on the sample.
    ///
    /// # Safety
    ///
    /// That of [`is_sample_correlated`].
    #[inline(always)]
    unsafe fn is_sample_correlated(
        &self,
        columns: &GeneralSampleColumns,
        greatest: u32,
        pairs: &mut SharedRegion<u32>,
    ) -> bool {
        let passes = |nth: usize| columns.valid_mask >> nth & u32::from(columns.values[nth] <= greatest);
        let of_row =
            self.window().len() as f32 * reciprocal((KEYS_PER_RUN * self.planned_sample().step) as f32);
        is_sample_correlated((0..4).map(passes).sum(), (of_row as u32).min(THREADS / LANES_PER_RUN), pairs)
    }

    #[inline(always)]
    fn planned_sample(&self) -> KeySamplePlan {
        if self.reader().size > 1 { self.params.plan.multi_block_sample } else { self.params.plan.sample }
    }

    /// The first range ends where each thread has a key, or each four threads: enough for the rank, and few
    /// more.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn initial_min_max(&self, columns: &GeneralSampleColumns) -> BiasedMinMax {
        let KeySamplePlan { step, rank } = self.planned_sample();
        let min = columns.values.into_iter().fold(u32::MAX, u32::min);
        let of_four = [1, 2]
            .into_iter()
            .fold(min, |best, lanes| best.min(warp::shuffle_xor(warp::FULL_MASK, best, lanes)));
        let is_rank_small = (4 * rank <= THREADS) & (16 * rank * step <= self.window().len());
        let last = if is_rank_small { of_four } else { min };
        BiasedMinMax { min, biased_max: last.wrapping_add(self.params.order.infinity_wrap_bias) }
    }

    /// Narrows the search by the counts of a pass. If that ends it, sets the bound and returns true.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers.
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
        let [least, mut greatest] = search.initial_range;
        let mut cutoff = Cutoff::ALL;
        if bucket.index < SAMPLE_BUCKETS {
            (search.min, search.max) = buckets.bucket_range(bucket.index);
            let is_close = bucket.count <= search.rank + KeySamplePlan::rank_slack(rank);
            let is_one_item = search.is_breaking_ties && search.min == search.max;
            if !is_close && !is_one_item {
                return false;
            }
            cutoff = if search.is_breaking_ties {
                Cutoff { ordered: search.tied_key, preference: search.max + step }
            } else {
                Cutoff { ordered: search.max, preference: u32::MAX }
            };
            greatest = cutoff.ordered;
        } else if search.pass == 0 && search.max < u32::MAX {
            (search.min, search.max) = (search.max + 1, u32::MAX);
            return false;
        }
        if attempt == MAX_SAMPLE_ATTEMPTS {
            cutoff = Cutoff::ALL;
        }
        // A thin sample may have none of the k best, so the range reaches beyond its best key, by a power of
        // two at most. Empty slots lie behind it.
        let greatest = greatest.min(u32::MAX - 1);
        let least = least.min(greatest);
        let reach = (greatest - least).min(self.params.order.top_octaves_span / 8);
        if thread_index() == 0 {
            self.set_cutoff(cutoff, &mut bound.cutoff);
            self.set_candidate_range(
                least.saturating_sub(reach),
                greatest,
                cutoff == Cutoff::ALL,
                &mut bound.candidate_buckets,
                exchange,
            );
        }
        true
    }
}
