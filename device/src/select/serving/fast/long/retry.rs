//! Looks for a better bound if the first bound of a long row is unusable, or if the sample of a split row is
//! [correlated](crate::select::serving::split::correlation). All blocks of the row have the same sample, so
//! they take the same steps:
//!
//! * If the bound is on a [plateau](super::plateau), it is raised above the plateau.
//! * In its first retry, a split row gets a new sample of single keys, which correlation between adjacent
//!   keys cannot distort.
//! * Otherwise the sample is counted again, in finer buckets around the bound.

use super::LongRow;
use super::filter::{BUCKETS, LongRowFilter};
use super::memory::{LongRowBoundMemory, clear_small_region};
use super::sample::{FIRST_SKEWED_BUCKET, LongRowSampleColumns, SampleSummary, rank_with_margin};
use crate::arch::float::max_or_nan;
use crate::arch::{begin_stage, block, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::select::serving::bucket_search::find_bucket_of_rank;
use crate::select::serving::memory::GroupExchange;
use crate::select::serving::sample_runs::hash_to_range;
use crate::select::serving::split::correlation::{LANES_PER_RUN, is_sample_correlated};
use crate::select::serving::thread_index;
use cluster_topk_abi::hash_u32;
use core::array::from_fn;

/// The maximum number of times that the sample's histogram is rebuilt.
const MAX_RECOUNTS: u32 = 3;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns whether the sample's [columns](super::sample) that pass `filter` are concentrated in so few
    /// runs of adjacent keys that the sample is [unreliable](crate::select::serving::split::correlation).
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after a barrier that follows the clearing of
    /// `correlation_count`.
    #[inline(always)]
    pub(super) unsafe fn is_sample_correlated(
        &self,
        columns: LongRowSampleColumns,
        filter: LongRowFilter,
        correlation_count: &mut SharedRegion<u32>,
    ) -> bool {
        let passing = columns.into_iter().map(|key| u32::from(key >= -filter.negated_bound)).sum();
        is_sample_correlated(passing, THREADS / LANES_PER_RUN, correlation_count)
    }

    /// Looks for a better bound, and stores its filter. If no usable bound is found, the stored filter is
    /// marked unusable.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after [`find_bound`](Self::find_bound).
    #[inline(always)]
    pub(super) unsafe fn retry_bound(
        &self,
        mut columns: LongRowSampleColumns,
        bound: &mut LongRowBoundMemory,
        fallback_flag: &mut SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) {
        let mut recounts = 0;
        let mut step = self.sample_step();
        loop {
            let summary = bound.sample_summary.load();
            let (filter, bucket) = summary
                .filter_for_rank(rank_with_margin(summary.expected_top_k_count), &bound.sample_histogram);
            // Stop if the sample has a NaN, if the bound is on a plateau, or if no recounts are left. For a
            // plateau, `try_bound_above_plateau` has stored a usable filter if there is one.
            let is_finished = summary.max.is_nan()
                || self.admits_too_many(bucket, step)
                    && self.try_bound_above_plateau(
                        columns,
                        (filter, bucket),
                        bound,
                        fallback_flag,
                        exchange,
                    )
                || recounts == MAX_RECOUNTS;
            if is_finished {
                return;
            }
            begin_stage!("recount");
            let range = if self.is_split() && recounts == 0 {
                step = self.single_key_sample_step();
                columns = self.sample_single_keys(step);
                self.sample_range(columns, exchange)
            } else {
                range_around_bound(summary, &bound.sample_histogram)
            };
            block::sync();
            clear_small_region(&mut bound.sample_histogram);
            block::sync();
            // The opaque value keeps the compiler from unrolling the loop.
            recounts = opaque(recounts + 1);
            // After the last recount, accept a bound in any bucket.
            let first_rejected_bucket = if recounts == MAX_RECOUNTS { u32::MAX } else { FIRST_SKEWED_BUCKET };
            self.count_sample(columns, range, [step, first_rejected_bucket], bound, fallback_flag);
            block::sync();
            if bound.filter.load().is_usable {
                return;
            }
        }
    }

    /// Returns the `step` for a sample of one key in every `step`. It is the largest step for which the
    /// candidates are expected to fill at most half of their capacity, and each thread still samples four
    /// keys. But it is never less than the step of the first sample.
    ///
    /// This sample should be sparse, because each key is a separate request to the cache, and all blocks
    /// request the same keys. With the first sample's step, these requests would take longer than reading a
    /// row of millions of keys.
    #[inline(always)]
    fn single_key_sample_step(&self) -> u32 {
        let fast_params = &self.row.fast_params;
        let capacity = self
            .row
            .parameter
            .get()
            .plan
            .slab_capacity
            .min(fast_params.long_rows.candidate_capacity * self.reader.block_count);
        // A bound at the rank from `rank_with_margin` admits about k + 4 √(k × step) + 5 × step keys, which
        // is at most 3 × k + 7 × step.
        let max_step = (capacity / 2).saturating_sub(3 * fast_params.k) / 7;
        max_step.min(self.row.len / (4 * THREADS)).max(self.sample_step())
    }

    /// Samples one key in every `step`, and returns the best key in each of this thread's two
    /// [columns](super::sample). The keys of a column are far apart, so that the best keys of a sorted row
    /// end up in different columns.
    #[inline(always)]
    fn sample_single_keys(&self, step: u32) -> LongRowSampleColumns {
        let len = self.row.len;
        let mut columns = [f32::NEG_INFINITY; 2];
        for first in strided(thread_index() * step, len, 4 * THREADS * step) {
            let indices: [u32; 4] = from_fn(|i| {
                let start = first + i as u32 * THREADS * step;
                start + hash_to_range(hash_u32(start), step)
            });
            let keys = self.row.load_normalized_keys(indices.map(|index| index.min(len - 1)));
            let key = |i: usize| if indices[i] < len { keys[i] } else { f32::NEG_INFINITY };
            columns = from_fn(|i| max_or_nan(columns[i], max_or_nan(key(i), key(i + 2))));
        }
        columns
    }
}

/// Returns the `[min, max]` of a narrower range for the sample's histogram. For example, if the bound is the
/// 80th best sampled key, the range extends from just below the 160th to just above the 11th best. Those are
/// twice the bound's rank, and an eighth of it plus one.
///
/// # Safety
///
/// All lanes of a warp must call this together, after a barrier that follows the counting of the sample.
#[inline(always)]
unsafe fn range_around_bound(summary: SampleSummary, histogram: &SharedRegion<u32>) -> [f32; 2] {
    let (rank, buckets) = (rank_with_margin(summary.expected_top_k_count), summary.buckets());
    let [low, high] =
        [2 * rank, rank / 8 + 1].map(|rank| find_bucket_of_rank::<8>(histogram.get(), rank).index);
    [
        if low + 1 < BUCKETS - 1 { buckets.lower_edge(low + 1) } else { summary.min },
        if (1..BUCKETS).contains(&high) { buckets.lower_edge(high - 1) } else { summary.max },
    ]
}
