//! The bound that the keys of a streamed row are filtered by: an item of a certain rank in the
//! [sample](super::sample). The keys within it are the *candidates*.

use super::super::counts::bucket_of;
use super::super::group::Group;
use super::super::keys::Extremes;
use super::super::memory::Exchange;
use super::super::runs::RUN;
use super::super::split::CandidateCounts;
use super::super::split::trust::{LANES_OF_RUN, is_in_doubt};
use super::buckets::Buckets;
use super::memory::{Bound, Memory};
use super::sample::Columns;
use super::{ATTEMPTS, Row, thread_index};
use crate::arch::float::reciprocal;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::Sample;

pub(super) const BUCKETS: u32 = 8 * WARP;

/// Whether a bound can be used. Only the first sample of a split row is [doubted](is_in_doubt).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    Trusted,
    InDoubt,
}

/// The search for the item of a rank among the columns of a block.
#[derive(Clone, Copy)]
struct Search {
    /// The values among which the item lies, and its rank among them.
    least: u32,
    greatest: u32,
    rank: u32,
    pass: u32,
    /// Whether values have become preferences, and the ordered key that these items share.
    is_tied: bool,
    tied: u32,
    /// The range of the first pass.
    first_range: [u32; 2],
}

impl Search {
    /// Calls `each` with the thread's values that lie within the range.
    #[inline(always)]
    fn each_within(&self, columns: &Columns, mut each: impl FnMut(u32)) {
        for (nth, &value) in columns.values.iter().enumerate() {
            if (columns.there >> nth & 1 != 0)
                & (value.wrapping_sub(self.least) <= self.greatest - self.least)
            {
                each(value);
            }
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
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
        memory: &mut Memory,
        exchange: &mut Exchange,
    ) -> Trust {
        let start_stream = || self.afresh().start_stream(&mut memory.slots, &mut memory.edges);
        let mut columns = self.sample(self.planned_sample().step, attempt, start_stream);
        begin_stage!("bound");
        let row = self.afresh();
        memory.counts.clear::<THREADS>();
        let order = &row.params.order;
        let counts = memory.bound.histogram.get_mut();
        let rank = row.planned_sample().rank;
        let mut search =
            Search { least: 0, greatest: 0, rank, pass: 0, is_tied: false, tied: 0, first_range: [0; 2] };
        let mut extremes = row.first_extremes(&columns);
        loop {
            if thread_index() < BUCKETS / 4 {
                counts.store16(4 * thread_index(), Vec16([0; 4]));
            }
            let Extremes { least, biased } = Group::<THREADS, false>::ALONE.exchange(extremes, exchange);
            (search.least, search.greatest) = (least, biased.max(least));
            if search.pass == 0 {
                search.greatest = biased.wrapping_sub(order.bias).max(least);
                search.first_range = [least, search.greatest];
            } else if least == biased && !search.is_tied {
                let row = self.afresh();
                columns = row.sample_ties(row.planned_sample().step, attempt, least);
                search =
                    Search { least: 1, greatest: row.window().len(), is_tied: true, tied: least, ..search };
            }
            let has_gap = search.pass < 2 && !search.is_tied;
            let buckets = Buckets::of(search.least, search.greatest, order, has_gap, BUCKETS);
            search.each_within(&columns, |value| counts.add(buckets.bucket(value), 1));
            block::sync();
            let verdict = memory.bound.verdict.get_mut();
            if thread_index() < WARP {
                let is_done =
                    self.afresh().end_pass(&mut search, &buckets, attempt, &mut memory.bound, exchange);
                if thread_index() == 0 {
                    verdict.store16(0, Vec16([search.least, search.greatest, search.rank, is_done.into()]));
                }
            }
            block::sync();
            let Vec16([least, greatest, rank, is_done]) = verdict.load16(0);
            if is_done != 0 {
                let is_checked = self.is_split() & (attempt == 0);
                let is_in_doubt =
                    is_checked && self.afresh().is_in_doubt(&columns, greatest, &mut memory.counts.pairs);
                return if is_in_doubt { Trust::InDoubt } else { Trust::Trusted };
            }
            search = Search { least, greatest, rank, pass: opaque(search.pass + 1), ..search };
            extremes = Extremes::NONE;
            search.each_within(&columns, |value| extremes.add(value, 0));
        }
    }

    /// Whether the columns up to the value `greatest` cast doubt on the sample.
    ///
    /// # Safety
    ///
    /// That of [`is_in_doubt`].
    #[inline(always)]
    unsafe fn is_in_doubt(&self, columns: &Columns, greatest: u32, pairs: &mut Region<u32>) -> bool {
        let passes = |nth: usize| columns.there >> nth & u32::from(columns.values[nth] <= greatest);
        let of_row = self.window().len() as f32 * reciprocal((RUN * self.planned_sample().step) as f32);
        is_in_doubt((0..4).map(passes).sum(), (of_row as u32).min(THREADS / LANES_OF_RUN), pairs)
    }

    #[inline(always)]
    fn planned_sample(&self) -> Sample {
        if self.reader().size > 1 { self.params.plan.shared_sample } else { self.params.plan.sample }
    }

    /// The first range ends where each thread has a key, or each four threads: enough for the rank, and few
    /// more.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn first_extremes(&self, columns: &Columns) -> Extremes {
        let Sample { step, rank } = self.planned_sample();
        let least = columns.values.into_iter().fold(u32::MAX, u32::min);
        let of_four =
            [1, 2].into_iter().fold(least, |best, lanes| best.min(warp::shuffle_xor(warp::ALL, best, lanes)));
        let is_rank_small = (4 * rank <= THREADS) & (16 * rank * step <= self.window().len());
        let last = if is_rank_small { of_four } else { least };
        Extremes { least, biased: last.wrapping_add(self.params.order.bias) }
    }

    /// Narrows the search by the counts of a pass. If that ends it, sets the bound and returns true.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers.
    #[inline(always)]
    unsafe fn end_pass(
        &self,
        search: &mut Search,
        buckets: &Buckets,
        attempt: u32,
        bound: &mut Bound,
        exchange: &mut Exchange,
    ) -> bool {
        let Sample { step, rank } = self.planned_sample();
        let bucket = bucket_of::<8>(bound.histogram.get(), search.rank);
        search.rank -= bucket.before;
        let [least, mut greatest] = search.first_range;
        let mut cutoff = Cutoff::ALL;
        if bucket.index < BUCKETS {
            (search.least, search.greatest) = buckets.values(bucket.index);
            let is_close = bucket.count <= search.rank + Sample::slack(rank);
            let is_one_item = search.is_tied && search.least == search.greatest;
            if !is_close && !is_one_item {
                return false;
            }
            cutoff = if search.is_tied {
                Cutoff { ordered: search.tied, preference: search.greatest + step }
            } else {
                Cutoff { ordered: search.greatest, preference: u32::MAX }
            };
            greatest = cutoff.ordered;
        } else if search.pass == 0 && search.greatest < u32::MAX {
            (search.least, search.greatest) = (search.greatest + 1, u32::MAX);
            return false;
        }
        if attempt == ATTEMPTS {
            cutoff = Cutoff::ALL;
        }
        // A thin sample may have none of the k best, so the range reaches beyond its best key, by a power of
        // two at most. Empty slots lie behind it.
        let greatest = greatest.min(u32::MAX - 1);
        let least = least.min(greatest);
        let reach = (greatest - least).min(self.params.order.kept_around_zero / 8);
        if thread_index() == 0 {
            self.set_cutoff(cutoff, &mut bound.cutoff);
            self.set_range(
                least.saturating_sub(reach),
                greatest,
                cutoff == Cutoff::ALL,
                &mut bound.buckets,
                exchange,
            );
        }
        true
    }
}
