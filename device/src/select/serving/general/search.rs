//! The search for the item of a rank among the slots of a group.
//!
//! A pass divides the range that the keys really have into buckets, counts, and goes on with the bucket of
//! that item, the *splitter*. On usual keys one pass leaves a few dozen keys in the splitter. Once all keys
//! of the splitter are equal, the slots are rewritten so that further passes go by preference.

use super::super::counts::bucket_of;
use super::super::keys::Extremes;
use super::super::memory::{ClusterSums, Exchange};
use super::super::split::CandidateCounts;
use super::buckets::{Buckets, among_ties};
use super::fill::{EMPTY, Slots};
use super::memory::{Counts, Memory, Sums};
use super::{Row, lane, thread_index};
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::ties::Preference;
use crate::primitives::{Bucket, strided};
use cluster_topk_abi::policy::ServingMemory;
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

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `each` with the place and the values of this thread's slots, four at a time.
    #[inline(always)]
    fn each_four(&self, slots: Slots, values: ReadOnly<u32>, mut each: impl FnMut(u32, [u32; 4])) {
        strided(4 * thread_index(), slots.count, 4 * THREADS).for_each(|at| each(at, values.load16(at).0));
    }

    /// The preferences of the four slots from `at` on.
    #[inline(always)]
    fn preferences(&self, slots: Slots, values: ReadOnly<u32>, at: u32, preference: Preference) -> [u32; 4] {
        if slots.are_adjacent {
            preference.of_four(slots.first.wrapping_add(at))
        } else {
            values.load16(self.params.plan.capacity + at).0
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
    /// the clearing of the counts.
    #[inline(always)]
    pub(super) unsafe fn search(
        &self,
        slots: Slots,
        mut splitter: Splitter,
        mut pass: u32,
        Memory { counts, sums, slots: values, .. }: &mut Memory,
        exchange: &mut Exchange,
    ) -> Splitter {
        loop {
            if pass > 0 {
                self.afresh().tighten(slots, &mut splitter, values, counts, exchange);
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
            let count = counts.counting(&buckets);
            self.each_four(slots, values.get(), |_, four| four.into_iter().for_each(count));
            self.each_unread(slots, &splitter, |value, _| count(value.max(if is_open { least } else { 0 })));
            self.afresh().count_coarsely(counts);
            let is_found = self.afresh().narrow(&mut splitter, &buckets, counts, sums);
            if is_open && splitter.least == least {
                splitter.least = 0;
            }
            let is_small = splitter.count <= ServingMemory::ranked(THREADS);
            let is_one_item = splitter.is_tied && splitter.least == splitter.greatest;
            // Only if keys have changed are there too few in a later pass.
            let is_done = if is_found { is_small || is_one_item } else { pass > 0 };
            if is_done {
                return splitter;
            }
            pass += 1;
        }
    }

    /// Adds up each part of the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted.
    #[inline(always)]
    unsafe fn count_coarsely(&self, counts: &mut Counts) {
        block::sync();
        for nth in strided(
            thread_index() / WARP,
            self.params.plan.buckets / ServingMemory::FINE,
            const { THREADS / WARP },
        ) {
            let sum = warp::reduce_add(
                warp::ALL,
                part_of(&counts.histogram, nth).load16(4 * lane()).0.iter().sum(),
            );
            if lane() == 0 {
                counts.coarse.get_mut().store(nth, sum);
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
    unsafe fn narrow(
        &self,
        splitter: &mut Splitter,
        buckets: &Buckets,
        counts: &Counts,
        sums: &mut Sums,
    ) -> bool {
        begin_stage!("scan");
        let coarse = counts.coarse.get();
        let lane = lane();
        let parts = self.params.plan.buckets / ServingMemory::FINE;
        let mut level =
            |counts: ReadOnly<u32>, sums: &mut ClusterSums, find: &dyn Fn(ReadOnly<u32>, u32) -> Bucket| {
                let bucket = find(self.group.add_up(counts, sums), splitter.rank);
                if self.group.has_peers() {
                    let ahead = sums.ahead.get();
                    let before =
                        strided(lane, bucket.index.min(ahead.len()), WARP).map(|at| ahead.load(at)).sum();
                    splitter.better_ahead += warp::reduce_add(warp::ALL, before);
                    splitter.ahead = ahead.load(bucket.index % ahead.len());
                }
                (splitter.rank, splitter.count) = (splitter.rank - bucket.before, bucket.count);
                bucket.index
            };
        let part = level(coarse, &mut sums.coarse, &|counts, rank| bucket_of::<1>(counts, rank));
        if part >= parts {
            (splitter.least, splitter.greatest) = (splitter.greatest.saturating_add(1), u32::MAX);
            return false;
        }
        let bucket = level(part_of(&counts.histogram, part), &mut sums.fine, &|counts, rank| {
            bucket_of::<4>(counts, rank)
        });
        (splitter.least, splitter.greatest) = buckets.values(part * ServingMemory::FINE + bucket);
        true
    }

    /// Prepares another pass: narrows the splitter to the values that its slots have. If that is one key,
    /// they become its preferences.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the same splitter.
    #[inline(always)]
    unsafe fn tighten(
        &self,
        slots: Slots,
        splitter: &mut Splitter,
        values: &mut Region<u32>,
        counts: &mut Counts,
        exchange: &mut Exchange,
    ) {
        begin_stage!("tighten");
        self.group.sync();
        counts.clear::<THREADS>();
        loop {
            if splitter.least == splitter.greatest && !splitter.is_tied {
                self.rewrite_as_ties(slots, splitter, values);
            }
            let extremes = if slots.are_unread {
                // To read the keys for this would take as long as the pass that it may save.
                Extremes { least: splitter.least, biased: splitter.greatest }
            } else {
                self.extremes_within(slots, splitter, values.get())
            };
            let Extremes { least, biased } = self.group.exchange(extremes, exchange);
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
    fn rewrite_as_ties(&self, slots: Slots, splitter: &mut Splitter, values: &mut Region<u32>) {
        let key = splitter.least;
        let preference = self.preference();
        let values = values.get_mut();
        *splitter =
            Splitter { least: 1, greatest: self.window().len(), is_tied: true, tied: key, ..*splitter };
        self.each_four(slots, ReadOnly::of(values), |at, keys| {
            let preferences = self.preferences(slots, ReadOnly::of(values), at, preference);
            values.store16(at, Vec16(from_fn(|nth| among_ties(key, keys[nth], preferences[nth]))));
        });
    }

    /// The extremes of this thread's slots that lie within the splitter.
    #[inline(always)]
    fn extremes_within(&self, slots: Slots, splitter: &Splitter, values: ReadOnly<u32>) -> Extremes {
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
            self.each_four(slots, values, |at, four| {
                let preferences = self.preferences(slots, values, at, preference);
                (0..4)
                    .filter(|&nth| preferences[nth] <= preference.greatest())
                    .for_each(|nth| add(four[nth]));
            });
        } else {
            self.each_four(slots, values, |_, four| four.into_iter().for_each(&mut add));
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

/// Part `nth` of the histogram.
#[inline(always)]
fn part_of(histogram: &Region<u32>, nth: u32) -> ReadOnly<u32> {
    histogram.get().slice(nth * ServingMemory::FINE, ServingMemory::FINE)
}
