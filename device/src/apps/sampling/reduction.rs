//! Reductions over a block or a group, each in a slot of shared memory.
//!
//! Threads still read a slot when others have returned from its reduction. So a reduction consumes the slot,
//! and one that repeats gets it from `sync_and_reuse`, which waits for these threads.

use super::{THREADS, group};
use crate::arch::block;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::{CutoffSearchLayout, SamplingParams};
use core::array::from_fn;

const SLOTS: usize = SamplingParams::REDUCTION_SLOTS as usize;

/// The least of the values of the lanes.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
pub(super) unsafe fn warp_min_u64(value: u64) -> u64 {
    min_u64_by_halves(value, |half| warp::reduce_min(FULL_MASK, half))
}

/// The least of the values of some threads, if `least` finds that of their words.
#[inline(always)]
pub(super) fn min_u64_by_halves(value: u64, least: impl Fn(u32) -> u32) -> u64 {
    let high = least((value >> 32) as u32);
    let low = least(if (value >> 32) as u32 == high { value as u32 } else { u32::MAX });
    u64::from(high) << 32 | u64::from(low)
}

/// The slot of a reduction over a block.
pub(super) struct BlockReductionSlot {
    index: u32,
}

impl BlockReductionSlot {
    /// # Safety
    ///
    /// The launch provides [`SamplingParams::REDUCTION_BYTES`]. A kernel calls this or [`GroupReductionSlot::all`], once.
    #[inline(always)]
    pub(super) unsafe fn all_slots() -> [Self; SLOTS] {
        from_fn(|number| Self { index: number as u32 })
    }

    /// The slot for one more reduction. One block barrier.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, and uses the result before it calls it again.
    #[inline(always)]
    pub(super) unsafe fn sync_and_reuse(&mut self) -> Self {
        block::sync();
        Self { index: self.index }
    }

    /// The slot for one more reduction, without a barrier.
    ///
    /// # Safety
    ///
    /// Since its last reduction, if it has had any, the block has passed another barrier. The result is used
    /// before the next call.
    #[inline(always)]
    pub(super) const unsafe fn reuse_without_sync(&mut self) -> Self {
        Self { index: self.index }
    }

    /// In each lane the values of the last thread of the warp with the lane's number, or `neutral` if there
    /// is no such warp. One block barrier.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn exchange_between_warps<const N: usize>(
        self,
        threads: u32,
        values: [u64; N],
        neutral: u64,
    ) -> [u64; N] {
        const BYTES: u32 = SamplingParams::REDUCTION_SLOT_BYTES;
        const { assert!(N as u32 * WARP_SIZE * 8 <= BYTES) };
        let (all, index) = (
            SharedRegion::<u64>::new(self.index * BYTES, BYTES / 8).get_mut(),
            rematerialize::thread_index(),
        );
        let lane = index % WARP_SIZE;
        if lane == WARP_SIZE - 1 {
            (0..N).for_each(|nth| all.store(nth as u32 * WARP_SIZE + index / WARP_SIZE, values[nth]));
        }
        block::sync();
        from_fn(|nth| all.load_if_below(nth as u32 * WARP_SIZE + lane, lane, threads / WARP_SIZE, neutral))
    }

    /// The least of the values of all threads.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn reduce_min(self, threads: u32, value: u32) -> u32 {
        let [of_warp] =
            self.exchange_between_warps(threads, [warp::reduce_min(FULL_MASK, value).into()], u64::MAX);
        warp::reduce_min(FULL_MASK, of_warp as u32)
    }

    /// The same for values of 64 bits.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_u64(self, threads: u32, value: u64) -> u64 {
        warp_min_u64(self.exchange_between_warps(threads, [warp_min_u64(value)], u64::MAX)[0])
    }

    /// For each of the values, the sum of those of the threads below this one, and that of all.
    ///
    /// # Safety
    ///
    /// The whole block of `threads` calls it together.
    #[inline(always)]
    pub(super) unsafe fn prefix_sums<const N: usize>(self, threads: u32, values: [u64; N]) -> [[u64; N]; 2] {
        let index = rematerialize::thread_index();
        let inclusive = |mut sums: [u64; N]| {
            for step in 0..WARP_SIZE.ilog2() {
                for sum in &mut sums {
                    let below = warp::shuffle_up(FULL_MASK, *sum, 1 << step);
                    *sum += if index % WARP_SIZE >= 1 << step { below } else { 0 };
                }
            }
            sums
        };
        let within = inclusive(values);
        let of_warp = self.exchange_between_warps(threads, within, 0);
        let through = inclusive(of_warp);
        let (mut before, mut all) = ([0; N], [0; N]);
        for nth in 0..N {
            before[nth] = warp::shuffle(FULL_MASK, through[nth] - of_warp[nth], index / WARP_SIZE)
                + within[nth]
                - values[nth];
            all[nth] = warp::shuffle(FULL_MASK, through[nth], WARP_SIZE - 1);
        }
        [before, all]
    }
}

/// The slot of a reduction over a [group] whose blocks have [`THREADS`] threads.
///
/// # Safety
///
/// The whole group calls each of its unsafe methods together, when all its blocks have started.
pub(super) struct GroupReductionSlot {
    index: u32,
}

impl GroupReductionSlot {
    /// # Safety
    ///
    /// That of [`BlockReductionSlot::all`]. If blocks share the row, the launch provides [`CutoffSearchLayout`].
    #[inline(always)]
    pub(super) unsafe fn all_slots() -> [Self; SLOTS] {
        from_fn(|number| Self { index: number as u32 })
    }

    /// The part that a block needs.
    #[inline(always)]
    pub(super) const fn into_block_slot(self) -> BlockReductionSlot {
        BlockReductionSlot { index: self.index }
    }

    /// The slot for one more reduction. One barrier of the group.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`]. The result is used before the next call.
    #[inline(always)]
    pub(super) unsafe fn sync_and_reuse(&mut self) -> Self {
        group::sync();
        Self { index: self.index }
    }

    /// Combines the values of all threads by `of_lanes`, which does that for a warp. Values that are `neutral`
    /// change no result. Also gives what that has combined: in each lane the values of the block's warp with
    /// the lane's number, and those of the block with this rank, if there are several.
    #[inline(always)]
    unsafe fn reduce_each<const N: usize>(
        self,
        values: [u64; N],
        neutral: u64,
        of_lanes: impl Fn([u64; N]) -> [u64; N],
    ) -> ([u64; N], [[u64; N]; 2]) {
        const BYTES: u32 = CutoffSearchLayout::EXCHANGE_BYTES;
        const { assert!(N as u32 * MAX_CLUSTER_WIDTH * 8 <= BYTES) };
        let offset = CutoffSearchLayout::EXCHANGES_OFFSET + self.index * BYTES;
        let of_warp = self.into_block_slot().exchange_between_warps(THREADS, of_lanes(values), neutral);
        let of_own_block = of_lanes(of_warp);
        if !group::has_multiple_blocks() {
            return (of_own_block, [of_warp, [neutral; N]]);
        }
        let (all, index) =
            (SharedRegion::<u64>::new(offset, BYTES / 8).get_mut(), rematerialize::thread_index());
        let at = |nth: usize, rank: u32| nth as u32 * MAX_CLUSTER_WIDTH + rank;
        if index < group::width() {
            (0..N).for_each(|nth| group::store_to(index, all, at(nth, group::rank()), of_own_block[nth]));
        }
        group::sync();
        let lane = index % WARP_SIZE;
        let of_block = from_fn(|nth| all.load_if_below(at(nth, lane), lane, group::width(), neutral));
        (of_lanes(of_block), [of_warp, of_block])
    }

    /// The same for one value.
    #[inline(always)]
    unsafe fn reduce(self, value: u64, neutral: u64, of_lanes: impl Fn(u64) -> u64) -> (u64, [u64; 2]) {
        let ([all], [[of_warp], [of_block]]) =
            self.reduce_each([value], neutral, |[value]| [of_lanes(value)]);
        (all, [of_warp, of_block])
    }

    /// The least of the values of all threads, and the number that its thread has `beside` it. Of several such
    /// numbers it gives the least.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn reduce_min_with_payload(self, value: u64, beside: u64) -> [u64; 2] {
        let of_lanes = |[value, beside]: [u64; 2]| {
            let least = warp_min_u64(value);
            [least, warp_min_u64(if value == least { beside } else { u64::MAX })]
        };
        self.reduce_each([value, beside], u64::MAX, of_lanes).0
    }

    /// For each of the values the sum of all threads'. Each sum is below 2^59.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn sum_each_u64<const N: usize>(self, values: [u64; N]) -> [u64; N] {
        /// The lanes' sum of so many low bits fits a word.
        const LOW_BITS: u32 = u32::BITS - WARP_SIZE.ilog2();
        let sum = |word: u64| u64::from(warp::reduce_add(FULL_MASK, word as u32));
        let of_lanes = |value: u64| (sum(value >> LOW_BITS) << LOW_BITS) + sum(value % (1 << LOW_BITS));
        self.reduce_each(values, 0, |values| values.map(of_lanes)).0
    }

    /// For each of two values the least of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn reduce_min_pair(self, values: [u32; 2]) -> [u32; 2] {
        let joined = |[low, high]: [u32; 2]| u64::from(high) << 32 | u64::from(low);
        let halves = |both: u64| [both as u32, (both >> 32) as u32];
        let of_lanes = |both| joined(halves(both).map(|half| warp::reduce_min(FULL_MASK, half)));
        halves(self.reduce(joined(values), u64::MAX, of_lanes).0)
    }

    /// The least of the values of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn reduce_min(self, value: u32) -> u32 {
        self.reduce(value.into(), u64::MAX, |value| warp::reduce_min(FULL_MASK, value as u32).into()).0 as u32
    }

    /// The same for values of 64 bits.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn reduce_min_u64(self, value: u64) -> u64 {
        self.reduce(value, u64::MAX, |value| warp_min_u64(value)).0
    }

    /// The sum of the values of all threads.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn sum(self, value: u32) -> u32 {
        self.reduce(value.into(), 0, |value| warp::reduce_add(FULL_MASK, value as u32).into()).0 as u32
    }

    /// The sum of the values in the warps before this one: those of its block, and all of lower ranks.
    ///
    /// # Safety
    ///
    /// See [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn sum_before_warp(self, value: u32) -> u32 {
        let (_, [of_warp, of_block]) =
            self.reduce(value.into(), 0, |value| warp::reduce_add(FULL_MASK, value as u32).into());
        let below =
            |end: u32, sum: u64| if rematerialize::thread_index() % WARP_SIZE < end { sum as u32 } else { 0 };
        warp::reduce_add(
            FULL_MASK,
            below(rematerialize::thread_index() / WARP_SIZE, of_warp) + below(group::rank(), of_block),
        )
    }
}

/// Two slots for any number of reductions, which then need no barrier between them: when a thread writes one
/// slot again, all have passed the barrier of the reduction in the other.
pub(super) struct AlternatingReductionSlots {
    next_index: u32,
    /// The sum of both numbers.
    index_sum: u32,
}

impl AlternatingReductionSlots {
    #[inline(always)]
    pub(super) const fn new([one, other]: [GroupReductionSlot; 2]) -> Self {
        Self { next_index: one.index, index_sum: one.index + other.index }
    }

    /// # Safety
    ///
    /// The whole group calls it together, and reduces in the result before it calls it again.
    #[inline(always)]
    pub(super) const unsafe fn next(&mut self) -> GroupReductionSlot {
        let number = self.next_index;
        self.next_index = self.index_sum - number;
        GroupReductionSlot { index: number }
    }
}
