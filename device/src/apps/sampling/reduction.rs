//! Reductions over a block or a group of blocks. Each reduction uses one *slot* of shared memory as scratch
//! space.
//!
//! Some threads may still be reading a slot when others have already returned from the reduction. A reduction
//! therefore consumes its slot. Code that reduces repeatedly calls `sync_and_reuse`, which waits for those
//! readers.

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

/// Returns the minimum of `value` over the warp.
///
/// # Safety
///
/// The whole warp must call this together.
#[inline(always)]
pub(super) unsafe fn warp_min_u64(value: u64) -> u64 {
    min_u64_by_halves(value, |half| warp::reduce_min(FULL_MASK, half))
}

/// Returns the minimum of a 64-bit `value` over some set of threads, using two calls of `reduce_min`, which
/// computes the minimum of a 32-bit value over the same threads.
#[inline(always)]
pub(super) fn min_u64_by_halves(value: u64, reduce_min: impl Fn(u32) -> u32) -> u64 {
    let high = reduce_min((value >> 32) as u32);
    let low = reduce_min(if (value >> 32) as u32 == high { value as u32 } else { u32::MAX });
    u64::from(high) << 32 | u64::from(low)
}

/// The scratch space in shared memory for one reduction over a block.
pub(super) struct BlockReductionSlot {
    /// Which of the kernel's slots this is.
    index: u32,
}

impl BlockReductionSlot {
    /// Returns a handle to each of the kernel's reduction slots.
    ///
    /// # Safety
    ///
    /// The launch must provide [`SamplingParams::REDUCTION_BYTES`] of dynamic shared memory. A kernel may
    /// call either this function or [`GroupReductionSlot::all_slots`], and only once.
    #[inline(always)]
    pub(super) unsafe fn all_slots() -> [Self; SLOTS] {
        from_fn(|index| Self { index: index as u32 })
    }

    /// Executes a block barrier, and returns a handle for one more reduction in this slot.
    ///
    /// # Safety
    ///
    /// The whole block must call this together, and must use the returned handle before the next call.
    #[inline(always)]
    pub(super) unsafe fn sync_and_reuse(&mut self) -> Self {
        block::sync();
        Self { index: self.index }
    }

    /// Returns a handle for one more reduction in this slot, without a barrier.
    ///
    /// # Safety
    ///
    /// If the slot has been used, the block must have passed another barrier since that reduction. The
    /// returned handle must be used before the next call.
    #[inline(always)]
    pub(super) const unsafe fn reuse_without_sync(&mut self) -> Self {
        Self { index: self.index }
    }

    /// Broadcasts the `values` of each warp's last lane to all warps, using one block barrier. In every warp,
    /// lane `i` receives the values of warp `i`, or `neutral` if the block has no warp `i`.
    ///
    /// # Safety
    ///
    /// The whole block must call this together. `threads` must be the block size, and a multiple of 32.
    #[inline(always)]
    pub(super) unsafe fn exchange_between_warps<const N: usize>(
        self,
        threads: u32,
        values: [u64; N],
        neutral: u64,
    ) -> [u64; N] {
        const BYTES: u32 = SamplingParams::REDUCTION_SLOT_BYTES;
        const { assert!(N as u32 * WARP_SIZE * 8 <= BYTES) };
        // `rematerialize::thread_index` is the thread's index, hidden from the optimiser to save registers.
        let (scratch, thread) = (
            SharedRegion::<u64>::new(self.index * BYTES, BYTES / 8).get_mut(),
            rematerialize::thread_index(),
        );
        let lane = thread % WARP_SIZE;
        if lane == WARP_SIZE - 1 {
            (0..N).for_each(|i| scratch.store(i as u32 * WARP_SIZE + thread / WARP_SIZE, values[i]));
        }
        block::sync();
        // A lane for which the block has no warp loads nothing, and gets `neutral`.
        from_fn(|i| scratch.load_if_below(i as u32 * WARP_SIZE + lane, lane, threads / WARP_SIZE, neutral))
    }

    /// Returns the minimum of `value` over the block.
    ///
    /// # Safety
    ///
    /// The whole block must call this together. `threads` must be the block size, and a multiple of 32.
    #[inline(always)]
    pub(super) unsafe fn reduce_min(self, threads: u32, value: u32) -> u32 {
        let [warp_min] =
            self.exchange_between_warps(threads, [warp::reduce_min(FULL_MASK, value).into()], u64::MAX);
        warp::reduce_min(FULL_MASK, warp_min as u32)
    }

    /// Returns the minimum of a 64-bit `value` over the block.
    ///
    /// # Safety
    ///
    /// The whole block must call this together. `threads` must be the block size, and a multiple of 32.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_u64(self, threads: u32, value: u64) -> u64 {
        warp_min_u64(self.exchange_between_warps(threads, [warp_min_u64(value)], u64::MAX)[0])
    }

    /// Scans each of the `values` over the block, and returns `[exclusive prefix sums, totals]`.
    ///
    /// # Safety
    ///
    /// The whole block must call this together. `threads` must be the block size, and a multiple of 32.
    #[inline(always)]
    pub(super) unsafe fn prefix_sums<const N: usize>(self, threads: u32, values: [u64; N]) -> [[u64; N]; 2] {
        let thread = rematerialize::thread_index();
        let warp_inclusive_scan = |mut sums: [u64; N]| {
            for step in 0..WARP_SIZE.ilog2() {
                for sum in &mut sums {
                    let from_lower_lane = warp::shuffle_up(FULL_MASK, *sum, 1 << step);
                    *sum += if thread % WARP_SIZE >= 1 << step { from_lower_lane } else { 0 };
                }
            }
            sums
        };
        // Scan within each warp, and then scan the warps' totals. In the second scan, lane `i` stands for
        // warp `i`.
        let lane_prefix = warp_inclusive_scan(values);
        let warp_totals = self.exchange_between_warps(threads, lane_prefix, 0);
        let warp_prefix = warp_inclusive_scan(warp_totals);
        let (mut exclusive, mut totals) = ([0; N], [0; N]);
        for i in 0..N {
            exclusive[i] = warp::shuffle(FULL_MASK, warp_prefix[i] - warp_totals[i], thread / WARP_SIZE)
                + lane_prefix[i]
                - values[i];
            totals[i] = warp::shuffle(FULL_MASK, warp_prefix[i], WARP_SIZE - 1);
        }
        [exclusive, totals]
    }
}

/// The scratch space in shared memory for one reduction over a [group] whose blocks have [`THREADS`] threads.
///
/// # Safety
///
/// The whole group must call each reduction together, and only after all of its blocks have started.
pub(super) struct GroupReductionSlot {
    /// Which of the kernel's slots this is.
    index: u32,
}

impl GroupReductionSlot {
    /// Returns a handle to each of the kernel's reduction slots.
    ///
    /// # Safety
    ///
    /// The conditions of [`BlockReductionSlot::all_slots`] apply. If several blocks share the row, the launch
    /// must also provide the buffers at [`CutoffSearchLayout::EXCHANGES_OFFSET`].
    #[inline(always)]
    pub(super) unsafe fn all_slots() -> [Self; SLOTS] {
        from_fn(|index| Self { index: index as u32 })
    }

    /// Converts this slot into one for a reduction over a single block.
    #[inline(always)]
    pub(super) const fn into_block_slot(self) -> BlockReductionSlot {
        BlockReductionSlot { index: self.index }
    }

    /// Executes a group barrier, and returns a handle for one more reduction in this slot.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply. The returned handle must be used before the next call.
    #[inline(always)]
    pub(super) unsafe fn sync_and_reuse(&mut self) -> Self {
        group::sync();
        Self { index: self.index }
    }

    /// Reduces `values` over the group. `reduce_in_warp` performs the reduction over one warp, and `neutral`
    /// is its identity element.
    ///
    /// Returns `(result, [warp results, block results])`. Lane `i` gets the partial result of warp `i` of its
    /// block, and the partial result of block `i`. If the group is a single block, the block results are
    /// `neutral`.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    unsafe fn reduce_each<const N: usize>(
        self,
        values: [u64; N],
        neutral: u64,
        reduce_in_warp: impl Fn([u64; N]) -> [u64; N],
    ) -> ([u64; N], [[u64; N]; 2]) {
        const BYTES: u32 = CutoffSearchLayout::EXCHANGE_BYTES;
        const { assert!(N as u32 * MAX_CLUSTER_WIDTH * 8 <= BYTES) };
        let offset = CutoffSearchLayout::EXCHANGES_OFFSET + self.index * BYTES;
        let warp_results =
            self.into_block_slot().exchange_between_warps(THREADS, reduce_in_warp(values), neutral);
        let block_result = reduce_in_warp(warp_results);
        if !group::has_multiple_blocks() {
            return (block_result, [warp_results, [neutral; N]]);
        }
        // Thread `r` sends this block's result to block `r`, which receives it in its `exchange` buffer.
        let (exchange, thread) =
            (SharedRegion::<u64>::new(offset, BYTES / 8).get_mut(), rematerialize::thread_index());
        let exchange_index = |i: usize, rank: u32| i as u32 * MAX_CLUSTER_WIDTH + rank;
        if thread < group::width() {
            (0..N).for_each(|i| {
                group::store_to(thread, exchange, exchange_index(i, group::rank()), block_result[i])
            });
        }
        group::sync();
        let lane = thread % WARP_SIZE;
        let block_results =
            from_fn(|i| exchange.load_if_below(exchange_index(i, lane), lane, group::width(), neutral));
        (reduce_in_warp(block_results), [warp_results, block_results])
    }

    /// Reduces a single value over the group, like [`reduce_each`](Self::reduce_each). Returns
    /// `(result, [warp result, block result])`.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    unsafe fn reduce(self, value: u64, neutral: u64, reduce_in_warp: impl Fn(u64) -> u64) -> (u64, [u64; 2]) {
        let ([result], [[warp_result], [block_result]]) =
            self.reduce_each([value], neutral, |[value]| [reduce_in_warp(value)]);
        (result, [warp_result, block_result])
    }

    /// Returns the minimum of `value` over the group, and the `payload` of the thread that has this minimum.
    /// If several threads have it, the smallest of their payloads is returned.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_with_payload(self, value: u64, payload: u64) -> [u64; 2] {
        let reduce_in_warp = |[value, payload]: [u64; 2]| {
            let min = warp_min_u64(value);
            [min, warp_min_u64(if value == min { payload } else { u64::MAX })]
        };
        self.reduce_each([value, payload], u64::MAX, reduce_in_warp).0
    }

    /// Sums each of the `values` over the group. Each sum must be below 2^59.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum_each_u64<const N: usize>(self, values: [u64; N]) -> [u64; N] {
        /// The warp's reduction instruction adds only 32-bit words, so each value is split in two. The low
        /// part has `LOW_BITS` bits, so that its sum over a warp fits in a word.
        const LOW_BITS: u32 = u32::BITS - WARP_SIZE.ilog2();
        let sum = |word: u64| u64::from(warp::reduce_add(FULL_MASK, word as u32));
        let reduce_in_warp = |value: u64| (sum(value >> LOW_BITS) << LOW_BITS) + sum(value % (1 << LOW_BITS));
        self.reduce_each(values, 0, |values| values.map(reduce_in_warp)).0
    }

    /// Returns the minimum over the group of each of the two `values`.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_pair(self, values: [u32; 2]) -> [u32; 2] {
        // The two values travel in one `u64`, whose halves are reduced separately.
        let pack = |[low, high]: [u32; 2]| u64::from(high) << 32 | u64::from(low);
        let unpack = |packed: u64| [packed as u32, (packed >> 32) as u32];
        let reduce_in_warp = |packed| pack(unpack(packed).map(|half| warp::reduce_min(FULL_MASK, half)));
        unpack(self.reduce(pack(values), u64::MAX, reduce_in_warp).0)
    }

    /// Returns the minimum of `value` over the group.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn reduce_min(self, value: u32) -> u32 {
        self.reduce(value.into(), u64::MAX, |value| warp::reduce_min(FULL_MASK, value as u32).into()).0 as u32
    }

    /// Returns the minimum of a 64-bit `value` over the group.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_u64(self, value: u64) -> u64 {
        self.reduce(value, u64::MAX, |value| warp_min_u64(value)).0
    }

    /// Returns the sum of `value` over the group.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum(self, value: u32) -> u32 {
        self.reduce(value.into(), 0, |value| warp::reduce_add(FULL_MASK, value as u32).into()).0 as u32
    }

    /// Returns the sum of `value` over all earlier warps of the group: the lower warps of this block, and all
    /// warps of the blocks with a lower rank.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum_before_warp(self, value: u32) -> u32 {
        let (_, [warp_sum, block_sum]) =
            self.reduce(value.into(), 0, |value| warp::reduce_add(FULL_MASK, value as u32).into());
        // Lane `i` holds the sums of warp `i` and of block `i`. Keep only those that come before this warp.
        let if_lane_below =
            |end: u32, sum: u64| if rematerialize::thread_index() % WARP_SIZE < end { sum as u32 } else { 0 };
        warp::reduce_add(
            FULL_MASK,
            if_lane_below(rematerialize::thread_index() / WARP_SIZE, warp_sum)
                + if_lane_below(group::rank(), block_sum),
        )
    }
}

/// Two slots that are used alternately, so that consecutive reductions need no extra barrier. By the time a
/// thread writes one slot again, all threads have passed the barrier inside the other slot's reduction.
pub(super) struct AlternatingReductionSlots {
    next_index: u32,
    /// The sum of the two slots' indices. Subtracting one index from it gives the other.
    index_sum: u32,
}

impl AlternatingReductionSlots {
    #[inline(always)]
    pub(super) const fn new([first, second]: [GroupReductionSlot; 2]) -> Self {
        Self { next_index: first.index, index_sum: first.index + second.index }
    }

    /// Returns the slot for the next reduction.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, and must run a reduction in the returned slot before the next
    /// call.
    #[inline(always)]
    pub(super) const unsafe fn next(&mut self) -> GroupReductionSlot {
        let index = self.next_index;
        self.next_index = self.index_sum - index;
        GroupReductionSlot { index }
    }
}
