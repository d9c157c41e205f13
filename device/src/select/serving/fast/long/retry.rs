//! What a block tries if the first bound of a long row is of no use. All blocks of the row take the same
//! steps, since they have the same sample.
//!
//! * A bound on a [plateau](super::plateau) is raised above it.
//! * A split row gets a sample of single keys, which is [certain](crate::select::serving::split::correlation).
//! * The sample is counted again over the range around the bound.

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

/// The most times that a sample is counted again.
const MAX_RECOUNTS: u32 = 3;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Whether the columns that pass a filter cast doubt on the sample.
    ///
    /// # Safety
    ///
    /// That of [`is_sample_correlated`].
    #[inline(always)]
    pub(super) unsafe fn is_sample_correlated(
        &self,
        columns: LongRowSampleColumns,
        filter: LongRowFilter,
        pairs: &mut SharedRegion<u32>,
    ) -> bool {
        let passing = columns.into_iter().map(|key| u32::from(key >= -filter.negated_bound)).sum();
        is_sample_correlated(passing, THREADS / LANES_PER_RUN, pairs)
    }

    /// Stores another filter. It is closed if none is of use.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind [`find_bound`](Self::find_bound).
    #[inline(always)]
    pub(super) unsafe fn retry_bound(
        &self,
        mut columns: LongRowSampleColumns,
        bound: &mut LongRowBoundMemory,
        obstacles: &mut SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) {
        let mut recounts = 0;
        let mut step = self.sample_step();
        loop {
            let sampled = bound.sample_summary.load();
            let (filter, bucket) = sampled
                .filter_for_rank(rank_with_margin(sampled.expected_top_k_count), &bound.sample_histogram);
            let has_ended = sampled.max.is_nan()
                || self.admits_too_many(bucket, step)
                    && self.try_bound_above_plateau(columns, (filter, bucket), bound, obstacles, exchange)
                || recounts == MAX_RECOUNTS;
            if has_ended {
                return;
            }
            begin_stage!("recount");
            let range = if self.is_split() && recounts == 0 {
                step = self.single_key_sample_step();
                columns = self.sample_single_keys(step);
                self.sample_range(columns, exchange)
            } else {
                range_around_bound(sampled, &bound.sample_histogram)
            };
            block::sync();
            clear_small_region(&mut bound.sample_histogram);
            block::sync();
            // Opaque, so that the loop is not unrolled.
            recounts = opaque(recounts + 1);
            let too_far = if recounts == MAX_RECOUNTS { u32::MAX } else { FIRST_SKEWED_BUCKET };
            self.count_sample(columns, range, [step, too_far], bound, obstacles);
            block::sync();
            if bound.filter.load().is_usable {
                return;
            }
        }
    }

    /// The greatest step whose candidates are expected to take at most half of their room.
    ///
    /// Each single key is a request of its own to the cache, and all blocks ask for the same ones. With the
    /// first sample's step, that takes longer than to read a row of millions of keys.
    #[inline(always)]
    fn single_key_sample_step(&self) -> u32 {
        let rows = &self.row.fast_params;
        let room = self
            .row
            .parameter
            .get()
            .plan
            .slab_capacity
            .min(rows.long_rows.candidate_capacity * self.reader.size);
        // A safe rank leaves k + 4 √(k × step) + 5 × step keys, which is at most 3 × k + 7 × step.
        let sparsest = (room / 2).saturating_sub(3 * rows.k) / 7;
        sparsest.min(self.row.len / (4 * THREADS)).max(self.sample_step())
    }

    /// The columns of a sample that has one key of each `step`. The keys of a column lie far apart, so that
    /// the best keys of a sorted row do not hide each other.
    #[inline(always)]
    fn sample_single_keys(&self, step: u32) -> LongRowSampleColumns {
        let len = self.row.len;
        let mut columns = [f32::NEG_INFINITY; 2];
        for first in strided(thread_index() * step, len, 4 * THREADS * step) {
            let indices: [u32; 4] = from_fn(|nth| {
                let start = first + nth as u32 * THREADS * step;
                start + hash_to_range(hash_u32(start), step)
            });
            let keys = self.row.load_normalized_keys(indices.map(|index| index.min(len - 1)));
            let key = |nth: usize| if indices[nth] < len { keys[nth] } else { f32::NEG_INFINITY };
            columns = from_fn(|nth| max_or_nan(columns[nth], max_or_nan(key(nth), key(nth + 2))));
        }
        columns
    }
}

/// The range from below twice the rank of the bound to above an eighth of it.
///
/// # Safety
///
/// All lanes of a warp call it together, behind the barrier that has followed the counting.
#[inline(always)]
unsafe fn range_around_bound(sampled: SampleSummary, histogram: &SharedRegion<u32>) -> [f32; 2] {
    let (rank, buckets) = (rank_with_margin(sampled.expected_top_k_count), sampled.buckets());
    let [low, high] =
        [2 * rank, rank / 8 + 1].map(|rank| find_bucket_of_rank::<8>(histogram.get(), rank).index);
    [
        if low + 1 < BUCKETS - 1 { buckets.lower_edge(low + 1) } else { sampled.min },
        if (1..BUCKETS).contains(&high) { buckets.lower_edge(high - 1) } else { sampled.max },
    ]
}
