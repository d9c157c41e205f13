//! The logits of a router, and where their tokens should go.

use crate::generators::{pick, rng};
use cluster_topk::memory::Memory;
use cluster_topk::routing::{Activation, GroupScore, GroupedRouter, Routing};
use cluster_topk::{Env, Logit};
use rand::RngExt;

/// A router, and the logits of some tokens.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the arguments of `route_logits` and its options")]
pub struct Case {
    pub router: GroupedRouter,
    pub tokens: usize,
    pub unpadded: i64,
    /// Every type of logits holds them exactly.
    pub logits: Vec<f32>,
    pub bias: Vec<f32>,
    pub activation: Activation,
    pub group_score: GroupScore,
    pub renormalises: bool,
}

const SCALE: f32 = 2.5;

impl Case {
    /// Any router, with logits of which many are equal; now and then some that are not finite.
    #[must_use]
    pub fn random(seed: u64) -> Self {
        let random = &mut rng(seed);
        let groups = pick(random, &[1, 3, 8, 32]);
        let most = pick(random, &[4, 1024 / groups]);
        let size = random.random_range(1..=most);
        let best_groups = random.random_range(1..=groups);
        let k = random.random_range(1..=32.min(best_groups * size));
        let (experts, tokens) = (groups * size, random.random_range(1..7));
        let (odd, step) = (pick(random, &[0.0, 0.0, 0.1, 1.0]), pick(random, &[0.0, 0.01]));
        let special = [
            f32::NAN,
            f32::NEG_INFINITY,
            pick(random, &[-f32::NAN, f32::INFINITY]),
            pick(random, &[f32::NAN, 1.0 / 65536.0]),
        ];
        let mut logit = |_| match random.random_bool(odd) {
            true => pick(random, &special),
            false => random.random_range(-100..100) as f32 / 16.0,
        };
        Self {
            router: GroupedRouter { experts, groups, best_groups, k },
            tokens,
            logits: (0..tokens * experts).map(&mut logit).collect(),
            unpadded: random.random_range(-1..12),
            bias: (0..experts).map(|_| random.random_range(-9..9) as f32 * step).collect(),
            activation: pick(random, &[Activation::Softmax, Activation::Sigmoid]),
            group_score: pick(random, &[GroupScore::Best, GroupScore::BestTwo]),
            renormalises: random.random(),
        }
    }

    /// Sets the options that are no buffers.
    pub fn options<'i, 'o, M: Memory>(&self, routing: Routing<'i, 'o, M>) -> Routing<'i, 'o, M> {
        let routing = routing.group_score(self.group_score);
        if self.renormalises { routing.weight_sum(SCALE) } else { routing.weight_factor(SCALE) }
    }

    /// The experts and weights by the CPU engine, from logits of type `K`.
    #[must_use]
    pub fn on_cpu<K: Logit>(&self, convert: fn(f32) -> K) -> (Vec<i32>, Vec<f32>) {
        let (logits, unpadded) = (Vec::from_iter(self.logits.iter().copied().map(convert)), [self.unpadded]);
        let (mut experts, mut weights) =
            (vec![-7; self.tokens * self.router.k], vec![-7.0; self.tokens * self.router.k]);
        let routing =
            self.router.route_logits(&logits, self.tokens, self.activation, &mut experts, &mut weights);
        self.options(routing)
            .bias(&self.bias)
            .unpadded_tokens(&unpadded)
            .run(&Env::cpu())
            .expect("the case is valid");
        (experts, weights)
    }

    fn scores(&self, logits: &[f32]) -> Vec<f64> {
        let logits = Vec::from_iter(
            logits.iter().map(|&logit| if logit.is_nan() { f64::NEG_INFINITY } else { logit.into() }),
        );
        if self.activation == Activation::Sigmoid {
            return logits.iter().map(|logit| 1.0 / (1.0 + (-logit).exp())).collect();
        }
        let has_infinity = logits.contains(&f64::INFINITY);
        let term = |logit: &f64| if has_infinity { f64::from(*logit == f64::INFINITY) } else { logit.exp() };
        let sum: f64 = logits.iter().map(term).sum();
        logits.iter().map(|logit| if sum == 0.0 { 0.0 } else { term(logit) / sum }).collect()
    }

    /// Checks experts and weights against full sorts in `f64`, and returns for how many tokens rounding leaves no doubt about the groups.
    ///
    /// # Panics
    ///
    /// If they are wrong.
    pub fn check(&self, (experts, weights): &(Vec<i32>, Vec<f32>)) -> usize {
        let GroupedRouter { experts: all, groups, best_groups, k } = self.router;
        let descending = |one: f64, other: f64| other.partial_cmp(&one).expect("numbers");
        let mut certain = 0;
        for (token, (experts, weights)) in experts.chunks(k).zip(weights.chunks(k)).enumerate() {
            if token as i64 >= self.unpadded {
                assert_eq!((experts, weights), (&vec![-1; k][..], &vec![0.0; k][..]));
                continue;
            }
            let scores = self.scores(&self.logits[token * all..][..all]);
            let sum: f64 = experts.iter().map(|&expert| scores[expert as usize]).sum();
            for (&expert, &weight) in experts.iter().zip(weights) {
                let expected = scores[expert as usize] * f64::from(SCALE)
                    / if self.renormalises && sum > 0.0 { sum } else { 1.0 };
                assert!((f64::from(weight) - expected).abs() <= 1e-5 * expected, "{weight} for {expected}");
            }
            let biased =
                Vec::from_iter(scores.iter().zip(&self.bias).map(|(score, bias)| score + f64::from(*bias)));
            let mut of_groups =
                Vec::from_iter(biased.chunks(all / groups).enumerate().map(|(group, scores)| {
                    let mut scores = scores.to_vec();
                    scores.sort_by(|one, other| descending(*one, *other));
                    scores.truncate(if self.group_score == GroupScore::Best { 1 } else { 2 });
                    (group, scores.iter().sum::<f64>(), scores)
                }));
            of_groups.sort_by(|one, other| descending(one.1, other.1));
            // Sums of other terms may tie in one precision only, as all of the form σ(x) + σ(−x) do.
            let (_, last, terms) = &of_groups[best_groups - 1];
            if of_groups.iter().any(|(_, score, others)| (score - last).abs() < 1e-6 && others != terms) {
                continue;
            }
            certain += 1;
            let is_eligible = |expert: &usize| {
                of_groups[..best_groups].iter().any(|(group, ..)| *group == expert / (all / groups))
            };
            let mut order = Vec::from_iter((0..all).filter(is_eligible));
            order.sort_by(|&one, &other| descending(biased[one], biased[other]));
            let is_close =
                |one: usize, other: usize| (1e-300..1e-6).contains(&(biased[one] - biased[other]).abs());
            for (&found, &expected) in experts.iter().zip(&order) {
                let found = found as usize;
                let is_doubtful = order.iter().any(|&other| is_close(other, expected))
                    && (biased[found] - biased[expected]).abs() < 1e-6;
                assert!(
                    found == expected || is_doubtful,
                    "token {token}: expert {found} for {expected}, {:?}",
                    self.router
                );
            }
        }
        certain
    }
}
