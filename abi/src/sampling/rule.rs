//! The filters of a draw, and the exact sums by which they decide.

use crate::logits::{exp, from_descending_key, is_above_neg_infinity, ln, to_descending_key};

/// What decides which of a row's candidates survive, how likely each is, and which [is drawn](Self::entry).
///
/// Weights are added as integers, [`units`](Self::units). So their sums do not depend on the order of the
/// additions, and all engines have the same survivors.
#[derive(Clone, Copy, Debug)]
pub struct SamplingRule {
    /// The logit of the first candidate, which is the largest.
    pub best_logit: f32,
    /// Unless it is above 0, only the first candidate survives.
    pub temperature: f32,
    /// The least [exponent](Self::exponent) that min-p leaves: at most 0, and −∞ without a min-p. Unlike a
    /// rounded weight, an exponent never rises as the logit falls.
    pub min_exponent: f32,
    /// The share of all weight after which no further candidate survives.
    pub top_p: f32,
}

impl SamplingRule {
    /// The least weight that has [units](Self::units).
    pub const MIN_NONZERO_WEIGHT: f32 = 1.0 / (1u64 << 63) as f32;

    /// The softmax of logits as they are, the largest of which is `best`.
    #[must_use]
    #[inline(always)]
    pub const fn plain_softmax(best_logit: f32) -> Self {
        Self { best_logit, temperature: 1.0, min_exponent: f32::NEG_INFINITY, top_p: 1.0 }
    }

    /// That of a row whose best logit is not yet known. A min-p above 1 makes it greedy.
    #[must_use]
    #[inline(always)]
    pub const fn new([temperature, min_p, top_p]: [f32; 3]) -> Self {
        let has_min_p = min_p > 0.0 && min_p <= 1.0;
        Self {
            best_logit: f32::NEG_INFINITY,
            temperature: if min_p > 1.0 { 0.0 } else { temperature },
            min_exponent: if has_min_p { min_exponent_for_min_p(min_p) } else { f32::NEG_INFINITY },
            top_p,
        }
    }

    /// How many of `most` tokens top-k leaves. A `k` that is not from 1 to `most` turns it off: servers write
    /// 0, −1 or the largest integer for that.
    #[must_use]
    #[inline(always)]
    pub const fn effective_top_k(k: i64, most: u32) -> u32 {
        if (k as u64).wrapping_sub(1) >= most as u64 { most } else { k as u32 }
    }

    /// The number of candidates of a row whose `k` is as given.
    #[must_use]
    #[inline(always)]
    pub const fn candidate_count(self, k: i64, max_k: u32) -> u32 {
        let k = Self::effective_top_k(k, max_k);
        if !is_above_neg_infinity(self.best_logit) {
            0
        } else if self.is_greedy() && k > 1 {
            1
        } else {
            k
        }
    }

    /// Whether only the first candidate survives.
    #[must_use]
    #[inline(always)]
    pub const fn is_greedy(self) -> bool {
        self.temperature <= 0.0 || self.temperature.is_nan()
    }

    /// Whether its numbers are far from the ends of the range of `f32`, so that a faster way to a weight can
    /// leave that range only where the weight is 0 or 1 either way.
    #[must_use]
    #[inline(always)]
    pub const fn is_in_fast_range(self) -> bool {
        (self.best_logit <= 1e30) & (self.temperature >= 1e-6) & (self.temperature <= 1e6)
    }

    /// Whether min-p can remove a token.
    #[must_use]
    #[inline(always)]
    pub const fn has_min_p(self) -> bool {
        self.min_exponent > f32::NEG_INFINITY
    }

    /// The logarithm of a [weight](Self::weight). Logits of +∞ share all probability.
    #[must_use]
    #[inline(always)]
    pub const fn exponent(self, logit: f32) -> f32 {
        // Only the difference from so large a logit can overflow. Halving changes no other result.
        let scale = if self.best_logit > 1e30 { 0.5 } else { 1.0 };
        let exponent = (logit * scale - self.best_logit * scale) / (self.temperature * scale);
        if logit == self.best_logit { 0.0 } else { exponent }
    }

    /// The probability of a candidate, relative to that of the first.
    #[must_use]
    #[inline(always)]
    pub const fn weight(self, logit: f32) -> f32 {
        exp(self.exponent(logit))
    }

    /// Whether a candidate is possible, and min-p leaves it. All better ones then are, too.
    #[must_use]
    #[inline(always)]
    pub const fn passes_min_p(self, logit: f32) -> bool {
        is_above_neg_infinity(logit) & (!self.has_min_p() || self.exponent(logit) >= self.min_exponent)
    }

    /// The weight of a candidate in units of 2^−63, rounded down. The longest row loses less than 2^−32 of
    /// its probability by that.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight(self, logit: f32) -> u64 {
        to_fixed_point(self.weight(logit))
    }

    /// The units of a candidate that min-p leaves, and else 0.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight_after_min_p(self, logit: f32) -> u64 {
        to_fixed_point(self.weight_after_min_p(logit))
    }

    /// The weight of a candidate that min-p leaves, and else 0.
    #[must_use]
    #[inline(always)]
    pub const fn weight_after_min_p(self, logit: f32) -> f32 {
        let exponent = self.exponent(logit);
        self.apply_min_p(exponent, exp(exponent))
    }

    /// The same, given its exponent and its weight.
    #[must_use]
    #[inline(always)]
    pub const fn apply_min_p(self, exponent: f32, weight: f32) -> f32 {
        if exponent < self.min_exponent { 0.0 } else { weight }
    }

    /// The [units](Self::units) of a weight.
    #[must_use]
    #[inline(always)]
    pub const fn weight_to_fixed(weight: f32) -> u64 {
        to_fixed_point(weight)
    }

    /// A number that orders tokens as candidates are ordered. Its low half is the token.
    #[must_use]
    #[inline(always)]
    pub const fn sort_key(logit: f32, token: u32) -> u64 {
        (to_descending_key(logit) as u64) << 32 | token as u64
    }

    /// The logit of the token at a [place](Self::place).
    #[must_use]
    #[inline(always)]
    pub const fn logit_from_sort_key(place: u64) -> f32 {
        from_descending_key((place >> 32) as u32)
    }

    /// Whether a token has a [place](Self::place) up to the `last`.
    #[must_use]
    #[inline(always)]
    pub const fn is_within_cutoff(logit: f32, token: u32, last: u64) -> bool {
        // By halves, which vector units compare faster.
        let (own, least) = (to_descending_key(logit), (last >> 32) as u32);
        (own < least) | (own == least) & (token <= last as u32)
    }

    /// The [place](Self::place) at which top-k and top-p end among tokens that are not sorted, or `u64::MAX`,
    /// and the units of the survivors. `all` are the sums of the possible tokens, or of those with
    /// [units](Self::fixed_weight_after_min_p). If top-p is a share of the whole `vocabulary`, these are its units.
    ///
    /// Each filter is one of the `selections`.
    #[inline(always)]
    pub fn find_cutoff_and_weight(
        self,
        (k, all, vocabulary): (u32, TokenSums, Option<WideSum>),
        mut selections: impl CutoffFinder,
    ) -> (u64, WideSum) {
        let through = |(place, before): (u64, WideSum)| {
            (
                place,
                before
                    .plus(WideSum::from_u64(self.fixed_weight_after_min_p(Self::logit_from_sort_key(place)))),
            )
        };
        let kth = selections.find(CutoffLimit::from_token_count(k.saturating_sub(1)), k < all.token_count);
        let (last, total) = kth.map_or((u64::MAX, all.fixed_weight), through);
        let nucleus = self.top_p_limit(vocabulary.unwrap_or(total));
        selections
            .find(CutoffLimit::from_fixed_weight(nucleus), total.exceeds(nucleus))
            .map_or((last, total), through)
    }

    /// If top-p is a share of `total` units, a candidate survives unless those before it exceed this. So the
    /// first always does.
    #[must_use]
    #[inline(always)]
    pub const fn top_p_limit(self, total: WideSum) -> WideSum {
        if self.top_p < 1.0 {
            // Both top-p and the weights are rounded. A sum that misses it by no more than that has reached
            // it.
            let fraction = if self.top_p > 0.0 { to_fixed_point(self.top_p) << 1 } else { 0 };
            total.times_fraction(fraction - (fraction >> 21))
        } else {
            total
        }
    }

    /// The probability of one of the survivors, which have `total` units.
    #[must_use]
    #[inline(always)]
    pub const fn probability(self, logit: f32, total: WideSum) -> f32 {
        self.weight(logit) / total.to_weight()
    }

    /// Its logarithm.
    #[must_use]
    #[inline(always)]
    pub const fn log_probability(self, logit: f32, total: WideSum) -> f32 {
        self.exponent(logit) - ln(total.to_weight())
    }
}

/// The exponent at which the weight reaches a `min_p` above 0 and up to 1. A logarithm gives it but for the
/// rounding errors of both functions, and a bisection does the rest.
#[inline(always)]
const fn min_exponent_for_min_p(min_p: f32) -> f32 {
    /// No lower exponent has a weight.
    const MIN_EXPONENT: f32 = -87.0;
    /// They leave a fraction of the step from one weight to the next.
    const BISECTION_ROUNDS: u32 = 8;
    let estimate = -ln(1.0 / min_p);
    let estimate = if estimate > MIN_EXPONENT { estimate } else { MIN_EXPONENT };
    let error = (1.0 - estimate) * (2.0 * f32::EPSILON);
    let (mut refused, mut admitted, mut round) = (estimate - error, estimate + error, 0);
    admitted = if admitted < 0.0 { admitted } else { 0.0 };
    while round < BISECTION_ROUNDS {
        let middle = 0.5 * (refused + admitted);
        if middle == refused || middle == admitted {
            break;
        }
        (refused, admitted) = if exp(middle) < min_p { (middle, admitted) } else { (refused, middle) };
        round += 1;
    }
    admitted
}

/// `number` × 2^63, rounded down, for a number from +0 to 1. Vector units and most GPUs are slow to convert
/// to 64 bits.
#[inline(always)]
const fn to_fixed_point(number: f32) -> u64 {
    let bits = number.to_bits();
    (((bits << 8 | 1 << 31) as u64) << 32).unbounded_shr(127u32.wrapping_sub(bits >> 23))
}

/// A sum of up to 2^31 numbers of 64 bits, as the sums of their high and of their low halves. So no addition
/// has a carry.
#[derive(Clone, Copy, Debug, Default)]
pub struct WideSum(pub [u64; 2]);

impl WideSum {
    /// One number.
    #[must_use]
    #[inline(always)]
    pub const fn from_u64(number: u64) -> Self {
        Self([number >> 32, number as u32 as u64])
    }

    /// The sum of both.
    #[must_use]
    #[inline(always)]
    pub const fn plus(self, other: Self) -> Self {
        Self([self.0[0].wrapping_add(other.0[0]), self.0[1].wrapping_add(other.0[1])])
    }

    /// That of [one number](Self::from_u64), `count` times.
    #[must_use]
    #[inline(always)]
    pub const fn times(self, count: u32) -> Self {
        Self([self.0[0].wrapping_mul(count as u64), self.0[1].wrapping_mul(count as u64)])
    }

    /// One less. It is not 0.
    #[must_use]
    #[inline(always)]
    pub const fn minus_one(self) -> Self {
        let (high, low) = self.normalized_halves();
        Self([high.wrapping_sub((low == 0) as u64), low.wrapping_sub(1) as u64])
    }

    /// The bits from 32 on, and those below.
    #[inline(always)]
    const fn normalized_halves(self) -> (u64, u32) {
        (self.0[0].wrapping_add(self.0[1] >> 32), self.0[1] as u32)
    }

    /// The same sum, with a low half of at most 32 bits.
    #[must_use]
    #[inline(always)]
    pub const fn normalized(self) -> Self {
        let (high, low) = self.normalized_halves();
        Self([high, low as u64])
    }

    /// Whether it is more than `other`.
    #[must_use]
    #[inline(always)]
    pub const fn exceeds(self, other: Self) -> bool {
        let ((high, low), (other_high, other_low)) = (self.normalized_halves(), other.normalized_halves());
        high > other_high || (high == other_high && low > other_low)
    }

    /// `fraction` / 2^64 of it, rounded down, or 1 less. So it exceeds its shares, unless it is 0.
    #[must_use]
    #[inline(always)]
    pub const fn times_fraction(self, fraction: u64) -> Self {
        let (high, low) = self.normalized_halves();
        let [of_high, of_low] = [high as u128 * fraction as u128, low as u128 * fraction as u128];
        Self([(of_high >> 64) as u64, (high.wrapping_mul(fraction) >> 32) + (of_low >> 64) as u64])
    }

    /// The weight of so many [units](SamplingRule::units), less up to 2^−31.
    #[must_use]
    #[inline(always)]
    pub const fn to_weight(self) -> f32 {
        self.normalized_halves().0 as f32 / (1u32 << 31) as f32
    }
}

/// What a selection among unsorted tokens looks for. Add up the tokens in their order: the one with which
/// the [`TokenSums`] first exceed either number *holds* the limit.
#[derive(Clone, Copy, Debug)]
pub struct CutoffLimit {
    /// The most tokens before that one.
    pub max_tokens: u32,
    /// The most units before it.
    pub max_fixed_weight: WideSum,
}

impl CutoffLimit {
    /// No tokens exceed it.
    pub const UNLIMITED: Self = Self { max_tokens: u32::MAX, max_fixed_weight: WideSum([u64::MAX, 0]) };

    /// That of the token with this rank, counted from 0.
    #[must_use]
    #[inline(always)]
    pub const fn from_token_count(max_tokens: u32) -> Self {
        Self { max_tokens, ..Self::UNLIMITED }
    }

    /// That of the token which has the unit with this number, counted from 0.
    #[must_use]
    #[inline(always)]
    pub const fn from_fixed_weight(max_fixed_weight: WideSum) -> Self {
        Self { max_fixed_weight, ..Self::UNLIMITED }
    }
}

/// Selections among the unsorted tokens of a row. Each limit is held by the token of the one before, or by an
/// earlier token.
///
/// Rows that share a warp must take their steps together. So a step is called even if the row has no need of
/// it, and then gives `None`.
pub trait CutoffFinder {
    /// The [place](SamplingRule::place) of the token that holds a limit, and the units of the tokens before it.
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)>;

    /// Only the place. It is the last selection.
    #[inline(always)]
    fn find_sort_key(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<u64> {
        self.find(limit, is_needed).map(|(place, _)| place)
    }
}

/// Those of a row on its own.
impl<F: FnMut(CutoffLimit) -> (u64, WideSum)> CutoffFinder for F {
    #[inline(always)]
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)> {
        is_needed.then(|| self(limit))
    }
}

/// The number and the units of some tokens.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenSums {
    /// Their number.
    pub token_count: u32,
    /// Their units.
    pub fixed_weight: WideSum,
}

impl TokenSums {
    /// Those of so many `tokens`, each of which has these `units`.
    #[must_use]
    #[inline(always)]
    pub const fn for_ties(token_count: u32, units: u64) -> Self {
        Self { token_count, fixed_weight: WideSum::from_u64(units).times(token_count) }
    }

    /// Whether these tokens, if they are the first, include the one that holds the limit.
    #[must_use]
    #[inline(always)]
    pub const fn exceeds(self, limit: CutoffLimit) -> bool {
        (self.token_count > limit.max_tokens) | self.fixed_weight.exceeds(limit.max_fixed_weight)
    }

    /// Whether the token that holds the limit is among the `next` tokens, which follow these.
    #[must_use]
    #[inline(always)]
    pub const fn crosses_limit_with(self, next: Self, limit: CutoffLimit) -> bool {
        self.plus(next).exceeds(limit) & !self.exceeds(limit)
    }

    /// How many tokens with these `units` each can follow without exceeding the limit, if that is less than
    /// `bound`. It is a division of 96 bits, bit by bit.
    #[must_use]
    #[inline(always)]
    pub const fn max_ties_within_limit(self, limit: CutoffLimit, units: u64, bound: u32) -> u32 {
        let (mut count, mut bit) = (0, 1 << (bound | 1).ilog2());
        while bit != 0 {
            count |= if self.plus(Self::for_ties(count | bit, units)).exceeds(limit) { 0 } else { bit };
            bit /= 2;
        }
        count
    }

    /// Those of these tokens and others.
    #[must_use]
    #[inline(always)]
    pub const fn plus(self, others: Self) -> Self {
        Self {
            token_count: self.token_count.wrapping_add(others.token_count),
            fixed_weight: self.fixed_weight.plus(others.fixed_weight),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_lightest_weight_with_units_has_one() {
        use super::SamplingRule;
        let lightest = SamplingRule::MIN_NONZERO_WEIGHT;
        assert_eq!([lightest, lightest.next_down(), 0.0].map(SamplingRule::weight_to_fixed), [1, 0, 0]);
    }

    #[test]
    fn one_less_borrows_from_the_high_half() {
        use super::WideSum;
        let less = [[5, 1], [5, 0], [4, 1 << 32]].map(|halves| WideSum(halves).minus_one().0);
        assert_eq!(less, [[5, 0], [4, 0xffff_ffff], [4, 0xffff_ffff]]);
    }
}
