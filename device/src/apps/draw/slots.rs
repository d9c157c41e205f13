//! Reductions over a block or a group, each in a slot of shared memory.
//!
//! Threads still read a slot when others have returned from its reduction. So a reduction consumes the slot,
//! and one that repeats gets it from `again`, which waits for these threads.

use super::{THREADS, group};
use crate::arch::block;
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::primitives::afresh;
use crate::primitives::region::Region;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::{DrawParams, SearchMemory};
use core::array::from_fn;

const SLOTS: usize = DrawParams::SLOTS as usize;

/// The least of the values of the lanes.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
pub(super) unsafe fn least_of_lanes(value: u64) -> u64 {
    least_by_halves(value, |half| warp::reduce_min(ALL, half))
}

/// The least of the values of some threads, if `least` finds that of their words.
#[inline(always)]
pub(super) fn least_by_halves(value: u64, least: impl Fn(u32) -> u32) -> u64 {
    let high = least((value >> 32) as u32);
    let low = least(if (value >> 32) as u32 == high { value as u32 } else { u32::MAX });
    u64::from(high) << 32 | u64::from(low)
}

/// The slot of a reduction over a block.
pub(super) struct BlockSlot {
    number: u32,
}

impl BlockSlot {
    /// # Safety
    ///
    /// The launch provides [`DrawParams::REDUCTION_BYTES`]. A kernel calls this or [`GroupSlot::all`], once.
    #[inline(always)]
    pub(super) unsafe fn all() -> [Self; SLOTS] {
        from_fn(|number| Self { number: number as u32 })
    }

    /// The slot for one more reduction. One block barrier.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, and uses the result before it calls it again.
    #[inline(always)]
    pub(super) unsafe fn again(&mut self) -> Self {
        block::sync();
        Self { number: self.number }
    }

    /// The slot for one more reduction, without a barrier.
    ///
    /// # Safety
    ///
    /// Since its last reduction, if it has had any, the block has passed another barrier. The result is used
    /// before the next call.
    #[inline(always)]
    pub(super) const unsafe fn behind_barrier(&mut self) -> Self {
        Self { number: self.number }
    }

    /// In each lane the values of the last thread of the warp with the lane's number, or `neutral` if there
    /// is no such warp. One block barrier.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn of_warps<const N: usize>(
        self,
        threads: u32,
        values: [u64; N],
        neutral: u64,
    ) -> [u64; N] {
        const BYTES: u32 = DrawParams::SLOT_BYTES;
        const { assert!(N as u32 * WARP * 8 <= BYTES) };
        let (all, index) =
            (Region::<u64>::new(self.number * BYTES, BYTES / 8).get_mut(), afresh::thread_index());
        let lane = index % WARP;
        if lane == WARP - 1 {
            (0..N).for_each(|nth| all.store(nth as u32 * WARP + index / WARP, values[nth]));
        }
        block::sync();
        from_fn(|nth| all.load_below(nth as u32 * WARP + lane, lane, threads / WARP, neutral))
    }

    /// The least of the values of all threads.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn least(self, threads: u32, value: u32) -> u32 {
        let [of_warp] = self.of_warps(threads, [warp::reduce_min(ALL, value).into()], u64::MAX);
        warp::reduce_min(ALL, of_warp as u32)
    }

    /// The same for values of 64 bits.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn least_wide(self, threads: u32, value: u64) -> u64 {
        least_of_lanes(self.of_warps(threads, [least_of_lanes(value)], u64::MAX)[0])
    }

    /// For each of the values, the sum of those of the threads below this one, and that of all.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn prefix_sums<const N: usize>(self, threads: u32, values: [u64; N]) -> [[u64; N]; 2] {
        let index = afresh::thread_index();
        let inclusive = |mut sums: [u64; N]| {
            for step in 0..WARP.ilog2() {
                for sum in &mut sums {
                    let below = warp::shuffle_up(ALL, *sum, 1 << step);
                    *sum += if index % WARP >= 1 << step { below } else { 0 };
                }
            }
            sums
        };
        let within = inclusive(values);
        let of_warp = self.of_warps(threads, within, 0);
        let through = inclusive(of_warp);
        let (mut before, mut all) = ([0; N], [0; N]);
        for nth in 0..N {
            before[nth] =
                warp::shuffle(ALL, through[nth] - of_warp[nth], index / WARP) + within[nth] - values[nth];
            all[nth] = warp::shuffle(ALL, through[nth], WARP - 1);
        }
        [before, all]
    }
}

/// The slot of a reduction over a [group] whose blocks have [`THREADS`] threads.
///
/// # Safety
///
/// The whole group calls each of its unsafe methods together, when all its blocks have started.
pub(super) struct GroupSlot {
    number: u32,
}

impl GroupSlot {
    /// # Safety
    ///
    /// That of [`BlockSlot::all`]. If blocks share the row, the launch provides [`SearchMemory`].
    #[inline(always)]
    pub(super) unsafe fn all() -> [Self; SLOTS] {
        from_fn(|number| Self { number: number as u32 })
    }

    /// The part that a block needs.
    #[inline(always)]
    pub(super) const fn of_block(self) -> BlockSlot {
        BlockSlot { number: self.number }
    }

    /// The slot for one more reduction. One barrier of the group.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`]. The result is used before the next call.
    #[inline(always)]
    pub(super) unsafe fn again(&mut self) -> Self {
        group::sync();
        Self { number: self.number }
    }

    /// Combines the values of all threads by `of_lanes`, which does that for a warp. Values that are `neutral`
    /// change no result. Also gives what that has combined: in each lane the values of the block's warp with
    /// the lane's number, and those of the block with this rank, if there are several.
    #[inline(always)]
    unsafe fn reduce_all<const N: usize>(
        self,
        values: [u64; N],
        neutral: u64,
        of_lanes: impl Fn([u64; N]) -> [u64; N],
    ) -> ([u64; N], [[u64; N]; 2]) {
        const BYTES: u32 = SearchMemory::EXCHANGE_BYTES;
        const { assert!(N as u32 * MAX_CLUSTER_WIDTH * 8 <= BYTES) };
        let offset = SearchMemory::EXCHANGES + self.number * BYTES;
        let of_warp = self.of_block().of_warps(THREADS, of_lanes(values), neutral);
        let of_own_block = of_lanes(of_warp);
        if !group::is_shared() {
            return (of_own_block, [of_warp, [neutral; N]]);
        }
        let (all, index) = (Region::<u64>::new(offset, BYTES / 8).get_mut(), afresh::thread_index());
        let at = |nth: usize, rank: u32| nth as u32 * MAX_CLUSTER_WIDTH + rank;
        if index < group::width() {
            (0..N).for_each(|nth| group::store_to(index, all, at(nth, group::rank()), of_own_block[nth]));
        }
        group::sync();
        let lane = index % WARP;
        let of_block = from_fn(|nth| all.load_below(at(nth, lane), lane, group::width(), neutral));
        (of_lanes(of_block), [of_warp, of_block])
    }

    /// The same for one value.
    #[inline(always)]
    unsafe fn reduce(self, value: u64, neutral: u64, of_lanes: impl Fn(u64) -> u64) -> (u64, [u64; 2]) {
        let ([all], [[of_warp], [of_block]]) = self.reduce_all([value], neutral, |[value]| [of_lanes(value)]);
        (all, [of_warp, of_block])
    }

    /// The least of the values of all threads, and the number that its thread has `beside` it. Of several such
    /// numbers it gives the least.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn least_with(self, value: u64, beside: u64) -> [u64; 2] {
        let of_lanes = |[value, beside]: [u64; 2]| {
            let least = least_of_lanes(value);
            [least, least_of_lanes(if value == least { beside } else { u64::MAX })]
        };
        self.reduce_all([value, beside], u64::MAX, of_lanes).0
    }

    /// For each of the values the sum of all threads'. Each sum is below 2^59.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn wide_sums<const N: usize>(self, values: [u64; N]) -> [u64; N] {
        /// The lanes' sum of so many low bits fits a word.
        const LOW: u32 = u32::BITS - WARP.ilog2();
        let sum = |word: u64| u64::from(warp::reduce_add(ALL, word as u32));
        let of_lanes = |value: u64| (sum(value >> LOW) << LOW) + sum(value % (1 << LOW));
        self.reduce_all(values, 0, |values| values.map(of_lanes)).0
    }

    /// For each of two values the least of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn least_of_both(self, values: [u32; 2]) -> [u32; 2] {
        let joined = |[low, high]: [u32; 2]| u64::from(high) << 32 | u64::from(low);
        let halves = |both: u64| [both as u32, (both >> 32) as u32];
        let of_lanes = |both| joined(halves(both).map(|half| warp::reduce_min(ALL, half)));
        halves(self.reduce(joined(values), u64::MAX, of_lanes).0)
    }

    /// The least of the values of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn least(self, value: u32) -> u32 {
        self.reduce(value.into(), u64::MAX, |value| warp::reduce_min(ALL, value as u32).into()).0 as u32
    }

    /// The same for values of 64 bits.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn least_wide(self, value: u64) -> u64 {
        self.reduce(value, u64::MAX, |value| least_of_lanes(value)).0
    }

    /// The sum of the values of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn sum(self, value: u32) -> u32 {
        self.reduce(value.into(), 0, |value| warp::reduce_add(ALL, value as u32).into()).0 as u32
    }

    /// The sum of the values in the warps before this one: those of its block, and all of lower ranks.
    ///
    /// # Safety
    ///
    /// See [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn sum_before_warp(self, value: u32) -> u32 {
        let (_, [of_warp, of_block]) =
            self.reduce(value.into(), 0, |value| warp::reduce_add(ALL, value as u32).into());
        let below = |end: u32, sum: u64| if afresh::thread_index() % WARP < end { sum as u32 } else { 0 };
        warp::reduce_add(ALL, below(afresh::thread_index() / WARP, of_warp) + below(group::rank(), of_block))
    }
}

/// Two slots for any number of reductions, which then need no barrier between them: when a thread writes one
/// slot again, all have passed the barrier of the reduction in the other.
pub(super) struct AlternatingSlots {
    next: u32,
    /// The sum of both numbers.
    both: u32,
}

impl AlternatingSlots {
    #[inline(always)]
    pub(super) const fn new([one, other]: [GroupSlot; 2]) -> Self {
        Self { next: one.number, both: one.number + other.number }
    }

    /// # Safety
    ///
    /// The whole group calls it together, and reduces in the result before it calls it again.
    #[inline(always)]
    pub(super) const unsafe fn next(&mut self) -> GroupSlot {
        let number = self.next;
        self.next = self.both - number;
        GroupSlot { number }
    }
}
