//! The sampling filters (top-k, top-p and min-p), and the exact sums of weights that decide their cutoffs.

use crate::logits::{exp, from_descending_key, is_above_neg_infinity, ln, to_descending_key};

/// The sampling parameters of one row. They determine which tokens survive the filters, how likely each
/// survivor is, and which survivor [is sampled](Self::race_entry).
///
/// Weights are added as [fixed-point integers](Self::fixed_weight). Their sums therefore do not depend on the
/// order of the additions, and all engines keep the same tokens.
#[derive(Clone, Copy, Debug)]
pub struct SamplingRule {
    /// The largest logit of the row.
    pub best_logit: f32,
    /// The divisor of the logits. If it is 0, negative or NaN, sampling is *greedy*: only the best token
    /// survives.
    pub temperature: f32,
    /// The smallest [exponent](Self::exponent) that passes min-p. It is at most 0, and −∞ if there is no
    /// min-p. Min-p compares exponents instead of weights, because a larger logit never has a smaller
    /// exponent, whereas rounding can give it a smaller weight.
    pub min_exponent: f32,
    /// The fraction of the total weight that top-p keeps. A value of 1 or more disables top-p.
    pub top_p: f32,
}

impl SamplingRule {
    /// The smallest weight whose [fixed-point weight](Self::fixed_weight) is not 0.
    pub const MIN_NONZERO_WEIGHT: f32 = 1.0 / (1u64 << 63) as f32;

    /// Returns the rule for a plain softmax, with a temperature of 1 and no filters.
    #[must_use]
    #[inline(always)]
    pub const fn plain_softmax(best_logit: f32) -> Self {
        Self { best_logit, temperature: 1.0, min_exponent: f32::NEG_INFINITY, top_p: 1.0 }
    }

    /// Creates the rule for a row whose best logit is not yet known, so the caller must set `best_logit`
    /// later. A min-p above 1 makes the rule greedy.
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

    /// Returns `k` if it is between 1 and `max_k`, and otherwise `max_k`. Inference servers disable top-k by
    /// passing 0, −1 or the largest integer.
    #[must_use]
    #[inline(always)]
    pub const fn effective_top_k(k: i64, max_k: u32) -> u32 {
        // For a `k` below 1, the subtraction gives a huge unsigned value, so one comparison checks both ends.
        if (k as u64).wrapping_sub(1) >= max_k as u64 { max_k } else { k as u32 }
    }

    /// Returns how many of the row's best tokens top-k keeps, given the caller's `k`. This is 0 if no logit
    /// is above −∞, at most 1 for a greedy row, and otherwise the [effective `k`](Self::effective_top_k).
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

    /// Returns whether only the best token survives, because the temperature is 0, negative or NaN.
    #[must_use]
    #[inline(always)]
    pub const fn is_greedy(self) -> bool {
        self.temperature <= 0.0 || self.temperature.is_nan()
    }

    /// Returns whether the rule is in the *fast range*: its best logit and temperature are moderate enough
    /// that a weight can be computed by multiplying with 1 / temperature, as [`Softmax`](super::Softmax) and
    /// [`SurvivalCheck`](super::SurvivalCheck) do. In this range, intermediate results overflow or underflow
    /// only where the weight is 0 or 1 anyway.
    #[must_use]
    #[inline(always)]
    pub const fn is_in_fast_range(self) -> bool {
        (self.best_logit <= 1e30) & (self.temperature >= 1e-6) & (self.temperature <= 1e6)
    }

    /// Returns whether min-p is enabled.
    #[must_use]
    #[inline(always)]
    pub const fn has_min_p(self) -> bool {
        self.min_exponent > f32::NEG_INFINITY
    }

    /// Returns (`logit` − best logit) / temperature, the natural logarithm of the [weight](Self::weight). If
    /// some logits are +∞, they share all of the probability.
    #[must_use]
    #[inline(always)]
    pub const fn exponent(self, logit: f32) -> f32 {
        // The difference can overflow only if the best logit is huge. Halving all operands prevents that, and
        // changes no other result.
        let scale = if self.best_logit > 1e30 { 0.5 } else { 1.0 };
        let exponent = (logit * scale - self.best_logit * scale) / (self.temperature * scale);
        if logit == self.best_logit { 0.0 } else { exponent }
    }

    /// Returns a token's probability relative to that of the best token, so a number between 0 and 1.
    #[must_use]
    #[inline(always)]
    pub const fn weight(self, logit: f32) -> f32 {
        exp(self.exponent(logit))
    }

    /// Returns whether a logit is above −∞ and passes min-p. If it does, all larger logits do too.
    #[must_use]
    #[inline(always)]
    pub const fn passes_min_p(self, logit: f32) -> bool {
        is_above_neg_infinity(logit) & (!self.has_min_p() || self.exponent(logit) >= self.min_exponent)
    }

    /// Returns a token's weight as an integer in units of 2^−63, rounded down. Even the longest row loses
    /// less than 2^−32 of its probability mass to this rounding.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight(self, logit: f32) -> u64 {
        to_fixed_point(self.weight(logit))
    }

    /// Returns a token's [fixed-point weight](Self::fixed_weight), or 0 if min-p removes the token.
    #[must_use]
    #[inline(always)]
    pub const fn fixed_weight_after_min_p(self, logit: f32) -> u64 {
        to_fixed_point(self.weight_after_min_p(logit))
    }

    /// Returns a token's [weight](Self::weight), or 0 if min-p removes the token.
    #[must_use]
    #[inline(always)]
    pub const fn weight_after_min_p(self, logit: f32) -> f32 {
        let exponent = self.exponent(logit);
        self.apply_min_p(exponent, exp(exponent))
    }

    /// Returns `weight`, or 0 if min-p removes a token with this `exponent`.
    #[must_use]
    #[inline(always)]
    pub const fn apply_min_p(self, exponent: f32, weight: f32) -> f32 {
        if exponent < self.min_exponent { 0.0 } else { weight }
    }

    /// Converts a weight between 0 and 1 to [fixed point](Self::fixed_weight).
    #[must_use]
    #[inline(always)]
    pub const fn weight_to_fixed(weight: f32) -> u64 {
        to_fixed_point(weight)
    }

    /// Returns an integer that orders tokens by descending logit, and then by ascending index. The best token
    /// has the smallest sort key. The low 32 bits are the token.
    #[must_use]
    #[inline(always)]
    pub const fn sort_key(logit: f32, token: u32) -> u64 {
        (to_descending_key(logit) as u64) << 32 | token as u64
    }

    /// Extracts the logit from a [sort key](Self::sort_key).
    #[must_use]
    #[inline(always)]
    pub const fn logit_from_sort_key(sort_key: u64) -> f32 {
        from_descending_key((sort_key >> 32) as u32)
    }

    /// Returns whether a token's [sort key](Self::sort_key) is at most `cutoff`.
    #[must_use]
    #[inline(always)]
    pub const fn is_within_cutoff(logit: f32, token: u32, cutoff: u64) -> bool {
        // SIMD units compare the two 32-bit halves faster than the whole 64-bit key.
        let (logit_key, cutoff_logit_key) = (to_descending_key(logit), (cutoff >> 32) as u32);
        (logit_key < cutoff_logit_key) | (logit_key == cutoff_logit_key) & (token <= cutoff as u32)
    }

    /// Finds the cutoff of an unsorted row, with one search by `finder` for top-k and one for top-p.
    ///
    /// Returns the [sort key](Self::sort_key) of the last token that both filters keep, and the total weight
    /// of the survivors. The sort key is `u64::MAX` if neither filter removes a token.
    ///
    /// * `row_sums` is the count of all tokens above −∞, and their [weight after
    ///   min-p](Self::fixed_weight_after_min_p). It may leave out all tokens for which that weight is 0.
    /// * `vocabulary_weight` is the weight of the whole vocabulary, if top-p is a fraction of that weight.
    ///   With `None`, top-p is a fraction of the weight that top-k and min-p keep.
    #[inline(always)]
    pub fn find_cutoff_and_weight(
        self,
        (k, row_sums, vocabulary_weight): (u32, TokenSums, Option<WideSum>),
        mut finder: impl CutoffFinder,
    ) -> (u64, WideSum) {
        let include_cutoff_token = |(sort_key, weight_before): (u64, WideSum)| {
            (
                sort_key,
                weight_before.plus(WideSum::from_u64(
                    self.fixed_weight_after_min_p(Self::logit_from_sort_key(sort_key)),
                )),
            )
        };
        // The k-th token has k − 1 tokens before it. The search is needed only if there are more than k
        // tokens.
        let top_k_result =
            finder.find(CutoffLimit::from_token_count(k.saturating_sub(1)), k < row_sums.token_count);
        let (cutoff, kept_weight) =
            top_k_result.map_or((u64::MAX, row_sums.fixed_weight), include_cutoff_token);
        let top_p_limit = self.top_p_limit(vocabulary_weight.unwrap_or(kept_weight));
        // The search for top-p is needed only if the weight that top-k has kept exceeds `top_p_limit`.
        finder
            .find(CutoffLimit::from_fixed_weight(top_p_limit), kept_weight.exceeds(top_p_limit))
            .map_or((cutoff, kept_weight), include_cutoff_token)
    }

    /// Returns the weight limit for a top-p that is a fraction of `total`. A token passes top-p if the weight
    /// of the tokens before it is at most this limit, so the best token always passes.
    #[must_use]
    #[inline(always)]
    pub const fn top_p_limit(self, total: WideSum) -> WideSum {
        if self.top_p < 1.0 {
            // Both top-p and the weights are rounded. The limit is lowered by 2^−21 of itself, so that a sum
            // which falls short of top-p only because of these rounding errors counts as having reached
            // top-p. `fraction` is in units of 2^−64.
            let fraction = if self.top_p > 0.0 { to_fixed_point(self.top_p) << 1 } else { 0 };
            total.times_fraction(fraction - (fraction >> 21))
        } else {
            total
        }
    }

    /// Returns the probability of a surviving token, given the `total` fixed-point weight of all survivors.
    #[must_use]
    #[inline(always)]
    pub const fn probability(self, logit: f32, total: WideSum) -> f32 {
        self.weight(logit) / total.to_weight()
    }

    /// Returns the natural logarithm of a surviving token's [`probability`](Self::probability).
    #[must_use]
    #[inline(always)]
    pub const fn log_probability(self, logit: f32, total: WideSum) -> f32 {
        self.exponent(logit) - ln(total.to_weight())
    }
}

/// Returns the exponent at which the weight reaches `min_p`, for 0 < `min_p` ≤ 1. The logarithm of `min_p` is
/// only an estimate, because [`ln`] and [`exp`] both round, so a bisection refines it.
#[inline(always)]
const fn min_exponent_for_min_p(min_p: f32) -> f32 {
    /// At and below this exponent, [`exp`] returns 0.
    const MIN_EXPONENT: f32 = -87.0;
    /// Enough rounds to narrow the interval to a fraction of the step between adjacent weights.
    const BISECTION_ROUNDS: u32 = 8;
    let estimate = -ln(1.0 / min_p);
    let estimate = if estimate > MIN_EXPONENT { estimate } else { MIN_EXPONENT };
    let max_error = (1.0 - estimate) * (2.0 * f32::EPSILON);
    let (mut failing, mut passing, mut round) = (estimate - max_error, estimate + max_error, 0);
    passing = if passing < 0.0 { passing } else { 0.0 };
    while round < BISECTION_ROUNDS {
        let middle = 0.5 * (failing + passing);
        if middle == failing || middle == passing {
            break;
        }
        (failing, passing) = if exp(middle) < min_p { (middle, passing) } else { (failing, middle) };
        round += 1;
    }
    passing
}

/// Returns `value` × 2^63, rounded down, for a `value` between +0 and 1. It shifts the mantissa instead of
/// casting, because SIMD units and most GPUs are slow to convert floats to 64-bit integers.
#[inline(always)]
const fn to_fixed_point(value: f32) -> u64 {
    let bits = value.to_bits();
    // Put the mantissa, with its implicit leading 1, in the top bits, and shift it down by the exponent. The
    // float 1 has the biased exponent 127, and needs no shift.
    (((bits << 8 | 1 << 31) as u64) << 32).unbounded_shr(127u32.wrapping_sub(bits >> 23))
}

/// A sum of up to 2^31 `u64` values, stored as `[sum of the high halves, sum of the low halves]`. In this
/// form, an addition needs no carry.
#[derive(Clone, Copy, Debug, Default)]
pub struct WideSum(pub [u64; 2]);

impl WideSum {
    /// Creates a sum with a single term.
    #[must_use]
    #[inline(always)]
    pub const fn from_u64(value: u64) -> Self {
        Self([value >> 32, value as u32 as u64])
    }

    /// Adds two sums.
    #[must_use]
    #[inline(always)]
    pub const fn plus(self, other: Self) -> Self {
        Self([self.0[0].wrapping_add(other.0[0]), self.0[1].wrapping_add(other.0[1])])
    }

    /// Multiplies by `count`. The sum must consist of a [single term](Self::from_u64), or it could overflow.
    #[must_use]
    #[inline(always)]
    pub const fn times(self, count: u32) -> Self {
        Self([self.0[0].wrapping_mul(count as u64), self.0[1].wrapping_mul(count as u64)])
    }

    /// Subtracts 1. The sum must not be 0.
    #[must_use]
    #[inline(always)]
    pub const fn minus_one(self) -> Self {
        let (high, low) = self.normalized_halves();
        Self([high.wrapping_sub((low == 0) as u64), low.wrapping_sub(1) as u64])
    }

    /// Returns the value of the sum as `(value >> 32, low 32 bits)`.
    #[inline(always)]
    const fn normalized_halves(self) -> (u64, u32) {
        (self.0[0].wrapping_add(self.0[1] >> 32), self.0[1] as u32)
    }

    /// Returns an equal sum in which the low part's carry has been moved to the high part, so that the low
    /// part fits in 32 bits.
    #[must_use]
    #[inline(always)]
    pub const fn normalized(self) -> Self {
        let (high, low) = self.normalized_halves();
        Self([high, low as u64])
    }

    /// Returns whether this sum is greater than `other`.
    #[must_use]
    #[inline(always)]
    pub const fn exceeds(self, other: Self) -> bool {
        let ((high, low), (other_high, other_low)) = (self.normalized_halves(), other.normalized_halves());
        high > other_high || (high == other_high && low > other_low)
    }

    /// Multiplies by `fraction` / 2^64. The result is the exact product rounded down, or 1 less. It is
    /// therefore strictly smaller than this sum, unless the sum is 0.
    #[must_use]
    #[inline(always)]
    pub const fn times_fraction(self, fraction: u64) -> Self {
        let (high, low) = self.normalized_halves();
        let [high_product, low_product] = [high as u128 * fraction as u128, low as u128 * fraction as u128];
        Self([(high_product >> 64) as u64, (high.wrapping_mul(fraction) >> 32) + (low_product >> 64) as u64])
    }

    /// Converts a sum of [fixed-point weights](SamplingRule::fixed_weight) to a float. It ignores the low 32
    /// bits, which are worth less than 2^−31.
    #[must_use]
    #[inline(always)]
    pub const fn to_weight(self) -> f32 {
        self.normalized_halves().0 as f32 / (1u32 << 31) as f32
    }
}

/// Describes the token that a [`CutoffFinder`] looks for.
///
/// If the tokens are added up from best to worst, the *cutoff token* is the first at which the running
/// [`TokenSums`] exceed either limit. The cutoff token itself still survives.
#[derive(Clone, Copy, Debug)]
pub struct CutoffLimit {
    /// The maximum number of tokens before the cutoff token.
    pub max_tokens: u32,
    /// The maximum total fixed-point weight of the tokens before the cutoff token.
    pub max_fixed_weight: WideSum,
}

impl CutoffLimit {
    /// A limit that no set of tokens can exceed.
    pub const UNLIMITED: Self = Self { max_tokens: u32::MAX, max_fixed_weight: WideSum([u64::MAX, 0]) };

    /// Creates a limit on the count only. Its cutoff token has the zero-based rank `max_tokens`.
    #[must_use]
    #[inline(always)]
    pub const fn from_token_count(max_tokens: u32) -> Self {
        Self { max_tokens, ..Self::UNLIMITED }
    }

    /// Creates a limit on the weight only. Its cutoff token is the first at which the cumulative weight
    /// exceeds `max_fixed_weight`.
    #[must_use]
    #[inline(always)]
    pub const fn from_fixed_weight(max_fixed_weight: WideSum) -> Self {
        Self { max_fixed_weight, ..Self::UNLIMITED }
    }
}

/// Searches an unsorted row for the cutoff token of a [`CutoffLimit`]. In successive searches of a row, each
/// cutoff token's logit must be at least that of the previous cutoff token.
///
/// Rows that share a warp must run their searches in lockstep. A method is therefore called even if the row
/// does not need the search. In that case `is_needed` is false, and the method returns `None`.
pub trait CutoffFinder {
    /// Returns the [sort key](SamplingRule::sort_key) of the cutoff token, and the total fixed-point weight
    /// of the tokens before it.
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)>;

    /// Returns only the sort key of the cutoff token, which can be cheaper than [`find`](Self::find). This
    /// must be the last search of the row.
    #[inline(always)]
    fn find_sort_key(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<u64> {
        self.find(limit, is_needed).map(|(sort_key, _)| sort_key)
    }
}

/// A closure can act as the finder of a row that need not run in lockstep with other rows.
impl<F: FnMut(CutoffLimit) -> (u64, WideSum)> CutoffFinder for F {
    #[inline(always)]
    fn find(&mut self, limit: CutoffLimit, is_needed: bool) -> Option<(u64, WideSum)> {
        is_needed.then(|| self(limit))
    }
}

/// The count and the total weight of a set of tokens.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenSums {
    /// The number of tokens in the set.
    pub token_count: u32,
    /// The sum of the tokens' [fixed-point weights](SamplingRule::fixed_weight_after_min_p), in which a token
    /// that min-p removes has the weight 0.
    pub fixed_weight: WideSum,
}

impl TokenSums {
    /// Returns the sums of `token_count` tokens that each have the fixed-point weight `tie_weight`.
    #[must_use]
    #[inline(always)]
    pub const fn for_ties(token_count: u32, tie_weight: u64) -> Self {
        Self { token_count, fixed_weight: WideSum::from_u64(tie_weight).times(token_count) }
    }

    /// Returns whether the count or the weight exceeds `limit`. For the sums of a row's best tokens, this
    /// means that those tokens include the cutoff token.
    #[must_use]
    #[inline(always)]
    pub const fn exceeds(self, limit: CutoffLimit) -> bool {
        (self.token_count > limit.max_tokens) | self.fixed_weight.exceeds(limit.max_fixed_weight)
    }

    /// Returns whether the cutoff token is among the `next` tokens. `self` must cover all tokens before them.
    #[must_use]
    #[inline(always)]
    pub const fn crosses_limit_with(self, next: Self, limit: CutoffLimit) -> bool {
        self.plus(next).exceeds(limit) & !self.exceeds(limit)
    }

    /// Returns how many tokens of fixed-point weight `tie_weight` can be added to these sums without
    /// exceeding `limit`. The result is correct only if the true number is less than `available_ties`. The
    /// computation amounts to a 96-bit division, which finds one bit of the result per iteration.
    #[must_use]
    #[inline(always)]
    pub const fn max_ties_within_limit(
        self,
        limit: CutoffLimit,
        tie_weight: u64,
        available_ties: u32,
    ) -> u32 {
        // `| 1` keeps `ilog2` from panicking on 0.
        let (mut count, mut bit) = (0, 1 << (available_ties | 1).ilog2());
        while bit != 0 {
            count |= if self.plus(Self::for_ties(count | bit, tie_weight)).exceeds(limit) { 0 } else { bit };
            bit /= 2;
        }
        count
    }

    /// Returns the sums of the union of two disjoint sets of tokens.
    #[must_use]
    #[inline(always)]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            token_count: self.token_count.wrapping_add(other.token_count),
            fixed_weight: self.fixed_weight.plus(other.fixed_weight),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn min_nonzero_weight_is_the_smallest_with_a_fixed_weight() {
        use super::SamplingRule;
        let min_weight = SamplingRule::MIN_NONZERO_WEIGHT;
        assert_eq!([min_weight, min_weight.next_down(), 0.0].map(SamplingRule::weight_to_fixed), [1, 0, 0]);
    }

    #[test]
    fn minus_one_borrows_from_the_high_half() {
        use super::WideSum;
        let decremented = [[5, 1], [5, 0], [4, 1 << 32]].map(|halves| WideSum(halves).minus_one().0);
        assert_eq!(decremented, [[5, 0], [4, 0xffff_ffff], [4, 0xffff_ffff]]);
    }
}
