//! Test cases for routing tokens to experts from logits, and an `f64` reference.

use crate::generators::{pick, rng};
use cluster_topk::memory::Memory;
use cluster_topk::routing::{Activation, GroupScore, GroupedRouter, Routing};
use cluster_topk::{Env, Logit};
use cluster_topk_abi::policy::RouterBlockPolicy;
use rand::RngExt;

/// A router, and the logits of some tokens.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the arguments of `route_logits` and its options")]
pub struct Case {
    pub router: GroupedRouter,
    pub tokens: usize,
    pub unpadded: i64,
    /// One row per token. Every logit type can represent these values exactly.
    pub logits: Vec<f32>,
    pub bias: Vec<f32>,
    pub activation: Activation,
    pub group_score: GroupScore,
    pub renormalises: bool,
    pub is_by_logits: bool,
}

const MOST_GROUPS: usize = RouterBlockPolicy::MAX_WARPS as usize;
const SCALE: f32 = 2.5;
/// Every activation function.
pub const ACTIVATIONS: [Activation; 4] =
    [Activation::Softmax, Activation::Sigmoid, Activation::SqrtSoftplus, Activation::Identity];

impl Case {
    /// Returns a random router, with many equal logits and occasional non-finite logits.
    #[must_use]
    pub fn random(seed: u64) -> Self {
        let random = &mut rng(seed);
        let groups = pick(random, &[1, 3, 8, 32]);
        let most = pick(random, &[4, 1024 / groups]);
        let size = random.random_range(1..=most);
        let best_groups = random.random_range(1..=groups);
        let k = random.random_range(1..=32.min(best_groups * size));
        let router = GroupedRouter { experts: groups * size, groups, best_groups, k };
        Self::of(router, pick(random, &ACTIVATIONS), random.random())
    }

    /// Returns one or two tokens for a router configuration in which a small batch gets one block per token.
    /// In some cases the scores are all tiny, or have only a few distinct values.
    #[must_use]
    pub fn of_common_router(seed: u64) -> Self {
        let random = &mut rng(seed);
        let (groups, size) = match seed % 4 {
            0 => pick(random, &[(1, 64), (1, 128), (1, 384), (8, 32), (8, 20)]),
            1 => (1, random.random_range(33..=MOST_GROUPS * 32)),
            _ => {
                let groups = random.random_range(2..=MOST_GROUPS);
                (groups, random.random_range(32 / groups + 1..=32))
            }
        };
        let best_groups = random.random_range(1..=groups);
        let k = random.random_range(1..=12).min(8).min(best_groups * size);
        let router = GroupedRouter { experts: groups * size, groups, best_groups, k };
        let mut case = Self::of(router, pick(random, &ACTIVATIONS), random.random());
        case.tokens = case.tokens.min(2);
        case.logits.truncate(case.tokens * router.experts);
        case.unpadded = pick(random, &[1, 2, 2]);
        match random.random_range(0..4) {
            0 => case.logits.iter_mut().for_each(|logit| *logit = (*logit / 4.0).round()),
            1 => {
                let low = pick(random, &[-30.0, -100.0, -240.0]);
                case.logits.iter_mut().for_each(|logit| *logit = logit.round() + low);
            }
            _ => {}
        }
        case
    }

    /// Returns a case with random logits and options for the given router.
    #[must_use]
    pub fn of(router: GroupedRouter, activation: Activation, seed: u64) -> Self {
        let random = &mut rng(seed);
        let (experts, tokens) = (router.experts, random.random_range(1..7));
        let (odd, step) = (pick(random, &[0.0, 0.0, 0.1, 1.0]), pick(random, &[0.0, 0.01]));
        let special = [
            f32::NAN,
            f32::NEG_INFINITY,
            pick(random, &[-f32::NAN, f32::INFINITY]),
            pick(random, &[f32::NAN, 1.0 / 65536.0]),
        ];
        // Scores that are not finite give weights that are no numbers. The cases of `routing` have such
        // scores.
        let special = special.map(|logit| match activation {
            Activation::Identity if !logit.is_finite() => -0.0,
            Activation::SqrtSoftplus if logit == f32::INFINITY => 8.0,
            _ => logit,
        });
        let mut logit = |_| match random.random_bool(odd) {
            true => pick(random, &special),
            false => random.random_range(-100..100) as f32 / 16.0,
        };
        Self {
            router,
            tokens,
            logits: (0..tokens * experts).map(&mut logit).collect(),
            unpadded: random.random_range(-1..12),
            bias: (0..experts).map(|_| random.random_range(-9..9) as f32 * step).collect(),
            activation,
            group_score: pick(random, &[GroupScore::Best, GroupScore::BestTwo]),
            renormalises: random.random(),
            is_by_logits: random.random_bool(0.3),
        }
    }

    /// Returns cases whose scores are tiny or underflow in `f32`, each with the two experts that it must
    /// select. The experts are listed because [`check`](Self::check) treats all such scores as equal within
    /// rounding.
    #[must_use]
    pub fn of_faint_scores() -> Vec<(Self, [i32; 2])> {
        let mut cases = Vec::new();
        let each = |activation| [(activation, false), (activation, true)];
        for (activation, renormalises) in ACTIVATIONS[..3].iter().copied().flat_map(each) {
            let mut add = |logits: [f32; 4], bias: [f32; 4], groups, is_by_logits, experts| {
                let router = GroupedRouter { experts: 4, groups, best_groups: 1, k: 2 };
                let (logits, bias, group_score) = (logits.into(), bias.into(), GroupScore::BestTwo);
                let (tokens, unpadded) = (1, 1);
                let case = Self {
                    router,
                    tokens,
                    unpadded,
                    logits,
                    bias,
                    activation,
                    group_score,
                    renormalises,
                    is_by_logits,
                };
                cases.push((case, experts));
            };
            for low in [-30.0, -88.0, -250.0, -500.0] {
                let logits = [f32::NAN, low - 1.0, low, low + 1.0];
                add(logits, [0.0; 4], 1, false, [3, 2]);
                add(logits, [0.0; 4], 1, true, [3, 2]);
                // The best group does not have the best expert.
                add([low + 1.25, low - 9.0, low + 0.5, low + 1.0], [0.0; 4], 2, false, [3, 2]);
                // A bias is far more than such scores.
                add(logits, [0.0, 2.0, 1.0, 0.0], 1, false, [1, 2]);
                add([0.0, 0.0, low, low + 1.0], [0.0, 0.0, 3.0, 2.0], 1, false, [2, 3]);
            }
            add([-89.0, 0.0, -88.0, -87.5], [0.0; 4], 1, false, [1, 3]);
            add([-89.0, 0.0, -88.0, -87.5], [0.0, -2.0, 0.0, 0.0], 1, false, [3, 2]);
        }
        cases
    }

    /// Applies the case's options to `routing`, except for those that take a buffer.
    pub fn options<'i, 'o, M: Memory>(&self, routing: Routing<'i, 'o, M>) -> Routing<'i, 'o, M> {
        let routing = routing.group_score(self.group_score);
        let routing = if self.is_by_logits { routing.select_by_logits() } else { routing };
        if self.renormalises { routing.weight_sum(SCALE) } else { routing.weight_factor(SCALE) }
    }

    /// Runs the case on the CPU engine with logits of type `K`. Returns the experts and their weights.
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

    fn scores(&self, logits: &[f64]) -> Vec<f64> {
        match self.activation {
            Activation::Sigmoid => return logits.iter().map(|logit| 1.0 / (1.0 + (-logit).exp())).collect(),
            Activation::SqrtSoftplus => {
                return logits.iter().map(|logit| logit.exp().ln_1p().sqrt()).collect();
            }
            Activation::Identity => return logits.to_vec(),
            _ => {}
        }
        let has_infinity = logits.contains(&f64::INFINITY);
        let term = |logit: &f64| if has_infinity { f64::from(*logit == f64::INFINITY) } else { logit.exp() };
        let sum: f64 = logits.iter().map(term).sum();
        logits.iter().map(|logit| if sum == 0.0 { 0.0 } else { term(logit) / sum }).collect()
    }

    /// Compares experts and weights with full sorts in `f64`. The experts of a token are not compared if
    /// rounding could change its best groups. Returns the number of tokens whose experts were compared.
    ///
    /// # Panics
    ///
    /// Panics if an expert or a weight is wrong.
    pub fn check(&self, (experts, weights): &(Vec<i32>, Vec<f32>)) -> usize {
        let GroupedRouter { experts: all, groups, best_groups, k } = self.router;
        let descending = |one: f64, other: f64| other.partial_cmp(&one).expect("numbers");
        let number = |number: f64| if number.is_nan() { f64::NEG_INFINITY } else { number };
        let mut certain = 0;
        for (token, (experts, weights)) in experts.chunks(k).zip(weights.chunks(k)).enumerate() {
            if token as i64 >= self.unpadded {
                assert_eq!((experts, weights), (&vec![-1; k][..], &vec![0.0; k][..]));
                continue;
            }
            let logits =
                Vec::from_iter(self.logits[token * all..][..all].iter().map(|&logit| number(logit.into())));
            let scores = if self.is_by_logits { logits } else { self.scores(&logits) };
            let selected = Vec::from_iter(experts.iter().map(|&expert| scores[expert as usize]));
            let selected = if self.is_by_logits { self.scores(&selected) } else { selected };
            let sum: f64 = selected.iter().sum();
            for (score, &weight) in selected.iter().zip(weights) {
                let expected = match (self.renormalises, sum) {
                    (true, 0.0) => *score,
                    (true, _) => score * f64::from(SCALE) / sum,
                    (false, _) => score * f64::from(SCALE),
                };
                // No `f32` is closer to a smaller weight than 0.
                let expected = if expected as f32 == 0.0 { 0.0 } else { expected };
                // A subnormal has too few digits for a relative bound. The score is rounded, and then its
                // product with the scale.
                let rounding = f64::from(SCALE + 1.0) / 2.0 * f64::from(f32::from_bits(1));
                let error = (f64::from(weight) - expected).abs();
                assert!(
                    error <= 1e-5 * expected.abs() || (expected != 0.0 && error <= rounding),
                    "{weight:e} for {expected:e}"
                );
            }
            let biased =
                Vec::from_iter(scores.iter().zip(&self.bias).map(|(score, bias)| score + f64::from(*bias)));
            let mut of_groups =
                Vec::from_iter(biased.chunks(all / groups).enumerate().map(|(group, scores)| {
                    let mut scores = scores.to_vec();
                    scores.sort_by(|one, other| descending(*one, *other));
                    scores.truncate(if self.group_score == GroupScore::Best { 1 } else { 2 });
                    (group, number(scores.iter().sum()), scores)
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
