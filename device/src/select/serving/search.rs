//! The search for the item of a rank among the slots of a group.
//!
//! A pass divides the range that the keys really have into buckets, counts, and goes on with the bucket of that item, the *splitter*. On usual keys one
//! pass leaves a few dozen keys in the splitter. Once all keys of the splitter are equal, the slots are rewritten so that further passes go by preference.

use super::fill::{EMPTY, Extremes, Slots};
use super::group::Group;
use super::{Memory, Row, lane, own, shared};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::primitives::{Bucket, strided, warp_inclusive_sum};
use cluster_topk_abi::params::WordOrder;
use core::hint::select_unpredictable;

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
    is_tied: bool,
    tied: u32,
}

impl Splitter {
    /// That of a search among no keys.
    pub(super) const NONE: Self =
        Self { least: 0, greatest: 0, count: 0, rank: 0, better_ahead: 0, ahead: 0, is_tied: false, tied: 0 };
}

/// The value of an item if the search goes by the preferences of the key `tied`.
#[inline(always)]
pub(super) fn among_ties(tied: u32, ordered: u32, preference: u32) -> u32 {
    let of_tie = preference.saturating_add(1);
    if ordered == tied {
        of_tie
    } else if ordered < tied {
        0
    } else {
        EMPTY
    }
}

/// Buckets of equal width over the values `least..=least + span`. The `gap + 1` values from `least + gap_start` on count as one.
///
/// Half of all floats lie between −1 and 1, and few keys do. So all but the highest powers of two share a bucket with zero.
pub(super) struct Buckets {
    least: u32,
    span: u32,
    gap_start: u32,
    gap: u32,
    shift: u32,
}

impl Buckets {
    /// A gap can leave most keys in one bucket, pass after pass, so only early passes over keys have one.
    #[inline(always)]
    pub(super) fn of(least: u32, greatest: u32, order: &WordOrder, has_gap: bool, buckets: u32) -> Self {
        let (zero, kept) = (order.zero, if has_gap { order.kept_around_zero } else { u32::MAX });
        let (span, below, above) =
            (greatest.wrapping_sub(least), zero.wrapping_sub(least), greatest.wrapping_sub(zero));
        let reach = if below <= span { below.max(above).saturating_sub(kept) } else { 0 };
        let gap = below.min(reach) + above.min(reach);
        let shift = buckets.leading_zeros().saturating_add(1).saturating_sub((span - gap).leading_zeros());
        Self { least, span, gap_start: below - below.min(reach), gap, shift }
    }

    /// The bucket of a value within the range.
    #[inline(always)]
    pub(super) fn bucket(&self, value: u32) -> u32 {
        let offset = value.wrapping_sub(self.least);
        offset
            .min(offset.max(self.gap_start.wrapping_add(self.gap)).wrapping_sub(self.gap))
            .wrapping_shr(self.shift)
    }

    /// The counter of `value` among all of the block: that of its bucket, or one that nobody reads. To count under a condition would take a branch.
    #[inline(always)]
    fn counter(&self, value: u32) -> u32 {
        let (first, is_within) =
            ((Memory::HISTOGRAM - Memory::COUNTERS) / 4, value.wrapping_sub(self.least) <= self.span);
        opaque(select_unpredictable(is_within, self.bucket(value), Memory::IGNORED.wrapping_sub(first)))
            .wrapping_add(first)
    }

    /// The least and the greatest value of a bucket.
    #[inline(always)]
    pub(super) fn values(&self, bucket: u32) -> (u32, u32) {
        let last = self.span - self.gap;
        let first = bucket.wrapping_shl(self.shift).min(last);
        let last = (first | !u32::MAX.wrapping_shl(self.shift)).min(last);
        let opened = |offset: u32, is_behind| {
            self.least.wrapping_add(if is_behind { offset + self.gap } else { offset })
        };
        (opened(first, first > self.gap_start), opened(last, last >= self.gap_start))
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn histogram(&self) -> Shared<u32> {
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
        strided(4 * own(), counts.len(), 4 * THREADS).for_each(|at| counts.store16(at, Vec16([0; 4])));
    }

    /// What counts a candidate for the first pass of a search, in its bucket and in the coarse count of that.
    #[inline(always)]
    pub(super) fn counting(&self, [least, greatest]: [u32; 2]) -> impl Fn(u32) {
        let buckets = Buckets::of(least, greatest, &self.params.order, true, self.params.plan.buckets);
        let (fine, coarse) =
            (self.histogram(), self.counts().slice((Memory::COARSE - Memory::COUNTERS) / 4, WARP));
        move |ordered| {
            if ordered <= greatest {
                let bucket = buckets.bucket(ordered.max(least));
                fine.add(bucket, 1);
                coarse.add(bucket / Memory::FINE, 1);
            }
        }
    }

    /// The slots once `count` candidates have been put into them. Empty ones complete the last four, by the thread that reads them.
    #[inline(always)]
    pub(super) fn kept(&self, count: u32) -> Slots {
        let (capacity, slots) = (self.params.plan.capacity, self.slots());
        if own() == count / 4 % THREADS {
            for at in strided(count, count.next_multiple_of(4), 1) {
                slots.store(at, EMPTY);
                slots.store(capacity + at, u32::MAX);
            }
        }
        Slots { count, are_unread: false, ..Slots::UNREAD }
    }

    /// Calls `each` with the place and the values of this thread's slots, four at a time.
    #[inline(always)]
    fn each_four(&self, slots: Slots, mut each: impl FnMut(u32, [u32; 4])) {
        let values = self.slots();
        strided(4 * own(), slots.count, 4 * THREADS).for_each(|at| each(at, values.load16(at).0));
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

    /// Calls `each` with the value and the preference of each of this thread's keys in global memory, if no slots hold them.
    #[inline(always)]
    pub(super) fn each_unread(&self, slots: Slots, splitter: &Splitter, mut each: impl FnMut(u32, u32)) {
        if slots.are_unread {
            let value = |ordered, preference| {
                if splitter.is_tied { among_ties(splitter.tied, ordered, preference) } else { ordered }
            };
            let each = |ordered, preference| each(value(ordered, preference), preference);
            self.each_loose::<1>(self.window().len(), |index| index, each);
        }
    }

    /// Finds a splitter that holds the item of `rank`, and so few items that the leader can rank them. The first pass goes from `least` to `greatest`.
    /// No slot has a smaller value, unless they are candidates.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together. A barrier of the group has followed the counting, or one of the block
    /// [`clear_counts`](Self::clear_counts).
    #[inline(always)]
    pub(super) unsafe fn search(&self, slots: Slots, least: u32, greatest: u32, rank: u32) -> Splitter {
        let (mut splitter, mut pass) = (Splitter { least, greatest, rank, ..Splitter::NONE }, 0);
        loop {
            begin_stage!("count");
            let (params, has_gap) = (&self.params, pass < 2 && !splitter.is_tied);
            let buckets =
                Buckets::of(splitter.least, splitter.greatest, &params.order, has_gap, params.plan.buckets);
            let is_open = slots.are_candidates && pass == 0;
            // Keys that are read again belong to other blocks than they did in the stream.
            if !is_open || slots.are_unread {
                let counts = self.counts();
                let count = |value| counts.add(buckets.counter(value), 1);
                self.each_four(slots, |_, values| values.into_iter().for_each(count));
                self.afresh().each_unread(slots, &splitter, |value, _| {
                    count(value.max(if is_open { least } else { 0 }))
                });
                self.afresh().count_coarsely();
            }
            let is_found = self.afresh().narrow(&mut splitter, &buckets);
            if is_open && splitter.least == buckets.least {
                splitter.least = 0;
            }
            let (is_small, is_single) =
                (splitter.count <= Memory::ranked(THREADS), splitter.least == splitter.greatest);
            // Only if keys have changed are there too few in a later pass.
            if if is_found { is_small || is_single && splitter.is_tied } else { pass > 0 } {
                return splitter;
            }
            self.afresh().tighten(slots, &mut splitter);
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
        for nth in strided(own() / WARP, self.params.plan.buckets / Memory::FINE, const { THREADS / WARP }) {
            let sum = warp::reduce_add(warp::ALL, self.fine(nth).load16(4 * lane()).0.iter().sum());
            if lane() == 0 {
                shared::<u32>(Memory::COARSE, WARP).store(nth, sum);
            }
        }
        self.group.sync();
    }

    /// Narrows the splitter to its bucket in the group's histograms. Returns false, and takes the values behind all buckets, if these have too few items.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, behind a barrier of the group that has followed all counting.
    #[inline(always)]
    unsafe fn narrow(&self, splitter: &mut Splitter, buckets: &Buckets) -> bool {
        begin_stage!("scan");
        let (coarse, lane) = (shared::<u32>(Memory::COARSE, WARP), lane());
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

    /// Prepares another pass: narrows the splitter to the values that its slots have. If that is one key, they become its preferences.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the same splitter.
    #[inline(always)]
    unsafe fn tighten(&self, slots: Slots, splitter: &mut Splitter) {
        begin_stage!("tighten");
        loop {
            self.group.sync();
            self.clear_counts();
            let rewrites = splitter.least == splitter.greatest && !splitter.is_tied;
            let key = splitter.least;
            if rewrites {
                *splitter = Splitter {
                    least: 1,
                    greatest: self.window().len(),
                    is_tied: true,
                    tied: key,
                    ..*splitter
                };
            }
            let (within, mut extremes) = (splitter.least..=splitter.greatest, Extremes::NONE);
            self.each_four(slots, |at, mut values| {
                let preferences = self.preferences(slots, at, self.preference());
                if rewrites {
                    values = core::array::from_fn(|nth| among_ties(key, values[nth], preferences[nth]));
                    self.slots().store16(at, Vec16(values));
                }
                for nth in 0..4 {
                    if within.contains(&values[nth]) && preferences[nth] < self.window().len() {
                        extremes.add(values[nth], 0);
                    }
                }
            });
            // To read the keys for this would take as long as the pass that it may save.
            if slots.are_unread {
                extremes = Extremes { least: splitter.least, biased: splitter.greatest };
            }
            let Extremes { least, biased } = self.group.exchange(extremes);
            (splitter.least, splitter.greatest) = (least, biased.max(least));
            if least < biased || splitter.is_tied {
                return;
            }
        }
    }
}

/// The bucket of the item of `rank`, from 1 on, among `N` counts for each lane. It lies behind all if these have too few items.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn bucket_of<const N: u32>(counts: Shared<u32>, rank: u32) -> Bucket {
    let among_lanes = |count: u32, rank: u32| {
        let through = warp_inclusive_sum(count);
        let index = warp::ballot(warp::ALL, through < rank).count_ones();
        let before = warp::reduce_max(warp::ALL, if through < rank { through } else { 0 });
        Bucket { index, before, count: warp::shuffle(warp::ALL, count, index) }
    };
    if N == 1 {
        return among_lanes(counts.load(lane()), rank);
    }
    let of_lane = among_lanes(
        (0..N / 4).map(|nth| counts.load16(N * lane() + 4 * nth).0.iter().sum::<u32>()).sum(),
        rank,
    );
    // Each lane takes one of that lane's counts.
    let at = N * of_lane.index + lane();
    let within = among_lanes(counts.load_below(at, at, N * WARP, 0), rank - of_lane.before);
    Bucket { index: N * of_lane.index + within.index, before: of_lane.before + within.before, ..within }
}
