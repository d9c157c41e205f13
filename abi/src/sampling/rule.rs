//! The filters of a draw, and the exact sums by which they decide.

use crate::logits::{descending, exp, is_possible, ln, number_of};

/// What decides which of a row's candidates survive, how likely each is, and which [is drawn](Self::entry).
///
/// Weights are added as integers, [`units`](Self::units). So their sums do not depend on the order of the
/// additions, and all engines have the same survivors.
#[derive(Clone, Copy, Debug)]
pub struct DrawRule {
    /// The logit of the first candidate, which is the largest.
    pub best: f32,
    /// Unless it is above 0, only the first candidate survives.
    pub temperature: f32,
    /// The least [exponent](Self::exponent) that min-p leaves: at most 0, and −∞ without a min-p. Unlike a
    /// rounded weight, an exponent never rises as the logit falls.
    pub least_exponent: f32,
    /// The share of all weight after which no further candidate survives.
    pub top_p: f32,
}

impl DrawRule {
    /// The least weight that has [units](Self::units).
    pub const LIGHTEST: f32 = 1.0 / (1u64 << 63) as f32;

    /// The softmax of logits as they are, the largest of which is `best`.
    #[must_use]
    #[inline(always)]
    pub const fn plain(best: f32) -> Self {
        Self { best, temperature: 1.0, least_exponent: f32::NEG_INFINITY, top_p: 1.0 }
    }

    /// That of a row whose best logit is not yet known. A min-p above 1 makes it greedy.
    #[must_use]
    #[inline(always)]
    pub const fn new([temperature, min_p, top_p]: [f32; 3]) -> Self {
        let has_min_p = min_p > 0.0 && min_p <= 1.0;
        Self {
            best: f32::NEG_INFINITY,
            temperature: if min_p > 1.0 { 0.0 } else { temperature },
            least_exponent: if has_min_p { least_exponent_with(min_p) } else { f32::NEG_INFINITY },
            top_p,
        }
    }

    /// How many of `most` tokens top-k leaves. A `k` that is not from 1 to `most` turns it off: servers write
    /// 0, −1 or the largest integer for that.
    #[must_use]
    #[inline(always)]
    pub const fn top_k(k: i64, most: u32) -> u32 {
        if (k as u64).wrapping_sub(1) >= most as u64 { most } else { k as u32 }
    }

    /// The number of candidates of a row whose `k` is as given.
    #[must_use]
    #[inline(always)]
    pub const fn candidates(self, k: i64, max_k: u32) -> u32 {
        let k = Self::top_k(k, max_k);
        if !is_possible(self.best) {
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
    pub const fn is_usual(self) -> bool {
        (self.best <= 1e30) & (self.temperature >= 1e-6) & (self.temperature <= 1e6)
    }

    /// Whether min-p can remove a token.
    #[must_use]
    #[inline(always)]
    pub const fn has_min_p(self) -> bool {
        self.least_exponent > f32::NEG_INFINITY
    }

    /// The logarithm of a [weight](Self::weight). Logits of +∞ share all probability.
    #[must_use]
    #[inline(always)]
    pub const fn exponent(self, logit: f32) -> f32 {
        // Only the difference from so large a logit can overflow. Halving changes no other result.
        let scale = if self.best > 1e30 { 0.5 } else { 1.0 };
        let exponent = (logit * scale - self.best * scale) / (self.temperature * scale);
        if logit == self.best { 0.0 } else { exponent }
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
    pub const fn admits(self, logit: f32) -> bool {
        is_possible(logit) & (!self.has_min_p() || self.exponent(logit) >= self.least_exponent)
    }

    /// The weight of a candidate in units of 2^−63, rounded down. The longest row loses less than 2^−32 of
    /// its probability by that.
    #[must_use]
    #[inline(always)]
    pub const fn units(self, logit: f32) -> u64 {
        fixed(self.weight(logit))
    }

    /// The units of a candidate that min-p leaves, and else 0.
    #[must_use]
    #[inline(always)]
    pub const fn admitted_units(self, logit: f32) -> u64 {
        fixed(self.admitted_weight(logit))
    }

    /// The weight of a candidate that min-p leaves, and else 0.
    #[must_use]
    #[inline(always)]
    pub const fn admitted_weight(self, logit: f32) -> f32 {
        let exponent = self.exponent(logit);
        self.admitted(exponent, exp(exponent))
    }

    /// The same, given its exponent and its weight.
    #[must_use]
    #[inline(always)]
    pub const fn admitted(self, exponent: f32, weight: f32) -> f32 {
        if exponent < self.least_exponent { 0.0 } else { weight }
    }

    /// The [units](Self::units) of a weight.
    #[must_use]
    #[inline(always)]
    pub const fn units_of(weight: f32) -> u64 {
        fixed(weight)
    }

    /// A number that orders tokens as candidates are ordered. Its low half is the token.
    #[must_use]
    #[inline(always)]
    pub const fn place(logit: f32, token: u32) -> u64 {
        (descending(logit) as u64) << 32 | token as u64
    }

    /// The logit of the token at a [place](Self::place).
    #[must_use]
    #[inline(always)]
    pub const fn logit_at(place: u64) -> f32 {
        number_of((place >> 32) as u32)
    }

    /// Whether a token has a [place](Self::place) up to the `last`.
    #[must_use]
    #[inline(always)]
    pub const fn is_within(logit: f32, token: u32, last: u64) -> bool {
        // By halves, which vector units compare faster.
        let (own, least) = (descending(logit), (last >> 32) as u32);
        (own < least) | (own == least) & (token <= last as u32)
    }

    /// The [place](Self::place) at which top-k and top-p end among tokens that are not sorted, or `u64::MAX`,
    /// and the units of the survivors. `all` are the sums of the possible tokens, or of those with
    /// [units](Self::admitted_units). If top-p is a share of the whole `vocabulary`, these are its units.
    ///
    /// Each filter is one of the `selections`.
    #[inline(always)]
    pub fn survivors(
        self,
        (k, all, vocabulary): (u32, Sums, Option<Mass>),
        mut selections: impl Selections,
    ) -> (u64, Mass) {
        let through = |(place, before): (u64, Mass)| {
            (place, before.and(Mass::of(self.admitted_units(Self::logit_at(place)))))
        };
        let kth = selections.find(Limit::of_tokens(k.saturating_sub(1)), k < all.tokens);
        let (last, total) = kth.map_or((u64::MAX, all.units), through);
        let nucleus = self.nucleus(vocabulary.unwrap_or(total));
        selections.find(Limit::of_units(nucleus), total.exceeds(nucleus)).map_or((last, total), through)
    }

    /// If top-p is a share of `total` units, a candidate survives unless those before it exceed this. So the
    /// first always does.
    #[must_use]
    #[inline(always)]
    pub const fn nucleus(self, total: Mass) -> Mass {
        if self.top_p < 1.0 {
            // Both top-p and the weights are rounded. A sum that misses it by no more than that has reached
            // it.
            let fraction = if self.top_p > 0.0 { fixed(self.top_p) << 1 } else { 0 };
            total.share(fraction - (fraction >> 21))
        } else {
            total
        }
    }

    /// The probability of one of the survivors, which have `total` units.
    #[must_use]
    #[inline(always)]
    pub const fn probability(self, logit: f32, total: Mass) -> f32 {
        self.weight(logit) / total.weight()
    }

    /// Its logarithm.
    #[must_use]
    #[inline(always)]
    pub const fn log_probability(self, logit: f32, total: Mass) -> f32 {
        self.exponent(logit) - ln(total.weight())
    }
}

/// The exponent at which the weight reaches a `min_p` above 0 and up to 1. A logarithm gives it but for the
/// rounding errors of both functions, and a bisection does the rest.
#[inline(always)]
const fn least_exponent_with(min_p: f32) -> f32 {
    /// No lower exponent has a weight.
    const LOWEST: f32 = -87.0;
    /// They leave a fraction of the step from one weight to the next.
    const ROUNDS: u32 = 8;
    let estimate = -ln(1.0 / min_p);
    let estimate = if estimate > LOWEST { estimate } else { LOWEST };
    let error = (1.0 - estimate) * (2.0 * f32::EPSILON);
    let (mut refused, mut admitted, mut round) = (estimate - error, estimate + error, 0);
    admitted = if admitted < 0.0 { admitted } else { 0.0 };
    while round < ROUNDS {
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
const fn fixed(number: f32) -> u64 {
    let bits = number.to_bits();
    (((bits << 8 | 1 << 31) as u64) << 32).unbounded_shr(127u32.wrapping_sub(bits >> 23))
}

/// A sum of up to 2^31 numbers of 64 bits, as the sums of their high and of their low halves. So no addition
/// has a carry.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mass(pub [u64; 2]);

impl Mass {
    /// One number.
    #[must_use]
    #[inline(always)]
    pub const fn of(number: u64) -> Self {
        Self([number >> 32, number as u32 as u64])
    }

    /// The sum of both.
    #[must_use]
    #[inline(always)]
    pub const fn and(self, other: Self) -> Self {
        Self([self.0[0].wrapping_add(other.0[0]), self.0[1].wrapping_add(other.0[1])])
    }

    /// That of [one number](Self::of), `count` times.
    #[must_use]
    #[inline(always)]
    pub const fn times(self, count: u32) -> Self {
        Self([self.0[0].wrapping_mul(count as u64), self.0[1].wrapping_mul(count as u64)])
    }

    /// One less. It is not 0.
    #[must_use]
    #[inline(always)]
    pub const fn less_one(self) -> Self {
        let (high, low) = self.carried();
        Self([high.wrapping_sub((low == 0) as u64), low.wrapping_sub(1) as u64])
    }

    /// The bits from 32 on, and those below.
    #[inline(always)]
    const fn carried(self) -> (u64, u32) {
        (self.0[0].wrapping_add(self.0[1] >> 32), self.0[1] as u32)
    }

    /// The same sum, with a low half of at most 32 bits.
    #[must_use]
    #[inline(always)]
    pub const fn normalized(self) -> Self {
        let (high, low) = self.carried();
        Self([high, low as u64])
    }

    /// Whether it is more than `other`.
    #[must_use]
    #[inline(always)]
    pub const fn exceeds(self, other: Self) -> bool {
        let ((high, low), (other_high, other_low)) = (self.carried(), other.carried());
        high > other_high || (high == other_high && low > other_low)
    }

    /// `fraction` / 2^64 of it, rounded down, or 1 less. So it exceeds its shares, unless it is 0.
    #[must_use]
    #[inline(always)]
    pub const fn share(self, fraction: u64) -> Self {
        let (high, low) = self.carried();
        let [of_high, of_low] = [high as u128 * fraction as u128, low as u128 * fraction as u128];
        Self([(of_high >> 64) as u64, (high.wrapping_mul(fraction) >> 32) + (of_low >> 64) as u64])
    }

    /// The weight of so many [units](DrawRule::units), less up to 2^−31.
    #[must_use]
    #[inline(always)]
    pub const fn weight(self) -> f32 {
        self.carried().0 as f32 / (1u32 << 31) as f32
    }
}

/// What a selection among unsorted tokens looks for. Add up the tokens in their order: the one with which
/// the [`Sums`] first exceed either number *holds* the limit.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The most tokens before that one.
    pub tokens: u32,
    /// The most units before it.
    pub units: Mass,
}

impl Limit {
    /// No tokens exceed it.
    pub const NONE: Self = Self { tokens: u32::MAX, units: Mass([u64::MAX, 0]) };

    /// That of the token with this rank, counted from 0.
    #[must_use]
    #[inline(always)]
    pub const fn of_tokens(tokens: u32) -> Self {
        Self { tokens, ..Self::NONE }
    }

    /// That of the token which has the unit with this number, counted from 0.
    #[must_use]
    #[inline(always)]
    pub const fn of_units(units: Mass) -> Self {
        Self { units, ..Self::NONE }
    }
}

/// Selections among the unsorted tokens of a row. Each limit is held by the token of the one before, or by an
/// earlier token.
///
/// Rows that share a warp must take their steps together. So a step is called even if the row has no need of
/// it, and then gives `None`.
pub trait Selections {
    /// The [place](DrawRule::place) of the token that holds a limit, and the units of the tokens before it.
    fn find(&mut self, limit: Limit, is_needed: bool) -> Option<(u64, Mass)>;

    /// Only the place. It is the last selection.
    #[inline(always)]
    fn place(&mut self, limit: Limit, is_needed: bool) -> Option<u64> {
        self.find(limit, is_needed).map(|(place, _)| place)
    }
}

/// Those of a row on its own.
impl<F: FnMut(Limit) -> (u64, Mass)> Selections for F {
    #[inline(always)]
    fn find(&mut self, limit: Limit, is_needed: bool) -> Option<(u64, Mass)> {
        is_needed.then(|| self(limit))
    }
}

/// The number and the units of some tokens.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sums {
    /// Their number.
    pub tokens: u32,
    /// Their units.
    pub units: Mass,
}

impl Sums {
    /// Those of so many `tokens`, each of which has these `units`.
    #[must_use]
    #[inline(always)]
    pub const fn of_equal(tokens: u32, units: u64) -> Self {
        Self { tokens, units: Mass::of(units).times(tokens) }
    }

    /// Whether these tokens, if they are the first, include the one that holds the limit.
    #[must_use]
    #[inline(always)]
    pub const fn exceed(self, limit: Limit) -> bool {
        (self.tokens > limit.tokens) | self.units.exceeds(limit.units)
    }

    /// Whether the token that holds the limit is among the `next` tokens, which follow these.
    #[must_use]
    #[inline(always)]
    pub const fn next_hold(self, next: Self, limit: Limit) -> bool {
        self.and(next).exceed(limit) & !self.exceed(limit)
    }

    /// How many tokens with these `units` each can follow without exceeding the limit, if that is less than
    /// `bound`. It is a division of 96 bits, bit by bit.
    #[must_use]
    #[inline(always)]
    pub const fn most_equal_within(self, limit: Limit, units: u64, bound: u32) -> u32 {
        let (mut count, mut bit) = (0, 1 << (bound | 1).ilog2());
        while bit != 0 {
            count |= if self.and(Self::of_equal(count | bit, units)).exceed(limit) { 0 } else { bit };
            bit /= 2;
        }
        count
    }

    /// Those of these tokens and others.
    #[must_use]
    #[inline(always)]
    pub const fn and(self, others: Self) -> Self {
        Self { tokens: self.tokens.wrapping_add(others.tokens), units: self.units.and(others.units) }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_lightest_weight_with_units_has_one() {
        use super::DrawRule;
        let lightest = DrawRule::LIGHTEST;
        assert_eq!([lightest, lightest.next_down(), 0.0].map(DrawRule::units_of), [1, 0, 0]);
    }

    #[test]
    fn one_less_borrows_from_the_high_half() {
        use super::Mass;
        let less = [[5, 1], [5, 0], [4, 1 << 32]].map(|halves| Mass(halves).less_one().0);
        assert_eq!(less, [[5, 0], [4, 0xffff_ffff], [4, 0xffff_ffff]]);
    }
}
