//! The sample of a long row, and the bound that it gives.
//!
//! All blocks of a row take the same sample, so they get the same bound without an exchange. A thread keeps
//! the best key of each of two *columns*. That hardly loosens the bound of independent keys. If adjacent keys
//! resemble each other, a sample is less certain, and then it doubles the margin.

use super::super::buckets::ROUNDING;
use super::super::row::ORDER;
use super::LongRow;
use super::filter::{BUCKETS, Buckets, Filter};
use super::memory::Bound;
use crate::arch::float::{max_or_nan, multiply_add, reciprocal};
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{Vec16, begin_stage, block, opaque};
use crate::primitives::Bucket;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::vectors::key_of_vector;
use crate::select::serving::counts::bucket_of;
use crate::select::serving::group::Group;
use crate::select::serving::keys::Extremes;
use crate::select::serving::memory::{BlockMemory, Exchange, Noted};
use crate::select::serving::runs::{ROUNDS, RUN, drawn, load_four};
use crate::select::serving::thread_index;
use cluster_topk_abi::scrambled;
use core::array::from_fn;

const COLUMNS: usize = 2;
/// With a bound from this bucket on, a few great keys have stretched the range, as among probabilities. Most
/// candidates would share a bucket.
pub(super) const STEEP: u32 = BUCKETS - BUCKETS / 16;

/// The best key of each of a thread's columns, or a NaN.
pub(super) type Columns = [f32; COLUMNS];

/// A thread's keys of the first rounds. Their loads may still be under way.
pub(super) struct Sample {
    step: u32,
    rounds: [Round; ROUNDS],
}

#[derive(Clone, Copy)]
struct Round {
    keys: Vec16,
    is_there: bool,
}

/// What a bound follows from, besides the counts of the sample.
#[derive(Clone, Copy)]
pub(super) struct Sampled {
    pub(super) least: f32,
    pub(super) top: f32,
    /// How many of the `k` best keys the sample is expected to have.
    pub(super) mean: f32,
    /// The key just below the first bound, if that is a [plateau](super::plateau). Otherwise a NaN.
    pub(super) plateau: f32,
}

impl Noted for Sampled {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16([self.least, self.top, self.mean, self.plateau].map(f32::to_bits)));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let [least, top, mean, plateau] = words.load16(0).0.map(f32::from_bits);
        Self { least, top, mean, plateau }
    }
}

/// The rank of the sampled key that bounds the `k` best, of which a sample has so many in the `mean`. That
/// count is Poisson's, and the rank has four standard deviations to spare.
#[inline(always)]
pub(super) fn safe_rank(mean: f32) -> u32 {
    // Half of the exponent gives a root that is at most 6 % too great.
    let root = f32::from_bits((mean.to_bits() + 1f32.to_bits()) >> 1);
    multiply_add(root, 4.0, mean + (5.0 + ROUNDING)).to_bits() - ROUNDING.to_bits()
}

impl Sampled {
    /// The word of the plateau, which peers read.
    pub(super) const PLATEAU: u32 = 3;

    #[inline(always)]
    pub(super) fn buckets(self) -> Buckets {
        Buckets::below(self.top, self.top - self.least, 1.0)
    }

    /// The filter for the keys up to the sampled one of `rank`, and that one's bucket.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, behind the barrier that has followed the counting.
    #[inline(always)]
    pub(super) unsafe fn filter(self, rank: u32, histogram: &Region<u32>) -> (Filter, Bucket) {
        let bucket = bucket_of::<8>(histogram.get(), rank);
        let bound = self.buckets().floor(bucket.index);
        let least = if bucket.index < BUCKETS - 1 { bound } else { self.least };
        // A thin sample may have none of the k best, so the candidates' buckets then reach beyond its top.
        let span = (self.top - least) * (16.0 * reciprocal(self.mean)).clamp(1.0, 4.0);
        (Filter::new(bound, Buckets::below(least + span, span, 1.0)), bucket)
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The position behind the last four keys that may be sampled.
    #[inline(always)]
    fn sampled_end(&self) -> u32 {
        self.row.end() & !3
    }

    #[inline(always)]
    fn has_round(&self, round: u32, step: u32) -> bool {
        round * 4 * THREADS * step < self.sampled_end()
    }

    #[inline(always)]
    fn load_round(&self, round: u32, step: u32) -> Round {
        // One hash serves all rounds of a thread.
        let of_first_round = thread::index() / (RUN / 4);
        let hash = scrambled(!of_first_round).wrapping_mul(round.wrapping_mul(0x3C6E_F372).wrapping_add(1));
        let run = (round * (4 * THREADS / RUN) + of_first_round) * step + drawn(hash, step);
        let at = run * RUN + 4 * thread::index() % RUN;
        // What lies before the row may be anything, such as NaNs.
        let at = if round == 0 { at.max(self.row.head.next_multiple_of(4)) } else { at };
        Round { keys: load_four(self.row.keys(), at, self.sampled_end()), is_there: at < self.sampled_end() }
    }

    /// One of so many keys is sampled.
    #[inline(always)]
    pub(super) fn step(&self) -> u32 {
        let long = &self.row.rows.long;
        let planned = if self.reader.size > 1 { long.shared_step } else { long.step };
        planned.min(self.row.end() / (4 * THREADS))
    }

    /// Starts the loads of the first rounds. Every thread has keys in the very first.
    #[inline(always)]
    pub(super) fn load_sample(&self) -> Sample {
        begin_stage!("long");
        let step = self.step();
        let mut rounds = [Round { keys: Vec16([0; 4]), is_there: false }; ROUNDS];
        rounds[0] = self.load_round(0, step);
        if self.has_round(1, step) {
            rounds[1] = self.load_round(1, step);
            if self.has_round(2, step) {
                (rounds[2], rounds[3]) = (self.load_round(2, step), self.load_round(3, step));
            }
        }
        Sample { step, rounds }
    }

    #[inline(always)]
    fn columns(&self, Sample { step, rounds }: Sample) -> Columns {
        let best_of = |round: Round| -> Columns {
            let key = |nth| self.row.signed(key_of_vector::<K>(round.keys, nth));
            from_fn(|column| max_or_nan(key(2 * column), key(2 * column + 1)))
        };
        let mut best = best_of(rounds[0]);
        let mut add = |round: Round| {
            if round.is_there {
                let of_round = best_of(round);
                best = from_fn(|column| max_or_nan(best[column], of_round[column]));
            }
        };
        if self.has_round(1, step) {
            rounds[1..].iter().copied().for_each(&mut add);
            let mut next = ROUNDS as u32;
            while self.has_round(next, step) {
                from_fn::<_, ROUNDS, _>(|nth| self.load_round(next + nth as u32, step))
                    .into_iter()
                    .for_each(&mut add);
                next = opaque(next + ROUNDS as u32);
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
    pub(super) unsafe fn range(&self, [first, second]: Columns, exchange: &mut Exchange) -> [f32; 2] {
        let huge = self.row.huge();
        let top = max_or_nan(first, second);
        let top = if top >= huge { -huge } else { top };
        let least = if first < second { first } else { second };
        let least = if least > -huge { least } else { huge };
        let [least, biased] = [least, top].map(|key| ORDER.ordered(key.to_bits()));
        let Extremes { least, biased } =
            Group::<THREADS, false>::ALONE.exchange(Extremes { least, biased }, exchange);
        [least, biased].map(|ordered| f32::from_bits(ORDER.bits(ordered)))
    }

    /// Finds the bound of the first sample, and notes the row.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the clearing of the counts.
    #[inline(always)]
    pub(super) unsafe fn find_bound(
        &self,
        sample: Sample,
        bound: &mut Bound,
        obstacles: &mut Region<u32>,
        of_block: &mut BlockMemory,
    ) -> Columns {
        begin_stage!("bound");
        let step = sample.step;
        let columns = self.columns(sample);
        let range = self.range(columns, &mut of_block.exchange);
        self.count_sample(columns, range, [step, STEEP], bound, obstacles);
        if thread_index() == 0 {
            self.row.note(&mut of_block.for_sort.row);
        }
        block::sync();
        columns
    }

    /// Counts a sample of this `step` over a range, and stores the [`Filter`]. That is closed, with an
    /// obstacle, if the sample has a NaN, or its bound leaves too many keys, or lies in bucket `too_far` or
    /// behind.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers. The histogram is clear.
    #[inline(always)]
    pub(super) unsafe fn count_sample(
        &self,
        columns: Columns,
        [least, top]: [f32; 2],
        [step, too_far]: [u32; 2],
        bound: &mut Bound,
        obstacles: &mut Region<u32>,
    ) {
        let mut sampled = Sampled { least, top, mean: 0.0, plateau: f32::NAN };
        let buckets = sampled.buckets();
        let histogram = bound.histogram.get_mut();
        columns.into_iter().for_each(|key| histogram.add(buckets.bucket(key), 1));
        block::sync();
        if thread_index() < WARP {
            sampled.mean = self.row.rows.k as f32 * reciprocal(step as f32);
            let (filter, bucket) = sampled.filter(safe_rank(sampled.mean), &bound.histogram);
            sampled.plateau = if filter.admits_all_others() { f32::NEG_INFINITY } else { f32::NAN };
            let is_obstacle = top.is_nan() | self.is_crowded(bucket, step) | (bucket.index >= too_far);
            if thread_index() == 0 {
                bound.filter.store(Filter { is_open: !is_obstacle, ..filter });
                bound.sampled.store(sampled);
                obstacles.get_mut().store(0, is_obstacle.into());
            }
        }
    }

    /// Whether a bound in this bucket of a sample leaves too many keys.
    #[inline(always)]
    pub(super) fn is_crowded(&self, bucket: Bucket, step: u32) -> bool {
        let is_plateau = bucket.index < BUCKETS && bucket.count > COLUMNS as u32 * THREADS / 4;
        let room = if self.is_split() {
            self.row.parameter.get().plan.slab
        } else {
            self.row.rows.long.room * self.reader.size
        };
        is_plateau | ((bucket.before + bucket.count) * step > room)
    }
}
