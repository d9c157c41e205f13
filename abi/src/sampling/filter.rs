//! The filters on their own, without a draw.

use super::{DrawRule, Limit, Mass, Selections, Sums};

/// Which tokens of a row a filter leaves: those that min-p leaves, up to a last [place](DrawRule::place).
#[derive(Clone, Copy, Debug)]
pub struct FilterRule {
    /// The weights, min-p and top-p.
    pub draw: DrawRule,
    /// The number of candidates.
    pub k: u32,
    /// Whether the tokens that tie with the k-th are candidates, too.
    pub keeps_ties: bool,
}

impl FilterRule {
    /// A place before that of every token.
    pub const NO_TOKEN: u64 = 0;

    /// That of a row whose `k` is as given.
    #[must_use]
    #[inline(always)]
    pub const fn of(draw: DrawRule, k: i64, max_k: u32, keeps_ties: bool) -> Self {
        let k = draw.candidates(k, max_k);
        if draw.is_greedy() {
            Self { draw: DrawRule::plain(draw.best), k, keeps_ties: false }
        } else {
            Self { draw, k, keeps_ties }
        }
    }

    /// The last place, if it takes no search among the `length` tokens.
    #[must_use]
    #[inline(always)]
    pub const fn evident(self, length: u32) -> Option<u64> {
        match self.k {
            0 => Some(Self::NO_TOKEN),
            k if k < length || self.draw.top_p < 1.0 => None,
            _ => Some(u64::MAX),
        }
    }

    /// The place behind all tokens that tie with the one at `place`.
    #[must_use]
    #[inline(always)]
    pub const fn behind_ties(place: u64) -> u64 {
        place | u32::MAX as u64
    }

    /// The last place among tokens that are not sorted. `all` are the sums of the possible ones, or of more
    /// than `k` of the best.
    ///
    /// `vocabulary` and `selections` are those of [`DrawRule::survivors`]. `ties_behind` counts the
    /// tokens behind a place that have its logit, and gives 0 without a place.
    #[inline(always)]
    pub fn last_place(
        self,
        (all, vocabulary): (Sums, Option<Mass>),
        mut selections: impl Selections,
        ties_behind: impl FnOnce(Option<u64>) -> u32,
    ) -> u64 {
        let (mut last, mut total, has_top_p) = (u64::MAX, all.units, self.draw.top_p < 1.0);
        let found = selections.find(Limit::of_tokens(self.k.saturating_sub(1)), self.k < all.tokens);
        let ties = ties_behind(found.filter(|_| self.keeps_ties && has_top_p).map(|(kth, _)| kth));
        if let Some((kth, before)) = found {
            total = before.and(Mass::of(self.units_at(kth)).times(1 + ties));
            last = if self.keeps_ties { Self::behind_ties(kth) } else { kth };
        }
        let nucleus = self.draw.nucleus(vocabulary.unwrap_or(total));
        selections.place(Limit::of_units(nucleus), total.exceeds(nucleus)).unwrap_or(last)
    }

    /// The [units](DrawRule::admitted_units) of the token at `place`.
    #[must_use]
    #[inline(always)]
    pub const fn units_at(self, place: u64) -> u64 {
        self.draw.admitted_units(DrawRule::logit_at(place))
    }

    /// Whether a token survives if the last place is `last`.
    #[must_use]
    #[inline(always)]
    pub const fn keeps(self, logit: f32, token: u32, last: u64) -> bool {
        DrawRule::is_within(logit, token, last) & self.draw.admits(logit)
    }
}
