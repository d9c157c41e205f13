//! The selections of [`DrawRule::survivors`] in a short row:
//!
//! 1. Rounds halve an interval that has the logit of the token which holds the limit. After some of them the
//!    interval shrinks to the logits that it still has, until that is only one. So neither a distant logit
//!    nor two close ones cost a round for each bit.
//! 2. The tokens with that logit have the same units, so it is enough to count them.

use super::row::{Marks, Row};
use super::team::any_team;
use crate::apps::draw::interval::Interval;
use crate::arch::warp::{self, ALL};
use cluster_topk_abi::params::Teams;
use cluster_topk_abi::sampling::{DrawRule, Limit, Mass, Selections, Sums};

/// The rounds between two shrinkings. At first there are as many more as would part evenly spaced logits.
const ROUNDS: u32 = 3;

/// The selections in one row. Their limits are of tokens or of units, and not of both.
pub(super) struct Bisection<'r> {
    row: &'r Row<'r>,
    rule: DrawRule,
    /// The units of the whole row.
    units: Mass,
    /// The logits down to that of the last selection.
    left: Interval,
    /// About how many tokens have these.
    tokens: u32,
    /// Whether the row needs any selection.
    is_wanted: bool,
}

impl Selections for Bisection<'_> {
    #[inline(always)]
    fn find(&mut self, limit: Limit, is_needed: bool) -> Option<(u64, Mass)> {
        // SAFETY: the promise made with the bisection.
        unsafe { self.select::<true>(limit, is_needed) }
    }

    #[inline(always)]
    fn place(&mut self, limit: Limit, is_needed: bool) -> Option<u64> {
        // SAFETY: the promise made with the bisection.
        unsafe { self.select::<false>(limit, is_needed) }.map(|(place, _)| place)
    }
}

impl<'r> Bisection<'r> {
    /// `all` are the sums of the row. Unless it `is_wanted`, it finds nothing.
    ///
    /// # Safety
    ///
    /// Its selections are called as the methods of a [`Row`], with the same kind of limit in all threads.
    #[inline(always)]
    pub(super) const unsafe fn new(
        row: &'r Row<'r>,
        rule: DrawRule,
        (extremes, all): (Interval, Sums),
        is_wanted: bool,
    ) -> Self {
        Self { row, rule, units: all.units, left: extremes, tokens: all.tokens, is_wanted }
    }

    /// [`Selections::find`]. The units before the token take a pass, and are right only `WITH_UNITS`.
    #[inline(always)]
    unsafe fn select<const WITH_UNITS: bool>(
        &mut self,
        limit: Limit,
        is_needed: bool,
    ) -> Option<(u64, Mass)> {
        let (row, is_needed) = (self.row, is_needed & self.is_wanted);
        if !any_team(is_needed) {
            return None;
        }
        let is_of_units = limit.tokens == Limit::NONE.tokens;
        let logit = if is_of_units {
            self.logit_with_unit(limit.units, is_needed)
        } else {
            self.logit_that(self.left, is_needed & (limit.tokens > 0), |pivot, _| {
                row.tokens_above(pivot) > limit.tokens
            })
        };
        let ties = row.ties(logit);
        let count = row.team.sum(ties.count_ones());
        let (mut skipped, mut before) = (0, Mass::default());
        if WITH_UNITS || any_team(is_needed & (count > 1)) {
            let tokens = if is_of_units { 0 } else { row.tokens_above(logit) };
            let (above, units) =
                (Sums { tokens, units: row.units_above(logit) }, self.rule.admitted_units(logit));
            skipped = if is_needed { above.most_equal_within(limit, units, count) } else { 0 };
            before = above.and(Sums::of_equal(skipped, units)).units;
        }
        let token = nth(row, ties, skipped);
        if !is_needed {
            return None;
        }
        (self.left.least, self.tokens) = (logit, self.tokens.min(limit.tokens));
        Some((DrawRule::place(logit, token), before))
    }

    /// The logit of the token that has a unit.
    ///
    /// Adding up units takes several times the instructions of adding up weights. So a round does the former
    /// only if the latter comes so close to the limit that its rounding errors could decide.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn logit_with_unit(&self, unit: Mass, is_needed: bool) -> f32 {
        /// Twice the relative error of a thread's sum, which leaves room for the few other roundings.
        const ERROR: f32 = Teams::ITEMS as f32 * f32::EPSILON;
        /// A weight of e to the minus this is less than a unit.
        const NO_UNITS: f32 = 45.0;
        let row = self.row;
        // The threads add their weights as integers, with up to 2^31 for the whole row, so each sum fits a
        // word. Each thread loses less than 1.
        let scale = (1u32 << ((self.units.weight() as u32 | 1).leading_zeros() - 1)) as f32;
        let limit = unit.weight() * scale;
        let slack = limit * ERROR + (row.team.threads() + 4) as f32;
        let (least_close, most_close) = ((limit - slack) as u32, (limit + slack) as u32);
        // Programs rule tokens out by very low logits, which would cost many rounds.
        let least = self.left.least.max(self.rule.best - NO_UNITS * self.rule.temperature);
        self.logit_that(Interval { least, ..self.left }, is_needed, |pivot, matters| {
            let weight = row.team.sum((row.own_weight_above(pivot) * scale).to_int_unchecked());
            if any_team(matters & (least_close <= weight) & (weight <= most_close)) {
                row.units_above(pivot).exceeds(unit)
            } else {
                weight > most_close
            }
        })
    }

    /// The logit `within` an interval that is looked for if that `is_needed`, and else the best. `lies_above`
    /// tells whether it is above a pivot, and learns whether its answer matters to this team.
    #[allow(clippy::disallowed_methods, reason = "there are no NaNs")]
    #[inline(always)]
    unsafe fn logit_that(
        &self,
        mut within: Interval,
        is_needed: bool,
        lies_above: impl Fn(f32, bool) -> bool,
    ) -> f32 {
        let mut rounds = ROUNDS + warp::reduce_max(ALL, (self.tokens | 1).ilog2());
        let mut is_open = is_needed & within.has_several();
        while any_team(is_open) {
            // The logit is above `below`. The first pivot parts the ends of the interval, so it loses one.
            let (Interval { mut largest, mut least }, mut below) = (within, f32::NEG_INFINITY);
            loop {
                let middle = (0.5 * least + 0.5 * largest).min(f32::MAX);
                let pivot = if middle < largest { middle } else { least };
                if lies_above(pivot, is_open) {
                    (least, below) = (pivot, pivot);
                } else {
                    largest = pivot;
                }
                rounds -= 1;
                if rounds == 0 {
                    break;
                }
            }
            let shrunk = self.row.interval_within(below, largest);
            if is_open {
                within = Interval { least: shrunk.least.max(within.least), ..shrunk };
            }
            is_open &= within.has_several();
            rounds = ROUNDS;
        }
        within.largest
    }
}

/// The token of the marked item that follows so many `skipped` ones.
///
/// # Safety
///
/// That of a [`Row`].
#[inline(always)]
unsafe fn nth(row: &Row<'_>, marks: Marks, skipped: u32) -> u32 {
    if !any_team(skipped > 0) {
        // Without a mark this is a token behind the row.
        return row.team.least([row.team.token(marks.trailing_zeros())])[0];
    }
    let (mut token, mut bit) = (0, 1 << (row.length | 1).ilog2());
    while bit != 0 {
        token |= if row.marked_before(marks, token | bit) <= skipped { bit } else { 0 };
        bit /= 2;
    }
    token
}

/// The number of tokens behind a place that have its logit, or 0 without a place.
///
/// # Safety
///
/// That of a [`Row`].
#[inline(always)]
pub(super) unsafe fn ties_behind(row: &Row<'_>, place: Option<u64>) -> u32 {
    if !any_team(place.is_some()) {
        return 0;
    }
    let (logit, token) = place.map_or((f32::NAN, 0), |place| (DrawRule::logit_at(place), place as u32));
    let ties = row.ties(logit);
    row.team.sum(ties.count_ones()) - row.marked_before(ties, token + 1)
}
