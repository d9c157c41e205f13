//! The filters on their own, without a draw.

use super::{CutoffFinder, CutoffLimit, SamplingRule, TokenSums, WideSum};

/// Which tokens of a row a filter leaves: those that min-p leaves, up to a last [place](SamplingRule::place).
#[derive(Clone, Copy, Debug)]
pub struct FilterRule {
    /// The weights, min-p and top-p.
    pub sampling: SamplingRule,
    /// The number of candidates.
    pub k: u32,
    /// Whether the tokens that tie with the k-th are candidates, too.
    pub keeps_ties: bool,
}

impl FilterRule {
    /// A place before that of every token.
    pub const REJECT_ALL_CUTOFF: u64 = 0;

    /// That of a row whose `k` is as given.
    #[must_use]
    #[inline(always)]
    pub const fn new(sampling: SamplingRule, k: i64, max_k: u32, keeps_ties: bool) -> Self {
        let k = sampling.candidate_count(k, max_k);
        if sampling.is_greedy() {
            Self { sampling: SamplingRule::plain_softmax(sampling.best_logit), k, keeps_ties: false }
        } else {
            Self { sampling, k, keeps_ties }
        }
    }

    /// The last place, if it takes no search among the `length` tokens.
    #[must_use]
    #[inline(always)]
    pub const fn trivial_cutoff(self, length: u32) -> Option<u64> {
        match self.k {
            0 => Some(Self::REJECT_ALL_CUTOFF),
            k if k < length || self.sampling.top_p < 1.0 => None,
            _ => Some(u64::MAX),
        }
    }

    /// The place behind all tokens that tie with the one at `place`.
    #[must_use]
    #[inline(always)]
    pub const fn cutoff_including_ties(place: u64) -> u64 {
        place | u32::MAX as u64
    }

    /// The last place among tokens that are not sorted. `all` are the sums of the possible ones, or of more
    /// than `k` of the best.
    ///
    /// `vocabulary` and `selections` are those of [`SamplingRule::survivors`]. `count_ties_after` counts the
    /// tokens behind a place that have its logit, and gives 0 without a place.
    #[inline(always)]
    pub fn find_cutoff(
        self,
        (all, vocabulary): (TokenSums, Option<WideSum>),
        mut selections: impl CutoffFinder,
        ties_behind: impl FnOnce(Option<u64>) -> u32,
    ) -> u64 {
        let (mut last, mut total, has_top_p) = (u64::MAX, all.fixed_weight, self.sampling.top_p < 1.0);
        let found = selections
            .find(CutoffLimit::from_token_count(self.k.saturating_sub(1)), self.k < all.token_count);
        let ties = ties_behind(found.filter(|_| self.keeps_ties && has_top_p).map(|(kth, _)| kth));
        if let Some((kth, before)) = found {
            total = before.plus(WideSum::from_u64(self.fixed_weight_at(kth)).times(1 + ties));
            last = if self.keeps_ties { Self::cutoff_including_ties(kth) } else { kth };
        }
        let nucleus = self.sampling.top_p_limit(vocabulary.unwrap_or(total));
        selections
            .find_sort_key(CutoffLimit::from_fixed_weight(nucleus), total.exceeds(nucleus))
            .unwrap_or(last)
    }

    /// The [units](SamplingRule::fixed_weight_after_min_p) of the token at `place`.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight_at(self, place: u64) -> u64 {
        self.sampling.fixed_weight_after_min_p(SamplingRule::logit_from_sort_key(place))
    }

    /// Whether a token survives if the last place is `last`.
    #[must_use]
    #[inline(always)]
    pub const fn keeps(self, logit: f32, token: u32, last: u64) -> bool {
        SamplingRule::is_within_cutoff(logit, token, last) & self.sampling.passes_min_p(logit)
    }
}
