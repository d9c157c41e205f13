//! The threads that share a short row, and their reductions.

use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{block, opaque, shared::Shared};
use cluster_topk_abi::params::Teams;
use cluster_topk_abi::sampling::Mass;
use core::array::from_fn;
use core::cell::Cell;

/// # Safety
///
/// All teams of a warp call each unsafe method together, and so do all warps of a team.
pub(super) struct Team {
    all: Teams,
    /// The first word of the slot for the next reduction over several warps. Two slots take turns: whoever
    /// writes one has passed the barrier of the other, before which all have read the former.
    slot: Cell<u32>,
}

impl Team {
    /// # Safety
    ///
    /// The kernel is launched as `all` says, and calls it once.
    #[inline(always)]
    pub(super) const unsafe fn new(all: Teams) -> Self {
        Self { all, slot: Cell::new(0) }
    }

    #[inline(always)]
    pub(super) const fn threads(&self) -> u32 {
        self.all.threads
    }

    /// Whether it has a row. One without must still take part in all that its warp does.
    #[inline(always)]
    pub(super) fn has_row(&self) -> bool {
        self.number() < self.all.rows
    }

    /// The row whose parameters it reads: its own, or else the last.
    #[inline(always)]
    pub(super) fn row(&self) -> u32 {
        self.number().min(self.all.rows.wrapping_sub(1))
    }

    #[inline(always)]
    fn number(&self) -> u32 {
        thread::block_index() * self.all.of_block() + (thread::index() >> self.all.thread_bits)
    }

    /// Whether this is the thread that writes the row's token.
    #[inline(always)]
    pub(super) fn writes(&self) -> bool {
        self.has_row() & (self.token(0) == 0)
    }

    /// The token that is this thread's item `item`. The threads take turns, so their loads are adjacent.
    #[inline(always)]
    pub(super) fn token(&self, item: u32) -> u32 {
        item * self.threads() + (thread::index() & ((1 << self.all.thread_bits) - 1))
    }

    /// How many of this thread's items come before a token.
    #[inline(always)]
    pub(super) fn items_before(&self, token: u32) -> u32 {
        token.wrapping_add(self.threads() - 1 - self.token(0)) / self.threads().max(1)
    }

    /// The most items that a thread has.
    #[inline(always)]
    pub(super) const fn most_items(&self) -> u32 {
        self.all.items
    }

    /// Combines each of the values over the team: by `of_two`, or by `of_warp`, which does that for a warp.
    /// `neutral` changes no result.
    #[inline(always)]
    unsafe fn reduce<const N: usize>(
        &self,
        mut values: [u32; N],
        neutral: u32,
        of_two: impl Fn(u32, u32) -> u32,
        of_warp: impl Fn(u32) -> u32,
    ) -> [u32; N] {
        const WARPS: u32 = Teams::MOST_THREADS / WARP;
        const { assert!(N as u32 * WARPS <= Teams::SLOT_WORDS) };
        // Hidden, or each comparison would hold a predicate throughout the kernel, which has too few.
        let bits = opaque(self.all.thread_bits);
        if bits == 0 {
            return values;
        }
        if bits == WARP.ilog2() - 1 {
            // Two reductions of the warp overlap, whereas four shuffles wait for each other.
            let is_lower = thread::index() & (WARP / 2) == 0;
            return values.map(|value| {
                let lower = of_warp(if is_lower { value } else { neutral });
                let upper = of_warp(if is_lower { neutral } else { value });
                if is_lower { lower } else { upper }
            });
        }
        if bits < WARP.ilog2() {
            // A shuffle that a small team ignores costs less than a branch.
            for step in 0..WARP.ilog2() - 2 {
                values = values.map(|value| {
                    let other = warp::shuffle_xor(ALL, value, 1 << step);
                    if step < bits { of_two(value, other) } else { value }
                });
            }
            return values;
        }
        values = values.map(&of_warp);
        if bits == WARP.ilog2() {
            return values;
        }
        let first = self.slot.replace(self.slot.get() ^ Teams::SLOT_WORDS);
        let (slot, lane) = (Shared::<u32>::carve(4 * first, Teams::SLOT_WORDS), thread::index() % WARP);
        if lane == 0 {
            (0..N).for_each(|nth| slot.store(nth as u32 * WARPS + thread::index() / WARP, values[nth]));
        }
        block::sync();
        from_fn(|nth| {
            of_warp(slot.load_below(nth as u32 * WARPS + lane, lane, self.threads() / WARP, neutral))
        })
    }

    /// For each of the values the least of all threads.
    ///
    /// # Safety
    ///
    /// See [`Team`].
    #[inline(always)]
    pub(super) unsafe fn least<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, u32::MAX, u32::min, |value| warp::reduce_min(ALL, value))
    }

    #[inline(always)]
    unsafe fn sum_each<const N: usize>(&self, values: [u32; N]) -> [u32; N] {
        self.reduce(values, 0, u32::wrapping_add, |value| warp::reduce_add(ALL, value))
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
    pub(super) unsafe fn mass(&self, Mass([high, low]): Mass) -> Mass {
        // Each half has up to 45 bits, including a softmax's flag for NaNs. It is added in two parts, so that the
        // sums of up to 256 threads fit a word.
        const BITS: u32 = 22;
        let upper = |half: u64| (half >> BITS) as u32;
        let lower = |half: u64| half as u32 % (1 << BITS);
        let joined = |upper: u32, lower: u32| (u64::from(upper) << BITS) + u64::from(lower);
        let [a, b, c, d] = self.sum_each([upper(high), lower(high), upper(low), lower(low)]);
        Mass([joined(a, b), joined(c, d)])
    }
}

/// Whether a condition holds for any team of the warp. A branch on that keeps the teams together.
///
/// # Safety
///
/// The whole warp calls it together. All threads of a team have the same condition.
#[inline(always)]
pub(super) unsafe fn any_team(condition: bool) -> bool {
    !warp::all(ALL, !condition)
}
