//! Whether one token survives, without a search for the place at which the filters end.
//!
//! A draw needs only the first of the race that survives. So the race may come first, and one pass over the
//! row then *checks* its *leader*: it adds up the tokens before the leader, and all tokens. If the leader is
//! removed, so is every token behind it, and those before it race again.
//!
//! The pass adds *rough* weights as floats. Where their errors could decide, it has no verdict, and the
//! engine searches. So a check never changes a token.

use super::SamplingRule;

/// The filters of a row, as far as a check needs them.
#[derive(Clone, Copy, Debug)]
pub struct SurvivalCheck {
    best_logit: f32,
    /// The doublings of a weight that a logit of 1 makes.
    log2_weight_per_logit: f32,
    /// The total has the tokens whose logit less the best is at least this.
    min_logit_difference: f32,
    top_p: f32,
    k: u32,
}

/// What the pass of a check adds up.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApproximateSums {
    /// The [rough weights](SurvivalCheck::approximate_weight) of all tokens that [count](SurvivalCheck::counts_in_total).
    pub total_weight: f32,
    /// Those of the tokens [before the leader](SurvivalCheck::precedes_winner).
    pub weight_before: f32,
    /// The number of these, if the row [has a top-k](SurvivalCheck::has_top_k).
    pub tokens_before: u32,
}

/// What a check says of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    /// It is drawn.
    Survives,
    /// A filter removes it.
    Removed,
    /// Only exact sums can tell.
    Inconclusive,
}

impl SurvivalCheck {
    /// That of a row of this `length` with `k` candidates, which is not greedy.
    ///
    /// None if top-p is a share of what top-k leaves, which only a search can find. Also None for numbers so
    /// extreme that a step could leave the range of `f32`.
    #[must_use]
    #[inline(always)]
    pub const fn new(
        rule: SamplingRule,
        [k, length]: [u32; 2],
        is_top_p_of_vocabulary: bool,
    ) -> Option<Self> {
        let SamplingRule { best_logit, temperature, top_p, .. } = rule;
        if (top_p < 1.0) & (k < length) & !is_top_p_of_vocabulary | !rule.is_in_fast_range() {
            return None;
        }
        let min_logit_difference =
            if is_top_p_of_vocabulary || rule.min_exponent < SamplingRule::MIN_WINNING_EXPONENT {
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

    /// Whether a leader survives with at least this `chance`, if so many of the best tokens are `racing`. It is
    /// no lower in a later race.
    #[must_use]
    #[inline(always)]
    pub const fn has_survival_chance(self, chance: f32, racing: u32) -> bool {
        (self.top_p >= chance) & (self.k as f32 >= chance * racing as f32)
    }

    /// Whether the verdict depends on tokens behind the leader.
    #[must_use]
    #[inline(always)]
    pub const fn needs_total_weight(self) -> bool {
        self.top_p < 1.0
    }

    /// Whether the verdict depends on the number of tokens before the leader.
    #[must_use]
    #[inline(always)]
    pub const fn has_top_k(self, length: u32) -> bool {
        self.k < length
    }

    /// Whether a token counts in the total.
    #[must_use]
    #[inline(always)]
    pub const fn counts_in_total(self, logit: f32) -> bool {
        logit - self.best_logit >= self.min_logit_difference
    }

    /// The [weight](SamplingRule::weight) but for a part in 2^16, if the token [counts](Self::counts_in_total) or lies
    /// before a leader; else any bits. `multiply_add` may round once or twice.
    #[must_use]
    #[inline(always)]
    pub fn approximate_weight(self, logit: f32, multiply_add: impl Fn(f32, f32, f32) -> f32) -> f32 {
        /// A sum with it has no bits for a fraction, and the integer in its low bits.
        const ROUNDING_BIAS: f32 = (3 << 22) as f32;
        /// The polynomial with the least relative error from 2^x, for x from −1/2 to 1/2.
        const EXP2_COEFFICIENTS: [f32; 5] =
            [0.999_999_3, 0.693_121_8, 0.240_247_44, 0.055_917_867, 0.009_570_104];
        let difference = logit - self.best_logit;
        let rounded = multiply_add(difference, self.log2_weight_per_logit, ROUNDING_BIAS);
        let x = multiply_add(difference, self.log2_weight_per_logit, ROUNDING_BIAS - rounded);
        let tail = multiply_add(
            multiply_add(EXP2_COEFFICIENTS[4], x, EXP2_COEFFICIENTS[3]),
            x,
            EXP2_COEFFICIENTS[2],
        );
        let power = multiply_add(multiply_add(tail, x, EXP2_COEFFICIENTS[1]), x, EXP2_COEFFICIENTS[0]);
        f32::from_bits(power.to_bits().wrapping_add(rounded.to_bits() << 23))
    }

    /// Whether a token has an earlier [place](SamplingRule::place) than the `leader`. No NaN has.
    #[must_use]
    #[inline(always)]
    pub const fn precedes_winner(logit: f32, token: u32, leader: u64) -> bool {
        let of_leader = SamplingRule::logit_from_sort_key(leader);
        (logit > of_leader) | (logit == of_leader) & (token < leader as u32)
    }

    /// The same for a run of tokens that ends with the token `last`, by one comparison for each: those from this
    /// logit on are before the leader. If the run has tokens on both sides of it, so are its ties on the first.
    #[must_use]
    #[inline(always)]
    pub const fn min_logit_before_winner(last: u32, leader: u64) -> f32 {
        SamplingRule::logit_from_sort_key(if last < leader as u32 {
            leader
        } else {
            leader.wrapping_sub(1 << 32)
        })
    }

    /// The verdict on a leader that [may win](SamplingRule::may_win). No weight has passed more than so many
    /// `additions` on its way into the sums, and these are at most 2^21.
    ///
    /// # The margin
    ///
    /// In parts of 2^24, which is one rounding, a rough weight differs from the rule's by less than 256:
    ///
    /// * Both begin with the same difference of logits. The rule rounds its exponent once, and a check three
    ///   times. No exponent below −43 counts, so that makes 4 × 43.
    /// * The polynomial is off by less than 64, and the rule's exponential by less than 4.
    ///
    /// All weights are positive, so a sum is off by no more than they are, and by one part for each addition.
    /// The lighter tokens and the rounding to units lose less than 2^−30 of the best token's weight, which
    /// each sum has unless it is empty. So the ratio of two sums is off by less than 2 × (256 + `additions`),
    /// and the [nucleus](SamplingRule::nucleus) lies 8 below top-p. The margin is twice the former.
    #[must_use]
    #[inline(always)]
    pub const fn outcome(self, sums: ApproximateSums, additions: u32) -> CheckOutcome {
        let with_margin = 1.0 + (256 + additions) as f32 * (4.0 / (1 << 24) as f32);
        let limit = self.top_p * sums.total_weight;
        if sums.tokens_before >= self.k {
            CheckOutcome::Removed
        } else if !self.needs_total_weight() || sums.weight_before * with_margin <= limit {
            CheckOutcome::Survives
        } else if sums.weight_before > limit * with_margin {
            CheckOutcome::Removed
        } else {
            CheckOutcome::Inconclusive
        }
    }
}

/// The least difference from the best logit that min-p [admits](SamplingRule::admits). It must be exact, since
/// many tokens may have it. The product is within two steps of it.
#[inline(always)]
const fn min_difference_passing_min_p(SamplingRule { temperature, min_exponent, .. }: SamplingRule) -> f32 {
    // The numbers are negative, so fewer bits are a higher one.
    let product = (min_exponent * temperature).to_bits();
    let (mut refused, mut step) = (0, 0);
    while step < 4 {
        refused += (f32::from_bits(product + 2 - step) / temperature < min_exponent) as u32;
        step += 1;
    }
    f32::from_bits(product + 2 - refused)
}
