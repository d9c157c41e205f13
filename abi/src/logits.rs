//! Arithmetic on logits that gives the same bits on the CPU and on every GPU.
//!
//! The `exp` functions of CPU and GPU libraries round differently. The functions here use only integer
//! operations and floating-point addition, multiplication and division, whose results IEEE 754 defines
//! exactly.

/// Converts the bits of a logit to `f32`. The logit is an `f32` if `bytes` is 4, and otherwise a `bf16` or an
/// `f16`, depending on `is_bf16`.
#[must_use]
#[inline(always)]
pub const fn logit_from_bits(bits: u32, bytes: u32, is_bf16: bool) -> f32 {
    if bytes == 4 {
        return f32::from_bits(bits);
    }
    if is_bf16 {
        return f32::from_bits(bits << 16);
    }
    // Move the sign, the exponent and the mantissa of the `f16` to their positions in an `f32`.
    let shifted = (bits & 0x8000) << 16 | (bits & 0x7fff) << 13;
    if bits & 0x7c00 == 0x7c00 {
        // The value is an infinity or a NaN, so all exponent bits must be set.
        f32::from_bits(shifted | 0x7f80_0000)
    } else {
        // The exponent biases of `f16` and `f32` differ by 112. Multiplying by 2^112 corrects the exponent,
        // and also normalises subnormal numbers.
        f32::from_bits(shifted) * f32::from_bits((127 + 112) << 23)
    }
}

/// Returns whether a logit is neither −∞ nor NaN, and so represents a probability above 0.
#[must_use]
#[inline(always)]
pub const fn is_above_neg_infinity(logit: f32) -> bool {
    logit > f32::NEG_INFINITY
}

/// Maps a float to an integer key that decreases as the float increases. `value` must not be NaN. Both zeros
/// map to the same key, and no value maps to `u32::MAX`.
#[must_use]
#[inline(always)]
pub const fn to_descending_key(value: f32) -> u32 {
    let bits = value.to_bits();
    // With `magnitude` for the bits without the sign, this is `i32::MAX - magnitude` for a positive float,
    // and `i32::MAX + magnitude` for a negative one.
    !(bits as i32).unsigned_abs() & (bits | i32::MAX as u32)
}

/// Inverts [`to_descending_key`]. The key that both zeros share maps to +0.
#[must_use]
#[inline(always)]
pub const fn from_descending_key(key: u32) -> f32 {
    let signed = i32::MAX.wrapping_sub(key as i32);
    f32::from_bits(signed.unsigned_abs() | (signed & i32::MIN) as u32)
}

/// Below this logit, both the sigmoid and the softplus equal e^logit to the precision of an `f32`.
pub const EXPONENTIAL_TAIL_LOGIT: f32 = -20.0;

/// Returns e^`x` for `x` ≤ 0. The result is 0 if `x` is NaN or at most −87. That avoids subnormal results,
/// which are slow on some CPUs, and are too small to affect sampling.
#[must_use]
#[inline(always)]
pub const fn exp(x: f32) -> f32 {
    scaled_exp_neg(-x, 0, 87.0)
}

/// Returns e^−`x` for `x` ≥ 0, or 0 if `x` is NaN. Unlike [`exp`], it can return subnormal numbers.
#[inline(always)]
const fn exp_neg(x: f32) -> f32 {
    exp_neg_times_2_pow_64(x) * (1.0 / TWO_POW_64)
}

const TWO_POW_64: f32 = (1u128 << 64) as f32;

/// ln 2 as the sum of two floats. The first has so few significant bits that its product with an exponent is
/// exact.
const LN_2_PARTS: (f32, f32) = (355.0 / 512.0, -2.121_944_4e-4);

/// Returns [`exp_neg`] × 2^64, which is never subnormal.
#[inline(always)]
const fn exp_neg_times_2_pow_64(x: f32) -> f32 {
    // e^−104 is less than half of the smallest subnormal `f32`, and so rounds to 0.
    scaled_exp_neg(x, 64, 104.0)
}

/// Returns e^−`x` × 2^`scale_log2` for 0 ≤ `x` < `limit`, and 0 if `x` is larger or NaN. `limit` must be
/// small enough for the result to be a normal number.
#[inline(always)]
const fn scaled_exp_neg(x: f32, scale_log2: u32, limit: f32) -> f32 {
    // The floats around `3 << 22` (1.5 × 2^23) are exactly the integers. Adding this bias therefore rounds a
    // float to an integer, and leaves that integer plus `scale_log2` in the low bits.
    let rounding_bias = ((3 << 22) + scale_log2) as f32;
    let rounded = rounding_bias - x * core::f32::consts::LOG2_E;
    let exponent = rounded - rounding_bias;
    // e^−x = 2^exponent × e^r, where r is the small remainder −x − exponent × ln 2.
    let r = exponent * -LN_2_PARTS.0 - x - exponent * LN_2_PARTS.1;
    // The Taylor series of e^r, for |r| ≤ ln 2 / 2.
    let higher_terms = 1.0 / 24.0 + r * (1.0 / 120.0 + r * (1.0 / 720.0 + r * (1.0 / 5040.0)));
    let series = 1.0 + r * (1.0 + r * (0.5 + r * (1.0 / 6.0 + r * higher_terms)));
    // Adding to the exponent field multiplies by 2^(exponent + `scale_log2`). There is no early return for a
    // large `x`, because code without branches lets a thread overlap the work on several logits.
    let result_bits = series.to_bits().wrapping_add(rounded.to_bits() << 23);
    f32::from_bits(if x < limit { result_bits } else { 0 })
}

/// Returns e^(`logit` − `best`), the unnormalised term of a softmax whose largest logit is `best`. The result
/// is between 0 and 1. If some logits are +∞, they share all of the probability.
#[must_use]
#[inline(always)]
pub const fn softmax_term(logit: f32, best: f32) -> f32 {
    if logit == f32::INFINITY { 1.0 } else { exp_neg(best - logit) }
}

/// Returns 1 / (1 + e^−`logit`), or 0 if `logit` is NaN.
#[must_use]
#[inline(always)]
pub const fn sigmoid(logit: f32) -> f32 {
    // For a negative logit, this uses the equivalent e^logit / (1 + e^logit), so the exponential cannot
    // overflow. The numerator and the denominator are both scaled by 2^64, so only the quotient can be
    // subnormal.
    let scaled_exp = exp_neg_times_2_pow_64(logit.abs());
    (if logit >= 0.0 { TWO_POW_64 } else { scaled_exp }) / (TWO_POW_64 + scaled_exp)
}

/// Returns ln(1 + `x`) for `x` between 0 and 1, using the series of 2 artanh(ratio), where the ratio is
/// `x` / (2 + `x`).
#[inline(always)]
const fn ln_1p_series(x: f32) -> f32 {
    let twice_ratio = x / (1.0 + 0.5 * x);
    let square = 0.25 * twice_ratio * twice_ratio;
    let higher_terms = 1.0 / 7.0 + square * (1.0 / 9.0 + square * (1.0 / 11.0 + square * (1.0 / 13.0)));
    twice_ratio + twice_ratio * square * (1.0 / 3.0 + square * (1.0 / 5.0 + square * higher_terms))
}

/// Returns ln `x` for a finite `x` ≥ 1.
#[must_use]
#[inline(always)]
pub const fn ln(x: f32) -> f32 {
    let (exponent, fraction) = exponent_and_fraction(x);
    exponent * core::f32::consts::LN_2 + ln_1p_series(fraction)
}

/// Returns ln `x`, for a finite `x` ≥ 1, as two floats whose sum is more precise than [`ln`]. The absolute
/// error is at most 2e-7, however large the result is.
#[must_use]
#[inline(always)]
pub const fn ln_as_two_floats(x: f32) -> [f32; 2] {
    let (exponent, fraction) = exponent_and_fraction(x);
    [exponent * LN_2_PARTS.0, exponent * LN_2_PARTS.1 + ln_1p_series(fraction)]
}

/// Returns ln(1 + `x`) for a finite `x` ≥ 0.
#[must_use]
#[inline(always)]
pub const fn ln_of_one_plus(x: f32) -> f32 {
    let (exponent, fraction) = exponent_and_fraction(1.0 + x);
    // If the exponent is 0, the fraction is `x` without the low bits that `1.0 + x` has rounded away, so `x`
    // itself is more precise.
    exponent * core::f32::consts::LN_2 + ln_1p_series(if exponent == 0.0 { x } else { fraction })
}

/// Splits a positive normal number into `(exponent, fraction)`, such that `x` = 2^exponent × (1 + fraction).
#[inline(always)]
const fn exponent_and_fraction(x: f32) -> (f32, f32) {
    let (exponent, fraction) = ((x.to_bits() >> 23) as i32 - 127, x.to_bits() & 0x7f_ffff);
    (exponent as f32, f32::from_bits(1f32.to_bits() | fraction) - 1.0)
}

/// Returns √ln(1 + e^`logit`), or 0 if `logit` is NaN.
#[must_use]
#[inline(always)]
pub const fn sqrt_softplus(logit: f32) -> f32 {
    // For very negative logits the result is e^(logit / 2), which is computed directly. Taking the root of
    // the softplus would not work, because the softplus underflows long before its root does.
    // For the other logits, the softplus is max(logit, 0) + ln(1 + e^−|logit|), which cannot overflow.
    let exponential = exp_neg(if logit < EXPONENTIAL_TAIL_LOGIT { -0.5 * logit } else { logit.abs() });
    let softplus = (if logit > 0.0 { logit } else { 0.0 }) + ln_1p_series(exponential);
    // The fast inverse square root: halving and negating the exponent gives 1 / √softplus to four bits, and
    // each step of Newton's method doubles the number of correct bits.
    let (half_softplus, mut inverse_root) =
        (0.5 * softplus, f32::from_bits(0x5f37_59df - (softplus.to_bits() >> 1)));
    inverse_root *= 1.5 - half_softplus * inverse_root * inverse_root;
    inverse_root *= 1.5 - half_softplus * inverse_root * inverse_root;
    let root = softplus * inverse_root;
    // The third Newton step is applied to the root itself. The steps do not work for an infinite softplus,
    // which is its own root.
    let root = if softplus == f32::INFINITY {
        softplus
    } else {
        root + root * (0.5 - half_softplus * inverse_root * inverse_root)
    };
    if logit < EXPONENTIAL_TAIL_LOGIT { exponential } else { root }
}
