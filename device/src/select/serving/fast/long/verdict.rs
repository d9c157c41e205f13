//! What the counts of the candidates say. One warp of each block decides, and all blocks of a cluster decide
//! alike, since they read the same counts.

use super::LongRow;
use super::filter::{BUCKETS, Filter};
use super::memory::{Bound, Counts, Memory};
use super::sample::{Sampled, safe_rank};
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::Bucket;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::ReadOnly;
use crate::select::serving::counts::bucket_of;
use crate::select::serving::memory::ClusterSums;
use crate::select::serving::{IS_ASCENDING, lane, thread_index};
use cluster_topk_abi::params::FastRows;

/// A row is streamed at most so often: with the sample's bound, with a looser one, and with the exact one
/// that the counts of too many candidates give.
const STREAMS: u32 = 3;
/// The most passes, including those over the candidates alone.
const PASSES: u32 = 6;

/// How a row goes on. It passes through shared memory, so it is a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict(u32);

impl Verdict {
    /// The keys of the splitter can be ranked.
    pub(super) const DECIDED: Self = Self(0);
    /// They are too many for that.
    const CROWDED: Self = Self(1);
    /// There are too few candidates, or too many for the slots. The filter has a new bound.
    pub(super) const MISLED: Self = Self(2);
    /// The row is left to the general path.
    pub(super) const HOPELESS: Self = Self(3);
    /// Another block of the split row selects.
    pub(super) const HANDED_OVER: Self = Self(4);
    /// There are too few candidates, but the first bound lay just above a [plateau](super::plateau).
    pub(super) const ON_PLATEAU: Self = Self(5);
    /// The block cannot hand over its candidates of a split row.
    pub(super) const IN_TROUBLE: Self = Self(6);
}

/// The bucket of the k-th key, as a block of the group sees it.
#[derive(Clone, Copy)]
pub(super) struct Splitter {
    pub(super) bucket: u32,
    /// The group's keys in it, and how many of them are selected.
    pub(super) count: u32,
    pub(super) wanted: u32,
    /// How many keys the blocks of a lower rank have in better buckets, and in this one.
    pub(super) better_ahead: u32,
    pub(super) ahead: u32,
    /// The candidates of this block.
    pub(super) kept: u32,
}

impl Splitter {
    pub(super) const NONE: Self = Self { bucket: 0, count: 0, wanted: 0, better_ahead: 0, ahead: 0, kept: 0 };

    /// One that is behind all buckets, so that all candidates are selected. If the row has fewer items than
    /// `k`, it is so many buckets further behind: no register is free for that number.
    #[inline(always)]
    pub(super) fn behind_all(kept: u32, better_ahead: u32, missing: u32) -> Self {
        Self { bucket: BUCKETS + missing, better_ahead, kept, ..Self::NONE }
    }

    /// How many items the row has fewer than `k`.
    #[inline(always)]
    pub(super) fn missing(self) -> u32 {
        self.bucket.saturating_sub(BUCKETS)
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Waits for the counts of the group, and judges this `pass`. A block has had `room` for so many
    /// candidates.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
    #[inline(always)]
    pub(super) unsafe fn judge(
        &self,
        pass: u32,
        room: u32,
        Memory { bound, counts, sums, verdict, slots, .. }: &mut Memory,
    ) -> (Verdict, Splitter) {
        begin_stage!("scan");
        let words = verdict.get_mut();
        self.group().sync();
        let kept = counts.kept.get().load(0);
        let of_member = self.add_up(counts, sums);
        if thread_index() < WARP {
            let k = self.row.rows.k;
            let bucket = bucket_of::<8>(if IN_CLUSTER { sums.all.get() } else { counts.histogram.get() }, k);
            let [most_kept, obstacles] =
                of_member.map(|count| if IN_CLUSTER { warp::reduce_max(warp::ALL, count) } else { count });
            let is_decided = (obstacles == 0)
                & (bucket.index < BUCKETS)
                & (most_kept <= room)
                & (bucket.count <= FastRows::RANKED);
            let verdict = if is_decided {
                Verdict::DECIDED
            } else if obstacles != 0 {
                Verdict::HOPELESS
            } else {
                self.next_pass(pass, bucket, most_kept > room, bound)
            };
            let ahead = if IN_CLUSTER { Self::ahead(bucket.index, sums.ahead.get()) } else { [0; 2] };
            if thread_index() == 0 {
                words.store16(0, Vec16([verdict.0, bucket.index, bucket.count, k - bucket.before]));
                if IN_CLUSTER {
                    words.store16(4, Vec16([ahead[0], ahead[1], 0, 0]));
                }
            }
        } else if IS_ASCENDING {
            self.clear_bitmap(kept, &mut slots.bitmap);
        }
        block::sync();
        let Vec16([verdict, bucket, count, wanted]) = words.load16(0);
        let Vec16([better_ahead, ahead, ..]) = if IN_CLUSTER { words.load16(4) } else { Vec16([0; 4]) };
        (Verdict(verdict), Splitter { bucket, count, wanted, better_ahead, ahead, kept })
    }

    /// Adds up the histograms of a cluster. Returns in the first warp the candidates and the obstacles of a
    /// block of the group, and of each block in some lane.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers of the group.
    #[inline(always)]
    unsafe fn add_up(&self, counts: &Counts, sums: &mut ClusterSums) -> [u32; 2] {
        let group = self.group();
        let mut of_member = [0; 2];
        if thread_index() < WARP {
            // A block that is ahead already uses the other counters.
            of_member = [&counts.kept, &counts.obstacles].map(|counter| group.load_of_lane(counter.get(), 0));
        }
        if IN_CLUSTER {
            if thread_index() < BUCKETS {
                let sum = group.sum_of_lane(counts.histogram.get().slice(thread_index() / WARP * WARP, WARP));
                sums.all.get_mut().store(thread_index(), sum.all);
                sums.ahead.get_mut().store(thread_index(), sum.ahead);
            }
            block::sync();
        }
        of_member
    }

    /// How many keys the blocks of a lower rank have in better buckets than that one, and in it, by their
    /// `counts`.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, behind [`add_up`](Self::add_up).
    #[inline(always)]
    unsafe fn ahead(bucket: u32, counts: ReadOnly<u32>) -> [u32; 2] {
        let first = lane() * (BUCKETS / WARP);
        let fours = [0, 4].map(|at| counts.load16(first + at).0);
        let before = bucket.saturating_sub(first) as usize;
        let better = (0..8).map(|nth| if nth < before { fours[nth / 4][nth % 4] } else { 0 }).sum();
        [warp::reduce_add(warp::ALL, better), counts.load(bucket % BUCKETS)]
    }

    /// The verdict on a `pass` that has not decided. Stores the filter for another stream.
    ///
    /// # Safety
    ///
    /// All lanes of the first warp call it together, between two barriers.
    #[inline(always)]
    unsafe fn next_pass(
        &self,
        pass: u32,
        splitter: Bucket,
        has_overflowed: bool,
        bound: &mut Bound,
    ) -> Verdict {
        let are_too_few = splitter.index >= BUCKETS;
        if !are_too_few && !has_overflowed {
            return if pass + 1 < PASSES { Verdict::CROWDED } else { Verdict::HOPELESS };
        }
        // Any block's plateau counts, so that all decide alike even if keys have changed.
        let plateau = f32::from_bits(self.group().load_of_lane(bound.sampled.words(), Sampled::PLATEAU));
        if are_too_few & (pass == 0) & (warp::ballot(warp::ALL, !plateau.is_nan()) != 0) {
            return if has_overflowed { Verdict::HOPELESS } else { Verdict::ON_PLATEAU };
        }
        let filter = if are_too_few {
            let sampled = bound.sampled.load();
            sampled.filter((2 * safe_rank(sampled.mean)).wrapping_shl(pass), &bound.histogram).0
        } else {
            let buckets = bound.filter.load().buckets;
            Filter::new(buckets.floor(splitter.index), buckets)
        };
        // The other lanes have loaded what the first one replaces.
        warp::sync(warp::ALL);
        if thread_index() == 0 {
            bound.filter.store(filter);
        }
        let will_fit = are_too_few || splitter.before + splitter.count <= self.row.rows.long.room;
        if will_fit && pass + 1 < STREAMS { Verdict::MISLED } else { Verdict::HOPELESS }
    }
}
