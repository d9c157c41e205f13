//! Computes [`SamplingRule::exponent`] without a division for each logit. The resulting weights are
//! identical.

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
    /// Returns `None` if the rule is outside the [fast range](SamplingRule::is_in_fast_range).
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

    #[inline(always)]
    pub(super) fn exponent(self, logit: f32) -> f32 {
        let distance = self.best_logit - logit;
        let quotient = distance * self.inverse_temperature;
        -multiply_add(multiply_add(-self.temperature, quotient, distance), self.inverse_temperature, quotient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::logits::exp;

    fn rule(best: f32, temperature: f32) -> SamplingRule {
        SamplingRule { temperature, ..SamplingRule::plain_softmax(best) }
    }

    /// Includes divisors whose mantissas end in many ones, because their reciprocals have the largest
    /// rounding errors.
    #[test]
    fn quotients_are_those_of_a_division() {
        let hard = (1..40).map(|below| f32::from_bits(2f32.to_bits() - below));
        for temperature in hard.chain((1..200).map(|step| step as f32 / 100.0)) {
            let rule = rule(0.0, temperature);
            let exponents = FastExponent::for_rule(rule).expect("it is usual");
            for bits in (0..1 << 23).step_by(4099).chain((1 << 23) - 200..1 << 23) {
                let logit = -f32::from_bits(1f32.to_bits() + bits);
                assert_eq!(exponents.exponent(logit), logit / temperature, "{logit} / {temperature}");
            }
        }
    }

    #[test]
    fn extreme_logits_have_the_weights_of_the_rule() {
        let logits = [1e30, 9.0, 1e-30, 1e-44, 0.0, -0.0, -1e-44, -1e-9, -1e30, f32::MIN];
        for (nth, &best) in logits.iter().enumerate() {
            for rule in [1e-6, 0.7, 1e6].map(|temperature| rule(best, temperature)) {
                let exponents = FastExponent::for_rule(rule).expect("it is usual");
                for &logit in logits[nth..].iter().chain(&[f32::NEG_INFINITY, f32::NAN]) {
                    assert_eq!(exp(exponents.exponent(logit)), rule.weight(logit), "{logit} under {rule:?}");
                }
            }
        }
    }
}
