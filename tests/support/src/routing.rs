//! Test cases for routing tokens to experts from scores, and a reference that sorts.

use crate::generators::{pick, rng};
use cluster_topk::routing::GroupedRouter;
use rand::RngExt;

/// A router, and the scores of some tokens.
#[derive(Clone, Debug)]
pub struct Case {
    /// The numbers of experts and groups, and how many of each are selected.
    pub router: GroupedRouter,
    /// The number of tokens.
    pub tokens: usize,
    /// One row per token, with one score per expert.
    pub scores: Vec<f32>,
    /// A value per expert that is added to its score for the selection, but not for the weights.
    pub bias: Option<Vec<f32>>,
    /// If set, each token's weights are scaled to have this sum.
    pub weight_sum: Option<f32>,
}

impl Case {
    /// Returns a random router, with many equal scores and occasional non-finite scores.
    #[must_use]
    pub fn random(seed: u64) -> Self {
        let random = &mut rng(seed);
        let groups = random.random_range(1..=32);
        let size = random.random_range(1..=1024 / groups);
        let best_groups = random.random_range(1..=groups);
        let k = random.random_range(0..=32.min(best_groups * size));
        let router = GroupedRouter { experts: groups * size, groups, best_groups, k };
        let tokens = random.random_range(0..20);
        let (steps, is_odd) = (random.random_range(2..2000), random.random_bool(0.2));
        let odd = [f32::NAN, f32::INFINITY, f32::NEG_INFINITY, -0.0, f32::MAX, f32::MIN_POSITIVE / 2.0];
        let mut score = || match is_odd && random.random_bool(0.3) {
            true => pick(random, &odd),
            false => random.random_range(-steps..steps) as f32 / 1000.0,
        };
        let scores = (0..tokens * router.experts).map(|_| score()).collect();
        let bias = (0..router.experts).map(|_| score()).collect();
        let bias = random.random_bool(0.7).then_some(bias);
        let weight_sum = random.random_bool(0.5).then_some(2.5);
        Self { router, tokens, scores, bias, weight_sum }
    }

    /// Returns a case and its expected weights. A bias selects the first two of four experts, whose scores
    /// are zero for the first token, cancel out for the second, and are subnormal for the third.
    #[must_use]
    pub fn of_vanishing_sums() -> (Self, [f32; 6]) {
        let router = GroupedRouter { experts: 4, groups: 1, best_groups: 1, k: 2 };
        let least = f32::from_bits(1);
        let scores = [[0.0, 0.0, 0.9, 0.9], [0.5, -0.5, 0.9, 0.9], [least, 3.0 * least, 0.9, 0.9]].concat();
        let bias = Some(vec![12.0, 11.0, 0.0, 0.0]);
        (Self { router, tokens: 3, scores, bias, weight_sum: Some(2.5) }, [0.0, 0.0, 0.5, -0.5, 0.625, 1.875])
    }

    /// Returns the expected experts and weights of all tokens, computed by full sorts.
    #[must_use]
    pub fn expected(&self) -> (Vec<u32>, Vec<f32>) {
        let GroupedRouter { experts, groups, best_groups, k } = self.router;
        let number = |sum: f32| if sum.is_nan() { f32::NEG_INFINITY } else { sum };
        // No sum is a NaN, and the sort is stable.
        let descending = |one: &f32, other: &f32| other.partial_cmp(one).expect("numbers");
        let (mut selected, mut weights) = (Vec::new(), Vec::new());
        for scores in self.scores.chunks(experts) {
            let biased =
                |expert: usize| number(scores[expert] + self.bias.as_ref().map_or(0.0, |bias| bias[expert]));
            let score_of = |group: usize| {
                let size = experts / groups;
                let mut scores: Vec<f32> = (group * size..(group + 1) * size).map(biased).collect();
                scores.sort_by(descending);
                scores.get(1).map_or(scores[0], |second| number(scores[0] + second))
            };
            let mut order: Vec<usize> = (0..groups).collect();
            order.sort_by(|&one, &other| descending(&score_of(one), &score_of(other)));
            let best = &order[..best_groups];
            let mut order: Vec<usize> =
                (0..experts).filter(|expert| best.contains(&(expert / (experts / groups)))).collect();
            order.sort_by(|&one, &other| descending(&biased(one), &biased(other)));
            let mut own: Vec<f32> = order[..k].iter().map(|&expert| scores[expert]).collect();
            if let Some(all) = self.weight_sum {
                let sum = own.iter().fold(0.0, |sum, weight| sum + weight);
                if sum != 0.0 {
                    own.iter_mut().for_each(|weight| *weight = *weight / sum * all);
                }
            }
            selected.extend(order[..k].iter().map(|&expert| expert as u32));
            weights.extend(own);
        }
        (selected, weights)
    }

    /// Compares experts and weights with [`Self::expected`]. Weights must match bit for bit, except that all
    /// NaNs are equal.
    ///
    /// # Panics
    ///
    /// Panics if an expert or a weight is wrong.
    pub fn check(&self, experts: &[u32], weights: &[f32]) {
        let expected = self.expected();
        assert_eq!(experts, expected.0, "{:?}", self.router);
        for (weight, expected) in weights.iter().zip(&expected.1) {
            let same = weight.to_bits() == expected.to_bits() || (weight.is_nan() && expected.is_nan());
            assert!(same, "{weight} for {expected}, {:?}", self.router);
        }
        assert_eq!(weights.len(), expected.1.len());
    }
}
