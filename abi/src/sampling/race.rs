//! The race by which a token is drawn.
//!
//! | word | meaning |
//! | --- | --- |
//! | variate | a token's random number, distributed exponentially |
//! | score | its weight divided by its variate. The survivor with the highest score wins |
//! | entry | [a number](SamplingRule::entry) that orders tokens by falling score, and then by index |
//! | ceiling, floor | [bounds](ScoreBounds) of a score, which cost far less than the score |
//! | bar | the highest floor of some survivors |
//! | contender | a token whose ceiling is not below the bar. No other can win |

use super::SamplingRule;
use crate::logits::{is_above_neg_infinity, ln_of_one_plus};

/// What the variates of a row's tokens are computed from.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialRace {
    /// It follows from seed and position.
    pub key: [u32; 4],
    /// The id of token 0. A variate depends on the id of its token, and not on where that lies.
    pub first_id: u32,
}

impl ExponentialRace {
    /// An entry behind that of every token. Its low half is the token −1.
    pub const NO_ENTRY: u64 = u64::MAX;
    /// The largest [`number`].
    const MAX_UNIFORM_BITS: i32 = i32::MAX;

    /// That of a `row`. The row counts only if the seed `is_shared` by all rows.
    #[must_use]
    #[inline(always)]
    pub const fn new(seed: u64, position: u64, row: u32, is_shared: bool) -> Self {
        let counter = [position as u32, (position >> 32) as u32, if is_shared { row } else { 0 }, 0];
        Self { key: philox(counter, seed), first_id: 0 }
    }

    /// The id of a token.
    #[must_use]
    #[inline(always)]
    pub const fn token_id(self, token: u32) -> u32 {
        token.wrapping_add(self.first_id)
    }

    /// The key that gives each token the word which this one gives its id. So a pass needs no ids.
    #[inline(always)]
    const fn key_with_id_offset(self) -> [u32; 4] {
        let [a, b, c, d] = self.key;
        [a.wrapping_add(self.first_id.wrapping_mul(d | 1)), b, c, d]
    }

    /// −ln(1 − u) of a token's uniform number u. Small variates win, so u has 23 further bits there, and a
    /// token whose probability is 2^−40 is still drawn at its rate.
    #[must_use]
    #[inline(always)]
    pub const fn random_variate(self, token: u32) -> f32 {
        let (number, [a, b, c, d]) = (uniform_bits(token, self.key_with_id_offset()), self.key);
        let fraction = ((keyed_hash(self.token_id(token), [b, c, d, a]) >> 9) as i32 as f32 + 0.5)
            * (1.0 / (1 << 23) as f32);
        ln_of_one_plus(
            (number as f32 + fraction) / ((Self::MAX_UNIFORM_BITS - number) as f32 + (1.0 - fraction)),
        )
    }

    /// The score of a token that has this weight.
    #[must_use]
    #[inline(always)]
    pub const fn score(self, weight: f32, token: u32) -> f32 {
        weight / self.random_variate(token)
    }

    /// The [entry](SamplingRule::entry) of a token that has this score.
    #[must_use]
    #[inline(always)]
    pub const fn pack_entry(score: f32, token: u32) -> u64 {
        (!score.to_bits() as u64) << 32 | token as u64
    }
}

impl SamplingRule {
    /// The variates lie between 2^−55 and 39, so a token with a lower exponent loses to the best one. All
    /// others have [units](Self::units).
    pub(super) const MIN_WINNING_EXPONENT: f32 = -43.0;

    /// The survivor with the least entry is drawn. The low half of an entry is its token.
    #[must_use]
    #[inline(always)]
    pub const fn race_entry(self, race: ExponentialRace, logit: f32, token: u32) -> u64 {
        ExponentialRace::pack_entry(race.score(self.weight(logit), token), token)
    }

    /// Whether a token survives, and is heavy enough to win with some variate. `last` is the
    /// [place](Self::place) of the last survivor.
    #[must_use]
    #[inline(always)]
    pub const fn may_win(self, logit: f32, token: u32, last: u64) -> bool {
        is_above_neg_infinity(logit)
            & Self::is_within_cutoff(logit, token, last)
            & (self.exponent(logit) >= self.min_winning_exponent())
    }

    /// No token with a lower logit [may win](Self::may_win), and nearly all others may. It is above −∞.
    #[must_use]
    #[inline(always)]
    pub const fn min_winning_logit(self, last: u64) -> f32 {
        /// Far more than the error of an exponent.
        const MARGIN: f32 = 1.0 / 1024.0;
        let distance = self.min_winning_exponent() * self.temperature * (1.0 + MARGIN);
        // Infinities of both signs give a NaN, which is lost.
        let of_weight = max_ignoring_nan(f32::MIN, (self.best_logit + distance).next_down());
        if last == u64::MAX {
            of_weight
        } else {
            max_ignoring_nan(of_weight, Self::logit_from_sort_key(last))
        }
    }

    #[inline(always)]
    const fn min_winning_exponent(self) -> f32 {
        max_ignoring_nan(Self::MIN_WINNING_EXPONENT, self.min_exponent)
    }
}

/// The larger of two numbers, or `one` if the `other` is a NaN.
#[inline(always)]
const fn max_ignoring_nan(one: f32, other: f32) -> f32 {
    if other > one { other } else { one }
}

/// Bounds of the logarithms of scores, up to a constant of the row. They take no logarithm, since the bits of
/// a float are nearly one, and [mostly](Self::can_use_zero_origin) need not know the best logit.
///
/// They decide how long a draw takes, and not what it finds. Where a temperature of +∞ or of nearly 0 makes a
/// NaN of the ceiling of a token that [may win](SamplingRule::may_win), all such tokens have the floor −∞.
#[derive(Clone, Copy, Debug)]
pub struct ScoreBounds {
    key: [u32; 4],
    /// What a logit of 1 adds to a bound.
    logit_scale: f32,
    /// The logit that adds nothing.
    logit_origin: f32,
}

impl ScoreBounds {
    /// What a doubled score adds to a bound.
    const LOG2_SCALE: f32 = (1 << 15) as f32;

    /// Those of a row whose temperature is above 0.
    #[must_use]
    #[inline(always)]
    pub const fn new(race: ExponentialRace, rule: SamplingRule) -> Self {
        let logit_origin = if Self::can_use_zero_origin(rule) { 0.0 } else { rule.best_logit };
        Self { logit_origin, ..Self::with_zero_origin(race, rule.temperature) }
    }

    /// The same before the best logit is known.
    #[must_use]
    #[inline(always)]
    pub const fn with_zero_origin(race: ExponentialRace, temperature: f32) -> Self {
        let logit_scale = Self::LOG2_SCALE * core::f32::consts::LOG2_E / temperature;
        Self { key: race.key_with_id_offset(), logit_scale, logit_origin: 0.0 }
    }

    /// Whether those [from zero](Self::with_zero_origin) are the row's. Far from zero, as in a row of padding, their
    /// rounding errors would let most tokens contend.
    #[must_use]
    #[inline(always)]
    pub const fn can_use_zero_origin(SamplingRule { best_logit, temperature, .. }: SamplingRule) -> bool {
        /// Up to this quotient the room for these errors is less than that for those of the logarithms.
        const MAX_SCALED_LOGIT: f32 = (1 << 14) as f32;
        (best_logit.abs() <= MAX_SCALED_LOGIT * temperature) | (best_logit == f32::INFINITY)
    }

    /// The same bounds, if they are from zero.
    #[must_use]
    #[inline(always)]
    pub const fn if_zero_origin(self) -> Option<Self> {
        if self.logit_origin == 0.0 { Some(Self { logit_origin: 0.0, ..self }) } else { None }
    }

    /// The upper bound. It takes the uniform number u for the variate, which is never less.
    #[must_use]
    #[inline(always)]
    pub const fn upper_bound(self, logit: f32, token: u32) -> f32 {
        (logit - self.logit_origin) * self.logit_scale
            - Self::approximate_log2(uniform_bits(token, self.key) as f32)
    }

    /// The lower bound for a token that [may win](SamplingRule::may_win), which is no NaN. It takes u / (1 − u)
    /// for the variate, which is never more.
    #[must_use]
    #[inline(always)]
    pub const fn lower_bound(self, logit: f32, token: u32) -> f32 {
        /// The most by which a [`ScoreBounds::approximate_log2`] is too small, and room for the rounding errors of a
        /// score.
        const SLACK: f32 = 0.0861 * ScoreBounds::LOG2_SCALE + 64.0;
        /// Room for those of the bounds of a large logit.
        const RELATIVE_SLACK: f32 = 1.0 / (1 << 19) as f32;
        let number = uniform_bits(token, self.key);
        let of_rest = Self::approximate_log2((ExponentialRace::MAX_UNIFORM_BITS - number) as f32)
            - Self::approximate_log2((1u32 << 31) as f32);
        let floor = (logit - self.logit_origin) * self.logit_scale
            - Self::approximate_log2(number as f32 + 1.0)
            + of_rest;
        max_ignoring_nan(f32::NEG_INFINITY, floor - SLACK - floor.abs() * RELATIVE_SLACK)
    }

    /// Whether a token with this `ceiling` contends. One with a NaN does.
    #[must_use]
    #[inline(always)]
    pub const fn reaches_threshold(ceiling: f32, bar: f32) -> bool {
        let is_below = ceiling < bar;
        !is_below
    }

    /// [`LOG2_SCALE`](Self::LOG2_SCALE) times the binary logarithm, or a little less, plus a constant:
    /// the high bits of the number as the low bits of a float from 2^23 on.
    #[inline(always)]
    const fn approximate_log2(number: f32) -> f32 {
        f32::from_bits(((1 << 23) as f32).to_bits() + (number.to_bits() >> 8))
    }
}

/// The first 31 bits of a token's uniform number. Vector units convert only signed integers quickly.
#[inline(always)]
const fn uniform_bits(token: u32, key: [u32; 4]) -> i32 {
    (keyed_hash(token, key) >> 1) as i32
}

/// A permutation of the words that a key chooses. It is cheap, since every token takes one, and Philox has
/// made the key. The constant factors are from Chris Wellons's Hash Function Prospector.
#[inline(always)]
const fn keyed_hash(word: u32, [a, b, c, d]: [u32; 4]) -> u32 {
    let word = word.wrapping_mul(d | 1).wrapping_add(a);
    let word = (word ^ word >> 16).wrapping_mul(0x21f0_aaad).wrapping_add(b);
    (word ^ word >> 15).wrapping_mul(0x735a_2d97).wrapping_add(c)
}

/// The counter-based generator Philox4x32-10 of Salmon, Moraes, Dror and Shaw (Parallel random numbers: as
/// easy as 1, 2, 3, 2011).
#[inline(always)]
const fn philox(mut counter: [u32; 4], key: u64) -> [u32; 4] {
    let (mut low, mut high, mut round) = (key as u32, (key >> 32) as u32, 0);
    while round < 10 {
        let [a, b, c, d] = counter;
        let (of_a, of_c) = (a as u64 * 0xd251_1f53, c as u64 * 0xcd9e_8d57);
        counter = [(of_c >> 32) as u32 ^ b ^ low, of_c as u32, (of_a >> 32) as u32 ^ d ^ high, of_a as u32];
        (low, high, round) = (low.wrapping_add(0x9e37_79b9), high.wrapping_add(0xbb67_ae85), round + 1);
    }
    counter
}

#[cfg(test)]
mod tests {
    /// The known answers that the authors publish with their library, Random123.
    #[test]
    fn the_generator_is_philox() {
        assert_eq!(super::philox([0; 4], 0), [0x6627_e8d5, 0xe169_c58d, 0xbc57_ac4c, 0x9b00_dbd8]);
        let of_pi =
            super::philox([0x243f_6a88, 0x85a3_08d3, 0x1319_8a2e, 0x0370_7344], 0x299f_31d0_a409_3822);
        assert_eq!(of_pi, [0xd16c_fe09, 0x94fd_cceb, 0x5001_e420, 0x2412_6ea1]);
    }
}
