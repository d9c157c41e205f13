//! The threads that share a short row, and their reductions.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::arch::{block, opaque, shared::Shared};
use cluster_topk_abi::params::TeamLayout;
use cluster_topk_abi::sampling::WideSum;
use core::array::from_fn;
use core::cell::Cell;

/// The threads that share one short row: part of a warp, a whole warp, or a block of several warps.
///
/// # Safety
///
/// All teams of a warp must call each reduction together, and so must all warps of a team.
pub(super) struct Team {
    layout: TeamLayout,
    /// The offset, in words, of the shared-memory slot for the next reduction over several warps. Two slots
    /// are used alternately, so that consecutive reductions need no extra barrier. By the time a thread
    /// writes one slot again, all threads have reached the barrier of the other slot's reduction, and so have
    /// finished reading.
    next_slot_offset: Cell<u32>,
}

impl Team {
    /// Creates this thread's team.
    ///
    /// # Safety
    ///
    /// The kernel must be launched as `layout` describes, and must call this only once.
    #[inline(always)]
    pub(super) const unsafe fn new(layout: TeamLayout) -> Self {
        Self { layout, next_slot_offset: Cell::new(0) }
    }

    #[inline(always)]
    pub(super) const fn threads(&self) -> u32 {
        self.layout.threads_per_team
    }

    /// Returns whether this team has a row. A team without one must still take part in its warp's collective
    /// operations.
    #[inline(always)]
    pub(super) fn has_row(&self) -> bool {
        self.index() < self.layout.rows
    }

    /// Returns the team's row. A team without a row gets the last row, so that it can load valid parameters.
    #[inline(always)]
    pub(super) fn row(&self) -> u32 {
        self.index().min(self.layout.rows.wrapping_sub(1))
    }

    #[inline(always)]
    fn index(&self) -> u32 {
        // A team of more than 32 threads is a whole block. Its size need not be a power of two, but
        // `threads_log2` is rounded up, so the shift then gives 0.
        thread::block_index() * self.layout.teams_per_block() + (thread::index() >> self.layout.threads_log2)
    }

    /// Returns whether this is the first thread of a team that has a row. That thread writes the result if no
    /// token survives.
    #[inline(always)]
    pub(super) fn is_writer_thread(&self) -> bool {
        self.has_row() & (self.token(0) == 0)
    }

    /// Returns the token that is this thread's item number `item`. Consecutive tokens belong to consecutive
    /// threads, so that their loads coalesce.
    #[inline(always)]
    pub(super) fn token(&self, item: u32) -> u32 {
        item * self.threads() + (thread::index() & ((1 << self.layout.threads_log2) - 1))
    }

    /// Returns the number of this thread's items whose token index is less than `token`.
    #[inline(always)]
    pub(super) fn items_before(&self, token: u32) -> u32 {
        // This is `(token − token(0)) / threads`, rounded up. `max(1)` shows the compiler that the divisor is
        // not 0, so that it emits no check.
        token.wrapping_add(self.threads() - 1 - self.token(0)) / self.threads().max(1)
    }

    /// Returns the maximum number of items in any thread of the team.
    #[inline(always)]
    pub(super) const fn items_per_thread(&self) -> u32 {
        self.layout.items_per_thread
    }

    /// Reduces each of the `values` over the team. `combine` reduces two values, `reduce_in_warp` performs
    /// the same reduction over a whole warp, and `neutral` is the identity element.
    ///
    /// # Safety
    ///
    /// The conditions of [`Team`] apply.
    #[inline(always)]
    unsafe fn reduce<const N: usize>(
        &self,
        mut values: [u32; N],
        neutral: u32,
        combine: impl Fn(u32, u32) -> u32,
        reduce_in_warp: impl Fn(u32) -> u32,
    ) -> [u32; N] {
        const WARPS: u32 = TeamLayout::MAX_THREADS / WARP_SIZE;
        const { assert!(N as u32 * WARPS <= TeamLayout::REDUCTION_SLOT_WORDS) };
        // Without `opaque`, the result of each comparison with `threads_log2` would occupy a predicate
        // register throughout the kernel, and there are too few of those.
        let threads_log2 = opaque(self.layout.threads_log2);
        if threads_log2 == 0 {
            return values;
        }
        if threads_log2 == WARP_SIZE.ilog2() - 1 {
            // A team is half a warp. Two warp-wide reductions can overlap, whereas four shuffles would each
            // wait for the previous one.
            let is_lower = thread::index() & (WARP_SIZE / 2) == 0;
            return values.map(|value| {
                let lower = reduce_in_warp(if is_lower { value } else { neutral });
                let upper = reduce_in_warp(if is_lower { neutral } else { value });
                if is_lower { lower } else { upper }
            });
        }
        if threads_log2 < WARP_SIZE.ilog2() {
            // The team has 2, 4 or 8 threads. It always executes three shuffles and ignores those that it
            // does not need, which is cheaper than branching.
            for step in 0..WARP_SIZE.ilog2() - 2 {
                values = values.map(|value| {
                    let other = warp::shuffle_xor(FULL_MASK, value, 1 << step);
                    if step < threads_log2 { combine(value, other) } else { value }
                });
            }
            return values;
        }
        values = values.map(&reduce_in_warp);
        if threads_log2 == WARP_SIZE.ilog2() {
            return values;
        }
        // The XOR switches between the offsets of the two slots, 0 and `REDUCTION_SLOT_WORDS`.
        let slot_offset =
            self.next_slot_offset.replace(self.next_slot_offset.get() ^ TeamLayout::REDUCTION_SLOT_WORDS);
        let (slot, lane) = (
            Shared::<u32>::carve(4 * slot_offset, TeamLayout::REDUCTION_SLOT_WORDS),
            thread::index() % WARP_SIZE,
        );
        if lane == 0 {
            (0..N).for_each(|i| slot.store(i as u32 * WARPS + thread::index() / WARP_SIZE, values[i]));
        }
        block::sync();
        // Lane `i` loads the result of warp `i`. A lane for which the team has no warp gets `neutral`.
        from_fn(|i| {
            reduce_in_warp(slot.load_if_below(
                i as u32 * WARPS + lane,
                lane,
                self.threads() / WARP_SIZE,
                neutral,
            ))
        })
    }

    /// Returns the minimum over the team of each of the `values`.
    ///
    /// # Safety
    ///
    /// The conditions of [`Team`] apply.
    #[inline(always)]
    pub(super) unsafe fn min_each<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, u32::MAX, u32::min, |value| warp::reduce_min(FULL_MASK, value))
    }

    /// Returns the sum over the team of each of the `values`.
    ///
    /// # Safety
    ///
    /// The conditions of [`Team`] apply.
    #[inline(always)]
    unsafe fn sum_each<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, 0, u32::wrapping_add, |value| warp::reduce_add(FULL_MASK, value))
    }

    /// Returns the sum of `value` over the team.
    ///
    /// # Safety
    ///
    /// The conditions of [`Team`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum(&self, value: u32) -> u32 {
        self.sum_each([value])[0]
    }

    /// Adds up one [`WideSum`] per thread over the team. Each thread's sum must cover only its own items.
    ///
    /// # Safety
    ///
    /// The conditions of [`Team`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum_wide(&self, WideSum([high, low]): WideSum) -> WideSum {
        // `high` and `low` have up to 45 bits each, even with the flag that a softmax adds to a sum to record
        // a NaN. Each is split in two, so that the sums over up to 256 threads fit in 32 bits.
        const LOW_BITS: u32 = 22;
        let upper = |half: u64| (half >> LOW_BITS) as u32;
        let lower = |half: u64| half as u32 % (1 << LOW_BITS);
        let join = |upper: u32, lower: u32| (u64::from(upper) << LOW_BITS) + u64::from(lower);
        let [a, b, c, d] = self.sum_each([upper(high), lower(high), upper(low), lower(low)]);
        WideSum([join(a, b), join(c, d)])
    }
}

/// Returns whether `condition` holds for any team of the warp. Branching on the result keeps the teams in
/// lockstep.
///
/// # Safety
///
/// The whole warp must call this together, and all threads of a team must pass the same condition.
#[inline(always)]
pub(super) unsafe fn any_team(condition: bool) -> bool {
    !warp::all(FULL_MASK, !condition)
}
