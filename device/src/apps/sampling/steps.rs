//! The sequence of cutoff searches that applies top-k and top-p to a long row. A row skips each step that
//! would remove no token.
//!
//! | top-p is a fraction of the weight of | steps |
//! | --- | --- |
//! | the tokens that top-k and min-p keep | [`TopK`](FilterStep::TopK), [`TopP`](FilterStep::TopP) |
//! | the whole vocabulary | [`TopKAndTopP`](FilterStep::TopKAndTopP) |
//!
//! A call of the filter kernel can ask top-k to keep all tokens that tie with the k-th token. `TopKAndTopP`
//! is then also followed by `TopP`.
//!
//! The same tokens survive as with [`SamplingRule::find_cutoff_and_weight`], or with
//! `FilterRule::find_cutoff` in the filter kernel. The kernels run the steps in a loop, so that they contain
//! the search code only once. With few rows, fetching the instructions of a second copy would take a large
//! part of the call's time.

use super::cutoff_search::WeightTotals;
use super::opaque_condition;
use cluster_topk_abi::sampling::{CutoffLimit, SamplingRule, SurvivalCheck};

/// The filter whose cutoff the next search finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FilterStep {
    TopK,
    /// Top-k together with a top-p over the whole vocabulary. The two are independent, so one search finds
    /// whichever cutoff comes first.
    TopKAndTopP,
    TopP,
    /// All filters have been applied.
    Done,
}

/// A row's filters, which determine its [`FilterStep`]s. The search leaves no registers for this struct, so
/// each step rebuilds it from shared memory.
#[derive(Clone, Copy)]
pub(super) struct RowFilters {
    pub(super) rule: SamplingRule,
    /// The number of tokens that top-k keeps. It is never 0.
    pub(super) k: u32,
    /// Whether top-p, if the row has one, is a fraction of the whole vocabulary's weight.
    pub(super) is_top_p_over_vocabulary: bool,
}

impl RowFilters {
    #[inline(always)]
    pub(super) fn has_top_p(self) -> bool {
        self.rule.top_p < 1.0
    }

    /// Returns the check that rejection sampling uses for a row of `length` tokens. Returns `None` if these
    /// filters can be applied only by a cutoff search.
    #[inline(always)]
    pub(super) const fn survival_check(self, length: u32) -> Option<SurvivalCheck> {
        SurvivalCheck::new(self.rule, [self.k, length], self.is_top_p_over_vocabulary)
    }

    /// Returns whether the search needs the weight of every token, however few tokens top-k keeps.
    #[inline(always)]
    pub(super) fn needs_vocabulary_weight(self) -> bool {
        self.is_top_p_over_vocabulary & self.has_top_p()
    }

    /// Returns whether the search of a row of `length` tokens begins with a step for top-k alone.
    #[inline(always)]
    pub(super) fn begins_with_top_k(self, length: u32) -> bool {
        (self.k < length) & !self.needs_vocabulary_weight()
    }

    /// Returns the first step. `token_count` is the number of tokens that top-k chooses from, as
    /// [`CountedTokens`](super::cutoff_search::CountedTokens) defines them.
    #[inline(always)]
    pub(super) fn first_step(self, token_count: u32) -> FilterStep {
        match (self.k < token_count, self.needs_vocabulary_weight()) {
            (true, true) => FilterStep::TopKAndTopP,
            (true, false) => FilterStep::TopK,
            (false, _) if self.has_top_p() => FilterStep::TopP,
            (false, _) => FilterStep::Done,
        }
    }

    /// Returns the step that follows `step`. `has_kept_ties` says whether `step` also kept the ties of its
    /// cutoff token. In that case the top-p cutoff may be among those ties, and needs a search of its own.
    #[inline(always)]
    pub(super) fn step_after(self, step: FilterStep, has_kept_ties: bool) -> FilterStep {
        if ((step == FilterStep::TopK) | has_kept_ties) & self.has_top_p() {
            FilterStep::TopP
        } else {
            FilterStep::Done
        }
    }

    /// Returns the limit on the count and the weight that defines the cutoff token of `step`. Only the
    /// control thread may call this, since it owns `totals`.
    #[inline(always)]
    pub(super) fn limit(self, step: FilterStep, totals: &WeightTotals) -> CutoffLimit {
        // The cutoff token is the first one that exceeds the limit, so a limit of `k − 1` finds the k-th
        // token. `opaque_condition` returns its argument, and only hides it from the optimiser.
        CutoffLimit {
            max_tokens: if step == FilterStep::TopP { CutoffLimit::UNLIMITED.max_tokens } else { self.k - 1 },
            max_fixed_weight: if opaque_condition(step == FilterStep::TopK) {
                CutoffLimit::UNLIMITED.max_fixed_weight
            } else {
                totals.top_p_limit(self.rule)
            },
        }
    }
}
