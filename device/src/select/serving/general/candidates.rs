//! The candidates of a streamed row. They are counted as they are kept, so the first pass of their search is
//! only a scan, which one warp does.

use super::super::counts::{among_lanes, sum_of_part};
use super::buckets::Buckets;
use super::fill::{EMPTY, Slots};
use super::search::Splitter;
use super::{Memory, Row, lane, shared, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;

/// The buckets of the first pass. No plan has fewer.
const BUCKETS: u32 = WARP * WARP;

/// How a row goes on after the first pass. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Outcome(u32);

impl Outcome {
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
    pub(super) outcome: Outcome,
    pub(super) splitter: Splitter,
    /// The candidates in this block's slots.
    pub(super) kept: u32,
    /// The items of the row. There are fewer than `k` if so many keys are absent.
    pub(super) selected: u32,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn bucket_words(&self) -> Shared<u32> {
        // SAFETY: `BUCKETS` has eight words.
        unsafe { shared(Memory::BUCKETS, 8) }
    }

    /// Sets the range over which candidates are counted. Better ones count as the least, and worse ones not
    /// at all. Thread 0, and a barrier follows.
    #[inline(always)]
    pub(super) fn set_range(&self, least: u32, greatest: u32, admits_all: bool) {
        Buckets::of(least, greatest, &self.params.order, true, BUCKETS).store(self.bucket_words());
        self.group.record([least, greatest, admits_all.into(), 0]);
    }

    /// What counts a candidate.
    #[inline(always)]
    pub(super) fn counting(&self) -> impl Fn(u32) {
        let buckets = Buckets::load(self.bucket_words());
        let histogram = self.histogram();
        let (least, greatest) = buckets.range();
        move |ordered| {
            if ordered <= greatest {
                histogram.add(buckets.bucket(ordered.max(least)), 1);
            }
        }
    }

    /// What counts a candidate, and puts its ordered key and its preference into a slot, unless a ring lies
    /// there.
    #[inline(always)]
    pub(super) fn keeper(&self) -> impl Fn(u32, u32, u32) {
        let plan = &self.params.plan;
        let count = self.counting();
        let room = plan.candidates();
        let keys = self.slots();
        let preferences = keys.slice(plan.capacity, plan.capacity);
        move |at, ordered, preference| {
            count(ordered);
            if at < room {
                keys.store(at, ordered);
                preferences.store(at, preference);
            }
        }
    }

    /// Completes the last four slots with empty ones, for further passes. A barrier follows.
    #[inline(always)]
    pub(super) fn padded(&self, slots: Slots) -> Slots {
        let count = slots.count.next_multiple_of(4);
        for at in strided(slots.count + thread_index(), count, THREADS) {
            self.slots().store(at, EMPTY);
            self.slots().store(self.params.plan.capacity + at, u32::MAX);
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
    pub(super) unsafe fn first_pass(&self, is_split: bool, is_last_attempt: bool) -> FirstPass {
        begin_stage!("scan");
        block::sync();
        if thread_index() < WARP {
            shared::<u32>(Memory::COARSE, WARP).store(lane(), sum_of_part(self.histogram(), lane(), 8));
        }
        if self.group.has_peers() {
            self.group.sync();
        }
        let words = shared::<u32>(Memory::FOUND, 12);
        if thread_index() < WARP {
            let FirstPass { outcome, splitter, kept, selected } =
                self.afresh().judge(is_split, is_last_attempt);
            if thread_index() == 0 {
                words.store16(0, Vec16([splitter.least, splitter.greatest, splitter.count, splitter.rank]));
                words.store16(4, Vec16([splitter.better_ahead, splitter.ahead, 0, 0]));
                words.store16(8, Vec16([outcome.0, kept, selected, 0]));
            }
        }
        block::sync();
        let Vec16([least, greatest, count, rank]) = words.load16(0);
        let Vec16([better_ahead, ahead, ..]) = if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        let Vec16([outcome, kept, selected, _]) = words.load16(8);
        let splitter = Splitter { count, better_ahead, ahead, ..Splitter::among(least, greatest, rank) };
        FirstPass { outcome: Outcome(outcome), splitter, kept, selected }
    }

    /// The first pass. All blocks of the group come to the same outcome.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers of the group.
    #[inline(always)]
    unsafe fn judge(&self, is_split: bool, is_last_attempt: bool) -> FirstPass {
        let plan = &self.params.plan;
        let counter = self.counter(Memory::KEPT);
        let coarse = self.group.sum_of_lane(shared(Memory::COARSE, WARP));
        let of_group = self.group.kept(counter);
        let k = self.window().selected();
        let selected = k.min(of_group.all);
        let fits = of_group.most <= if is_split { plan.slab } else { plan.candidates() };
        let is_good = of_group.is_alike && fits && (of_group.all >= k || of_group.admits_all);
        let [least, greatest] = of_group.range;

        let nothing = FirstPass { outcome: Outcome::DECIDED, splitter: Splitter::NONE, kept: 0, selected: 0 };
        if !is_good && !is_last_attempt {
            return FirstPass { outcome: Outcome::MISLED, ..nothing };
        }
        // Blocks with other buckets would disagree about their barriers. Keys have changed then, and nothing
        // is selected.
        if !of_group.is_alike || selected == 0 {
            return nothing;
        }
        if is_last_attempt {
            let splitter = Splitter::among(least, greatest, selected);
            return FirstPass { outcome: Outcome::READ_AGAIN, splitter, kept: 0, selected };
        }

        // The ordered keys behind all buckets, unless one of these has the k-th.
        let part = among_lanes(coarse.all, selected);
        let mut splitter = Splitter::among(greatest + 1, u32::MAX, selected - part.before);
        let mut better_ahead = if lane() < part.index { coarse.ahead } else { 0 };
        let mut outcome = Outcome::UNDECIDED;
        if part.index < WARP {
            let fine = self.group.sum_of_lane(self.histogram().slice(WARP * part.index, WARP));
            let bucket = among_lanes(fine.all, splitter.rank);
            let (from, to) = Buckets::load(self.bucket_words()).values(WARP * part.index + bucket.index);
            // The first bucket has all better keys, too.
            splitter =
                Splitter::among(if from == least { 0 } else { from }, to, splitter.rank - bucket.before);
            splitter.count = bucket.count;
            if IN_CLUSTER {
                splitter.ahead = warp::shuffle(warp::ALL, fine.ahead, bucket.index);
                better_ahead += if lane() < bucket.index { fine.ahead } else { 0 };
            }
            if bucket.count <= Memory::ranked(THREADS) {
                outcome = Outcome::DECIDED;
            }
        }
        if IN_CLUSTER {
            splitter.better_ahead = warp::reduce_add(warp::ALL, better_ahead);
        }
        FirstPass { outcome, splitter, kept: counter.load(0), selected }
    }
}
