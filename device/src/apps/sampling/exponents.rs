//! Computes a token's *exponent*, the natural logarithm of its weight, without a division for each logit. The
//! weights are identical to those from [`SamplingRule::exponent`], which divides.

use crate::arch::float::multiply_add;
use cluster_topk_abi::sampling::SamplingRule;

/// Computes (logit − best logit) / temperature with Markstein's division: multiplying by the correctly
/// rounded reciprocal and applying one correction gives the correctly rounded quotient.
#[derive(Clone, Copy)]
pub(super) struct FastExponent {
    best_logit: f32,
    temperature: f32,
    inverse_temperature: f32,
}

impl FastExponent {
    /// Returns `None` if the rule's best logit or temperature is
    /// [too extreme](SamplingRule::is_in_fast_range) for this method.
    #[inline(always)]
    pub(super) fn for_rule(
        rule @ SamplingRule { best_logit, temperature, .. }: SamplingRule,
    ) -> Option<Self> {
        rule.is_in_fast_range().then(|| Self {
            best_logit,
            temperature,
            inverse_temperature: 1.0 / temperature,
        })
    }

    /// Returns (`logit` − best logit) / temperature. For the logit −∞ the result is NaN, which also gives the
    /// weight 0.
    #[inline(always)]
    pub(super) fn exponent(self, logit: f32) -> f32 {
        let distance = self.best_logit - logit;
        let quotient = distance * self.inverse_temperature;
        // The inner `multiply_add` is the remainder of the division, and the outer one adds remainder /
        // temperature to the quotient.
        -multiply_add(multiply_add(-self.temperature, quotient, distance), self.inverse_temperature, quotient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::logits::exp;

    fn rule_with(best_logit: f32, temperature: f32) -> SamplingRule {
        SamplingRule { temperature, ..SamplingRule::plain_softmax(best_logit) }
    }

    /// Includes divisors whose mantissas end in many ones, because their reciprocals have the largest
    /// rounding errors.
    #[test]
    fn exponent_equals_the_correctly_rounded_quotient() {
        let just_below_two = (1..40).map(|ulps| f32::from_bits(2f32.to_bits() - ulps));
        for temperature in just_below_two.chain((1..200).map(|hundredths| hundredths as f32 / 100.0)) {
            let rule = rule_with(0.0, temperature);
            let fast = FastExponent::for_rule(rule).expect("the rule is in the fast range");
            for mantissa in (0..1 << 23).step_by(4099).chain((1 << 23) - 200..1 << 23) {
                let logit = -f32::from_bits(1f32.to_bits() + mantissa);
                assert_eq!(fast.exponent(logit), logit / temperature, "{logit} / {temperature}");
            }
        }
    }

    #[test]
    fn weights_match_the_sampling_rule_for_extreme_logits() {
        let descending_logits = [1e30, 9.0, 1e-30, 1e-44, 0.0, -0.0, -1e-44, -1e-9, -1e30, f32::MIN];
        for (i, &best_logit) in descending_logits.iter().enumerate() {
            for rule in [1e-6, 0.7, 1e6].map(|temperature| rule_with(best_logit, temperature)) {
                let fast = FastExponent::for_rule(rule).expect("the rule is in the fast range");
                for &logit in descending_logits[i..].iter().chain(&[f32::NEG_INFINITY, f32::NAN]) {
                    assert_eq!(exp(fast.exponent(logit)), rule.weight(logit), "{logit} under {rule:?}");
                }
            }
        }
    }
}
