//! Checks whether one token survives the filters, without searching for their cutoff.
//!
//! Sampling needs only the highest-scoring token that survives. An engine can therefore first find the token
//! with the highest score (the *winner* of the [race](super::ExponentialRace)), and then check that token
//! with one pass over the row. The pass sums the weights of the tokens before the winner in sort order, and
//! the weights of all tokens. If the filters remove the winner, they also remove every token after it, so the
//! race is repeated among the tokens before it.
//!
//! The pass adds approximate weights as floats. If their errors could affect the outcome, the check is
//! inconclusive, and the engine searches for the exact cutoff. A check therefore never changes which token is
//! sampled.

use super::SamplingRule;

/// Checks whether the winner of a [race](super::ExponentialRace) survives top-k and top-p, from approximate
/// sums that take one pass over the row.
#[derive(Clone, Copy, Debug)]
pub struct SurvivalCheck {
    best_logit: f32,
    /// log2(e) / temperature: how much log2(weight) increases when the logit increases by 1.
    log2_weight_per_logit: f32,
    /// A token counts in the total weight if its logit minus the best logit is at least this value.
    min_logit_difference: f32,
    top_p: f32,
    k: u32,
}

/// The sums that one pass over the row computes for a [`SurvivalCheck`]. Only the ratio of the two weights
/// matters, so both may be scaled by the same factor.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApproximateSums {
    /// The [approximate weight](SurvivalCheck::approximate_weight) of all tokens that
    /// [count in the total](SurvivalCheck::counts_in_total).
    pub total_weight: f32,
    /// The approximate weight of all tokens [before the winner](SurvivalCheck::precedes_winner).
    pub weight_before: f32,
    /// The number of tokens before the winner. It is needed only if the row
    /// [has a top-k](SurvivalCheck::has_top_k).
    pub tokens_before: u32,
}

/// The result of a [`SurvivalCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    /// The winner passes the filters, so it is the sampled token.
    Survives,
    /// Top-k or top-p removes the winner.
    Removed,
    /// The sums are too close to the top-p limit, so only exact sums can decide.
    Inconclusive,
}

impl SurvivalCheck {
    /// Creates the check for a row of `length` tokens, of which top-k keeps `k`. The rule must not be greedy.
    /// `is_top_p_over_vocabulary` says whether top-p is a fraction of the whole row's weight, before top-k
    /// and min-p.
    ///
    /// Returns `None` if top-p is a fraction of the weight that top-k keeps, because only a search can find
    /// that weight. Also returns `None` if the best logit or the temperature is
    /// [too extreme](SamplingRule::is_in_fast_range) for the approximate weights.
    #[must_use]
    #[inline(always)]
    pub const fn new(
        rule: SamplingRule,
        [k, length]: [u32; 2],
        is_top_p_over_vocabulary: bool,
    ) -> Option<Self> {
        let SamplingRule { best_logit, temperature, top_p, .. } = rule;
        if (top_p < 1.0) & (k < length) & !is_top_p_over_vocabulary | !rule.is_in_fast_range() {
            return None;
        }
        // The total omits the tokens whose weight is negligible. It also omits those that min-p removes,
        // unless top-p is a fraction of the whole vocabulary.
        let min_logit_difference =
            if is_top_p_over_vocabulary || rule.min_exponent < SamplingRule::MIN_WINNING_EXPONENT {
                SamplingRule::MIN_WINNING_EXPONENT * temperature
            } else {
                min_difference_passing_min_p(rule)
            };
        Some(Self {
            best_logit,
            log2_weight_per_logit: core::f32::consts::LOG2_E / temperature,
            min_logit_difference,
            top_p,
            k,
        })
    }

    /// Returns whether the winner of a race among the best `racing_tokens` tokens survives with a probability
    /// of at least `chance`. If the race has to be repeated, the next winner is at least as likely to
    /// survive.
    #[must_use]
    #[inline(always)]
    pub const fn has_survival_chance(self, chance: f32, racing_tokens: u32) -> bool {
        (self.top_p >= chance) & (self.k as f32 >= chance * racing_tokens as f32)
    }

    /// Returns whether the outcome depends on the total weight, and so on the tokens after the winner.
    #[must_use]
    #[inline(always)]
    pub const fn needs_total_weight(self) -> bool {
        self.top_p < 1.0
    }

    /// Returns whether top-k can remove a token from a row of `length` tokens. If so, the pass must count the
    /// tokens before the winner.
    #[must_use]
    #[inline(always)]
    pub const fn has_top_k(self, length: u32) -> bool {
        self.k < length
    }

    /// Returns whether a token with this logit belongs in [`ApproximateSums::total_weight`].
    #[must_use]
    #[inline(always)]
    pub const fn counts_in_total(self, logit: f32) -> bool {
        logit - self.best_logit >= self.min_logit_difference
    }

    /// Returns a token's [weight](SamplingRule::weight) with a relative error of at most 2^−16.
    ///
    /// The result is meaningless unless the token [counts in the total](Self::counts_in_total) or precedes a
    /// winner. `multiply_add` need not be fused.
    #[must_use]
    #[inline(always)]
    pub fn approximate_weight(self, logit: f32, multiply_add: impl Fn(f32, f32, f32) -> f32) -> f32 {
        /// The floats around this bias are exactly the integers. Adding it therefore rounds to an integer,
        /// and leaves that integer in the low bits.
        const ROUNDING_BIAS: f32 = (3 << 22) as f32;
        /// The polynomial that approximates 2^x between −1/2 and 1/2 with the smallest relative error.
        const EXP2_COEFFICIENTS: [f32; 5] =
            [0.999_999_3, 0.693_121_8, 0.240_247_44, 0.055_917_867, 0.009_570_104];
        let difference = logit - self.best_logit;
        // Split log2(weight) into an integer n and a remainder x. The polynomial gives 2^x, and the last line
        // multiplies it by 2^n.
        let rounded = multiply_add(difference, self.log2_weight_per_logit, ROUNDING_BIAS);
        let x = multiply_add(difference, self.log2_weight_per_logit, ROUNDING_BIAS - rounded);
        let higher_terms = multiply_add(
            multiply_add(EXP2_COEFFICIENTS[4], x, EXP2_COEFFICIENTS[3]),
            x,
            EXP2_COEFFICIENTS[2],
        );
        let power =
            multiply_add(multiply_add(higher_terms, x, EXP2_COEFFICIENTS[1]), x, EXP2_COEFFICIENTS[0]);
        f32::from_bits(power.to_bits().wrapping_add(rounded.to_bits() << 23))
    }

    /// Returns whether a token's [sort key](SamplingRule::sort_key) is smaller than `winner_key`. A token
    /// whose logit is NaN never precedes the winner.
    #[must_use]
    #[inline(always)]
    pub const fn precedes_winner(logit: f32, token: u32, winner_key: u64) -> bool {
        let winner_logit = SamplingRule::logit_from_sort_key(winner_key);
        (logit > winner_logit) | (logit == winner_logit) & (token < winner_key as u32)
    }

    /// Returns a threshold that replaces [`precedes_winner`](Self::precedes_winner) with a single comparison,
    /// for a set of tokens whose largest index is `last_token`. A token of the set precedes the winner if its
    /// logit is at least the threshold.
    ///
    /// Unless `last_token` is below the winner's index, the comparison misses any tokens that have the
    /// winner's logit and a lower index. The caller must handle those ties separately.
    #[must_use]
    #[inline(always)]
    pub const fn min_logit_before_winner(last_token: u32, winner_key: u64) -> f32 {
        SamplingRule::logit_from_sort_key(if last_token < winner_key as u32 {
            winner_key
        } else {
            // The sort key of the next larger logit, so that ties with the winner fail the comparison.
            winner_key.wrapping_sub(1 << 32)
        })
    }

    /// Decides whether the winner survives. The winner must satisfy [`SamplingRule::may_win`]. `additions` is
    /// the maximum number of rounded additions that any one weight has gone through, and must be at most
    /// 2^21.
    ///
    /// # The margin
    ///
    /// The errors below are relative, in units of 2^−24, which is the error of one rounding. An approximate
    /// weight differs from the exact [weight](SamplingRule::weight) by less than 256 units:
    ///
    /// * Both start from the same difference of logits. The exact weight rounds its exponent once, and the
    ///   approximate weight rounds it three times. No exponent below −43 counts, so this adds 4 × 43 units.
    /// * The polynomial is off by less than 64 units, and the exact weight's `exp` by less than 4.
    ///
    /// All weights are positive, so a sum has at most the error of its terms, plus one unit per addition.
    /// Omitting the tokens of negligible weight and rounding to fixed point lose less than 2^−30 of the best
    /// token's weight, and every sum that is not empty includes that token. The ratio of two sums is
    /// therefore off by less than 2 × (256 + `additions`) units. The margin is twice that, which also covers
    /// the 8 units by which the [top-p limit](SamplingRule::top_p_limit) is below top-p.
    #[must_use]
    #[inline(always)]
    pub const fn outcome(self, sums: ApproximateSums, additions: u32) -> CheckOutcome {
        let margin_factor = 1.0 + (256 + additions) as f32 * (4.0 / (1 << 24) as f32);
        let limit = self.top_p * sums.total_weight;
        if sums.tokens_before >= self.k {
            CheckOutcome::Removed
        } else if !self.needs_total_weight() || sums.weight_before * margin_factor <= limit {
            CheckOutcome::Survives
        } else if sums.weight_before > limit * margin_factor {
            CheckOutcome::Removed
        } else {
            CheckOutcome::Inconclusive
        }
    }
}

/// Returns the smallest value of (logit − best logit) that [passes min-p](SamplingRule::passes_min_p).
///
/// The result must be exact, because many tokens may have exactly this difference. It is within two ulps of
/// `min_exponent` × `temperature`, so the function tests the floats around that product in ascending order,
/// starting two ulps below it. The result is the first float that passes.
#[inline(always)]
const fn min_difference_passing_min_p(SamplingRule { temperature, min_exponent, .. }: SamplingRule) -> f32 {
    // The floats are negative, so a smaller bit pattern is a larger value.
    let product_bits = (min_exponent * temperature).to_bits();
    let (mut failing_count, mut step) = (0, 0);
    while step < 4 {
        failing_count += (f32::from_bits(product_bits + 2 - step) / temperature < min_exponent) as u32;
        step += 1;
    }
    f32::from_bits(product_bits + 2 - failing_count)
}
