//! The search for the item of a rank among the slots of a group.
//!
//! A pass divides the range that the keys really have into buckets, counts, and goes on with the bucket of
//! that item, the *splitter*. On usual keys one pass leaves a few dozen keys in the splitter. Once all keys
//! of the splitter are equal, the slots are rewritten so that further passes go by preference.

use super::super::counts::bucket_of;
use super::super::group::Group;
use super::super::keys::Extremes;
use super::buckets::{Buckets, among_ties};
use super::fill::{EMPTY, Slots};
use super::{Memory, Row, lane, shared, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::primitives::{Bucket, strided};
use core::array::from_fn;

/// The values of the slots among which the item lies.
#[derive(Clone, Copy)]
pub(super) struct Splitter {
    pub(super) least: u32,
    pub(super) greatest: u32,
    /// The slots of the group with these values, and the item's rank among them.
    pub(super) count: u32,
    pub(super) rank: u32,
    /// How many slots the blocks of a lower rank have with better values, and with the values of this range.
    pub(super) better_ahead: u32,
    pub(super) ahead: u32,
    /// Whether values have become preferences, and the ordered key that all those slots then share.
    pub(super) is_tied: bool,
    pub(super) tied: u32,
}

impl Splitter {
    /// That of a search among no keys.
    pub(super) const NONE: Self = Self::among(0, 0, 0);

    /// The beginning of a search for the item of `rank` among these values.
    #[inline(always)]
    pub(super) const fn among(least: u32, greatest: u32, rank: u32) -> Self {
        Self { least, greatest, count: 0, rank, better_ahead: 0, ahead: 0, is_tied: false, tied: 0 }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    pub(super) fn histogram(&self) -> Shared<u32> {
        // SAFETY: the plan has made `HISTOGRAM` a word for each bucket.
        unsafe { shared(Memory::HISTOGRAM, self.params.plan.buckets) }
    }

    /// One of the block's counters.
    #[inline(always)]
    pub(super) fn counter(&self, nth: u32) -> Shared<u32> {
        // SAFETY: `COUNTERS` has four words.
        unsafe { shared(Memory::COUNTERS + 4 * (nth % 4), 1) }
    }

    /// The counters and the histogram.
    #[inline(always)]
    fn counts(&self) -> Shared<u32> {
        // SAFETY: these parts are adjacent, and the last has a word for each bucket.
        unsafe {
            shared(Memory::COUNTERS, (Memory::HISTOGRAM - Memory::COUNTERS) / 4 + self.params.plan.buckets)
        }
    }

    /// Clears them. A barrier follows.
    #[inline(always)]
    pub(super) fn clear_counts(&self) {
        let counts = self.counts();
        strided(4 * thread_index(), counts.len(), 4 * THREADS)
            .for_each(|at| counts.store16(at, Vec16([0; 4])));
    }

    /// Calls `each` with the place and the values of this thread's slots, four at a time.
    #[inline(always)]
    fn each_four(&self, slots: Slots, mut each: impl FnMut(u32, [u32; 4])) {
        let values = self.slots();
        strided(4 * thread_index(), slots.count, 4 * THREADS).for_each(|at| each(at, values.load16(at).0));
    }

    /// The preferences of the four slots from `at` on.
    #[inline(always)]
    fn preferences(&self, slots: Slots, at: u32, preference: Preference) -> [u32; 4] {
        if slots.are_adjacent {
            preference.of_four(slots.first.wrapping_add(at))
        } else {
            self.slots().load16(self.params.plan.capacity + at).0
        }
    }

    /// Calls `each` with the value and the preference of each of this thread's keys in global memory, if no
    /// slots hold them.
    #[inline(always)]
    pub(super) fn each_unread(&self, slots: Slots, splitter: &Splitter, mut each: impl FnMut(u32, u32)) {
        if slots.are_unread {
            let value = |ordered, preference| {
                if splitter.is_tied { among_ties(splitter.tied, ordered, preference) } else { ordered }
            };
            let each = |ordered, preference| each(value(ordered, preference), preference);
            self.afresh().each_loose::<1>(each);
        }
    }

    /// Narrows a splitter to so few items that the leader can rank them. The search has had `pass` passes.
    /// Before the first, no slot has a smaller value than the splitter's least, but keys that are read
    /// again may have.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together. Before the first pass, a barrier of the block has followed
    /// [`clear_counts`](Self::clear_counts).
    #[inline(always)]
    pub(super) unsafe fn search(&self, slots: Slots, mut splitter: Splitter, mut pass: u32) -> Splitter {
        loop {
            if pass > 0 {
                self.afresh().tighten(slots, &mut splitter);
            }
            begin_stage!("count");
            let has_gap = pass < 2 && !splitter.is_tied;
            let buckets = Buckets::of(
                splitter.least,
                splitter.greatest,
                &self.params.order,
                has_gap,
                self.params.plan.buckets,
            );
            // The first bucket then has all better keys, too.
            let is_open = slots.are_unread && pass == 0;
            let least = splitter.least;
            let counts = self.counts();
            let count = |value| counts.add(buckets.counter(value), 1);
            self.each_four(slots, |_, values| values.into_iter().for_each(count));
            self.each_unread(slots, &splitter, |value, _| count(value.max(if is_open { least } else { 0 })));
            self.afresh().count_coarsely();
            let is_found = self.afresh().narrow(&mut splitter, &buckets);
            if is_open && splitter.least == least {
                splitter.least = 0;
            }
            let is_small = splitter.count <= Memory::ranked(THREADS);
            let is_one_item = splitter.is_tied && splitter.least == splitter.greatest;
            // Only if keys have changed are there too few in a later pass.
            let is_done = if is_found { is_small || is_one_item } else { pass > 0 };
            if is_done {
                return splitter;
            }
            pass += 1;
        }
    }

    /// Part `nth` of the histogram.
    #[inline(always)]
    fn fine(&self, nth: u32) -> Shared<u32> {
        self.histogram().slice(nth * Memory::FINE, Memory::FINE)
    }

    /// Adds up each part of the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted.
    #[inline(always)]
    unsafe fn count_coarsely(&self) {
        block::sync();
        for nth in
            strided(thread_index() / WARP, self.params.plan.buckets / Memory::FINE, const { THREADS / WARP })
        {
            let sum = warp::reduce_add(warp::ALL, self.fine(nth).load16(4 * lane()).0.iter().sum());
            if lane() == 0 {
                shared::<u32>(Memory::COARSE, WARP).store(nth, sum);
            }
        }
        self.group.sync();
    }

    /// Narrows the splitter to its bucket in the group's histograms. Returns false, and takes the values
    /// behind all buckets, if these have too few items.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, behind a barrier of the group that has followed all
    /// counting.
    #[inline(always)]
    unsafe fn narrow(&self, splitter: &mut Splitter, buckets: &Buckets) -> bool {
        begin_stage!("scan");
        let coarse = shared::<u32>(Memory::COARSE, WARP);
        let lane = lane();
        let parts = self.params.plan.buckets / Memory::FINE;
        let mut level = |counts: Shared<u32>, level, find: &dyn Fn(Shared<u32>, u32) -> Bucket| {
            let bucket = find(self.group.add_up(counts, level), splitter.rank);
            if self.group.has_peers() {
                let ahead = Group::<THREADS, IN_CLUSTER>::sums(counts, 2 * level + 1);
                let before =
                    strided(lane, bucket.index.min(ahead.len()), WARP).map(|at| ahead.load(at)).sum();
                splitter.better_ahead += warp::reduce_add(warp::ALL, before);
                splitter.ahead = ahead.load(bucket.index % ahead.len());
            }
            (splitter.rank, splitter.count) = (splitter.rank - bucket.before, bucket.count);
            bucket.index
        };
        let part = level(coarse, 0, &|counts, rank| bucket_of::<1>(counts, rank));
        if part >= parts {
            (splitter.least, splitter.greatest) = (splitter.greatest.saturating_add(1), u32::MAX);
            return false;
        }
        let bucket = level(self.fine(part), 1, &|counts, rank| bucket_of::<4>(counts, rank));
        (splitter.least, splitter.greatest) = buckets.values(part * Memory::FINE + bucket);
        true
    }

    /// Prepares another pass: narrows the splitter to the values that its slots have. If that is one key,
    /// they become its preferences.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the same splitter.
    #[inline(always)]
    unsafe fn tighten(&self, slots: Slots, splitter: &mut Splitter) {
        begin_stage!("tighten");
        self.group.sync();
        self.clear_counts();
        loop {
            if splitter.least == splitter.greatest && !splitter.is_tied {
                self.rewrite_as_ties(slots, splitter);
            }
            let extremes = if slots.are_unread {
                // To read the keys for this would take as long as the pass that it may save.
                Extremes { least: splitter.least, biased: splitter.greatest }
            } else {
                self.extremes_within(slots, splitter)
            };
            let Extremes { least, biased } = self.group.exchange(extremes);
            (splitter.least, splitter.greatest) = (least, biased.max(least));
            if least < biased || splitter.is_tied {
                return;
            }
            // The next exchange overwrites what others may still be reading.
            self.group.sync();
        }
    }

    /// Replaces the values of this thread's slots by those [among the ties](among_ties) with the splitter's
    /// one key.
    #[inline(always)]
    fn rewrite_as_ties(&self, slots: Slots, splitter: &mut Splitter) {
        let key = splitter.least;
        let preference = self.preference();
        let values = self.slots();
        *splitter =
            Splitter { least: 1, greatest: self.window().len(), is_tied: true, tied: key, ..*splitter };
        self.each_four(slots, |at, keys| {
            let preferences = self.preferences(slots, at, preference);
            values.store16(at, Vec16(from_fn(|nth| among_ties(key, keys[nth], preferences[nth]))));
        });
    }

    /// The extremes of this thread's slots that lie within the splitter.
    #[inline(always)]
    fn extremes_within(&self, slots: Slots, splitter: &Splitter) -> Extremes {
        let Splitter { least, greatest, .. } = *splitter;
        // The distances from both ends. Those of a value outside the splitter wrap around, and exceed its
        // width.
        let mut distances = [u32::MAX; 2];
        let mut add = |value: u32| {
            distances =
                [distances[0].min(value.wrapping_sub(least)), distances[1].min(greatest.wrapping_sub(value))];
        };
        if greatest == EMPTY {
            let preference = self.preference();
            self.each_four(slots, |at, values| {
                let preferences = self.preferences(slots, at, preference);
                (0..4)
                    .filter(|&nth| preferences[nth] <= preference.greatest())
                    .for_each(|nth| add(values[nth]));
            });
        } else {
            self.each_four(slots, |_, values| values.into_iter().for_each(&mut add));
        }
        // With a splitter of all values, a thread without any has the distances that give no extremes.
        let [above, below] = distances;
        if above <= greatest - least {
            Extremes { least: least + above, biased: greatest - below }
        } else {
            Extremes::NONE
        }
    }
}
