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
mod finalists;
mod gather;
mod histogram;
mod key_range;
mod list;
mod overfull;
mod rank;
mod row;
mod state;
mod ties;
mod totals;

pub(super) use row::CountedTokens;
pub(super) use totals::{WeightTotals, is_control_thread};

use super::reduction::{BlockReductionSlot, GroupReductionSlot};
use super::row_logits::{LogitExtremes, RowLogits};
use super::steps::{FilterStep, RowFilters};
use super::tile_cursor::{TileBitmask, all_tiles_if_dense};
use super::{THREADS, group};
use crate::arch::Scalar;
use cluster_topk_abi::sampling::{CutoffLimit, SamplingRule, WideSum};
use core::mem::replace;
use finalists::CutoffFinalists;
use histogram::{CutoffHistogram, TAIL_BUCKET};
use list::CutoffList;
use row::CutoffRow;
use state::CutoffState;

/// The shared memory of a search. Each step gets the regions that it needs.
pub(super) struct CutoffSearchMemory {
    /// The histogram of the row.
    coarse_histogram: CutoffHistogram,
    /// The histogram of the threads' best logits, and then of the parts of one bucket.
    fine_histogram: CutoffHistogram,
    list: CutoffList,
    finalists: CutoffFinalists,
    /// What the current selection looks for.
    state: CutoffState,
    totals: WeightTotals,
    /// For the results of passes over the row.
    pass_slot: GroupReductionSlot,
    /// For the span of the list.
    list_slot: BlockReductionSlot,
}

impl CutoffSearchMemory {
    /// Empties what must be empty when a search begins.
    ///
    /// # Safety
    ///
    /// The launch provides [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout). Each thread calls it
    /// once, and a barrier of the block follows.
    #[inline(always)]
    pub(super) unsafe fn new(pass_slot: GroupReductionSlot, list_slot: BlockReductionSlot) -> Self {
        let ([mut coarse_histogram, fine_histogram], state, mut list) =
            (CutoffHistogram::new_pair(), CutoffState::new(), CutoffList::new());
        coarse_histogram.clear();
        list.clear();
        let (finalists, totals) = (CutoffFinalists::new(), WeightTotals::new());
        Self { coarse_histogram, fine_histogram, list, finalists, state, totals, pass_slot, list_slot }
    }

    /// A place that is not before that of a row's `k`-th token, and about how many tokens there are up to it.
    /// That takes no pass over the row, and a search can still follow. None for a `k` of [`THREADS`] or more,
    /// and for equal logits.
    ///
    /// # Safety
    ///
    /// That of [`CutoffSearch::begin`].
    #[inline(always)]
    pub(super) unsafe fn top_k_bound<K: Scalar>(
        &mut self,
        logits: &RowLogits<'_, K>,
        filters: RowFilters,
        extremes: LogitExtremes,
    ) -> Option<(u64, u32)> {
        if (filters.k >= THREADS) | !extremes.row_range.has_multiple_values() {
            return None;
        }
        let row = CutoffRow::new(logits, filters, extremes, CountedTokens::NonzeroWeight);
        match count::top_k_bucket_bound(&row, extremes, filters.k, &mut self.fine_histogram, &mut self.state)
        {
            // The tokens there weigh next to nothing.
            TAIL_BUCKET => Some((u64::MAX, filters.k)),
            bucket => {
                let last = SamplingRule::sort_key(row.buckets.logit_lower_bound(bucket), u32::MAX);
                Some((last, self.state.sums_before().token_count + self.state.bucket().token_count))
            }
        }
    }

    /// Only for the [accountant](is_control_thread), after a search.
    #[inline(always)]
    pub(super) const fn totals(&self) -> &WeightTotals {
        &self.totals
    }
}

/// The whole group calls its unsafe methods together.
pub(super) struct CutoffSearch<'l, 'p, K> {
    row: CutoffRow<'l, 'p, K>,
    memory: &'l mut CutoffSearchMemory,
    /// Whether the list has been used.
    has_gathered: bool,
}

impl<'l, 'p, K: Scalar> CutoffSearch<'l, 'p, K> {
    /// One that has not [begun](Self::begin).
    #[inline(always)]
    pub(super) fn new(
        logits: &'l RowLogits<'p, K>,
        memory: &'l mut CutoffSearchMemory,
        filters: RowFilters,
        extremes: LogitExtremes,
        counted: CountedTokens,
    ) -> Self {
        Self { row: CutoffRow::new(logits, filters, extremes, counted), memory, has_gathered: false }
    }

    /// Makes the histogram, and says which step is the first.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the pass that has found the `extremes`.
    #[inline(always)]
    pub(super) unsafe fn begin(&mut self, filters: RowFilters, extremes: LogitExtremes) -> FilterStep {
        let Self {
            row,
            memory: CutoffSearchMemory { coarse_histogram, fine_histogram, state, totals, .. },
            ..
        } = self;
        let has_top_k = filters.k < row.logits.length();
        let bound = match filters.begins_with_top_k(row.logits.length()) {
            true => count::top_k_bucket_bound(row, extremes, filters.k, fine_histogram, state),
            false => TAIL_BUCKET,
        };
        row.remaining_tiles =
            all_tiles_if_dense(count::build_histogram(row, extremes, bound, has_top_k, coarse_histogram));
        let admitted = coarse_histogram.total_after_min_p();
        if is_control_thread() {
            let all = admitted.fixed_weight.plus(coarse_histogram.rejected_weight());
            totals.initialize(
                admitted.fixed_weight,
                if filters.needs_vocabulary_weight() { all } else { WideSum::default() },
            );
        }
        // Without a top-k the histogram has no tokens.
        filters.first_step(admitted.token_count)
    }

    /// This thread's tiles that may have a token up to the one that was found last.
    #[inline(always)]
    pub(super) const fn remaining_tiles(&self) -> TileBitmask {
        self.row.remaining_tiles
    }

    /// The place of the token that holds a limit, for which the [accountant](is_control_thread) calls `aim`.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn find_cutoff(&mut self, aim: impl FnOnce(&WeightTotals) -> CutoffLimit) -> u64 {
        if is_control_thread() {
            self.memory.state.begin_search(aim(&self.memory.totals));
            self.memory.finalists.clear();
        }
        let is_gathered = self.gather_cutoff_bucket();
        let CutoffSearchMemory { fine_histogram, list, finalists, state, pass_slot, list_slot, .. } =
            self.memory;
        let tied = if is_gathered {
            None
        } else {
            overfull::narrow_until_list_fits(&self.row, list, fine_histogram, state, pass_slot)
        };
        match tied {
            Some(logit) => ties::find_cutoff_among_ties(&self.row, logit, state, pass_slot),
            None => rank::find_cutoff_in_list(&self.row, list, fine_histogram, finalists, state, list_slot),
        }
        state.cutoff()
    }

    /// Narrows the target to a bucket, and fills the list with that, unless it is [crowded].
    ///
    /// # Safety
    ///
    /// The whole group calls it together, with a new target.
    #[inline(always)]
    unsafe fn gather_cutoff_bucket(&mut self) -> bool {
        let CutoffSearchMemory { coarse_histogram, list, state, .. } = self.memory;
        let bucket = coarse_histogram.narrow_search(state);
        let has_gathered = replace(&mut self.has_gathered, true);
        if !gather::can_gather(bucket) {
            return false;
        }
        if has_gathered {
            list.clear();
            group::sync();
        }
        let tiles = gather::gather_bucket(&self.row, bucket.index, list);
        self.row.remaining_tiles = all_tiles_if_dense(tiles.unwrap_or(self.row.remaining_tiles));
        tiles.is_some()
    }

    /// Leaves the tokens up to the one that was found last, and so many `ties` of it, as the survivors.
    ///
    /// # Safety
    ///
    /// It follows a [`find_cutoff`](Self::find_cutoff).
    #[inline(always)]
    pub(super) unsafe fn apply_cutoff(&mut self, ties: u32) {
        if is_control_thread() {
            self.memory.totals.set_survivor_weight(self.memory.state.weight_through_cutoff(ties));
        }
    }

    /// The number of tokens behind a place that have its logit.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn count_ties_after(&mut self, place: u64) -> u32 {
        ties::count_ties_after(&self.row, place, self.memory.pass_slot.sync_and_reuse())
    }
}
