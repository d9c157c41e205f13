//! Takes a sample of a long row's keys, and estimates the bound from it.
//!
//! All blocks of a row take the same sample, so they arrive at the same bound without communicating.
//!
//! In each *round*, a thread loads four adjacent keys. The first two belong to the thread's first *column*,
//! and the other two to its second. Only the best key of each column, over all rounds, is counted in the
//! sample's histogram. The bound is the lower edge of the bucket that contains the counted key of a certain
//! [rank](rank_with_margin).
//!
//! If the keys are independent, two very good keys rarely share a column, so dropping the other keys hardly
//! loosens the bound. If adjacent keys are correlated, the sample is less reliable. But good keys then come
//! in pairs of which only one is counted, which doubles the safety margin.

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
/// A bound in this bucket or a later one means that a few large keys have stretched the range, as happens
/// with probabilities. Most candidates would then share one bucket.
pub(super) const FIRST_SKEWED_BUCKET: u32 = BUCKETS - BUCKETS / 16;

/// The best normalised key in each of a thread's [columns](self), or a NaN if the column contains one.
pub(super) type LongRowSampleColumns = [f32; COLUMNS_PER_THREAD];

/// The keys that a thread samples in the first rounds. Their loads may still be in flight.
pub(super) struct LongRowSample {
    /// One key in every `step` is sampled.
    step: u32,
    rounds: [SampleRound; ROUNDS_IN_FLIGHT],
}

/// The four keys that a thread samples in one round. They are invalid if they would be past the end of the
/// row.
#[derive(Clone, Copy)]
struct SampleRound {
    keys: Vec16,
    is_valid: bool,
}

/// The values that, together with the sample's histogram, determine the bound.
#[derive(Clone, Copy)]
pub(super) struct SampleSummary {
    /// The sample's histogram covers the keys from `min` to `max`.
    pub(super) min: f32,
    pub(super) max: f32,
    /// The expected number of the row's `k` best keys that are in the sample.
    pub(super) expected_top_k_count: f32,
    /// The key of the [plateau](super::plateau) just below the bound that the sample gave, or a NaN if there
    /// is no such plateau. If that bound rejects only −∞, then −∞ counts as a plateau.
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

/// Returns the rank of the sampled key to use as the bound, if the sample is expected to contain `mean` of
/// the row's `k` best keys. The actual number has a Poisson distribution, so the rank includes a margin of
/// four standard deviations, plus 5.
#[inline(always)]
pub(super) fn rank_with_margin(mean: f32) -> u32 {
    // Averaging the bits of `mean` and of 1.0 halves the exponent, which gives a square root that is at most
    // about 6 % too large.
    let root = f32::from_bits((mean.to_bits() + 1f32.to_bits()) >> 1);
    // Adding `ROUNDING_BIAS` rounds the sum to an integer in the low bits.
    multiply_add(root, 4.0, mean + (5.0 + ROUNDING_BIAS)).to_bits() - ROUNDING_BIAS.to_bits()
}

impl SampleSummary {
    /// The offset of `plateau` in the stored words, for peers that read only this field.
    pub(super) const PLATEAU_OFFSET: u32 = 3;

    #[inline(always)]
    pub(super) fn buckets(self) -> LongRowBuckets {
        LongRowBuckets::from_max_and_span(self.max, self.max - self.min, 1.0)
    }

    /// Finds the bucket of the sample's histogram that contains the key of `rank`. Returns a filter whose
    /// bound is the lower edge of that bucket, and the bucket itself.
    ///
    /// # Safety
    ///
    /// All lanes of a warp must call this together, after a barrier that follows the counting of the sample.
    #[inline(always)]
    pub(super) unsafe fn filter_for_rank(
        self,
        rank: u32,
        histogram: &SharedRegion<u32>,
    ) -> (LongRowFilter, HistogramBucket) {
        let bucket = find_bucket_of_rank::<8>(histogram.get(), rank);
        let bound = self.buckets().lower_edge(bucket.index);
        // The lower edge of the last bucket is −∞, which cannot be the end of a range of buckets.
        let min_candidate = if bucket.index < BUCKETS - 1 { bound } else { self.min };
        // A sparse sample may miss all of the `k` best keys. If it is expected to contain fewer than 16 of
        // them, the candidates' buckets therefore extend above its maximum, to up to four times the sampled
        // span.
        let span =
            (self.max - min_candidate) * (16.0 * reciprocal(self.expected_top_k_count)).clamp(1.0, 4.0);
        (
            LongRowFilter::new(bound, LongRowBuckets::from_max_and_span(min_candidate + span, span, 1.0)),
            bucket,
        )
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns the position just past the last aligned group of four keys that may be sampled.
    #[inline(always)]
    fn sample_end_position(&self) -> u32 {
        self.row.end_position() & !3
    }

    /// Returns whether `round` starts inside the row. A round covers `4 * THREADS * step` positions.
    #[inline(always)]
    fn has_round(&self, round: u32, step: u32) -> bool {
        round * 4 * THREADS * step < self.sample_end_position()
    }

    /// Starts loading this thread's four keys of `round`.
    #[inline(always)]
    fn load_round(&self, round: u32, step: u32) -> SampleRound {
        // The sample consists of runs of adjacent keys, and a hash chooses one out of every `step` runs. A
        // thread computes one hash, and derives the hash of each round from it with a multiplication. The
        // constant is even, so the factor is odd, and the product loses no bits of the hash.
        let run_in_round = thread::index() / (KEYS_PER_RUN / 4);
        let hash = hash_u32(!run_in_round).wrapping_mul(round.wrapping_mul(0x3C6E_F372).wrapping_add(1));
        let run = (round * (4 * THREADS / KEYS_PER_RUN) + run_in_round) * step + hash_to_range(hash, step);
        let position = run * KEYS_PER_RUN + 4 * thread::index() % KEYS_PER_RUN;
        // Skip the head, the positions before the row's first key, which may hold anything, including NaNs.
        let position =
            if round == 0 { position.max(self.row.head_len.next_multiple_of(4)) } else { position };
        SampleRound {
            keys: load_four_keys(self.row.keys_by_position(), position, self.sample_end_position()),
            is_valid: position < self.sample_end_position(),
        }
    }

    /// Returns the sampling step: one key in every `step` is sampled.
    #[inline(always)]
    pub(super) fn sample_step(&self) -> u32 {
        let long_params = &self.row.fast_params.long_rows;
        let planned_step = if self.reader.block_count > 1 {
            long_params.multi_block_sample_step
        } else {
            long_params.sample_step
        };
        // Reduce the step if necessary, so that round 0 fits in the row.
        planned_step.min(self.row.end_position() / (4 * THREADS))
    }

    /// Starts the loads of the first rounds of the sample. In round 0, every thread has valid keys.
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

    /// Loads the remaining rounds of the sample, and returns the best key in each of this thread's columns.
    #[inline(always)]
    fn reduce_to_columns(&self, LongRowSample { step, rounds }: LongRowSample) -> LongRowSampleColumns {
        let best_of = |round: SampleRound| -> LongRowSampleColumns {
            let key = |i| self.row.normalize_key(key_bits_in_vector::<K>(round.keys, i));
            from_fn(|column| max_or_nan(key(2 * column), key(2 * column + 1)))
        };
        let mut best = best_of(rounds[0]);
        let mut add = |round: SampleRound| {
            if round.is_valid {
                let round_best = best_of(round);
                best = from_fn(|column| max_or_nan(best[column], round_best[column]));
            }
        };
        if self.has_round(1, step) {
            rounds[1..].iter().copied().for_each(&mut add);
            let mut next_round = ROUNDS_IN_FLIGHT as u32;
            while self.has_round(next_round, step) {
                from_fn::<_, ROUNDS_IN_FLIGHT, _>(|i| self.load_round(next_round + i as u32, step))
                    .into_iter()
                    .for_each(&mut add);
                // `opaque` keeps the compiler from unrolling the loop.
                next_round = opaque(next_round + ROUNDS_IN_FLIGHT as u32);
            }
        }
        best
    }

    /// Returns the minimum and the maximum of the block's columns, ignoring
    /// [outliers](super::super::row::FastRow::outlier_magnitude). The maximum is a NaN if any column is a
    /// NaN.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together.
    #[inline(always)]
    pub(super) unsafe fn sample_range(
        &self,
        [first, second]: LongRowSampleColumns,
        exchange: &mut GroupExchange,
    ) -> [f32; 2] {
        let outlier_magnitude = self.row.outlier_magnitude();
        let max_key = max_or_nan(first, second);
        let max_key = if max_key >= outlier_magnitude { -outlier_magnitude } else { max_key };
        let min_key = if first < second { first } else { second };
        let min_key = if min_key > -outlier_magnitude { min_key } else { outlier_magnitude };
        // The reduction works on ordered integers, and uses no bias here.
        let [min, biased_max] = [min_key, max_key].map(|key| F32_ORDER.ordered(key.to_bits()));
        let BiasedMinMax { min, biased_max } = ServingGroup::<THREADS, false>::SINGLE_BLOCK
            .reduce_min_max(BiasedMinMax { min, biased_max }, exchange);
        [min, biased_max].map(|ordered| f32::from_bits(F32_ORDER.bits(ordered)))
    }

    /// Finds the bound from the first sample and stores its filter. Also saves the row in shared memory, from
    /// where later steps reload it. Returns this thread's columns, in case the bound has to be retried.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after a barrier that follows the clearing of the
    /// counts.
    #[inline(always)]
    pub(super) unsafe fn find_bound(
        &self,
        sample: LongRowSample,
        bound: &mut LongRowBoundMemory,
        fallback_flag: &mut SharedRegion<u32>,
        block_memory: &mut ServingBlockMemory,
    ) -> LongRowSampleColumns {
        begin_stage!("bound");
        let step = sample.step;
        let columns = self.reduce_to_columns(sample);
        let range = self.sample_range(columns, &mut block_memory.exchange);
        self.count_sample(columns, range, [step, FIRST_SKEWED_BUCKET], bound, fallback_flag);
        if thread_index() == 0 {
            // The header is stored in `sort_arguments` whether or not the call sorts.
            self.row.store_header(&mut block_memory.sort_arguments.row_header);
        }
        block::sync();
        columns
    }

    /// Counts the sample's `columns` in a histogram from `min` to `max`, and stores the resulting
    /// [`LongRowFilter`] and [`SampleSummary`]. One key in every `step` has been sampled.
    ///
    /// The filter is marked unusable, and `fallback_flag` is set, if the sample has a NaN, if the bound
    /// admits too many keys, or if the bound is in `first_rejected_bucket` or a later bucket.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, between two barriers. The sample's histogram must be
    /// zero.
    #[inline(always)]
    pub(super) unsafe fn count_sample(
        &self,
        columns: LongRowSampleColumns,
        [min, max]: [f32; 2],
        [step, first_rejected_bucket]: [u32; 2],
        bound: &mut LongRowBoundMemory,
        fallback_flag: &mut SharedRegion<u32>,
    ) {
        let mut summary = SampleSummary { min, max, expected_top_k_count: 0.0, plateau: f32::NAN };
        let buckets = summary.buckets();
        let histogram = bound.sample_histogram.get_mut();
        columns.into_iter().for_each(|key| histogram.add(buckets.bucket_of(key), 1));
        block::sync();
        if thread_index() < WARP_SIZE {
            summary.expected_top_k_count = self.row.fast_params.k as f32 * reciprocal(step as f32);
            let (filter, bucket) = summary
                .filter_for_rank(rank_with_margin(summary.expected_top_k_count), &bound.sample_histogram);
            summary.plateau = if filter.rejects_only_neg_infinity() { f32::NEG_INFINITY } else { f32::NAN };
            let is_unusable =
                max.is_nan() | self.admits_too_many(bucket, step) | (bucket.index >= first_rejected_bucket);
            if thread_index() == 0 {
                bound.filter.store(LongRowFilter { is_usable: !is_unusable, ..filter });
                bound.sample_summary.store(summary);
                fallback_flag.get_mut().store(0, is_unusable.into());
            }
        }
    }

    /// Returns whether a bound in this `bucket` of the sample's histogram would admit too many keys. That is
    /// the case if the expected candidates exceed the capacity, or if the bucket holds over a quarter of all
    /// columns.
    #[inline(always)]
    pub(super) fn admits_too_many(&self, bucket: HistogramBucket, step: u32) -> bool {
        let may_be_plateau = bucket.index < BUCKETS && bucket.count > COLUMNS_PER_THREAD as u32 * THREADS / 4;
        let capacity = if self.is_split() {
            self.row.parameter.get().plan.slab_capacity
        } else {
            self.row.fast_params.long_rows.candidate_capacity * self.reader.block_count
        };
        may_be_plateau | ((bucket.count_before + bucket.count) * step > capacity)
    }
}
