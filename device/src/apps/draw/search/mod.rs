//! Finds the top-k or top-p cutoff of a whole row without sorting it, by selecting on the number of tokens or
//! on their mass. The [parent module](super) defines the terms.
//!
//! 1. One histogram of the row serves all selections. It [adds up](count) the number of tokens and their mass
//!    in each [bucket](buckets). With a small `k`, the threads' largest logits give a bound that excludes
//!    most tokens from the histogram.
//! 2. A pass [gathers](gather) the places of the tokens in the bucket that contains the cutoff into a list.
//!    Later passes read only the tiles that reach that bucket.
//! 3. As long as many tokens remain, a histogram over their span of places [narrows the span](rank).
//! 4. The last few tokens, the [finalists], are compared with each other.
//!
//! A bucket that does not fit in the list is [crowded]. Further passes narrow it until it fits, or until only
//! [ties] remain, which are then counted.
//!
//! The blocks of a [group] add up their histograms and concatenate their lists. Both contain integers, so all
//! blocks get the same results and take the same branches. This holds even if the logits change while the
//! kernel runs. The token is wrong in that case, but each round still narrows the span.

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
pub(super) use totals::{Totals, is_accountant};

use super::slots::{BlockSlot, GroupSlot};
use super::steps::{Filters, Step};
use super::vocabulary::{Extremes, Logits};
use super::walk::{Tiles, aligned};
use super::{THREADS, group};
use crate::arch::Scalar;
use cluster_topk_abi::sampling::{DrawRule, Limit, Mass};
use core::mem::replace;
use finalists::Finalists;
use histogram::{Histogram, TAIL};
use list::List;
use row::Row;
use target::Target;

/// The shared memory of a search. Each step gets the regions that it needs.
pub(super) struct Memory {
    /// The histogram of the row.
    coarse: Histogram,
    /// The histogram of the threads' best logits, and then of the parts of one bucket.
    fine: Histogram,
    list: List,
    finalists: Finalists,
    /// What the current selection looks for.
    target: Target,
    totals: Totals,
    /// For the results of passes over the row.
    for_passes: GroupSlot,
    /// For the span of the list.
    for_list: BlockSlot,
}

impl Memory {
    /// Empties what must be empty when a search begins.
    ///
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`](cluster_topk_abi::params::SearchMemory). Each thread calls it
    /// once, and a barrier of the block follows.
    #[inline(always)]
    pub(super) unsafe fn new(for_passes: GroupSlot, for_list: BlockSlot) -> Self {
        let ([mut coarse, fine], target, mut list) = (Histogram::both(), Target::new(), List::new());
        coarse.clear();
        list.clear();
        let (finalists, totals) = (Finalists::new(), Totals::new());
        Self { coarse, fine, list, finalists, target, totals, for_passes, for_list }
    }

    /// A place that is not before that of a row's `k`-th token, and about how many tokens there are up to it.
    /// That takes no pass over the row, and a search can still follow. None for a `k` of [`THREADS`] or more,
    /// and for equal logits.
    ///
    /// # Safety
    ///
    /// That of [`Search::begin`].
    #[inline(always)]
    pub(super) unsafe fn bound<K: Scalar>(
        &mut self,
        logits: &Logits<'_, K>,
        filters: Filters,
        extremes: Extremes,
    ) -> Option<(u64, u32)> {
        if (filters.k >= THREADS) | !extremes.of_row.has_several() {
            return None;
        }
        let row = Row::new(logits, filters, extremes, Counted::WithUnits);
        match count::bound(&row, extremes, filters.k, &mut self.fine, &mut self.target) {
            // The tokens there weigh next to nothing.
            TAIL => Some((u64::MAX, filters.k)),
            bucket => {
                let last = DrawRule::place(row.buckets.below(bucket), u32::MAX);
                Some((last, self.target.before().tokens + self.target.bucket().tokens))
            }
        }
    }

    /// Only for the [accountant](is_accountant), after a search.
    #[inline(always)]
    pub(super) const fn totals(&self) -> &Totals {
        &self.totals
    }
}

/// The whole group calls its unsafe methods together.
pub(super) struct Search<'l, 'p, K> {
    row: Row<'l, 'p, K>,
    memory: &'l mut Memory,
    /// Whether the list has been used.
    has_gathered: bool,
}

impl<'l, 'p, K: Scalar> Search<'l, 'p, K> {
    /// One that has not [begun](Self::begin).
    #[inline(always)]
    pub(super) fn new(
        logits: &'l Logits<'p, K>,
        memory: &'l mut Memory,
        filters: Filters,
        extremes: Extremes,
        counted: Counted,
    ) -> Self {
        Self { row: Row::new(logits, filters, extremes, counted), memory, has_gathered: false }
    }

    /// Makes the histogram, and says which step is the first.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the pass that has found the `extremes`.
    #[inline(always)]
    pub(super) unsafe fn begin(&mut self, filters: Filters, extremes: Extremes) -> Step {
        let Self { row, memory: Memory { coarse, fine, target, totals, .. }, .. } = self;
        let has_top_k = filters.k < row.logits.length();
        let bound = match filters.begins_with_top_k(row.logits.length()) {
            true => count::bound(row, extremes, filters.k, fine, target),
            false => TAIL,
        };
        row.tiles = aligned(count::add_up(row, extremes, bound, has_top_k, coarse));
        let admitted = coarse.admitted();
        if is_accountant() {
            let all = admitted.units.and(coarse.refused());
            totals.begin(admitted.units, if filters.needs_vocabulary() { all } else { Mass::default() });
        }
        // Without a top-k the histogram has no tokens.
        filters.first_step(admitted.tokens)
    }

    /// This thread's tiles that may have a token up to the one that was found last.
    #[inline(always)]
    pub(super) const fn tiles(&self) -> Tiles {
        self.row.tiles
    }

    /// The place of the token that holds a limit, for which the [accountant](is_accountant) calls `aim`.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn find(&mut self, aim: impl FnOnce(&Totals) -> Limit) -> u64 {
        if is_accountant() {
            self.memory.target.aim(aim(&self.memory.totals));
            self.memory.finalists.clear();
        }
        let is_gathered = self.gather();
        let Memory { fine, list, finalists, target, for_passes, for_list, .. } = self.memory;
        let tied =
            if is_gathered { None } else { crowded::narrow(&self.row, list, fine, target, for_passes) };
        match tied {
            Some(logit) => ties::select(&self.row, logit, target, for_passes),
            None => rank::rank(&self.row, list, fine, finalists, target, for_list),
        }
        target.place()
    }

    /// Narrows the target to a bucket, and fills the list with that, unless it is [crowded].
    ///
    /// # Safety
    ///
    /// The whole group calls it together, with a new target.
    #[inline(always)]
    unsafe fn gather(&mut self) -> bool {
        let Memory { coarse, list, target, .. } = self.memory;
        let bucket = coarse.narrow(target);
        let has_gathered = replace(&mut self.has_gathered, true);
        if !gather::takes(bucket) {
            return false;
        }
        if has_gathered {
            list.clear();
            group::sync();
        }
        let tiles = gather::gather(&self.row, bucket.number, list);
        self.row.tiles = aligned(tiles.unwrap_or(self.row.tiles));
        tiles.is_some()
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
