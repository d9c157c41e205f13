//! Finds the top-k or top-p cutoff of a long row without sorting it. A search looks for the *cutoff token*:
//! the first token, from best to worst, at which the running count or weight exceeds a [`CutoffLimit`].
//!
//! 1. One *coarse* histogram is built for all searches of the row. It [sums](count) the count and the weight
//!    of the tokens in each [bucket](buckets). The *tail bucket* holds all logits that are too low for the
//!    other buckets. With a small `k`, the threads' largest logits give a bound that excludes most tokens
//!    from the histogram.
//! 2. A pass [gathers](gather) the sort keys of the cutoff token's bucket into a list. Later passes need only
//!    the tiles that have a token in that bucket or a better one.
//! 3. While many tokens remain, a *fine* histogram of their sort keys [narrows the range](rank).
//! 4. The last few tokens, the [finalists], are compared with each other.
//!
//! A bucket that does not fit in the list is [overfull]. Further passes narrow such a bucket until it fits,
//! or until only [ties] remain, which are then counted.
//!
//! The blocks of a [group] add up their histograms and concatenate their lists. The histograms and the lists
//! contain only integers, so all blocks get the same results and take the same branches. This holds even if
//! the logits change while the kernel runs. The search then finds a wrong cutoff token, but still terminates,
//! because each pass narrows the range.
//!
//! # Terms
//!
//! The [parent module](super) has the full list. The ones that the search uses most are:
//!
//! | term | meaning |
//! | --- | --- |
//! | sort key | an integer made of a token's logit and column. Better tokens have smaller sort keys, and come *before* worse ones |
//! | fixed-point weight | a token's unnormalised probability as an integer, so that sums are exact |
//! | sums | the count and the total fixed-point weight of a set of tokens |
//! | group | the blocks that share the row |
//! | tile | the eight logits that a thread loads at once |
//! | control thread | the thread that does a block's single-threaded work |
//! | slot | the shared memory that one reduction uses as scratch space |
//!
//! The search has few registers to spare. It therefore calls `rematerialize::thread_index` and
//! [`rematerialize_rule`](super::rematerialize_rule), which return the thread's index and the sampling rule
//! unchanged, but stop the compiler from holding derived values in registers.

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

/// The shared-memory regions of a cutoff search. Each function of the search borrows the regions that it
/// needs.
pub(super) struct CutoffSearchMemory {
    /// The histogram of the whole row.
    coarse_histogram: CutoffHistogram,
    /// A scratch histogram: first for the threads' best logits, and later for subdividing one coarse bucket.
    fine_histogram: CutoffHistogram,
    list: CutoffList,
    finalists: CutoffFinalists,
    /// The limit and the progress of the current search.
    state: CutoffState,
    totals: WeightTotals,
    /// The slot for the reductions that follow passes over the row.
    pass_slot: GroupReductionSlot,
    /// The slot for the reduction that finds the range of the sort keys in the list.
    list_slot: BlockReductionSlot,
}

impl CutoffSearchMemory {
    /// Creates the regions, and clears the coarse histogram and the list.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory of
    /// [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout). Each thread must call this once,
    /// and a block barrier must precede any use of the result.
    #[inline(always)]
    pub(super) unsafe fn new(pass_slot: GroupReductionSlot, list_slot: BlockReductionSlot) -> Self {
        let ([mut coarse_histogram, fine_histogram], state, mut list) =
            (CutoffHistogram::new_pair(), CutoffState::new(), CutoffList::new());
        coarse_histogram.clear();
        list.clear();
        let (finalists, totals) = (CutoffFinalists::new(), WeightTotals::new());
        Self { coarse_histogram, fine_histogram, list, finalists, state, totals, pass_slot, list_slot }
    }

    /// Estimates the top-k cutoff from the threads' best logits, without a pass over the row. A full search
    /// can still follow.
    ///
    /// Returns `(bound, count)`. The `k` best tokens all have sort keys of at most `bound`, and about `count`
    /// tokens pass the bound. Returns `None` if `k` is at least [`THREADS`], or if all logits above −∞ are
    /// equal.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearch::begin`] apply.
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
            // There is no bound, so all tokens pass. At most `k` threads have a counted token before the tail
            // bucket, and the tail's tokens have negligible weight, so `k` serves as the estimate of the
            // count.
            TAIL_BUCKET => Some((u64::MAX, filters.k)),
            bucket => {
                // The column `u32::MAX` makes the bound include all tokens with this logit.
                let bound = SamplingRule::sort_key(row.buckets.logit_lower_bound(bucket), u32::MAX);
                Some((bound, self.state.sums_before().token_count + self.state.bucket().token_count))
            }
        }
    }

    /// Returns the row's total weights. They are valid after a search, and only the
    /// [control thread](is_control_thread) may read them.
    #[inline(always)]
    pub(super) const fn totals(&self) -> &WeightTotals {
        &self.totals
    }
}

/// Runs the searches for the top-k and top-p cutoffs of one long row. Call [`begin`](Self::begin) once, and
/// then [`find_cutoff`](Self::find_cutoff) for each [`FilterStep`].
pub(super) struct CutoffSearch<'l, 'p, K> {
    row: CutoffRow<'l, 'p, K>,
    memory: &'l mut CutoffSearchMemory,
    /// Whether an earlier search may have filled the list, which must then be cleared before it is used
    /// again.
    list_needs_clearing: bool,
}

impl<'l, 'p, K: Scalar> CutoffSearch<'l, 'p, K> {
    /// Creates a search without reading the row. [`begin`](Self::begin) must be called next.
    #[inline(always)]
    pub(super) fn new(
        logits: &'l RowLogits<'p, K>,
        memory: &'l mut CutoffSearchMemory,
        filters: RowFilters,
        extremes: LogitExtremes,
        counted: CountedTokens,
    ) -> Self {
        Self { row: CutoffRow::new(logits, filters, extremes, counted), memory, list_needs_clearing: false }
    }

    /// Builds the coarse histogram of the row, sets the [`WeightTotals`], and returns the first
    /// [`FilterStep`] to run.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, after the pass that found `extremes`.
    #[inline(always)]
    pub(super) unsafe fn begin(&mut self, filters: RowFilters, extremes: LogitExtremes) -> FilterStep {
        let Self {
            row,
            memory: CutoffSearchMemory { coarse_histogram, fine_histogram, state, totals, .. },
            ..
        } = self;
        let has_top_k = filters.k < row.logits.length();
        // The histogram needs only the buckets up to this one. `TAIL_BUCKET` is the last, so it excludes
        // nothing.
        let last_bucket = match filters.begins_with_top_k(row.logits.length()) {
            true => count::top_k_bucket_bound(row, extremes, filters.k, fine_histogram, state),
            false => TAIL_BUCKET,
        };
        // Later passes skip the tiles that contributed nothing, unless so many remain that skipping would not
        // pay.
        row.remaining_tiles = all_tiles_if_dense(count::build_histogram(
            row,
            extremes,
            last_bucket,
            has_top_k,
            coarse_histogram,
        ));
        let after_min_p = coarse_histogram.total_after_min_p();
        if is_control_thread() {
            let vocabulary_weight = after_min_p.fixed_weight.plus(coarse_histogram.rejected_weight());
            totals.initialize(
                after_min_p.fixed_weight,
                if filters.needs_vocabulary_weight() { vocabulary_weight } else { WideSum::default() },
            );
        }
        // Without a top-k the histogram does not count tokens, so this count is 0.
        filters.first_step(after_min_p.token_count)
    }

    /// Returns this thread's tiles that may contain a token within the most recent cutoff.
    #[inline(always)]
    pub(super) const fn remaining_tiles(&self) -> TileBitmask {
        self.row.remaining_tiles
    }

    /// Returns the sort key of the cutoff token. The [control thread](is_control_thread) calls
    /// `compute_limit` to get the limit to search for.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, after [`begin`](Self::begin).
    #[inline(always)]
    pub(super) unsafe fn find_cutoff(
        &mut self,
        compute_limit: impl FnOnce(&WeightTotals) -> CutoffLimit,
    ) -> u64 {
        if is_control_thread() {
            self.memory.state.begin_search(compute_limit(&self.memory.totals));
            self.memory.finalists.clear();
        }
        let is_gathered = self.gather_cutoff_bucket();
        let CutoffSearchMemory { fine_histogram, list, finalists, state, pass_slot, list_slot, .. } =
            self.memory;
        let tied_logit = if is_gathered {
            None
        } else {
            overfull::narrow_until_list_fits(&self.row, list, fine_histogram, state, pass_slot)
        };
        match tied_logit {
            Some(logit) => ties::find_cutoff_among_ties(&self.row, logit, state, pass_slot),
            None => rank::find_cutoff_in_list(&self.row, list, fine_histogram, finalists, state, list_slot),
        }
        state.cutoff()
    }

    /// Narrows the search to one bucket of the coarse histogram, and tries to gather that bucket into the
    /// list. Returns false if the bucket is the tail bucket or is [overfull], or if one block's tokens
    /// overflow that block's part of the list.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, after the control thread has called
    /// [`CutoffState::begin_search`].
    #[inline(always)]
    unsafe fn gather_cutoff_bucket(&mut self) -> bool {
        let CutoffSearchMemory { coarse_histogram, list, state, .. } = self.memory;
        let bucket = coarse_histogram.narrow_search(state);
        let list_needs_clearing = replace(&mut self.list_needs_clearing, true);
        if !gather::can_gather(bucket) {
            return false;
        }
        if list_needs_clearing {
            list.clear();
            group::sync();
        }
        let tiles = gather::gather_bucket(&self.row, bucket.index, list);
        self.row.remaining_tiles = all_tiles_if_dense(tiles.unwrap_or(self.row.remaining_tiles));
        tiles.is_some()
    }

    /// Updates the survivors' total weight to cover the tokens up to the most recent cutoff token, plus
    /// `ties` further tokens with the same logit.
    ///
    /// # Safety
    ///
    /// [`find_cutoff`](Self::find_cutoff) must have run.
    #[inline(always)]
    pub(super) unsafe fn apply_cutoff(&mut self, ties: u32) {
        if is_control_thread() {
            self.memory.totals.set_survivor_weight(self.memory.state.weight_through_cutoff(ties));
        }
    }

    /// Counts the tokens that come after the token with this `sort_key` and have the same logit.
    ///
    /// # Safety
    ///
    /// The whole group must call this together.
    #[inline(always)]
    pub(super) unsafe fn count_ties_after(&mut self, sort_key: u64) -> u32 {
        ties::count_ties_after(&self.row, sort_key, self.memory.pass_slot.sync_and_reuse())
    }
}
