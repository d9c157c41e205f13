//! The log-softmax of a row: its sum of exponentials, and the log-probabilities that follow from that sum.
//!
//! A logit's *term* is its weight, e^((logit − best logit) / temperature). Each term is rounded to a multiple
//! of 2^−45 on its own, and the terms are added as integers. So the sum does not depend on how a row is
//! divided among threads, blocks or vector lanes.
//!
//! A NaN among the logits usually means that the model has diverged, so it makes all results of its row NaN.
//! Callers must therefore pass −∞, and not NaN, for the tokens that they exclude.
//!
//! # Error
//!
//! For up to 2^26 logits, a log-probability is within 2e-6 of the exact value before its final rounding:
//!
//! * The polynomial that approximates the exponential gives a term a relative error of 3e-7. Subtracting the
//!   best logit adds a relative error of 6e-8 times the term's exponent, but terms with an exponent below −16
//!   contribute little to the sum.
//! * Rounding 2^26 terms to fixed point changes the sum, which is at least 1, by less than 1e-6.
//! * The logarithm of the sum and the final subtraction are computed with pairs of floats.

use super::{SamplingRule, WideSum};
use crate::logits::{is_above_neg_infinity, ln_as_two_floats};
use core::f32::consts::LOG2_E;

/// A number with extra precision, represented as `[high, low]`: the sum of a float and a much smaller float.
type DoubleFloat = [f32; 2];

/// Computes the terms of a row's softmax at a given temperature. `F` is a fused multiply-add, which the
/// caller supplies because `core` has none.
#[derive(Clone, Copy, Debug)]
pub struct Softmax<F> {
    /// Only the rule's best logit and temperature are used.
    rule: SamplingRule,
    /// How much log2(term) increases when the logit increases by 1: log2(e) / temperature. If the rule is
    /// outside the [fast range](SamplingRule::is_in_fast_range), it is just log2(e), and each logit is
    /// divided by the temperature separately.
    log2_weight_per_logit: DoubleFloat,
    /// Differences from the best logit are clamped to this value, at which a term rounds to 0.
    min_logit_difference: f32,
    multiply_add: F,
}

/// The maximum number of logits in one call of [`Softmax::accumulate`]. With this limit, its 32-bit
/// intermediate sums cannot overflow.
pub const MAX_SOFTMAX_TERMS: usize = 256;

/// A bit in the high half of a [`WideSum`] that records a NaN logit. Adding up the threads' partial sums then
/// also tells whether any thread has seen a NaN.
///
/// The terms themselves never carry into this bit, even with 2^31 − 1 logits. The flags cannot overflow
/// either: those of a cluster's 2^14 threads add up to at most 2^58.
const NAN_FLAG: u64 = 1 << 44;

impl<F: Fn(f32, f32, f32) -> f32 + Copy> Softmax<F> {
    /// Creates the softmax of a row whose largest logit is `best`. A negative or NaN temperature counts as 0.
    #[must_use]
    #[inline(always)]
    pub fn new(best: f32, temperature: f32, multiply_add: F) -> Self {
        /// The rounding error of the constant `LOG2_E`.
        const LOG2_E_LOW: f32 = 1.925_963e-8;
        let temperature = if temperature > 0.0 { temperature } else { 0.0 };
        let rule = SamplingRule { temperature, ..SamplingRule::plain_softmax(best) };
        // Outside the fast range, `accumulate` itself divides each difference by the temperature.
        let divisor = if rule.is_in_fast_range() { temperature } else { 1.0 };
        let log2_weight_per_logit = divide_double_float([LOG2_E, LOG2_E_LOW], divisor, multiply_add);
        Self { rule, log2_weight_per_logit, min_logit_difference: -40.0 * divisor, multiply_add }
    }

    /// Adds the terms of up to [`MAX_SOFTMAX_TERMS`] logits to one thread's `partial_sum`, in units of 2^−45.
    ///
    /// −∞ adds nothing. A NaN sets a flag in the sum, which [`to_log_softmax`](Self::to_log_softmax)
    /// recognises.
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

    /// Returns the sum of the terms of `logits`, in units of 2^−45. `difference_of` maps a logit to its
    /// difference from the best logit, on the scale that `log2_weight_per_logit` expects.
    #[inline(always)]
    fn sum_terms_by(self, logits: &[f32], difference_of: impl Fn(f32) -> f32) -> WideSum {
        /// Adding this bias rounds to an integer n, and leaves the biased exponent of 2^n in the low bits.
        const ROUNDING_BIAS: f32 = ((3 << 22) + 127) as f32;
        /// The minimax polynomial for (2^x − 1) / x between −1/2 and 1/2. Computing 2^x as 1 + x × polynomial
        /// makes the best logit's term exactly 1.
        #[expect(
            clippy::approx_constant,
            reason = "a fitted coefficient, which is near ln 2 but not equal to it"
        )]
        const EXP2_COEFFICIENTS: [f32; 5] =
            [0.693_147, 0.240_222_42, 0.055_507_34, 0.009_671_534, 0.001_326_47];
        /// Adding this bias rounds to a multiple of 2^−45, which is the spacing of the floats around it.
        const FINE_ROUNDING_BIAS: f32 = 3.0 / (1 << 23) as f32;

        let Self { log2_weight_per_logit: [high, low], min_logit_difference, multiply_add, .. } = self;
        let (mut coarse_sum, mut fine_sum) = (0u32, 0u32);
        for &logit in logits {
            let difference = difference_of(logit);
            let difference =
                if difference > min_logit_difference { difference } else { min_logit_difference };
            // Split log2(term) into an integer n and a remainder x. The term is then `power` × `scale`, which
            // is 2^x × 2^n.
            let rounded = multiply_add(difference, high, ROUNDING_BIAS);
            let x = multiply_add(difference, low, multiply_add(difference, high, ROUNDING_BIAS - rounded));
            let higher_terms = multiply_add(
                multiply_add(EXP2_COEFFICIENTS[4], x, EXP2_COEFFICIENTS[3]),
                x,
                EXP2_COEFFICIENTS[2],
            );
            let power = multiply_add(
                multiply_add(multiply_add(higher_terms, x, EXP2_COEFFICIENTS[1]), x, EXP2_COEFFICIENTS[0]),
                x,
                1.0,
            );
            let scale = f32::from_bits(rounded.to_bits() << 23);
            // Converting floats to integers is slow, so the loop adds bit patterns instead. `coarse` is
            // 1 + term, so its bits hold the term in units of 2^−23. `fine` is the rounding error of `coarse`
            // plus `FINE_ROUNDING_BIAS`, so its bits hold the rest of the term in units of 2^−45.
            let coarse = multiply_add(power, scale, 1.0);
            let fine = multiply_add(power, scale, (1.0 + FINE_ROUNDING_BIAS) - coarse);
            coarse_sum = coarse_sum.wrapping_add(coarse.to_bits());
            fine_sum = fine_sum.wrapping_add(fine.to_bits());
        }
        let remove_bias =
            |bit_sum: u32, bias: f32| bit_sum.wrapping_sub(bias.to_bits().wrapping_mul(logits.len() as u32));
        let fine = remove_bias(fine_sum, FINE_ROUNDING_BIAS).cast_signed();
        // The shift converts the coarse sum from units of 2^−23 to units of 2^−45.
        WideSum::from_u64((u64::from(remove_bias(coarse_sum, 1.0)) << 22).wrapping_add_signed(fine.into()))
    }

    /// Returns the log-softmax of the row, given the `total` of all [partial sums](Self::accumulate).
    #[must_use]
    #[inline(always)]
    pub fn to_log_softmax(self, total: WideSum) -> LogSoftmax<F> {
        let WideSum([high, low]) = total.normalized();
        // `low` is in units of 2^−45, and `high` in units of 2^32 × 2^−45 = 2^−13.
        let sum = high as f32 / (1 << 13) as f32 + low as u32 as f32 / (1u64 << 45) as f32;
        let [exponent_part, fraction_part] = ln_as_two_floats(sum);
        let log_sum = two_sum(exponent_part, fraction_part);
        LogSoftmax { rule: self.rule, log_sum, has_nan: high >= NAN_FLAG, multiply_add: self.multiply_add }
    }
}

/// Computes the log-probabilities of a row, once the terms of its [`Softmax`] have been summed.
#[derive(Clone, Copy, Debug)]
pub struct LogSoftmax<F> {
    rule: SamplingRule,
    /// The natural logarithm of the sum of the terms, in which the best logit's term is 1.
    log_sum: DoubleFloat,
    has_nan: bool,
    multiply_add: F,
}

impl<F: Fn(f32, f32, f32) -> f32 + Copy> LogSoftmax<F> {
    /// Returns the log-probability of one of the row's logits. If the row contains a NaN, the result is NaN.
    #[must_use]
    #[inline(always)]
    pub fn log_probability(self, logit: f32) -> f32 {
        let [high, low] = self.log_sum;
        // This is (logit − best logit) / temperature − ln(sum).
        let precise = self.scale_and_add(two_sum(logit, -self.rule.best_logit), [-high, -low]);
        // An infinite operand makes the arithmetic on pairs return NaN, so fall back to plain floats.
        let result = if precise.is_nan() { self.rule.exponent(logit) - high } else { precise };
        // A logit of −∞ has the probability 0, and so does a logit for which the fallback gives NaN too.
        let result = if is_above_neg_infinity(logit) & !result.is_nan() { result } else { f32::NEG_INFINITY };
        if self.has_nan { f32::NAN } else { result }
    }

    /// Returns the logarithm of the row's sum of e^(logit / temperature). If the row contains a NaN, the
    /// result is NaN. Otherwise, if the best logit is infinite, the result is that logit.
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
            // The arithmetic on pairs has met an infinity, so use plain floats. The test for 0 avoids 0 / 0
            // at a temperature of 0.
            (if best_logit == 0.0 { 0.0 } else { best_logit / temperature }) + self.log_sum[0]
        } else {
            precise
        }
    }

    /// Returns `value` / temperature + `addend`, rounded to `f32` only at the end.
    #[inline(always)]
    fn scale_and_add(self, value: DoubleFloat, addend: DoubleFloat) -> f32 {
        let quotient = divide_double_float(value, self.rule.temperature, self.multiply_add);
        let [sum, rounding_error] = two_sum(quotient[0], addend[0]);
        sum + (rounding_error + quotient[1] + addend[1])
    }
}

/// Returns the rounded sum of `a` and `b`, and its rounding error. This is Knuth's TwoSum.
#[inline(always)]
const fn two_sum(a: f32, b: f32) -> DoubleFloat {
    let sum = a + b;
    let rounded_b = sum - a;
    [sum, (a - (sum - rounded_b)) + (b - rounded_b)]
}

/// Returns `[high, low]` / `divisor`. The low part of the result also corrects the rounding of the high part.
#[inline(always)]
fn divide_double_float(
    [high, low]: DoubleFloat,
    divisor: f32,
    multiply_add: impl Fn(f32, f32, f32) -> f32,
) -> DoubleFloat {
    let quotient = high / divisor;
    [quotient, (multiply_add(-quotient, divisor, high) + low) / divisor]
}
