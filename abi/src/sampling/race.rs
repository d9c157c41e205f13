//! Gumbel-max sampling, in the form of an exponential race between the tokens.
//!
//! | term | meaning |
//! | --- | --- |
//! | random variate | a token's exponentially distributed random number |
//! | score | a token's weight divided by its random variate. The survivor with the highest score wins |
//! | race entry | [an integer](SamplingRule::race_entry) that orders tokens by descending score, and then by index |
//! | upper and lower bound | [bounds](ScoreBounds) on a score, which are much cheaper to compute than the score |
//! | score threshold | the highest lower bound in some set of survivors |
//! | contender | a token whose upper bound reaches the score threshold. Only a contender can win |

use super::SamplingRule;
use crate::logits::{is_above_neg_infinity, ln_of_one_plus};

/// The source of the random numbers for Gumbel-max sampling from one row.
///
/// Each token gets an exponentially distributed *random variate*. The token's *score* is its weight divided
/// by its variate, and the survivor with the highest score is sampled.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialRace {
    /// The key of the hash that gives each token its random number. The generator Philox derives this key
    /// from the row's seed and position.
    pub key: [u32; 4],
    /// The id of token 0; token `i` has the id `first_id + i`. A token's variate depends on its id, and not
    /// on the column that stores it.
    pub first_id: u32,
}

impl ExponentialRace {
    /// A [race entry](SamplingRule::race_entry) that loses to every token's entry. Its low 32 bits, which
    /// hold an entry's token, read as −1.
    pub const NO_ENTRY: u64 = u64::MAX;
    /// The largest result of [`uniform_bits`].
    const MAX_UNIFORM_BITS: i32 = i32::MAX;

    /// Creates the race for one row. `position` distinguishes the calls that use the same seed, and is
    /// usually the decoding step. If all rows share the seed, the row index is mixed into the key, so that
    /// each row gets its own random numbers.
    #[must_use]
    #[inline(always)]
    pub const fn new(seed: u64, position: u64, row: u32, is_seed_shared: bool) -> Self {
        let counter = [position as u32, (position >> 32) as u32, if is_seed_shared { row } else { 0 }, 0];
        Self { key: philox(counter, seed), first_id: 0 }
    }

    /// Returns `token` offset by [`first_id`](Self::first_id).
    #[must_use]
    #[inline(always)]
    pub const fn token_id(self, token: u32) -> u32 {
        token.wrapping_add(self.first_id)
    }

    /// Returns the key with `first_id` folded in: hashing a token with the result equals hashing the token's
    /// id with [`key`](Self::key). A pass over the row then need not add `first_id` to each token.
    #[inline(always)]
    const fn key_with_id_offset(self) -> [u32; 4] {
        // The first step of `keyed_hash` is `word * (d | 1) + a`, so an offset of `word` can be moved into
        // `a`.
        let [a, b, c, d] = self.key;
        [a.wrapping_add(self.first_id.wrapping_mul(d | 1)), b, c, d]
    }

    /// Returns the token's exponentially distributed random number, −ln(1 − u) for a uniform u.
    ///
    /// Small variates win, so they need the most precision. A second hash therefore extends the 31 bits of u
    /// by 23 more, so that even a token with a probability of 2^−40 is sampled at the correct rate.
    #[must_use]
    #[inline(always)]
    pub const fn random_variate(self, token: u32) -> f32 {
        let (high_bits, [a, b, c, d]) = (uniform_bits(token, self.key_with_id_offset()), self.key);
        // The second hash uses a rotated key. Its top 23 bits, plus a half, give a fraction strictly between
        // 0 and 1.
        let fraction = ((keyed_hash(self.token_id(token), [b, c, d, a]) >> 9) as i32 as f32 + 0.5)
            * (1.0 / (1 << 23) as f32);
        // −ln(1 − u) = ln(1 + u / (1 − u)), where u = (`high_bits` + `fraction`) / 2^31.
        ln_of_one_plus(
            (high_bits as f32 + fraction) / ((Self::MAX_UNIFORM_BITS - high_bits) as f32 + (1.0 - fraction)),
        )
    }

    /// Returns the token's `weight` divided by its random variate. The highest score wins.
    #[must_use]
    #[inline(always)]
    pub const fn score(self, weight: f32, token: u32) -> f32 {
        weight / self.random_variate(token)
    }

    /// Packs a score and its token into a [race entry](SamplingRule::race_entry).
    #[must_use]
    #[inline(always)]
    pub const fn pack_entry(score: f32, token: u32) -> u64 {
        // A score is never negative, so inverting its bits gives a higher score a smaller entry.
        (!score.to_bits() as u64) << 32 | token as u64
    }
}

impl SamplingRule {
    /// A token whose [exponent](Self::exponent) is below this value always loses to the most likely token,
    /// because every random variate is between 2^−55 and 39. Every token that reaches this exponent has a
    /// nonzero fixed-point weight.
    pub(super) const MIN_WINNING_EXPONENT: f32 = -43.0;

    /// Returns an integer that orders tokens by descending score, and then by index, so the survivor with the
    /// smallest entry is sampled. The low 32 bits of the entry are the token.
    #[must_use]
    #[inline(always)]
    pub const fn race_entry(self, race: ExponentialRace, logit: f32, token: u32) -> u64 {
        ExponentialRace::pack_entry(race.score(self.weight(logit), token), token)
    }

    /// Returns whether a token survives the filters and has enough weight to win with some random variate.
    /// `cutoff` is the largest [sort key](Self::sort_key) that top-k and top-p keep.
    #[must_use]
    #[inline(always)]
    pub const fn may_win(self, logit: f32, token: u32, cutoff: u64) -> bool {
        is_above_neg_infinity(logit)
            & Self::is_within_cutoff(logit, token, cutoff)
            & (self.exponent(logit) >= self.min_winning_exponent())
    }

    /// Returns a lower bound, above −∞, on the logits of the tokens that [may win](Self::may_win). Nearly
    /// every token that reaches the bound may win.
    #[must_use]
    #[inline(always)]
    pub const fn min_winning_logit(self, cutoff: u64) -> f32 {
        /// A relative margin that is much larger than the rounding error of an exponent.
        const MARGIN: f32 = 1.0 / 1024.0;
        let min_difference = self.min_winning_exponent() * self.temperature * (1.0 + MARGIN);
        // The sum is NaN if it adds +∞ and −∞, and the maximum then ignores it.
        let min_logit = max_ignoring_nan(f32::MIN, (self.best_logit + min_difference).next_down());
        if cutoff == u64::MAX {
            min_logit
        } else {
            max_ignoring_nan(min_logit, Self::logit_from_sort_key(cutoff))
        }
    }

    /// Returns the smallest exponent that both passes min-p and is large enough to win a race.
    #[inline(always)]
    const fn min_winning_exponent(self) -> f32 {
        max_ignoring_nan(Self::MIN_WINNING_EXPONENT, self.min_exponent)
    }
}

/// Returns the larger of `a` and `b`, or `a` if `b` is NaN.
#[inline(always)]
const fn max_ignoring_nan(a: f32, b: f32) -> f32 {
    if b > a { b } else { a }
}

/// Computes cheap upper and lower bounds on the logarithm of a token's [score](ExponentialRace::score).
///
/// The bounds are scaled and offset by constants of the row, so they can only be compared with each other.
/// They need no logarithm, because a float's bit pattern approximates its logarithm. They also
/// [usually](Self::can_use_zero_origin) do not depend on the row's best logit.
///
/// The bounds affect only the speed of sampling, never the result. With a temperature of +∞ or of nearly 0,
/// the upper bound of a token that [may win](SamplingRule::may_win) can be NaN. In that case every token that
/// may win has the lower bound −∞, so none is ruled out.
#[derive(Clone, Copy, Debug)]
pub struct ScoreBounds {
    /// The race's hash key, with `first_id` folded in.
    key: [u32; 4],
    /// How much a bound increases when the logit increases by 1.
    logit_scale: f32,
    /// The value that is subtracted from each logit before scaling: 0, or the row's best logit.
    logit_origin: f32,
}

impl ScoreBounds {
    /// How much a bound increases when the score doubles.
    const LOG2_SCALE: f32 = (1 << 15) as f32;

    /// Creates the bounds for a row. The temperature must be above 0.
    #[must_use]
    #[inline(always)]
    pub const fn new(race: ExponentialRace, rule: SamplingRule) -> Self {
        let logit_origin = if Self::can_use_zero_origin(rule) { 0.0 } else { rule.best_logit };
        Self { logit_origin, ..Self::with_zero_origin(race, rule.temperature) }
    }

    /// Creates bounds that subtract nothing from the logits, so their *origin* is 0. Unlike
    /// [`new`](Self::new), this does not need the row's best logit.
    #[must_use]
    #[inline(always)]
    pub const fn with_zero_origin(race: ExponentialRace, temperature: f32) -> Self {
        let logit_scale = Self::LOG2_SCALE * core::f32::consts::LOG2_E / temperature;
        Self { key: race.key_with_id_offset(), logit_scale, logit_origin: 0.0 }
    }

    /// Returns whether the bounds from [`with_zero_origin`](Self::with_zero_origin) are tight enough for a
    /// row. If the best logit is far from zero, as in a row of padding, their rounding errors are so large
    /// that they would rule out few tokens.
    #[must_use]
    #[inline(always)]
    pub const fn can_use_zero_origin(SamplingRule { best_logit, temperature, .. }: SamplingRule) -> bool {
        /// Up to this ratio of logit to temperature, the slack for rounding errors is smaller than the slack
        /// for the approximate logarithms.
        const MAX_SCALED_LOGIT: f32 = (1 << 14) as f32;
        (best_logit.abs() <= MAX_SCALED_LOGIT * temperature) | (best_logit == f32::INFINITY)
    }

    /// Returns these bounds if their [origin is 0](Self::with_zero_origin). In the result, the origin is a
    /// compile-time constant, so the compiler can drop the subtraction.
    #[must_use]
    #[inline(always)]
    pub const fn if_zero_origin(self) -> Option<Self> {
        if self.logit_origin == 0.0 { Some(Self { logit_origin: 0.0, ..self }) } else { None }
    }

    /// Returns an upper bound on the scaled logarithm of a token's score. It replaces the variate −ln(1 − u)
    /// by the uniform number u, which is never larger.
    #[must_use]
    #[inline(always)]
    pub const fn upper_bound(self, logit: f32, token: u32) -> f32 {
        (logit - self.logit_origin) * self.logit_scale
            - Self::approximate_log2(uniform_bits(token, self.key) as f32)
    }

    /// Returns a lower bound, never NaN, on the scaled logarithm of the score of a token that [may
    /// win](SamplingRule::may_win). It replaces the variate −ln(1 − u) by u / (1 − u), which is never
    /// smaller.
    #[must_use]
    #[inline(always)]
    pub const fn lower_bound(self, logit: f32, token: u32) -> f32 {
        /// The first term covers the largest underestimate by [`ScoreBounds::approximate_log2`], which is the
        /// maximum of log2(1 + m) − m for a mantissa m. The second covers the rounding errors of the exact
        /// score.
        const SLACK: f32 = 0.0861 * ScoreBounds::LOG2_SCALE + 64.0;
        /// Covers the rounding errors of the bounds themselves, which grow with the logit.
        const RELATIVE_SLACK: f32 = 1.0 / (1 << 19) as f32;
        let uniform = uniform_bits(token, self.key);
        // The scaled logarithm of 1 − u. The constant that `approximate_log2` adds cancels in the difference.
        let log2_complement = Self::approximate_log2((ExponentialRace::MAX_UNIFORM_BITS - uniform) as f32)
            - Self::approximate_log2((1u32 << 31) as f32);
        let bound = (logit - self.logit_origin) * self.logit_scale
            - Self::approximate_log2(uniform as f32 + 1.0)
            + log2_complement;
        max_ignoring_nan(f32::NEG_INFINITY, bound - SLACK - bound.abs() * RELATIVE_SLACK)
    }

    /// Returns whether a token with this `upper_bound` can still win, given the `threshold`, which is the
    /// lower bound of some survivor. A NaN counts as reaching the threshold.
    #[must_use]
    #[inline(always)]
    pub const fn reaches_threshold(upper_bound: f32, threshold: f32) -> bool {
        let is_below = upper_bound < threshold;
        !is_below
    }

    /// Returns [`LOG2_SCALE`](Self::LOG2_SCALE) × log2(`x`) plus a constant, or slightly less.
    ///
    /// Read as an integer, the bits of `x` are about 2^23 × (log2(`x`) + 127), so a shift by 8 gives the
    /// scale 2^15. Adding the shifted bits to the mantissa of the float 2^23 turns them into a float without
    /// a conversion instruction.
    #[inline(always)]
    const fn approximate_log2(x: f32) -> f32 {
        f32::from_bits(((1 << 23) as f32).to_bits() + (x.to_bits() >> 8))
    }
}

/// Returns the top 31 bits of a token's uniform random number. The result is an `i32` because SIMD units
/// convert only signed integers to floats quickly.
#[inline(always)]
const fn uniform_bits(token: u32, key: [u32; 4]) -> i32 {
    (keyed_hash(token, key) >> 1) as i32
}

/// Hashes `word` with a permutation of the 32-bit integers that depends on the key. Every token needs a hash,
/// so it must be cheap. A cheap hash is good enough, because Philox has already randomised the key. The
/// constant multipliers are from Chris Wellons's Hash Function Prospector.
#[inline(always)]
const fn keyed_hash(word: u32, [a, b, c, d]: [u32; 4]) -> u32 {
    // `| 1` makes the multiplier odd, and only an odd multiplier gives a permutation.
    let word = word.wrapping_mul(d | 1).wrapping_add(a);
    let word = (word ^ word >> 16).wrapping_mul(0x21f0_aaad).wrapping_add(b);
    (word ^ word >> 15).wrapping_mul(0x735a_2d97).wrapping_add(c)
}

/// The counter-based generator Philox4x32-10 of Salmon, Moraes, Dror and Shaw (Parallel random numbers: as
/// easy as 1, 2, 3, 2011).
#[inline(always)]
const fn philox(mut counter: [u32; 4], key: u64) -> [u32; 4] {
    let (mut key_low, mut key_high, mut round) = (key as u32, (key >> 32) as u32, 0);
    while round < 10 {
        let [a, b, c, d] = counter;
        let (product_a, product_c) = (a as u64 * 0xd251_1f53, c as u64 * 0xcd9e_8d57);
        counter = [
            (product_c >> 32) as u32 ^ b ^ key_low,
            product_c as u32,
            (product_a >> 32) as u32 ^ d ^ key_high,
            product_a as u32,
        ];
        (key_low, key_high, round) =
            (key_low.wrapping_add(0x9e37_79b9), key_high.wrapping_add(0xbb67_ae85), round + 1);
    }
    counter
}

#[cfg(test)]
mod tests {
    /// Checks the known answers that Philox's authors publish with their library, Random123.
    #[test]
    fn philox_matches_the_published_test_vectors() {
        assert_eq!(super::philox([0; 4], 0), [0x6627_e8d5, 0xe169_c58d, 0xbc57_ac4c, 0x9b00_dbd8]);
        let from_digits_of_pi =
            super::philox([0x243f_6a88, 0x85a3_08d3, 0x1319_8a2e, 0x0370_7344], 0x299f_31d0_a409_3822);
        assert_eq!(from_digits_of_pi, [0xd16c_fe09, 0x94fd_cceb, 0x5001_e420, 0x2412_6ea1]);
    }
}
