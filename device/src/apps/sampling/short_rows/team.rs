//! The threads that share a short row, and their reductions.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::arch::{block, opaque, shared::Shared};
use cluster_topk_abi::params::TeamLayout;
use cluster_topk_abi::sampling::WideSum;
use core::array::from_fn;
use core::cell::Cell;

/// # Safety
///
/// All teams of a warp call each unsafe method together, and so do all warps of a team.
pub(super) struct Team {
    layout: TeamLayout,
    /// The first word of the slot for the next reduction over several warps. Two slots take turns: whoever
    /// writes one has passed the barrier of the other, before which all have read the former.
    next_slot_offset: Cell<u32>,
}

impl Team {
    /// # Safety
    ///
    /// The kernel is launched as `all` says, and calls it once.
    #[inline(always)]
    pub(super) const unsafe fn new(layout: TeamLayout) -> Self {
        Self { layout, next_slot_offset: Cell::new(0) }
    }

    #[inline(always)]
    pub(super) const fn threads(&self) -> u32 {
        self.layout.threads_per_team
    }

    /// Whether it has a row. One without must still take part in all that its warp does.
    #[inline(always)]
    pub(super) fn has_row(&self) -> bool {
        self.index() < self.layout.rows
    }

    /// The row whose parameters it reads: its own, or else the last.
    #[inline(always)]
    pub(super) fn row(&self) -> u32 {
        self.index().min(self.layout.rows.wrapping_sub(1))
    }

    #[inline(always)]
    fn index(&self) -> u32 {
        thread::block_index() * self.layout.teams_per_block() + (thread::index() >> self.layout.threads_log2)
    }

    /// Whether this is the thread that writes the row's token.
    #[inline(always)]
    pub(super) fn is_writer_thread(&self) -> bool {
        self.has_row() & (self.token(0) == 0)
    }

    /// The token that is this thread's item `item`. The threads take turns, so their loads are adjacent.
    #[inline(always)]
    pub(super) fn token(&self, item: u32) -> u32 {
        item * self.threads() + (thread::index() & ((1 << self.layout.threads_log2) - 1))
    }

    /// How many of this thread's items come before a token.
    #[inline(always)]
    pub(super) fn items_before(&self, token: u32) -> u32 {
        token.wrapping_add(self.threads() - 1 - self.token(0)) / self.threads().max(1)
    }

    /// The most items that a thread has.
    #[inline(always)]
    pub(super) const fn items_per_thread(&self) -> u32 {
        self.layout.items_per_thread
    }

    /// Combines each of the values over the team: by `of_two`, or by `reduce_in_warp`, which does that for a warp.
    /// `neutral` changes no result.
    #[inline(always)]
    unsafe fn reduce<const N: usize>(
        &self,
        mut values: [u32; N],
        neutral: u32,
        of_two: impl Fn(u32, u32) -> u32,
        of_warp: impl Fn(u32) -> u32,
    ) -> [u32; N] {
        const WARPS: u32 = TeamLayout::MAX_THREADS / WARP_SIZE;
        const { assert!(N as u32 * WARPS <= TeamLayout::REDUCTION_SLOT_WORDS) };
        // Hidden, or each comparison would hold a predicate throughout the kernel, which has too few.
        let bits = opaque(self.layout.threads_log2);
        if bits == 0 {
            return values;
        }
        if bits == WARP_SIZE.ilog2() - 1 {
            // Two reductions of the warp overlap, whereas four shuffles wait for each other.
            let is_lower = thread::index() & (WARP_SIZE / 2) == 0;
            return values.map(|value| {
                let lower = of_warp(if is_lower { value } else { neutral });
                let upper = of_warp(if is_lower { neutral } else { value });
                if is_lower { lower } else { upper }
            });
        }
        if bits < WARP_SIZE.ilog2() {
            // A shuffle that a small team ignores costs less than a branch.
            for step in 0..WARP_SIZE.ilog2() - 2 {
                values = values.map(|value| {
                    let other = warp::shuffle_xor(FULL_MASK, value, 1 << step);
                    if step < bits { of_two(value, other) } else { value }
                });
            }
            return values;
        }
        values = values.map(&of_warp);
        if bits == WARP_SIZE.ilog2() {
            return values;
        }
        let first =
            self.next_slot_offset.replace(self.next_slot_offset.get() ^ TeamLayout::REDUCTION_SLOT_WORDS);
        let (slot, lane) =
            (Shared::<u32>::carve(4 * first, TeamLayout::REDUCTION_SLOT_WORDS), thread::index() % WARP_SIZE);
        if lane == 0 {
            (0..N).for_each(|nth| slot.store(nth as u32 * WARPS + thread::index() / WARP_SIZE, values[nth]));
        }
        block::sync();
        from_fn(|nth| {
            of_warp(slot.load_if_below(nth as u32 * WARPS + lane, lane, self.threads() / WARP_SIZE, neutral))
        })
    }

    /// For each of the values the least of all threads.
    ///
    /// # Safety
    ///
    /// See [`Team`].
    #[inline(always)]
    pub(super) unsafe fn min_each<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, u32::MAX, u32::min, |value| warp::reduce_min(FULL_MASK, value))
    }

    #[inline(always)]
    unsafe fn sum_each<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, 0, u32::wrapping_add, |value| warp::reduce_add(FULL_MASK, value))
    }

    /// The sum of the values of all threads.
    ///
    /// # Safety
    ///
    /// See [`Team`].
    #[inline(always)]
    pub(super) unsafe fn sum(&self, value: u32) -> u32 {
        self.sum_each([value])[0]
    }

    /// The units of all threads, given those of each thread's items.
    ///
    /// # Safety
    ///
    /// See [`Team`].
    #[inline(always)]
    pub(super) unsafe fn sum_wide(&self, WideSum([high, low]): WideSum) -> WideSum {
        // Each half has up to 45 bits, including a softmax's flag for NaNs. It is added in two parts, so that the
        // sums of up to 256 threads fit a word.
        const LOW_BITS: u32 = 22;
        let upper = |half: u64| (half >> LOW_BITS) as u32;
        let lower = |half: u64| half as u32 % (1 << LOW_BITS);
        let joined = |upper: u32, lower: u32| (u64::from(upper) << LOW_BITS) + u64::from(lower);
        let [a, b, c, d] = self.sum_each([upper(high), lower(high), upper(low), lower(low)]);
        WideSum([joined(a, b), joined(c, d)])
    }
}

/// Whether a condition holds for any team of the warp. A branch on that keeps the teams together.
///
/// # Safety
///
/// The whole warp calls it together. All threads of a team have the same condition.
#[inline(always)]
pub(super) unsafe fn any_team(condition: bool) -> bool {
    !warp::all(FULL_MASK, !condition)
}
