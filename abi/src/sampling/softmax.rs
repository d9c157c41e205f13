//! The log-softmax of a row: its sum of exponentials, and the log-probabilities that follow from that sum.
//!
//! Each term is rounded to a multiple of 2^−45 on its own, and the terms are added as integers. So the sum does
//! not depend on how a row is divided among threads, blocks or vector lanes.
//!
//! A NaN among the logits usually means that the model has diverged, so it makes all results of its row NaN.
//! Callers must therefore pass −∞, and not NaN, for the tokens that they exclude.
//!
//! # Error
//!
//! A log-probability is within 2e-6 of the exact one before its final rounding, for up to 2^26 logits:
//!
//! * A term is off by 3e-7 of itself from the polynomial, and by 6e-8 times its exponent from the subtraction
//!   of the best logit. Terms with an exponent below −16 carry little of the sum.
//! * Rounding 2^26 terms to fixed point changes the sum, which is at least 1, by less than 1e-6.
//! * The logarithm of the sum and the last subtraction are carried out in pairs of floats.

use super::{SamplingRule, WideSum};
use crate::logits::{is_above_neg_infinity, ln_as_two_floats};
use core::f32::consts::LOG2_E;

/// A number as the sum of a float and a much smaller one.
type DoubleFloat = [f32; 2];

/// The softmax of a row at a temperature. `F` is a fused multiply-add, which `core` does not offer.
#[derive(Clone, Copy, Debug)]
pub struct Softmax<F> {
    /// Only its best logit and its temperature count.
    rule: SamplingRule,
    /// log2(e) divided by the temperature.
    log2_weight_per_logit: DoubleFloat,
    /// A logit that is further below the best has the term 0.
    min_logit_difference: f32,
    multiply_add: F,
}

/// The most logits that [`Softmax::accumulate`] takes at once.
pub const MAX_SOFTMAX_TERMS: usize = 256;

/// Set in the high half of a partial sum that has seen a NaN, so that the ordinary reduction of the sums carries
/// this fact along. The terms of 2^31 − 1 logits add up to less, and the flags of a cluster's 2^14 threads add up
/// to at most 2^58.
const NAN_FLAG: u64 = 1 << 44;

impl<F: Fn(f32, f32, f32) -> f32 + Copy> Softmax<F> {
    /// The softmax of a row whose largest logit is `best`. A negative or NaN temperature counts as 0.
    #[must_use]
    #[inline(always)]
    pub fn new(best: f32, temperature: f32, multiply_add: F) -> Self {
        /// What `LOG2_E` lacks.
        const LOG2_E_LOW: f32 = 1.925_963e-8;
        let temperature = if temperature > 0.0 { temperature } else { 0.0 };
        let rule = SamplingRule { temperature, ..SamplingRule::plain_softmax(best) };
        // Under an unusual rule, `accumulate` has already divided each difference by the temperature.
        let divisor = if rule.is_in_fast_range() { temperature } else { 1.0 };
        let log2_weight_per_logit = divide_double_float([LOG2_E, LOG2_E_LOW], divisor, multiply_add);
        Self { rule, log2_weight_per_logit, min_logit_difference: -40.0 * divisor, multiply_add }
    }

    /// Adds the terms of up to [`MAX_SOFTMAX_TERMS`] logits to one thread's `partial_sum`, in units of 2^−45.
    ///
    /// −∞ adds nothing. A NaN sets a flag in the sum, which [`to_log_softmax`](Self::to_log_softmax) recognises.
    #[must_use]
    #[inline(always)]
    pub fn accumulate(self, partial_sum: WideSum, logits: &[f32]) -> WideSum {
        let terms = if self.rule.is_in_fast_range() {
            self.sum_terms_by(logits, |logit| logit - self.rule.best_logit)
        } else {
            self.sum_terms_by(logits, |logit| self.rule.exponent(logit))
        };
        let has_nan = logits.iter().fold(false, |has_nan, logit| has_nan | logit.is_nan());
        let WideSum([high, low]) = partial_sum.plus(terms);
        WideSum([if has_nan { high | NAN_FLAG } else { high }, low])
    }

    #[inline(always)]
    fn sum_terms_by(self, logits: &[f32], difference_of: impl Fn(f32) -> f32) -> WideSum {
        /// Adding it rounds to an integer, and leaves the biased exponent of 2^integer in the low bits.
        const ROUNDING_BIAS: f32 = ((3 << 22) + 127) as f32;
        /// The minimax polynomial for (2^x − 1) / x from −1/2 to 1/2. The best logit gets exactly 1.
        #[expect(
            clippy::approx_constant,
            reason = "a fitted coefficient, which is near ln 2 but not equal to it"
        )]
        const EXP2_COEFFICIENTS: [f32; 5] =
            [0.693_147, 0.240_222_42, 0.055_507_34, 0.009_671_534, 0.001_326_47];
        /// Floats near it are 2^−45 apart.
        const FINE_ROUNDING_BIAS: f32 = 3.0 / (1 << 23) as f32;

        let Self { log2_weight_per_logit: [high, low], min_logit_difference, multiply_add, .. } = self;
        let (mut coarse_sum, mut fine_sum) = (0u32, 0u32);
        for &logit in logits {
            let difference = difference_of(logit);
            let difference =
                if difference > min_logit_difference { difference } else { min_logit_difference };
            let rounded = multiply_add(difference, high, ROUNDING_BIAS);
            let x = multiply_add(difference, low, multiply_add(difference, high, ROUNDING_BIAS - rounded));
            let tail = multiply_add(
                multiply_add(EXP2_COEFFICIENTS[4], x, EXP2_COEFFICIENTS[3]),
                x,
                EXP2_COEFFICIENTS[2],
            );
            let power = multiply_add(
                multiply_add(multiply_add(tail, x, EXP2_COEFFICIENTS[1]), x, EXP2_COEFFICIENTS[0]),
                x,
                1.0,
            );
            let scale = f32::from_bits(rounded.to_bits() << 23);
            // Conversions to integers are slow. Instead the bits of 1 + term count units of 2^−23, and those
            // of the rounding error plus `FINE_ROUNDING_BIAS` count units of 2^−45.
            let coarse = multiply_add(power, scale, 1.0);
            let fine = multiply_add(power, scale, (1.0 + FINE_ROUNDING_BIAS) - coarse);
            coarse_sum = coarse_sum.wrapping_add(coarse.to_bits());
            fine_sum = fine_sum.wrapping_add(fine.to_bits());
        }
        let above = |sum_terms: u32, origin: f32| {
            sum_terms.wrapping_sub(origin.to_bits().wrapping_mul(logits.len() as u32))
        };
        let fine = above(fine_sum, FINE_ROUNDING_BIAS).cast_signed();
        WideSum::from_u64((u64::from(above(coarse_sum, 1.0)) << 22).wrapping_add_signed(fine.into()))
    }

    /// The log-softmax of the row, given the `total` of all [partial sums](Self::accumulate).
    #[must_use]
    #[inline(always)]
    pub fn to_log_softmax(self, total: WideSum) -> LogSoftmax<F> {
        let WideSum([high, low]) = total.normalized();
        let sum = high as f32 / (1 << 13) as f32 + low as u32 as f32 / (1u64 << 45) as f32;
        let [of_exponent, of_fraction] = ln_as_two_floats(sum);
        let log_sum = two_sum(of_exponent, of_fraction);
        LogSoftmax { rule: self.rule, log_sum, has_nan: high >= NAN_FLAG, multiply_add: self.multiply_add }
    }
}

/// A [`Softmax`] whose terms have been added.
#[derive(Clone, Copy, Debug)]
pub struct LogSoftmax<F> {
    rule: SamplingRule,
    /// The logarithm of the sum. The term of the best logit is 1.
    log_sum: DoubleFloat,
    has_nan: bool,
    multiply_add: F,
}

impl<F: Fn(f32, f32, f32) -> f32 + Copy> LogSoftmax<F> {
    /// The log-probability of one of the row's logits. If the row has a NaN, every log-probability is NaN.
    #[must_use]
    #[inline(always)]
    pub fn log_probability(self, logit: f32) -> f32 {
        let [high, low] = self.log_sum;
        let precise = self.scale_and_add(two_sum(logit, -self.rule.best_logit), [-high, -low]);
        // Infinities leave a NaN in the low half of a pair.
        let number = if precise.is_nan() { self.rule.exponent(logit) - high } else { precise };
        let number = if is_above_neg_infinity(logit) & !number.is_nan() { number } else { f32::NEG_INFINITY };
        if self.has_nan { f32::NAN } else { number }
    }

    /// The logarithm of the sum of e^(logit / temperature). It is NaN if the row has a NaN, and otherwise
    /// the best logit if that is infinite.
    #[must_use]
    #[inline(always)]
    pub fn log_sum_exp(self) -> f32 {
        let SamplingRule { best_logit, temperature, .. } = self.rule;
        let precise = self.scale_and_add([best_logit, 0.0], self.log_sum);
        if self.has_nan {
            f32::NAN
        } else if !best_logit.is_finite() {
            best_logit
        } else if precise.is_nan() {
            (if best_logit == 0.0 { 0.0 } else { best_logit / temperature }) + self.log_sum[0]
        } else {
            precise
        }
    }

    /// `number` / temperature + `addend`, rounded once.
    #[inline(always)]
    fn scale_and_add(self, number: DoubleFloat, addend: DoubleFloat) -> f32 {
        let quotient = divide_double_float(number, self.rule.temperature, self.multiply_add);
        let [sum, lost] = two_sum(quotient[0], addend[0]);
        sum + (lost + quotient[1] + addend[1])
    }
}

/// The rounded sum and its rounding error, by Knuth's TwoSum.
#[inline(always)]
const fn two_sum(one: f32, other: f32) -> DoubleFloat {
    let sum = one + other;
    let of_other = sum - one;
    [sum, (one - (sum - of_other)) + (other - of_other)]
}

#[inline(always)]
fn divide_double_float(
    [high, low]: DoubleFloat,
    divisor: f32,
    multiply_add: impl Fn(f32, f32, f32) -> f32,
) -> DoubleFloat {
    let quotient = high / divisor;
    [quotient, (multiply_add(-quotient, divisor, high) + low) / divisor]
}
