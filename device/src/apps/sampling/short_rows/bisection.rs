//! The selections of [`SamplingRule::survivors`] in a short row:
//!
//! 1. Rounds halve an interval that has the logit of the token which holds the limit. After some of them the
//!    interval shrinks to the logits that it still has, until that is only one. So neither a distant logit
//!    nor two close ones cost a round for each bit.
//! 2. The tokens with that logit have the same units, so it is enough to count them.

use super::row::{TeamItemMask, TeamRow};
use super::team::any_team;
use crate::apps::sampling::interval::LogitInterval;
use crate::arch::warp::{self, FULL_MASK};
use cluster_topk_abi::params::TeamLayout;
use cluster_topk_abi::sampling::{CutoffFinder, CutoffLimit, SamplingRule, TokenSums, WideSum};

/// The rounds between two shrinkings. At first there are as many more as would part evenly spaced logits.
const ROUNDS_PER_SHRINK: u32 = 3;

/// The selections in one row. Their limits are of tokens or of units, and not of both.
pub(super) struct CutoffBisection<'r> {
    row: &'r TeamRow<'r>,
    rule: SamplingRule,
    /// The units of the whole row.
    total_fixed_weight: WideSum,
    /// The logits down to that of the last selection.
    remaining_interval: LogitInterval,
    /// About how many tokens have these.
    remaining_tokens: u32,
    /// Whether the row needs any selection.
    is_enabled: bool,
}

impl CutoffFinder for CutoffBisection<'_> {
    #[inline(always)]
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)> {
        // SAFETY: the promise made with the bisection.
        unsafe { self.find_cutoff::<true>(limit, is_needed) }
    }

    #[inline(always)]
    fn find_sort_key(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<u64> {
        // SAFETY: the promise made with the bisection.
        unsafe { self.find_cutoff::<false>(limit, is_needed) }.map(|(place, _)| place)
    }
}

impl<'r> CutoffBisection<'r> {
    /// `all` are the sums of the row. Unless it `is_wanted`, it finds nothing.
    ///
    /// # Safety
    ///
    /// Its selections are called as the methods of a [`TeamRow`], with the same kind of limit in all threads.
    #[inline(always)]
    pub(super) const unsafe fn new(
        row: &'r TeamRow<'r>,
        rule: SamplingRule,
        (extremes, all): (LogitInterval, TokenSums),
        is_enabled: bool,
    ) -> Self {
        Self {
            row,
            rule,
            total_fixed_weight: all.fixed_weight,
            remaining_interval: extremes,
            remaining_tokens: all.token_count,
            is_enabled,
        }
    }

    /// [`CutoffFinder::find`]. The units before the token take a pass, and are right only `WITH_UNITS`.
    #[inline(always)]
    unsafe fn find_cutoff<const WITH_UNITS: bool>(
        &mut self,
        limit: CutoffLimit,
        is_needed: bool,
    ) -> Option<(u64, WideSum)> {
        let (row, is_needed) = (self.row, is_needed & self.is_enabled);
        if !any_team(is_needed) {
            return None;
        }
        let is_of_units = limit.max_tokens == CutoffLimit::UNLIMITED.max_tokens;
        let logit = if is_of_units {
            self.logit_at_weight_limit(limit.max_fixed_weight, is_needed)
        } else {
            self.bisect(self.remaining_interval, is_needed & (limit.max_tokens > 0), |pivot, _| {
                row.count_tokens_above(pivot) > limit.max_tokens
            })
        };
        let ties = row.tie_mask(logit);
        let count = row.team.sum(ties.count_ones());
        let (mut skipped, mut before) = (0, WideSum::default());
        if WITH_UNITS || any_team(is_needed & (count > 1)) {
            let token_count = if is_of_units { 0 } else { row.count_tokens_above(logit) };
            let (above, units) = (
                TokenSums { token_count, fixed_weight: row.fixed_weight_above(logit) },
                self.rule.fixed_weight_after_min_p(logit),
            );
            skipped = if is_needed { above.max_ties_within_limit(limit, units, count) } else { 0 };
            before = above.plus(TokenSums::for_ties(skipped, units)).fixed_weight;
        }
        let token = nth_flagged_token(row, ties, skipped);
        if !is_needed {
            return None;
        }
        (self.remaining_interval.min_logit, self.remaining_tokens) =
            (logit, self.remaining_tokens.min(limit.max_tokens));
        Some((SamplingRule::sort_key(logit, token), before))
    }

    /// The logit of the token that has a unit.
    ///
    /// Adding up units takes several times the instructions of adding up weights. So a round does the former
    /// only if the latter comes so close to the limit that its rounding errors could decide.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn logit_at_weight_limit(&self, unit: WideSum, is_needed: bool) -> f32 {
        /// Twice the relative error of a thread's sum, which leaves room for the few other roundings.
        const RELATIVE_ERROR: f32 = TeamLayout::MAX_ITEMS_PER_THREAD as f32 * f32::EPSILON;
        /// A weight of e to the minus this is less than a unit.
        const ZERO_WEIGHT_DISTANCE: f32 = 45.0;
        let row = self.row;
        // The threads add their weights as integers, with up to 2^31 for the whole row, so each sum fits a
        // word. Each thread loses less than 1.
        let scale = (1u32 << ((self.total_fixed_weight.to_weight() as u32 | 1).leading_zeros() - 1)) as f32;
        let limit = unit.to_weight() * scale;
        let slack = limit * RELATIVE_ERROR + (row.team.threads() + 4) as f32;
        let (least_close, most_close) = ((limit - slack) as u32, (limit + slack) as u32);
        // Programs rule tokens out by very low logits, which would cost many rounds.
        let min_logit = self
            .remaining_interval
            .min_logit
            .max(self.rule.best_logit - ZERO_WEIGHT_DISTANCE * self.rule.temperature);
        self.bisect(LogitInterval { min_logit, ..self.remaining_interval }, is_needed, |pivot, matters| {
            let weight = row.team.sum((row.thread_weight_above(pivot) * scale).to_int_unchecked());
            if any_team(matters & (least_close <= weight) & (weight <= most_close)) {
                row.fixed_weight_above(pivot).exceeds(unit)
            } else {
                weight > most_close
            }
        })
    }

    /// The logit `within` an interval that is looked for if that `is_needed`, and else the best. `lies_above`
    /// tells whether it is above a pivot, and learns whether its answer matters to this team.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn bisect(
        &self,
        mut within: LogitInterval,
        is_needed: bool,
        lies_above: impl Fn(f32, bool) -> bool,
    ) -> f32 {
        let mut rounds = ROUNDS_PER_SHRINK + warp::reduce_max(FULL_MASK, (self.remaining_tokens | 1).ilog2());
        let mut is_open = is_needed & within.has_multiple_values();
        while any_team(is_open) {
            // The logit is above `below`. The first pivot parts the ends of the interval, so it loses one.
            let (LogitInterval { mut max_logit, mut min_logit }, mut below) = (within, f32::NEG_INFINITY);
            loop {
                let middle = (0.5 * min_logit + 0.5 * max_logit).min(f32::MAX);
                let pivot = if middle < max_logit { middle } else { min_logit };
                if lies_above(pivot, is_open) {
                    (min_logit, below) = (pivot, pivot);
                } else {
                    max_logit = pivot;
                }
                rounds -= 1;
                if rounds == 0 {
                    break;
                }
            }
            let shrunk = self.row.shrink_interval(below, max_logit);
            if is_open {
                within = LogitInterval { min_logit: shrunk.min_logit.max(within.min_logit), ..shrunk };
            }
            is_open &= within.has_multiple_values();
            rounds = ROUNDS_PER_SHRINK;
        }
        within.max_logit
    }
}

/// The token of the marked item that follows so many `skipped` ones.
///
/// # Safety
///
/// That of a [`TeamRow`].
#[inline(always)]
unsafe fn nth_flagged_token(row: &TeamRow<'_>, marks: TeamItemMask, skipped: u32) -> u32 {
    if !any_team(skipped > 0) {
        // Without a mark this is a token behind the row.
        return row.team.min_each([row.team.token(marks.trailing_zeros())])[0];
    }
    let (mut token, mut bit) = (0, 1 << (row.length | 1).ilog2());
    while bit != 0 {
        token |= if row.count_flagged_before(marks, token | bit) <= skipped { bit } else { 0 };
        bit /= 2;
    }
    token
}

/// The number of tokens behind a place that have its logit, or 0 without a place.
///
/// # Safety
///
/// That of a [`TeamRow`].
#[inline(always)]
pub(super) unsafe fn count_ties_after(row: &TeamRow<'_>, place: Option<u64>) -> u32 {
    if !any_team(place.is_some()) {
        return 0;
    }
    let (logit, token) =
        place.map_or((f32::NAN, 0), |place| (SamplingRule::logit_from_sort_key(place), place as u32));
    let ties = row.tie_mask(logit);
    row.team.sum(ties.count_ones()) - row.count_flagged_before(ties, token + 1)
}
