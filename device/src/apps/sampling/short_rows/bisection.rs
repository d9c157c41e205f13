//! Finds the cutoff token of a [`CutoffLimit`] in a short row, in two steps:
//!
//! 1. Bisection finds the cutoff token's logit. Each round halves an interval that contains that logit. Every
//!    few rounds, a pass *shrinks* the interval: it moves both ends inwards to the nearest logits of the row.
//!    The search ends when only one value remains. Without the shrinking, an outlier or two very close logits
//!    would take a round for nearly every bit.
//! 2. All tokens with that logit have the same weight, so counting them is enough to find the cutoff token.

use super::row::{TeamItemMask, TeamRow};
use super::team::any_team;
use crate::apps::sampling::interval::LogitInterval;
use crate::arch::warp::{self, FULL_MASK};
use cluster_topk_abi::params::TeamLayout;
use cluster_topk_abi::sampling::{CutoffFinder, CutoffLimit, SamplingRule, TokenSums, WideSum};

/// The number of bisection rounds between two shrinking passes. Before the first shrinking pass there are
/// log2(token count) extra rounds, which would be enough to separate evenly spaced logits.
const ROUNDS_PER_SHRINK: u32 = 3;

/// Finds the cutoffs of one short row by bisection. Each limit must restrict either the token count or the
/// weight, but not both.
pub(super) struct CutoffBisection<'r> {
    row: &'r TeamRow<'r>,
    rule: SamplingRule,
    /// The total fixed-point weight of the row.
    total_fixed_weight: WideSum,
    /// The interval from the best logit down to the logit of the previous cutoff, or to the smallest logit if
    /// there has been no search yet.
    remaining_interval: LogitInterval,
    /// An estimate of the number of tokens in `remaining_interval`.
    remaining_tokens: u32,
    /// If false, every search returns `None`. The team still runs the searches that other teams of its warp
    /// need.
    is_enabled: bool,
}

impl CutoffFinder for CutoffBisection<'_> {
    #[inline(always)]
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)> {
        // SAFETY: the caller of `new` guarantees that all teams of the warp, and all warps of the team,
        // search together and with the same kind of limit.
        unsafe { self.find_cutoff::<true>(limit, is_needed) }
    }

    #[inline(always)]
    fn find_sort_key(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<u64> {
        // SAFETY: the caller of `new` guarantees that all teams of the warp, and all warps of the team,
        // search together and with the same kind of limit.
        unsafe { self.find_cutoff::<false>(limit, is_needed) }.map(|(sort_key, _)| sort_key)
    }
}

impl<'r> CutoffBisection<'r> {
    /// Prepares to search `row`. `extremes` is the range of its logits, and `row_sums` has the count and the
    /// total weight of its tokens. If `is_enabled` is false, every search returns `None`.
    ///
    /// # Safety
    ///
    /// All teams of a warp must call each [`CutoffFinder`] method of the result together, and so must all
    /// warps of a team. All of these threads must pass the same kind of limit: on the count, or on the
    /// weight.
    #[inline(always)]
    pub(super) const unsafe fn new(
        row: &'r TeamRow<'r>,
        rule: SamplingRule,
        (extremes, row_sums): (LogitInterval, TokenSums),
        is_enabled: bool,
    ) -> Self {
        Self {
            row,
            rule,
            total_fixed_weight: row_sums.fixed_weight,
            remaining_interval: extremes,
            remaining_tokens: row_sums.token_count,
            is_enabled,
        }
    }

    /// Implements both methods of [`CutoffFinder`]. Returns the sort key of the cutoff token and the total
    /// weight of the tokens before it, or `None` if this team does not need the search. That weight takes an
    /// extra pass, so it is valid only if `WITH_WEIGHT` is true.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    unsafe fn find_cutoff<const WITH_WEIGHT: bool>(
        &mut self,
        limit: CutoffLimit,
        is_needed: bool,
    ) -> Option<(u64, WideSum)> {
        let (row, is_needed) = (self.row, is_needed & self.is_enabled);
        if !any_team(is_needed) {
            return None;
        }
        let is_weight_limit = limit.max_tokens == CutoffLimit::UNLIMITED.max_tokens;
        let logit = if is_weight_limit {
            self.logit_at_weight_limit(limit.max_fixed_weight, is_needed)
        } else {
            // If `max_tokens` is 0, the cutoff token has the best logit, which `bisect` returns without a
            // search.
            self.bisect(self.remaining_interval, is_needed & (limit.max_tokens > 0), |pivot, _| {
                row.count_tokens_above(pivot) > limit.max_tokens
            })
        };
        let tie_mask = row.tie_mask(logit);
        let tie_count = row.team.sum(tie_mask.count_ones());
        let (mut ties_before_cutoff, mut weight_before) = (0, WideSum::default());
        // Find out how many of the ties fit within the limit. With a single tie, that token is the cutoff
        // token.
        if WITH_WEIGHT || any_team(is_needed & (tie_count > 1)) {
            let token_count = if is_weight_limit { 0 } else { row.count_tokens_above(logit) };
            let (sums_above, tie_weight) = (
                TokenSums { token_count, fixed_weight: row.fixed_weight_above(logit) },
                self.rule.fixed_weight_after_min_p(logit),
            );
            ties_before_cutoff =
                if is_needed { sums_above.max_ties_within_limit(limit, tie_weight, tie_count) } else { 0 };
            weight_before = sums_above.plus(TokenSums::for_ties(ties_before_cutoff, tie_weight)).fixed_weight;
        }
        let token = nth_flagged_token(row, tie_mask, ties_before_cutoff);
        if !is_needed {
            return None;
        }
        (self.remaining_interval.min_logit, self.remaining_tokens) =
            (logit, self.remaining_tokens.min(limit.max_tokens));
        Some((SamplingRule::sort_key(logit, token), weight_before))
    }

    /// Returns the logit of the first token at which the cumulative fixed-point weight exceeds `max_weight`.
    ///
    /// Adding fixed-point weights takes several times as many instructions as adding floats. Each round
    /// therefore adds floats, and uses the exact sum only if the float sum is so close to the limit that its
    /// rounding errors could matter.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn logit_at_weight_limit(&self, max_weight: WideSum, is_needed: bool) -> f32 {
        /// Twice the relative error of a thread's float sum, which leaves room for the few other roundings.
        const RELATIVE_ERROR: f32 = TeamLayout::MAX_ITEMS_PER_THREAD as f32 * f32::EPSILON;
        /// A token whose logit is more than this many temperatures below the best has a fixed-point weight of
        /// 0.
        const ZERO_WEIGHT_DISTANCE: f32 = 45.0;
        let row = self.row;
        // The threads' float sums are scaled and added as integers. The scale maps the whole row's weight to
        // at most 2^31, so every sum fits in a word. Each thread loses less than 1 in the conversion.
        let scale = (1u32 << ((self.total_fixed_weight.to_weight() as u32 | 1).leading_zeros() - 1)) as f32;
        let limit = max_weight.to_weight() * scale;
        // The slack covers the rounding of the float sums and the threads' conversions to integers, plus a
        // small margin. A sum outside `limit ± slack` is certainly on that side of the limit.
        let slack = limit * RELATIVE_ERROR + (row.team.threads() + 4) as f32;
        let (min_uncertain, max_uncertain) = ((limit - slack) as u32, (limit + slack) as u32);
        // Callers often exclude tokens by giving them very low logits. Bisecting down to those logits would
        // take many rounds, so the interval stops where the weights become 0.
        let min_logit = self
            .remaining_interval
            .min_logit
            .max(self.rule.best_logit - ZERO_WEIGHT_DISTANCE * self.rule.temperature);
        self.bisect(
            LogitInterval { min_logit, ..self.remaining_interval },
            is_needed,
            |pivot, is_searching| {
                let weight = row.team.sum((row.thread_weight_above(pivot) * scale).to_int_unchecked());
                if any_team(is_searching & (min_uncertain <= weight) & (weight <= max_uncertain)) {
                    row.fixed_weight_above(pivot).exceeds(max_weight)
                } else {
                    weight > max_uncertain
                }
            },
        )
    }

    /// Returns the cutoff token's logit, which must be in `interval`. If `is_needed` is false, it returns the
    /// interval's maximum instead.
    ///
    /// `is_above(pivot, is_searching)` must return whether the cutoff token's logit is above `pivot`. If
    /// `is_searching` is false, this team ignores the answer, and runs only to stay in lockstep with its
    /// warp.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn bisect(
        &self,
        mut interval: LogitInterval,
        is_needed: bool,
        is_above: impl Fn(f32, bool) -> bool,
    ) -> f32 {
        // The teams of a warp must run the same number of rounds, so they take the maximum. `| 1` keeps the
        // argument of `ilog2` from being 0.
        let mut rounds = ROUNDS_PER_SHRINK + warp::reduce_max(FULL_MASK, (self.remaining_tokens | 1).ilog2());
        let mut is_searching = is_needed & interval.has_multiple_values();
        while any_team(is_searching) {
            // Invariant: the cutoff token's logit is above `exclusive_min`, and at most `max_logit`. The
            // first pivot separates the two ends of the interval, so each iteration of the outer loop drops
            // at least one of those two logits.
            let (LogitInterval { mut max_logit, mut min_logit }, mut exclusive_min) =
                (interval, f32::NEG_INFINITY);
            loop {
                // The pivot must be below `max_logit`, even if that is +∞ or if the two ends are adjacent
                // floats.
                let middle = (0.5 * min_logit + 0.5 * max_logit).min(f32::MAX);
                let pivot = if middle < max_logit { middle } else { min_logit };
                if is_above(pivot, is_searching) {
                    (min_logit, exclusive_min) = (pivot, pivot);
                } else {
                    max_logit = pivot;
                }
                rounds -= 1;
                if rounds == 0 {
                    break;
                }
            }
            let shrunk = self.row.shrink_interval(exclusive_min, max_logit);
            if is_searching {
                interval = LogitInterval { min_logit: shrunk.min_logit.max(interval.min_logit), ..shrunk };
            }
            is_searching &= interval.has_multiple_values();
            rounds = ROUNDS_PER_SHRINK;
        }
        interval.max_logit
    }
}

/// Returns the token of the flagged item that has exactly `flagged_before` flagged items before it in the
/// row. Each thread flags its own items in `item_mask`.
///
/// # Safety
///
/// The conditions of [`TeamRow`] apply.
#[inline(always)]
unsafe fn nth_flagged_token(row: &TeamRow<'_>, item_mask: TeamItemMask, flagged_before: u32) -> u32 {
    if !any_team(flagged_before > 0) {
        // Take the first flagged token of the team. A thread with no flagged item offers a token past the end
        // of the row.
        return row.team.min_each([row.team.token(item_mask.trailing_zeros())])[0];
    }
    // Binary search for the token, one bit at a time.
    let (mut token, mut bit) = (0, 1 << (row.length | 1).ilog2());
    while bit != 0 {
        token |= if row.count_flagged_before(item_mask, token | bit) <= flagged_before { bit } else { 0 };
        bit /= 2;
    }
    token
}

/// Counts the tokens that come after the token with this `sort_key` and have the same logit. Returns 0 for
/// `None`.
///
/// # Safety
///
/// The conditions of [`TeamRow`] apply.
#[inline(always)]
pub(super) unsafe fn count_ties_after(row: &TeamRow<'_>, sort_key: Option<u64>) -> u32 {
    if !any_team(sort_key.is_some()) {
        return 0;
    }
    // The low half of a sort key is the token. No logit equals NaN, so a team without a sort key counts no
    // ties.
    let (logit, token) = sort_key
        .map_or((f32::NAN, 0), |sort_key| (SamplingRule::logit_from_sort_key(sort_key), sort_key as u32));
    let tie_mask = row.tie_mask(logit);
    row.team.sum(tie_mask.count_ones()) - row.count_flagged_before(tie_mask, token + 1)
}
