//! Generates keys with the distributions that are known to break selection algorithms.

use super::{log_uniform, pick};
use crate::key::TestKey;
use core::cmp::Ordering;
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// How keys are distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// Uniformly random bits. For floats this includes a few NaNs of both signs.
    Bits,
    /// The [special values](specials) of the type.
    Special,
    /// Half of the keys equal one boundary key, and the others are above or below it. If the boundary is
    /// zero, its copies have both signs.
    Boundary,
    /// Random keys in ascending order.
    Sorted,
    /// Random keys in descending order.
    Reversed,
    /// Copies of a single key.
    AllEqual,
    /// Keys whose top third of bits is fixed, and whose other bits are random.
    Clustered,
    /// Keys that differ only in their last four bits.
    LastBits,
    /// Copies of 2 to 16 keys.
    FewDistinct,
    /// Copies of a single key, with a few outliers.
    Outliers,
    /// Short and long runs of equal keys. A sample of adjacent keys misjudges how often each value occurs.
    Runs,
}

impl Distribution {
    /// Every distribution. Tests derive both a distribution and a tie-break from remainders of one seed, so
    /// the count is prime, which makes every combination occur.
    pub const ALL: [Self; 11] = [
        Self::Bits,
        Self::Special,
        Self::Boundary,
        Self::Sorted,
        Self::Reversed,
        Self::AllEqual,
        Self::Clustered,
        Self::LastBits,
        Self::FewDistinct,
        Self::Outliers,
        Self::Runs,
    ];

    /// The distributions that have many ties.
    pub const TIES: [Self; 7] = [
        Self::Special,
        Self::Boundary,
        Self::AllEqual,
        Self::LastBits,
        Self::FewDistinct,
        Self::Outliers,
        Self::Runs,
    ];

    /// Picks a distribution: from [`TIES`](Self::TIES) with probability 1/3, and from all of them otherwise.
    pub fn random(rng: &mut ChaCha12Rng) -> Self {
        if rng.random_bool(1.0 / 3.0) { pick(rng, &Self::TIES) } else { pick(rng, &Self::ALL) }
    }
}

const _: () = {
    let count = Distribution::ALL.len();
    assert!(!count.is_multiple_of(2) && !count.is_multiple_of(3) && !count.is_multiple_of(5));
};

/// Returns the special values of a key type: zeros and extremes, and for floats also infinities, subnormals,
/// and NaNs with both signs and several payloads.
#[must_use]
pub fn specials<K: TestKey>() -> Vec<K> {
    let top = 1u64 << (K::BITS - 1);
    let mut bits = vec![0, 1, 2, top, top | 1, top - 1, top - 2, u64::MAX, u64::MAX - 1];
    if K::FLOAT {
        let mantissa = match K::NAME {
            "f16" => 10,
            "bf16" => 7,
            "f32" => 23,
            _ => 52,
        };
        let infinity = (top - 1) >> mantissa << mantissa;
        let quiet = infinity | 1 << (mantissa - 1);
        let one = (infinity >> 1) & !((1 << mantissa) - 1);
        for positive in [
            infinity,
            infinity - 1,
            infinity | 1,
            quiet,
            quiet | 1,
            quiet | 5,
            one,
            1 << mantissa,
            (1 << mantissa) - 1,
        ] {
            bits.extend([positive, positive | top]);
        }
    }
    bits.into_iter().map(K::from_bits64).collect()
}

/// Returns `n` random keys with the given distribution.
pub fn keys<K: TestKey>(rng: &mut ChaCha12Rng, distribution: Distribution, n: usize) -> Vec<K> {
    K::keys(rng, distribution, n)
}

/// Returns an approximately standard normal number, computed from the sum of twelve uniform numbers
/// (Irwin–Hall).
pub fn standard_normal(rng: &mut ChaCha12Rng) -> f32 {
    (0..12).map(|_| rng.random::<f32>()).sum::<f32>() - 6.0
}

/// Returns a standard normal number with accurate tails (Box–Muller). The tails matter if `k` is a small
/// fraction of a row.
pub fn exact_normal(rng: &mut ChaCha12Rng) -> f32 {
    (-2.0 * (1.0 - rng.random::<f32>()).ln()).sqrt() * rng.random_range(0.0..std::f32::consts::TAU).cos()
}

/// Returns `n` keys from [`standard_normal`].
#[must_use]
pub fn normal(seed: u64, n: usize) -> Vec<f32> {
    let rng = &mut super::rng(seed);
    (0..n).map(|_| standard_normal(rng)).collect()
}

/// Implements [`keys`]. It is called through [`TestKey`], so that it is compiled only once per key type.
pub(crate) fn generate<K: TestKey>(rng: &mut ChaCha12Rng, distribution: Distribution, n: usize) -> Vec<K> {
    let specials = specials::<K>();
    let any = |rng: &mut ChaCha12Rng| K::from_bits64(rng.random());
    let mut some: Vec<K> = match distribution {
        Distribution::Bits | Distribution::Sorted | Distribution::Reversed => {
            (0..n).map(|_| any(rng)).collect()
        }
        Distribution::Special => (0..n).map(|_| pick(rng, &specials)).collect(),
        Distribution::Boundary => {
            let boundary = if rng.random_bool(0.5) { pick(rng, &specials) } else { any(rng) };
            let sign = 1u64 << (K::BITS - 1);
            let zero = K::FLOAT && boundary.order(K::from_bits64(0)).is_eq();
            let key = |rng: &mut ChaCha12Rng| {
                if rng.random_bool(0.5) {
                    let flip = if zero && rng.random() { sign } else { 0 };
                    K::from_bits64(boundary.bits() ^ flip)
                } else if rng.random_bool(0.3) {
                    // Neighbours of the boundary.
                    K::from_bits64(boundary.bits().wrapping_add(rng.random_range(0..5)).wrapping_sub(2))
                } else {
                    any(rng)
                }
            };
            (0..n).map(|_| key(rng)).collect()
        }
        Distribution::AllEqual => {
            let one = if rng.random_bool(0.5) { pick(rng, &specials) } else { any(rng) };
            vec![one; n]
        }
        Distribution::Clustered | Distribution::LastBits => {
            let fixed = if distribution == Distribution::LastBits { K::BITS - 4 } else { K::BITS / 3 };
            let (base, low): (u64, u64) = (rng.random(), (1 << (K::BITS - fixed)) - 1);
            (0..n).map(|_| K::from_bits64(base & !low | rng.random::<u64>() & low)).collect()
        }
        Distribution::FewDistinct => {
            let few: Vec<K> = (0..rng.random_range(2..=16))
                .map(|_| if rng.random() { any(rng) } else { pick(rng, &specials) })
                .collect();
            (0..n).map(|_| pick(rng, &few)).collect()
        }
        Distribution::Outliers => {
            let usual = any(rng);
            (0..n).map(|_| if rng.random_bool(0.02) { any(rng) } else { usual }).collect()
        }
        Distribution::Runs => {
            let few: Vec<K> = (0..rng.random_range(2..=16))
                .map(|_| if rng.random() { any(rng) } else { pick(rng, &specials) })
                .collect();
            let (mut some, longest) = (Vec::new(), n / pick(rng, &[1, 1, 8]));
            while some.len() < n {
                some.resize(n.min(some.len() + 1 + log_uniform(rng, longest)), pick(rng, &few));
            }
            some
        }
    };
    match distribution {
        Distribution::Sorted => some.sort_by(|&l, &r| l.order(r)),
        Distribution::Reversed => some.sort_by(|&l, &r| r.order(l)),
        _ => {}
    }
    some
}

/// Returns `n` keys that resemble a model's scores: bell-shaped with a random scale, and sometimes with a
/// trend or coarsely quantised.
pub fn scores<K: TestKey>(rng: &mut ChaCha12Rng, n: usize) -> Vec<K> {
    let (scale, mean) = (pick(rng, &[1.0, 1.0, 1e-3, 300.0, 1e-38]), pick(rng, &[0.0, 0.0, 5.0, -40.0]));
    let (trend, steps) = (pick(rng, &[0.0, 0.0, 6.0, -6.0]) / n as f32, pick(rng, &[1e6, 1e6, 200.0]));
    let score = |index| {
        let bell = rng.random::<u32>().to_le_bytes().map(f32::from).iter().sum::<f32>() + rng.random::<f32>();
        key_from_score(
            (((bell - 510.5) / 148.0 + trend * index as f32 + mean) * steps).round() / steps * scale,
        )
    };
    (0..n).map(score).collect()
}

/// Converts a score to a key. An integer key gets the leading bits of the `f32`.
#[must_use]
pub fn key_from_score<K: TestKey>(score: f32) -> K {
    K::from_bits64(match K::NAME {
        "f16" => half::f16::from_f32(score).to_bits().into(),
        "bf16" => half::bf16::from_f32(score).to_bits().into(),
        "f64" => f64::from(score).to_bits(),
        _ => u64::from(score.to_bits()) << 32 >> (64 - K::BITS),
    })
}

/// Usually modifies a row of scores so that it misleads a kernel's sample or histogram, for example with a
/// plateau or outliers. `best` is `Greater` if the `k` largest keys are selected, and `Less` if the smallest
/// are.
pub fn spoil<K: TestKey>(rng: &mut ChaCha12Rng, row: &mut [K], k: usize, best: Ordering) {
    if row.is_empty() {
        return;
    }
    let (len, sign) = (row.len(), 1u64 << (K::BITS - 1));
    let huge = key_from_score(best as i8 as f32 * pick(rng, &[1e4, 1e9, 3e38, f32::INFINITY]));
    match rng.random_range(0..8) {
        // A plateau, above which lie fewer than `k` keys, or a few more. Half of them are the zeros of a
        // ReLU.
        0 | 1 => {
            let (mut sorted, above) = (row.to_vec(), rng.random_range(0..=k + k / 4).min(len - 1));
            let by_rank =
                |one: &K, other: &K| if best.is_gt() { other.order(*one) } else { one.order(*other) };
            let edge = *sorted.select_nth_unstable_by(above, by_rank).1;
            let (is_zero, share) = (rng.random(), pick(rng, &[1.0, 1.0, 0.1]));
            for key in row {
                if key.order(edge) != best && rng.random_bool(share) {
                    *key = if is_zero { K::from_bits64(sign & rng.random::<u64>()) } else { edge };
                }
            }
        }
        // Coarse scores.
        2 => {
            let kept = u64::MAX << (K::BITS - pick(rng, &[10, 12, 16]).min(K::BITS));
            row.iter_mut().for_each(|key| *key = K::from_bits64(key.bits() & kept));
        }
        3 => (0..=log_uniform(rng, 2 * k)).for_each(|_| row[rng.random_range(0..len)] = huge),
        // Subnormals of both signs.
        4 => {
            let kept = sign | ((1 << rng.random_range(1..K::BITS / 2)) - 1);
            row.iter_mut().for_each(|key| *key = K::from_bits64(rng.random::<u64>() & kept));
        }
        // The best keys lie in one window, or recur with a period.
        5 => {
            let (period, run) = (1 + log_uniform(rng, len), 1 + log_uniform(rng, 2 * k));
            let first = rng.random_range(0..period);
            let high = row.iter_mut().enumerate().filter(|(index, _)| (index + first) % period < run);
            high.for_each(|(_, key)| *key = key_from_score(best as i8 as f32 * rng.random_range(2e3..4e3)));
        }
        _ => {}
    }
}
