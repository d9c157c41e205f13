//! The sample of a long row, and the bound that it gives.
//!
//! All blocks of a row take the same sample, so they get the same bound without an exchange. A thread keeps
//! the best key of each of two *columns*. That hardly loosens the bound of independent keys. If adjacent keys
//! resemble each other, a sample is less certain, and then it doubles the margin.

use super::super::buckets::ROUNDING_BIAS;
use super::super::row::F32_ORDER;
use super::LongRow;
use super::filter::{BUCKETS, LongRowBuckets, LongRowFilter};
use super::memory::LongRowBoundMemory;
use crate::arch::float::{max_or_nan, multiply_add, reciprocal};
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Vec16, begin_stage, block, opaque};
use crate::primitives::HistogramBucket;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::vectors::key_bits_in_vector;
use crate::select::serving::bucket_search::find_bucket_of_rank;
use crate::select::serving::group::ServingGroup;
use crate::select::serving::keys::BiasedMinMax;
use crate::select::serving::memory::{GroupExchange, ServingBlockMemory, SharedCellValue};
use crate::select::serving::sample_runs::{KEYS_PER_RUN, ROUNDS_IN_FLIGHT, hash_to_range, load_four_keys};
use crate::select::serving::thread_index;
use cluster_topk_abi::hash_u32;
use core::array::from_fn;

const COLUMNS_PER_THREAD: usize = 2;
/// With a bound from this bucket on, a few great keys have stretched the range, as among probabilities. Most
/// candidates would share a bucket.
pub(super) const FIRST_SKEWED_BUCKET: u32 = BUCKETS - BUCKETS / 16;

/// The best key of each of a thread's columns, or a NaN.
pub(super) type LongRowSampleColumns = [f32; COLUMNS_PER_THREAD];

/// A thread's keys of the first rounds. Their loads may still be under way.
pub(super) struct LongRowSample {
    step: u32,
    rounds: [SampleRound; ROUNDS_IN_FLIGHT],
}

#[derive(Clone, Copy)]
struct SampleRound {
    keys: Vec16,
    is_valid: bool,
}

/// What a bound follows from, besides the counts of the sample.
#[derive(Clone, Copy)]
pub(super) struct SampleSummary {
    pub(super) min: f32,
    pub(super) max: f32,
    /// How many of the `k` best keys the sample is expected to have.
    pub(super) expected_top_k_count: f32,
    /// The key just below the first bound, if that is a [plateau](super::plateau). Otherwise a NaN.
    pub(super) plateau: f32,
}

impl SharedCellValue for SampleSummary {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(
            0,
            Vec16([self.min, self.max, self.expected_top_k_count, self.plateau].map(f32::to_bits)),
        );
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let [min, max, expected_top_k_count, plateau] = words.load16(0).0.map(f32::from_bits);
        Self { min, max, expected_top_k_count, plateau }
    }
}

/// The rank of the sampled key that bounds the `k` best, of which a sample has so many in the `mean`. That
/// count is Poisson's, and the rank has four standard deviations to spare.
#[inline(always)]
pub(super) fn rank_with_margin(mean: f32) -> u32 {
    // Half of the exponent gives a root that is at most 6 % too great.
    let root = f32::from_bits((mean.to_bits() + 1f32.to_bits()) >> 1);
    multiply_add(root, 4.0, mean + (5.0 + ROUNDING_BIAS)).to_bits() - ROUNDING_BIAS.to_bits()
}

impl SampleSummary {
    /// The word of the plateau, which peers read.
    pub(super) const PLATEAU_OFFSET: u32 = 3;

    #[inline(always)]
    pub(super) fn buckets(self) -> LongRowBuckets {
        LongRowBuckets::from_max_and_span(self.max, self.max - self.min, 1.0)
    }

    /// The filter for the keys up to the sampled one of `rank`, and that one's bucket.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, behind the barrier that has followed the counting.
    #[inline(always)]
    pub(super) unsafe fn filter_for_rank(
        self,
        rank: u32,
        histogram: &SharedRegion<u32>,
    ) -> (LongRowFilter, HistogramBucket) {
        let bucket = find_bucket_of_rank::<8>(histogram.get(), rank);
        let bound = self.buckets().lower_edge(bucket.index);
        let least = if bucket.index < BUCKETS - 1 { bound } else { self.min };
        // A thin sample may have none of the k best, so the candidates' buckets then reach beyond its top.
        let span = (self.max - least) * (16.0 * reciprocal(self.expected_top_k_count)).clamp(1.0, 4.0);
        (LongRowFilter::new(bound, LongRowBuckets::from_max_and_span(least + span, span, 1.0)), bucket)
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The position behind the last four keys that may be sampled.
    #[inline(always)]
    fn sample_end_position(&self) -> u32 {
        self.row.end_position() & !3
    }

    #[inline(always)]
    fn has_round(&self, round: u32, step: u32) -> bool {
        round * 4 * THREADS * step < self.sample_end_position()
    }

    #[inline(always)]
    fn load_round(&self, round: u32, step: u32) -> SampleRound {
        // One hash serves all rounds of a thread.
        let of_first_round = thread::index() / (KEYS_PER_RUN / 4);
        let hash = hash_u32(!of_first_round).wrapping_mul(round.wrapping_mul(0x3C6E_F372).wrapping_add(1));
        let run = (round * (4 * THREADS / KEYS_PER_RUN) + of_first_round) * step + hash_to_range(hash, step);
        let at = run * KEYS_PER_RUN + 4 * thread::index() % KEYS_PER_RUN;
        // What lies before the row may be anything, such as NaNs.
        let at = if round == 0 { at.max(self.row.head_len.next_multiple_of(4)) } else { at };
        SampleRound {
            keys: load_four_keys(self.row.keys_by_position(), at, self.sample_end_position()),
            is_valid: at < self.sample_end_position(),
        }
    }

    /// One of so many keys is sampled.
    #[inline(always)]
    pub(super) fn sample_step(&self) -> u32 {
        let long = &self.row.fast_params.long_rows;
        let planned = if self.reader.size > 1 { long.multi_block_sample_step } else { long.sample_step };
        planned.min(self.row.end_position() / (4 * THREADS))
    }

    /// Starts the loads of the first rounds. Every thread has keys in the very first.
    #[inline(always)]
    pub(super) fn load_sample(&self) -> LongRowSample {
        begin_stage!("long");
        let step = self.sample_step();
        let mut rounds = [SampleRound { keys: Vec16([0; 4]), is_valid: false }; ROUNDS_IN_FLIGHT];
        rounds[0] = self.load_round(0, step);
        if self.has_round(1, step) {
            rounds[1] = self.load_round(1, step);
            if self.has_round(2, step) {
                (rounds[2], rounds[3]) = (self.load_round(2, step), self.load_round(3, step));
            }
        }
        LongRowSample { step, rounds }
    }

    #[inline(always)]
    fn reduce_to_columns(&self, LongRowSample { step, rounds }: LongRowSample) -> LongRowSampleColumns {
        let best_of = |round: SampleRound| -> LongRowSampleColumns {
            let key = |nth| self.row.normalize_key(key_bits_in_vector::<K>(round.keys, nth));
            from_fn(|column| max_or_nan(key(2 * column), key(2 * column + 1)))
        };
        let mut best = best_of(rounds[0]);
        let mut add = |round: SampleRound| {
            if round.is_valid {
                let of_round = best_of(round);
                best = from_fn(|column| max_or_nan(best[column], of_round[column]));
            }
        };
        if self.has_round(1, step) {
            rounds[1..].iter().copied().for_each(&mut add);
            let mut next = ROUNDS_IN_FLIGHT as u32;
            while self.has_round(next, step) {
                from_fn::<_, ROUNDS_IN_FLIGHT, _>(|nth| self.load_round(next + nth as u32, step))
                    .into_iter()
                    .for_each(&mut add);
                next = opaque(next + ROUNDS_IN_FLIGHT as u32);
            }
        }
        best
    }

    /// The least and the greatest column of the block. The latter is a NaN if any is.
    /// [Huge](super::Row::huge) keys do not count.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub(super) unsafe fn sample_range(
        &self,
        [first, second]: LongRowSampleColumns,
        exchange: &mut GroupExchange,
    ) -> [f32; 2] {
        let huge = self.row.outlier_magnitude();
        let top = max_or_nan(first, second);
        let top = if top >= huge { -huge } else { top };
        let least = if first < second { first } else { second };
        let least = if least > -huge { least } else { huge };
        let [min, biased_max] = [least, top].map(|key| F32_ORDER.ordered(key.to_bits()));
        let BiasedMinMax { min, biased_max } = ServingGroup::<THREADS, false>::SINGLE_BLOCK
            .reduce_min_max(BiasedMinMax { min, biased_max }, exchange);
        [min, biased_max].map(|ordered| f32::from_bits(F32_ORDER.bits(ordered)))
    }

    /// Finds the bound of the first sample, and notes the row.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the clearing of the counts.
    #[inline(always)]
    pub(super) unsafe fn find_bound(
        &self,
        sample: LongRowSample,
        bound: &mut LongRowBoundMemory,
        obstacles: &mut SharedRegion<u32>,
        of_block: &mut ServingBlockMemory,
    ) -> LongRowSampleColumns {
        begin_stage!("bound");
        let step = sample.step;
        let columns = self.reduce_to_columns(sample);
        let range = self.sample_range(columns, &mut of_block.exchange);
        self.count_sample(columns, range, [step, FIRST_SKEWED_BUCKET], bound, obstacles);
        if thread_index() == 0 {
            self.row.store_header(&mut of_block.sort_arguments.row_header);
        }
        block::sync();
        columns
    }

    /// Counts a sample of this `step` over a range, and stores the [`LongRowFilter`]. That is closed, with an
    /// obstacle, if the sample has a NaN, or its bound leaves too many keys, or lies in bucket `too_far` or
    /// behind.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers. The histogram is clear.
    #[inline(always)]
    pub(super) unsafe fn count_sample(
        &self,
        columns: LongRowSampleColumns,
        [min, max]: [f32; 2],
        [step, too_far]: [u32; 2],
        bound: &mut LongRowBoundMemory,
        obstacles: &mut SharedRegion<u32>,
    ) {
        let mut sampled = SampleSummary { min, max, expected_top_k_count: 0.0, plateau: f32::NAN };
        let buckets = sampled.buckets();
        let histogram = bound.sample_histogram.get_mut();
        columns.into_iter().for_each(|key| histogram.add(buckets.bucket_of(key), 1));
        block::sync();
        if thread_index() < WARP_SIZE {
            sampled.expected_top_k_count = self.row.fast_params.k as f32 * reciprocal(step as f32);
            let (filter, bucket) = sampled
                .filter_for_rank(rank_with_margin(sampled.expected_top_k_count), &bound.sample_histogram);
            sampled.plateau = if filter.rejects_only_neg_infinity() { f32::NEG_INFINITY } else { f32::NAN };
            let is_obstacle = max.is_nan() | self.admits_too_many(bucket, step) | (bucket.index >= too_far);
            if thread_index() == 0 {
                bound.filter.store(LongRowFilter { is_usable: !is_obstacle, ..filter });
                bound.sample_summary.store(sampled);
                obstacles.get_mut().store(0, is_obstacle.into());
            }
        }
    }

    /// Whether a bound in this bucket of a sample leaves too many keys.
    #[inline(always)]
    pub(super) fn admits_too_many(&self, bucket: HistogramBucket, step: u32) -> bool {
        let is_plateau = bucket.index < BUCKETS && bucket.count > COLUMNS_PER_THREAD as u32 * THREADS / 4;
        let room = if self.is_split() {
            self.row.parameter.get().plan.slab_capacity
        } else {
            self.row.fast_params.long_rows.candidate_capacity * self.reader.size
        };
        is_plateau | ((bucket.count_before + bucket.count) * step > room)
    }
}
