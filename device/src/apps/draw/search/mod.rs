//! Selections among the tokens of a whole row, by count or by units, without a sort. The
//! [module above](super) explains the words.
//!
//! 1. One histogram of the row serves all of them. It [adds up](count) the tokens and the units of each
//!    [bucket](Buckets). With a small `k` the best logits of the threads bound the candidates, so that most
//!    tokens are left out.
//! 2. A pass [gathers](gather) the places of the bucket that holds the limit in a list. It also gathers those
//!    of the bucket that will probably hold the next limit, which then needs no pass.
//! 3. While many are left, a histogram of the parts of their span [gives a narrower one](rank).
//! 4. The few [finalists] are compared with each other.
//!
//! A bucket for which the list has no room is [crowded]. Further passes narrow it, until it has room, or only
//! [ties] are left, which are counted.
//!
//! The blocks of a [group] add up their histograms and join their lists. These hold integers, so all blocks
//! find the same, and take the same branches. That is so even if logits change while the kernel runs. The
//! token is wrong then, but each round still narrows the places.

mod buckets;
mod count;
mod crowded;
mod finalists;
mod gather;
mod histogram;
mod list;
mod rank;
mod row;
mod span;
mod target;
mod ties;
mod totals;

pub(super) use row::Counted;
pub(super) use target::NO_GUESS;
pub(super) use totals::{Totals, is_accountant};

use super::slots::{BlockSlot, GroupSlot};
use super::steps::{Filters, Step};
use super::vocabulary::{Extremes, Logits, Tiles};
use super::{apart, group};
use crate::arch::thread::WARP;
use crate::arch::{Scalar, block};
use crate::primitives::afresh;
use buckets::Buckets;
use cluster_topk_abi::logits::number_of;
use cluster_topk_abi::params::{Limit, Mass};
use core::mem::replace;
use finalists::Finalists;
use histogram::{Histogram, TAIL};
use list::Lists;
use row::Row;
use target::{Bucket, Target};

/// The shared memory of a search. Each step gets the regions that it needs.
pub(super) struct Memory {
    /// The histogram of the row.
    coarse: Histogram,
    /// The histogram of the threads' best logits, and then of the parts of one bucket.
    fine: Histogram,
    lists: Lists,
    finalists: Finalists,
    /// What the current selection looks for.
    target: Target,
    /// Where the next one will probably end.
    guess: Target,
    totals: Totals,
    /// For the results of passes over the row.
    for_passes: GroupSlot,
    /// For the span of a list.
    for_lists: BlockSlot,
}

impl Memory {
    /// Empties what must be empty when a search begins.
    ///
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`](cluster_topk_abi::params::SearchMemory). Each thread calls it
    /// once, and a barrier of the block follows.
    #[inline(always)]
    pub(super) unsafe fn new(for_passes: GroupSlot, for_lists: BlockSlot) -> Self {
        let ([mut coarse, fine], [target, guess], mut lists) =
            (Histogram::both(), Target::both(), Lists::new());
        coarse.clear();
        lists.clear();
        let (finalists, totals) = (Finalists::new(), Totals::new());
        Self { coarse, fine, lists, finalists, target, guess, totals, for_passes, for_lists }
    }
}

/// The whole group calls its unsafe methods together.
pub(super) struct Search<'l, 'p, K> {
    row: Row<'l, 'p, K>,
    memory: Memory,
    /// Whether the lists have been used.
    has_gathered: bool,
    /// The list that has the bucket of the guess.
    ahead: Option<u32>,
}

impl<'l, 'p, K: Scalar> Search<'l, 'p, K> {
    /// Makes the histogram, and says which step is the first.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the pass that has found the `extremes`.
    #[inline(always)]
    pub(super) unsafe fn begin(
        logits: &'l Logits<'p, K>,
        mut memory: Memory,
        filters: Filters,
        extremes: Extremes,
        counted: Counted,
    ) -> (Self, Step) {
        let Memory { coarse, fine, target, totals, .. } = &mut memory;
        let (rule, has_top_k) = (filters.rule, filters.k < logits.length());
        let begins_with_top_k = has_top_k & !filters.needs_vocabulary();
        let buckets = Buckets::of(extremes.of_row, rule.temperature, begins_with_top_k);
        let mut row = Row { logits, rule, buckets, counted, tiles: Tiles::MAX };
        let bound = match begins_with_top_k {
            true => count::bound(&row, extremes, filters.k, fine, target),
            false => TAIL,
        };
        row.tiles = count::add_up(&row, extremes, bound, has_top_k, coarse);
        let admitted = coarse.admitted();
        if is_accountant() {
            let all = admitted.units.and(coarse.refused());
            totals.begin(admitted.units, if filters.needs_vocabulary() { all } else { Mass::default() });
        }
        // Without a top-k the histogram has no tokens.
        (Self { row, memory, has_gathered: false, ahead: None }, filters.first_step(admitted.tokens))
    }

    /// Lets the selection of the `k`-th token guess the next. One warp does that while the accountant
    /// computes the limit.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, before that selection, which is the first.
    #[inline(always)]
    pub(super) unsafe fn prepare_guess(&mut self, k: u32) {
        if afresh::thread_index() < WARP {
            let units = self.memory.coarse.about_units_of_first(k);
            if afresh::thread_index() == 0 {
                self.memory.guess.aim(Limit::of_units(units), NO_GUESS);
            }
        }
    }

    /// Only for the [accountant](is_accountant).
    #[inline(always)]
    pub(super) const fn totals(&self) -> &Totals {
        &self.memory.totals
    }

    /// The place of the token that holds a limit. The [accountant](is_accountant) calls `aim` for the limit,
    /// and for the [share](Target::next_share) that the next one will be. With two `LISTS` the pass
    /// gathers for that one, too.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, with 1 or 2 `LISTS`.
    #[inline(always)]
    pub(super) unsafe fn find<const LISTS: usize>(
        &mut self,
        aim: impl FnOnce(&Totals) -> (Limit, u64),
    ) -> u64 {
        let Memory { coarse, finalists, target, guess, totals, .. } = &mut self.memory;
        let ahead = self.ahead.take();
        if is_accountant() {
            let (limit, next_share) = aim(totals);
            target.aim(limit, next_share);
            let is_as_guessed =
                apart(ahead.is_some()) && guess.before().next_hold(coarse.sums(guess.bucket().number), limit);
            // With one branch for both conditions ptxas abandons a convergence barrier.
            if apart(is_as_guessed) {
                target.narrow(guess.bucket(), guess.before());
            }
            finalists.clear();
        }
        block::sync();
        let is_as_guessed = ahead.is_some() && target.bucket().number != Bucket::UNKNOWN;
        if ahead.is_some() & !is_as_guessed {
            // All have read the bucket, which is written next.
            block::sync();
        }
        let list = if is_as_guessed { ahead } else { self.fill_list::<LISTS>() };
        let Memory { fine, lists, finalists, target, for_lists, .. } = &mut self.memory;
        if let Some(list) = list {
            rank::rank(&self.row, (lists, list), fine, finalists, target, for_lists);
        }
        target.place()
    }

    /// Gathers the tokens among which the limit lies, and returns the number of their list. If they are too
    /// many ties for a list, it ends the search instead.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, with a new target. A barrier has followed its last use.
    #[inline(always)]
    unsafe fn fill_list<const LISTS: usize>(&mut self) -> Option<u32> {
        let Memory { coarse, fine, lists, target, guess, for_passes, .. } = &mut self.memory;
        let [own, guessed] =
            if LISTS > 1 { coarse.narrow_and_guess(target, guess) } else { [coarse.narrow(target); 2] };
        let has_gathered = replace(&mut self.has_gathered, true);
        if gather::takes(own) {
            if has_gathered {
                lists.clear();
                group::sync();
            }
            let gathers_ahead = LISTS > 1 && gather::takes(guessed);
            let other = if gathers_ahead { guessed.number } else { own.number };
            self.ahead = gathers_ahead.then_some((other != own.number).into());
            if gather::gather::<K, LISTS>(&self.row, [own.number, other], lists) {
                return Some(0);
            }
            self.ahead = None;
        }
        let tied = crowded::narrow(&self.row, lists, fine, target, for_passes);
        let Some(logit) = tied else { return Some(0) };
        ties::select(&self.row, logit, target, for_passes);
        None
    }

    /// Leaves the tokens up to the one that was found last, and so many `ties` of it, as the survivors.
    ///
    /// # Safety
    ///
    /// It follows a [`find`](Self::find).
    #[inline(always)]
    pub(super) unsafe fn cut(&mut self, ties: u32) {
        if is_accountant() {
            self.memory.totals.leave(self.memory.target.through(ties));
        }
    }

    /// The number of tokens behind a place that have its logit.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn ties_behind(&mut self, place: u64) -> u32 {
        ties::behind(&self.row, place, self.memory.for_passes.again())
    }
}

/// The logit of the token at a place.
#[inline(always)]
pub(super) const fn logit_at(place: u64) -> f32 {
    number_of((place >> 32) as u32)
}
