//! Generates the benchmarks' keys, from various random and adversarial distributions.

use crate::bench_key::BenchKey;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// A distribution of keys. A *deviation* is the standard deviation of [`Normal`](Self::Normal).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Distribution {
    /// Normally distributed around the middle of the type's range.
    Normal,
    /// Uniformly random bit patterns, which for floats include infinities and NaNs.
    UniformBits,
    /// [`Normal`](Self::Normal), each segment ascending: the largest come last.
    Sorted,
    /// [`Normal`](Self::Normal), each segment descending: the largest come first.
    Reversed,
    /// All keys are equal.
    AllEqual,
    /// Random keys with the same top 11 bits, or top 4 bits for `u8`.
    Clustered,
    /// Four distinct values in random order.
    FewDistinct,
    /// One key in 1,024 is [`Normal`](Self::Normal), and the others have the lowest value (−∞ for floats),
    /// like scores under a mask.
    Masked,
    /// The running sum of [`Normal`](Self::Normal) keys, divided by the square root of the length, so the
    /// best keys are adjacent.
    RunningSum,
    /// [`Normal`](Self::Normal), plus 10 deviations where the index modulo 64 is 37.
    Period64,
    /// [`Normal`](Self::Normal), plus 6 deviations in the last 24 of every 1,024 keys.
    Period1024,
    /// [`Normal`](Self::Normal), plus 6 deviations in the first 32 of every 4,096 keys.
    Period4096,
    /// [`Normal`](Self::Normal), plus 10 deviations in the first 8 of every 520 keys.
    Period520,
    /// [`Normal`](Self::Normal) around a mean that rises by 8 deviations along the segment.
    Ramp,
    /// [`Normal`](Self::Normal), plus 6 deviations in the sixteenth of the segment that starts at its middle.
    Window,
    /// The amount by which a [`Normal`](Self::Normal) key exceeds 3 deviations. All but one key in 741 are
    /// zero, as after a ReLU.
    PlateauZero,
    /// The first 1/128 of the segment is [`Normal`](Self::Normal), and the rest is padded with the lowest
    /// value.
    PlateauInf,
    /// Exponential with a mean of 1.5 deviations. As logits these keys follow Zipf's law, as a model's do: a
    /// few tokens have nearly all of the probability.
    Peaked,
    /// [`Normal`](Self::Normal), with one NaN a third of the way in. Integer types have a zero there.
    OneNan,
    /// [`Normal`](Self::Normal), with one +∞ a third of the way in, as for a forced token. Integer types have
    /// their maximum there.
    OneInf,
    /// The softmax of [`Normal`](Self::Normal) keys scaled by 3, normalised by the expected sum.
    Probabilities,
    /// [`Normal`](Self::Normal), rounded to whole deviations.
    WholeNumbers,
    /// Each run of 256 keys scatters by a tenth of a deviation around a common [`Normal`](Self::Normal)
    /// level, like the lists of a vector index.
    Levels,
}

impl Distribution {
    /// Every distribution, in the order in which plots show them.
    pub const ALL: [Self; 23] = [
        Self::Normal,
        Self::UniformBits,
        Self::Sorted,
        Self::Reversed,
        Self::AllEqual,
        Self::Clustered,
        Self::FewDistinct,
        Self::Masked,
        Self::RunningSum,
        Self::Period64,
        Self::Period1024,
        Self::Period4096,
        Self::Period520,
        Self::Ramp,
        Self::Window,
        Self::PlateauZero,
        Self::PlateauInf,
        Self::Peaked,
        Self::OneNan,
        Self::OneInf,
        Self::Probabilities,
        Self::WholeNumbers,
        Self::Levels,
    ];

    /// Returns the distribution's name on the command line and in tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::UniformBits => "uniform-bits",
            Self::Sorted => "sorted",
            Self::Reversed => "reversed",
            Self::AllEqual => "all-equal",
            Self::Clustered => "clustered",
            Self::FewDistinct => "few-distinct",
            Self::Masked => "masked",
            Self::RunningSum => "running-sum",
            Self::Period64 => "period-64",
            Self::Period1024 => "period-1024",
            Self::Period4096 => "period-4096",
            Self::Period520 => "period-520",
            Self::Ramp => "ramp",
            Self::Window => "window",
            Self::PlateauZero => "plateau-zero",
            Self::PlateauInf => "plateau-inf",
            Self::Peaked => "peaked",
            Self::OneNan => "one-nan",
            Self::OneInf => "one-inf",
            Self::Probabilities => "probabilities",
            Self::WholeNumbers => "whole-numbers",
            Self::Levels => "levels",
        }
    }

    /// Generates `segments` consecutive segments of `length` keys. The result depends only on the arguments.
    #[must_use]
    pub fn keys<K: BenchKey>(self, segments: usize, length: usize) -> Vec<K> {
        (0..segments as u64).flat_map(|segment| self.segment(segment, length)).collect()
    }

    /// Generates the `length` keys of one segment, with its number `segment` as the seed.
    #[must_use]
    pub fn segment<K: BenchKey>(self, segment: u64, length: usize) -> Vec<K> {
        let mut rng = SmallRng::seed_from_u64(segment);
        let (mut sum, mut level) = (0.0, 0.0);
        let raised = |rng: &mut SmallRng, by: f64, holds: bool| {
            K::at_deviation(deviation(rng) + if holds { by } else { 0.0 })
        };
        let mut keys: Vec<K> = (0..length)
            .map(|i| match self {
                Self::OneNan if i == length / 3 => K::at_deviation(f64::NAN),
                Self::OneInf if i == length / 3 => K::at_deviation(f64::INFINITY),
                Self::Normal | Self::Sorted | Self::Reversed | Self::OneNan | Self::OneInf => {
                    K::at_deviation(deviation(&mut rng))
                }
                Self::UniformBits => K::from_low_bits(rng.random()),
                Self::AllEqual => K::at_deviation(1.0),
                Self::Clustered => K::clustered(rng.random()),
                Self::FewDistinct => K::at_deviation(f64::from(rng.random_range(0..4))),
                Self::Masked if rng.random_ratio(1, 1024) => K::at_deviation(deviation(&mut rng)),
                Self::PlateauInf if 128 * i < length => K::at_deviation(deviation(&mut rng)),
                Self::Masked | Self::PlateauInf => K::at_deviation(f64::NEG_INFINITY),
                Self::RunningSum => {
                    sum += deviation(&mut rng);
                    K::at_deviation(sum / (length as f64).sqrt())
                }
                Self::Period64 => raised(&mut rng, 10.0, i % 64 == 37),
                Self::Period1024 => raised(&mut rng, 6.0, i % 1024 >= 1000),
                Self::Period4096 => raised(&mut rng, 6.0, i % 4096 < 32),
                Self::Period520 => raised(&mut rng, 10.0, i % 520 < 8),
                Self::Ramp => raised(&mut rng, 8.0 * i as f64 / length as f64, true),
                Self::Window => raised(&mut rng, 6.0, 16 * i / length == 8),
                Self::Peaked => K::at_deviation(-1.5 * (1.0 - rng.random::<f64>()).ln()),
                Self::Probabilities => {
                    K::at_deviation((3.0 * deviation(&mut rng) - 4.5).exp() / length as f64)
                }
                Self::WholeNumbers => K::at_deviation(deviation(&mut rng).round()),
                Self::Levels => {
                    if i % 256 == 0 {
                        level = deviation(&mut rng);
                    }
                    K::at_deviation(level + 0.1 * deviation(&mut rng))
                }
                Self::PlateauZero => {
                    let excess = deviation(&mut rng) - 3.0;
                    K::at_deviation(if excess > 0.0 { excess } else { 0.0 })
                }
            })
            .collect();
        match self {
            Self::Sorted => keys.sort_unstable_by(|a, b| a.key_cmp(*b)),
            Self::Reversed => keys.sort_unstable_by(|a, b| b.key_cmp(*a)),
            _ => {}
        }
        keys
    }
}

/// A standard normal deviate, after Box and Muller.
fn deviation(rng: &mut SmallRng) -> f64 {
    let radius = (-2.0 * (1.0 - rng.random::<f64>()).ln()).sqrt();
    radius * (core::f64::consts::TAU * rng.random::<f64>()).cos()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_keys_lie_where_the_name_says() {
        const LENGTH: usize = 65_536;
        let best = |distribution: Distribution| {
            let keys = distribution.segment::<f32>(0, LENGTH);
            let mut places: Vec<usize> = (0..LENGTH).collect();
            places.sort_by(|&a, &b| keys[b].total_cmp(&keys[a]));
            (places[..64].to_vec(), keys[places[1024]])
        };
        assert!(best(Distribution::Period64).0.iter().all(|i| i % 64 == 37));
        assert!(best(Distribution::Period1024).0.iter().all(|i| i % 1024 >= 1000));
        assert!(best(Distribution::Period4096).0.iter().all(|i| i % 4096 < 32));
        assert!(best(Distribution::Period520).0.iter().all(|i| i % 520 < 8));
        assert!(best(Distribution::Ramp).0.iter().all(|&i| i > LENGTH / 2));
        assert!(best(Distribution::Window).0.iter().all(|i| 16 * i / LENGTH == 8));
        let (places, _) = best(Distribution::RunningSum);
        assert!(places.iter().filter(|&i| places.contains(&(i + 1))).count() > 16, "{places:?}");
        assert_eq!(best(Distribution::PlateauZero).1, 0.0);
        assert_eq!(best(Distribution::PlateauInf).1, f32::NEG_INFINITY);
        assert_eq!(best(Distribution::OneInf).0[0], LENGTH / 3);
        assert_eq!(best(Distribution::WholeNumbers).1, 2.0);
        let (places, _) = best(Distribution::Levels);
        assert!(places.iter().filter(|&i| i / 256 == places[0] / 256).count() > 16, "{places:?}");
        assert!(Distribution::OneNan.segment::<f32>(0, LENGTH)[LENGTH / 3].is_nan());
        let sum: f32 = Distribution::Probabilities.segment::<f32>(0, LENGTH).iter().sum();
        assert!((0.5..2.0).contains(&sum), "{sum}");
    }

    /// At the temperature and the top-p of the jobs.
    #[test]
    fn peaked_logits_have_a_small_nucleus() {
        let nucleus = |distribution: Distribution, row| {
            let mut logits = distribution.segment::<f32>(row, 151_936);
            logits.sort_unstable_by(|a, b| b.total_cmp(a));
            let weights = logits.iter().map(|&logit| (f64::from(logit) / 0.8).exp());
            let sums = Vec::from_iter(weights.scan(0.0, |sum, weight| {
                *sum += weight;
                Some(*sum)
            }));
            1 + sums.partition_point(|&sum| sum < 0.95 * sums[sums.len() - 1])
        };
        for row in 0..4 {
            assert!(nucleus(Distribution::Peaked, row) < 500);
        }
        assert!(nucleus(Distribution::Normal, 0) > 50_000);
    }

    /// The peers' programs refuse a name that they do not know.
    #[test]
    fn the_peers_know_every_name() {
        for source in [include_str!("../peers/arguments.hpp"), include_str!("../peers/torch_topk.py")] {
            for name in Distribution::ALL.map(Distribution::name) {
                assert!(source.contains(&format!("\"{name}\"")), "{name}");
            }
        }
    }
}
