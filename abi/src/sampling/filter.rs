//! The rule for applying top-k, top-p and min-p to a row without sampling a token.

use super::{CutoffFinder, CutoffLimit, SamplingRule, TokenSums, WideSum};

/// Decides which tokens of a row survive the filters. A token survives if it passes min-p, and its
/// [sort key](SamplingRule::sort_key) is at most the row's *cutoff*, which top-k and top-p determine.
#[derive(Clone, Copy, Debug)]
pub struct FilterRule {
    /// The row's best logit, temperature, min-p and top-p.
    pub sampling: SamplingRule,
    /// The number of tokens that top-k keeps, not counting those that are kept only because of `keeps_ties`.
    pub k: u32,
    /// Whether top-k also keeps all tokens that tie with the k-th token.
    pub keeps_ties: bool,
}

impl FilterRule {
    /// A cutoff that is smaller than every token's sort key, so that no token survives.
    pub const REJECT_ALL_CUTOFF: u64 = 0;

    /// Creates the rule for a row from the caller's `k`, which may be
    /// [out of range](SamplingRule::effective_top_k). If sampling is greedy, the rule keeps only the best
    /// token.
    #[must_use]
    #[inline(always)]
    pub const fn new(sampling: SamplingRule, k: i64, max_k: u32, keeps_ties: bool) -> Self {
        let k = sampling.candidate_count(k, max_k);
        if sampling.is_greedy() {
            // `candidate_count` has limited `k` to 1, so top-k alone keeps just the best token. The plain
            // softmax turns off the other filters, and replaces the temperature, which is not a valid
            // divisor.
            Self { sampling: SamplingRule::plain_softmax(sampling.best_logit), k, keeps_ties: false }
        } else {
            Self { sampling, k, keeps_ties }
        }
    }

    /// Returns the cutoff of a row of `length` tokens if no search is needed, because top-k and top-p keep
    /// either no token or all tokens.
    #[must_use]
    #[inline(always)]
    pub const fn trivial_cutoff(self, length: u32) -> Option<u64> {
        match self.k {
            0 => Some(Self::REJECT_ALL_CUTOFF),
            k if k < length || self.sampling.top_p < 1.0 => None,
            _ => Some(u64::MAX),
        }
    }

    /// Returns the cutoff that keeps the token with this `sort_key`, and all other tokens with the same
    /// logit.
    #[must_use]
    #[inline(always)]
    pub const fn cutoff_including_ties(sort_key: u64) -> u64 {
        sort_key | u32::MAX as u64
    }

    /// Finds the cutoff of an unsorted row, with one search by `finder` for top-k and one for top-p.
    ///
    /// * `row_sums` is the count of all tokens above −∞, and their weight after min-p. The caller may instead
    ///   pass the sums of the row's `n` best tokens, for any `n` above `k`.
    /// * `vocabulary_weight` is the weight of the whole vocabulary, if top-p is a fraction of that weight.
    ///   With `None`, top-p is a fraction of the weight that top-k and min-p keep.
    /// * `count_ties_after` takes a token's sort key, and counts the later tokens with the same logit. It
    ///   must return 0 for `None`.
    #[inline(always)]
    pub fn find_cutoff(
        self,
        (row_sums, vocabulary_weight): (TokenSums, Option<WideSum>),
        mut finder: impl CutoffFinder,
        count_ties_after: impl FnOnce(Option<u64>) -> u32,
    ) -> u64 {
        let (mut cutoff, mut kept_weight, has_top_p) =
            (u64::MAX, row_sums.fixed_weight, self.sampling.top_p < 1.0);
        // The k-th token has k − 1 tokens before it. The search is needed only if there are more than k
        // tokens.
        let top_k_result = finder
            .find(CutoffLimit::from_token_count(self.k.saturating_sub(1)), self.k < row_sums.token_count);
        // The extra ties are counted only because their weight matters for top-p.
        let extra_ties = count_ties_after(
            top_k_result.filter(|_| self.keeps_ties && has_top_p).map(|(kth_key, _)| kth_key),
        );
        if let Some((kth_key, weight_before)) = top_k_result {
            kept_weight =
                weight_before.plus(WideSum::from_u64(self.fixed_weight_at(kth_key)).times(1 + extra_ties));
            cutoff = if self.keeps_ties { Self::cutoff_including_ties(kth_key) } else { kth_key };
        }
        let top_p_limit = self.sampling.top_p_limit(vocabulary_weight.unwrap_or(kept_weight));
        // The search for top-p is needed only if the weight that top-k has kept exceeds `top_p_limit`.
        finder
            .find_sort_key(CutoffLimit::from_fixed_weight(top_p_limit), kept_weight.exceeds(top_p_limit))
            .unwrap_or(cutoff)
    }

    /// Returns the [fixed-point weight](SamplingRule::fixed_weight_after_min_p) of the token with this
    /// `sort_key`, or 0 if min-p removes the token.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight_at(self, sort_key: u64) -> u64 {
        self.sampling.fixed_weight_after_min_p(SamplingRule::logit_from_sort_key(sort_key))
    }

    /// Returns whether a token survives all filters, given the row's `cutoff`.
    #[must_use]
    #[inline(always)]
    pub const fn keeps(self, logit: f32, token: u32, cutoff: u64) -> bool {
        SamplingRule::is_within_cutoff(logit, token, cutoff) & self.sampling.passes_min_p(logit)
    }
}
