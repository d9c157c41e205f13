//! The candidates of a streamed row. They are counted as they are kept, so the first pass of their search is
//! only a scan, which one warp does.

use super::super::counts::{among_lanes, sum_of_part};
use super::super::memory::{Exchange, Note};
use super::buckets::Buckets;
use super::fill::{EMPTY, Slots};
use super::memory::{Counts, Memory};
use super::search::Splitter;
use super::{Row, lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;
use cluster_topk_abi::policy::ServingMemory;

/// The buckets of the first pass. No plan has fewer.
const BUCKETS: u32 = WARP * WARP;

/// How a row goes on after the first pass. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict(u32);

impl Verdict {
    /// The leader can rank the keys of the splitter.
    pub(super) const DECIDED: Self = Self(0);
    /// The search needs more passes over the candidates.
    const UNDECIDED: Self = Self(1);
    /// There are too few candidates, or too many for the slots.
    pub(super) const MISLED: Self = Self(2);
    /// That was the last attempt: the search begins anew, and reads all keys in each pass.
    pub(super) const READ_AGAIN: Self = Self(3);
}

/// What the first pass has found.
#[derive(Clone, Copy)]
pub(super) struct FirstPass {
    pub(super) verdict: Verdict,
    pub(super) splitter: Splitter,
    /// The candidates in this block's slots.
    pub(super) kept: u32,
    /// The items of the row. There are fewer than `k` if so many keys are absent.
    pub(super) selected: u32,
}

/// What counts a candidate.
#[derive(Clone, Copy)]
pub(super) struct Counter {
    buckets: Buckets,
    histogram: Shared<u32>,
}

impl Counter {
    #[inline(always)]
    pub(super) fn new(buckets: &Note<Buckets>, histogram: &mut Region<u32>) -> Self {
        Self { buckets: buckets.load(), histogram: histogram.get_mut() }
    }

    #[inline(always)]
    pub(super) fn count(self, ordered: u32) {
        let (least, greatest) = self.buckets.range();
        if ordered <= greatest {
            self.histogram.add(self.buckets.bucket(ordered.max(least)), 1);
        }
    }
}

/// What counts a candidate, and puts it into a slot.
#[derive(Clone, Copy)]
pub(super) struct Keeper {
    kept: Shared<u32>,
    counter: Counter,
    /// The slots in which no ring lies.
    keys: Shared<u32>,
    preferences: Shared<u32>,
}

impl Keeper {
    #[inline(always)]
    pub(super) fn new(
        plan: &ServingPlan,
        buckets: &Note<Buckets>,
        slots: &mut Region<u32>,
        counts: &mut Counts,
    ) -> Self {
        let kept = counts.kept.get_mut();
        let counter = Counter::new(buckets, &mut counts.histogram);
        let (slots, room) = (slots.get_mut(), plan.candidates());
        Self { kept, counter, keys: slots.slice(0, room), preferences: slots.slice(plan.capacity, room) }
    }

    /// The first of `count` further slots. They may lie behind the last.
    #[inline(always)]
    pub(super) fn reserve(self, count: u32) -> u32 {
        self.kept.fetch_add(0, count)
    }

    #[inline(always)]
    pub(super) fn keep(self, slot: u32, ordered: u32, preference: u32) {
        self.counter.count(ordered);
        if slot < self.keys.len() {
            self.keys.store(slot, ordered);
            self.preferences.store(slot, preference);
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Sets the range over which candidates are counted. Better ones count as the least, and worse ones not
    /// at all. Thread 0, and a barrier follows.
    #[inline(always)]
    pub(super) fn set_range(
        &self,
        least: u32,
        greatest: u32,
        admits_all: bool,
        buckets: &mut Note<Buckets>,
        exchange: &mut Exchange,
    ) {
        buckets.store(Buckets::of(least, greatest, &self.params.order, true, BUCKETS));
        self.group.record([least, greatest, admits_all.into(), 0], exchange);
    }

    /// Completes the last four slots with empty ones, for further passes. A barrier follows.
    #[inline(always)]
    pub(super) fn padded(&self, slots: Slots, values: &mut Region<u32>) -> Slots {
        let count = slots.count.next_multiple_of(4);
        for at in strided(slots.count + thread_index(), count, THREADS) {
            values.get_mut().store(at, EMPTY);
            values.get_mut().store(self.params.plan.capacity + at, u32::MAX);
        }
        Slots { count, ..slots }
    }

    /// Waits for the candidates of the group, and finds the bucket of the k-th.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
    #[inline(always)]
    pub(super) unsafe fn first_pass(
        &self,
        is_split: bool,
        is_last_attempt: bool,
        Memory { counts, bound, first_pass, .. }: &mut Memory,
        exchange: &Exchange,
    ) -> FirstPass {
        begin_stage!("scan");
        block::sync();
        if thread_index() < WARP {
            counts.coarse.get_mut().store(lane(), sum_of_part(counts.histogram.get(), lane(), 8));
        }
        if self.group.has_peers() {
            self.group.sync();
        }
        let words = first_pass.get_mut();
        if thread_index() < WARP {
            let FirstPass { verdict, splitter, kept, selected } =
                self.afresh().judge(is_split, is_last_attempt, counts, &bound.buckets, exchange);
            if thread_index() == 0 {
                words.store16(0, Vec16([splitter.least, splitter.greatest, splitter.count, splitter.rank]));
                words.store16(4, Vec16([splitter.better_ahead, splitter.ahead, 0, 0]));
                words.store16(8, Vec16([verdict.0, kept, selected, 0]));
            }
        }
        block::sync();
        let Vec16([least, greatest, count, rank]) = words.load16(0);
        let Vec16([better_ahead, ahead, ..]) = if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        let Vec16([verdict, kept, selected, _]) = words.load16(8);
        let splitter = Splitter { count, better_ahead, ahead, ..Splitter::among(least, greatest, rank) };
        FirstPass { verdict: Verdict(verdict), splitter, kept, selected }
    }

    /// The first pass. All blocks of the group come to the same verdict.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers of the group.
    #[inline(always)]
    unsafe fn judge(
        &self,
        is_split: bool,
        is_last_attempt: bool,
        counts: &Counts,
        buckets: &Note<Buckets>,
        exchange: &Exchange,
    ) -> FirstPass {
        let plan = &self.params.plan;
        let counter = counts.kept.get();
        let coarse = self.group.sum_of_lane(counts.coarse.get());
        let of_group = self.group.kept(counter, exchange);
        let k = self.window().selected();
        let selected = k.min(of_group.all);
        let fits = is_split || of_group.most <= plan.candidates();
        let is_good = of_group.is_alike && fits && (of_group.all >= k || of_group.admits_all);
        let [least, greatest] = of_group.range;

        let nothing = FirstPass { verdict: Verdict::DECIDED, splitter: Splitter::NONE, kept: 0, selected: 0 };
        if !is_good && !is_last_attempt {
            return FirstPass { verdict: Verdict::MISLED, ..nothing };
        }
        // Blocks with other buckets would disagree about their barriers. Keys have changed then, and nothing
        // is selected.
        if !of_group.is_alike || selected == 0 {
            return nothing;
        }
        if is_last_attempt {
            let splitter = Splitter::among(least, greatest, selected);
            return FirstPass { verdict: Verdict::READ_AGAIN, splitter, kept: 0, selected };
        }

        // The ordered keys behind all buckets, unless one of these has the k-th.
        let part = among_lanes(coarse.all, selected);
        let mut splitter = Splitter::among(greatest + 1, u32::MAX, selected - part.before);
        let mut better_ahead = if lane() < part.index { coarse.ahead } else { 0 };
        let mut verdict = Verdict::UNDECIDED;
        if part.index < WARP {
            let fine = self.group.sum_of_lane(counts.histogram.get().slice(WARP * part.index, WARP));
            let bucket = among_lanes(fine.all, splitter.rank);
            let (from, to) = buckets.load().values(WARP * part.index + bucket.index);
            // The first bucket has all better keys, too.
            splitter =
                Splitter::among(if from == least { 0 } else { from }, to, splitter.rank - bucket.before);
            splitter.count = bucket.count;
            if IN_CLUSTER {
                splitter.ahead = warp::shuffle(warp::ALL, fine.ahead, bucket.index);
                better_ahead += if lane() < bucket.index { fine.ahead } else { 0 };
            }
            if bucket.count <= ServingMemory::ranked(THREADS) {
                verdict = Verdict::DECIDED;
            }
        }
        if IN_CLUSTER {
            splitter.better_ahead = warp::reduce_add(warp::ALL, better_ahead);
        }
        FirstPass { verdict, splitter, kept: counter.load(0), selected }
    }
}
