//! Arithmetic on logits that gives the same bits on every engine.
//!
//! The `exp` of a CPU's library and that of a GPU round differently. These functions only add, multiply and
//! divide, which IEEE 754 pins.

/// A logit of `bytes` bytes, given as its bits: an `f32`, an `f16` or a `bf16`.
#[must_use]
#[inline(always)]
pub const fn logit_from_bits(bits: u32, bytes: u32, is_bf16: bool) -> f32 {
    if bytes == 4 {
        return f32::from_bits(bits);
    }
    if is_bf16 {
        return f32::from_bits(bits << 16);
    }
    let moved = (bits & 0x8000) << 16 | (bits & 0x7fff) << 13;
    if bits & 0x7c00 == 0x7c00 {
        f32::from_bits(moved | 0x7f80_0000)
    } else {
        // The biases of the exponents differ by 112. A product also normalises subnormal numbers.
        f32::from_bits(moved) * f32::from_bits((127 + 112) << 23)
    }
}

/// Whether a logit stands for a probability above 0: it is neither −∞ nor a NaN.
#[must_use]
#[inline(always)]
pub const fn is_above_neg_infinity(logit: f32) -> bool {
    logit > f32::NEG_INFINITY
}

/// An integer that falls as `number`, which is no NaN, rises. Both zeros have the same, and no number has
/// `u32::MAX`.
#[must_use]
#[inline(always)]
pub const fn to_descending_key(number: f32) -> u32 {
    let bits = number.to_bits();
    !(bits as i32).unsigned_abs() & (bits | i32::MAX as u32)
}

/// The number of which that is [`descending`]; of the zeros the positive one.
#[must_use]
#[inline(always)]
pub const fn from_descending_key(descending: u32) -> f32 {
    let signed = i32::MAX.wrapping_sub(descending as i32);
    f32::from_bits(signed.unsigned_abs() | (signed & i32::MIN) as u32)
}

/// Below this logit a sigmoid and a softplus are e^logit, as far as an `f32` can tell.
pub const EXPONENTIAL_TAIL_LOGIT: f32 = -20.0;

/// e^`x` for `x` ≤ 0. It is 0 for a NaN, and from −87 down: subnormal numbers are slow on some CPUs, and no
/// draw could tell them from 0.
#[must_use]
#[inline(always)]
pub const fn exp(x: f32) -> f32 {
    scaled_exp_neg(-x, 0, 87.0)
}

/// e^−`x` for `x` ≥ 0, subnormal where it has to be. It is 0 for a NaN.
#[inline(always)]
const fn exp_neg(x: f32) -> f32 {
    exp_neg_times_2_pow_64(x) * (1.0 / TWO_POW_64)
}

const TWO_POW_64: f32 = (1u128 << 64) as f32;

/// ln 2 in two parts. The first has so few bits that its multiples are exact.
const LN_2_PARTS: (f32, f32) = (355.0 / 512.0, -2.121_944_4e-4);

/// [`exp_neg`] × [`TWO_POW_64`], which is never subnormal.
#[inline(always)]
const fn exp_neg_times_2_pow_64(x: f32) -> f32 {
    scaled_exp_neg(x, 64, 104.0)
}

/// e^−`x` × 2^`doublings`, which is a normal number for `x` from 0 to `end`; else 0.
#[inline(always)]
const fn scaled_exp_neg(x: f32, doublings: u32, end: f32) -> f32 {
    // A sum with it has no bits for a fraction, and the integer, with the doublings, in its low bits.
    let rounds = ((3 << 22) + doublings) as f32;
    let rounded = rounds - x * core::f32::consts::LOG2_E;
    let twos = rounded - rounds;
    let r = twos * -LN_2_PARTS.0 - x - twos * LN_2_PARTS.1;
    // Taylor's series, for |r| ≤ ln 2 / 2.
    let tail = 1.0 / 24.0 + r * (1.0 / 120.0 + r * (1.0 / 720.0 + r * (1.0 / 5040.0)));
    let series = 1.0 + r * (1.0 + r * (0.5 + r * (1.0 / 6.0 + r * tail)));
    // Without a branch a thread works on several logits at once.
    let power = series.to_bits().wrapping_add(rounded.to_bits() << 23);
    f32::from_bits(if x < end { power } else { 0 })
}

/// The term of `logit` in a softmax whose largest logit is `best`: from 0 to 1. Logits of +∞ share all
/// probability.
#[must_use]
#[inline(always)]
pub const fn softmax_term(logit: f32, best: f32) -> f32 {
    if logit == f32::INFINITY { 1.0 } else { exp_neg(best - logit) }
}

/// 1 / (1 + e^−`logit`), and 0 for a NaN.
#[must_use]
#[inline(always)]
pub const fn sigmoid(logit: f32) -> f32 {
    let small = exp_neg_times_2_pow_64(logit.abs());
    (if logit >= 0.0 { TWO_POW_64 } else { small }) / (TWO_POW_64 + small)
}

/// ln(1 + `x`) for `x` from 0 to 1, by the series of 2 artanh(`x` / (2 + `x`)).
#[inline(always)]
const fn ln_1p_series(x: f32) -> f32 {
    let twice = x / (1.0 + 0.5 * x);
    let s = 0.25 * twice * twice;
    let tail = 1.0 / 7.0 + s * (1.0 / 9.0 + s * (1.0 / 11.0 + s * (1.0 / 13.0)));
    twice + twice * s * (1.0 / 3.0 + s * (1.0 / 5.0 + s * tail))
}

/// ln `x` for a finite `x` ≥ 1.
#[must_use]
#[inline(always)]
pub const fn ln(x: f32) -> f32 {
    let (twos, fraction) = exponent_and_fraction(x);
    twos * core::f32::consts::LN_2 + ln_1p_series(fraction)
}

/// [`ln`] as the sum of two floats, which is within 2e-7 however large it is.
#[must_use]
#[inline(always)]
pub const fn ln_as_two_floats(x: f32) -> [f32; 2] {
    let (twos, fraction) = exponent_and_fraction(x);
    [twos * LN_2_PARTS.0, twos * LN_2_PARTS.1 + ln_1p_series(fraction)]
}

/// ln(1 + `x`) for a finite `x` ≥ 0.
#[must_use]
#[inline(always)]
pub const fn ln_of_one_plus(x: f32) -> f32 {
    let (twos, fraction) = exponent_and_fraction(1.0 + x);
    twos * core::f32::consts::LN_2 + ln_1p_series(if twos == 0.0 { x } else { fraction })
}

/// A normal number above 0 as 2^`twos` × (1 + `fraction`).
#[inline(always)]
const fn exponent_and_fraction(x: f32) -> (f32, f32) {
    let (twos, fraction) = ((x.to_bits() >> 23) as i32 - 127, x.to_bits() & 0x7f_ffff);
    (twos as f32, f32::from_bits(1f32.to_bits() | fraction) - 1.0)
}

/// √ln(1 + e^`logit`), and 0 for a NaN.
#[must_use]
#[inline(always)]
pub const fn sqrt_softplus(logit: f32) -> f32 {
    // In the tail the root is e^(logit / 2), which an `f32` holds twice as far as the softplus.
    let small = exp_neg(if logit < EXPONENTIAL_TAIL_LOGIT { -0.5 * logit } else { logit.abs() });
    let x = (if logit > 0.0 { logit } else { 0.0 }) + ln_1p_series(small);
    // Half the exponent, negated, gives 1 / √x to four bits. Each step of Newton's method doubles them.
    let (half, mut inverse) = (0.5 * x, f32::from_bits(0x5f37_59df - (x.to_bits() >> 1)));
    inverse *= 1.5 - half * inverse * inverse;
    inverse *= 1.5 - half * inverse * inverse;
    let root = x * inverse;
    let root = if x == f32::INFINITY { x } else { root + root * (0.5 - half * inverse * inverse) };
    if logit < EXPONENTIAL_TAIL_LOGIT { small } else { root }
}
