//! The radix selections by which a row finds its survivors, in order. A row skips those that would remove nothing.
//!
//! | top-p is a share of | steps |
//! | --- | --- |
//! | the survivors | [`TopK`](FilterStep::TopK), [`TopP`](FilterStep::TopP) |
//! | the vocabulary | [`TopKAndTopP`](FilterStep::TopKAndTopP) |
//!
//! A filter that keeps ties takes `TopP` after `TopKAndTopP`, too.
//!
//! The result equals that of [`SamplingRule::survivors`]. The kernels run the steps in a loop, so that they contain the
//! selection code only once. With few rows, fetching a second copy would take a large part of the call.

use super::cutoff_search::WeightTotals;
use super::opaque_condition;
use cluster_topk_abi::sampling::{CutoffLimit, SamplingRule, SurvivalCheck};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FilterStep {
    TopK,
    /// Top-p does not depend on top-k here, so one selection finds the filter that ends first.
    TopKAndTopP,
    TopP,
    /// No filter is left.
    Done,
}

/// Which filters a row has, and so which steps. A search has no registers for them, so each step reads them
/// anew.
#[derive(Clone, Copy)]
pub(super) struct RowFilters {
    pub(super) rule: SamplingRule,
    /// The number of candidates, which is not 0.
    pub(super) k: u32,
    /// Whether top-p, if the row has one, is a share of the vocabulary.
    pub(super) is_top_p_over_vocabulary: bool,
}

impl RowFilters {
    #[inline(always)]
    pub(super) fn has_top_p(self) -> bool {
        self.rule.top_p < 1.0
    }

    /// The check of a leader of a row with this `length`, if there is one.
    #[inline(always)]
    pub(super) const fn survival_check(self, length: u32) -> Option<SurvivalCheck> {
        SurvivalCheck::new(self.rule, [self.k, length], self.is_top_p_over_vocabulary)
    }

    /// Whether a search must weigh all tokens, however few top-k leaves.
    #[inline(always)]
    pub(super) fn needs_vocabulary_weight(self) -> bool {
        self.is_top_p_over_vocabulary & self.has_top_p()
    }

    /// Whether a search of a row with this `length` begins with top-k on its own.
    #[inline(always)]
    pub(super) fn begins_with_top_k(self, length: u32) -> bool {
        (self.k < length) & !self.needs_vocabulary_weight()
    }

    /// The first step, if so many `tokens` count.
    #[inline(always)]
    pub(super) fn first_step(self, tokens: u32) -> FilterStep {
        match (self.k < tokens, self.needs_vocabulary_weight()) {
            (true, true) => FilterStep::TopKAndTopP,
            (true, false) => FilterStep::TopK,
            (false, _) if self.has_top_p() => FilterStep::TopP,
            (false, _) => FilterStep::Done,
        }
    }

    /// The step after one of the filters. If that has let in ties of its last token, top-p may end among
    /// these.
    #[inline(always)]
    pub(super) fn step_after(self, step: FilterStep, has_kept_ties: bool) -> FilterStep {
        if ((step == FilterStep::TopK) | has_kept_ties) & self.has_top_p() {
            FilterStep::TopP
        } else {
            FilterStep::Done
        }
    }

    /// The limit of a filter's step. Only the thread that has the `totals` calls it.
    #[inline(always)]
    pub(super) fn limit(self, step: FilterStep, totals: &WeightTotals) -> CutoffLimit {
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
