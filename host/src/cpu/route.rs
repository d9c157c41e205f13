//! Group-limited expert routing: the best groups of experts, then the best experts of these, for each token.

use crate::call::RouteCall;
use crate::cpu::engine::Cpu;
use crate::key::Key;
use crate::logit::{largest, widen};
use crate::memory::HostMemory;
use cluster_topk_abi::logits::{TAIL, sigmoid, softmax_term, sqrt_softplus};
use cluster_topk_abi::params::{RouteParams, RouterRule, RouterShape, ScalarType, Scaling, Scoring};

/// Tokens that a thread takes at a time.
const TOKENS: usize = 64;
/// The most experts, and groups, that serve a token.
const MOST: usize = RouterShape::MAX_K as usize;

pub(crate) fn route(cpu: &Cpu, call: RouteCall<'_, '_, HostMemory>) {
    let RouteCall {
        shape,
        tokens,
        scores,
        score_type,
        bias,
        experts,
        weights,
        rule,
        unpadded,
        padding,
        pitch,
    } = call;
    let (row, k) = (shape.experts as usize, shape.k as usize);
    if tokens == 0 || k == 0 {
        return;
    }
    let bias = bias.map(bytemuck::cast_slice::<u8, f32>);
    let has_no_bias = bias.is_none_or(|bias| bias[..row].iter().all(|&bias| bias == 0.0));
    let routed =
        unpadded.map_or(tokens, |(count, scalar)| first(count, scalar).clamp(0, tokens.into()) as u32);
    // A single token may have any pitch.
    let pitch = if tokens == 1 { k } else { pitch };
    let (written, of_part) = ((tokens as usize - 1) * pitch + k, pitch.saturating_mul(TOKENS));
    let row_bytes = row * score_type.width().bytes() as usize;
    let parts = experts[..written].chunks_mut(of_part).zip(weights[..written].chunks_mut(of_part));
    let mut parts: Vec<_> = parts.collect();
    let route = |part: usize, (experts, weights): &mut (&mut [u32], &mut [f32])| {
        let rows = (part * TOKENS..).zip(scores[part * TOKENS * row_bytes..].chunks_exact(row_bytes));
        let (mut biased, mut scores) = (vec![0.0; row], vec![0.0; row]);
        for ((token, given), (experts, weights)) in
            rows.zip(experts.chunks_mut(pitch).zip(weights.chunks_mut(pitch)))
        {
            let (experts, weights) = (&mut experts[..k], &mut weights[..k]);
            if token >= routed as usize || padding.is_some_and(|flags| flags[token] != 0) {
                experts.fill(RouteParams::NO_EXPERT);
                weights.fill(0.0);
                continue;
            }
            widen(given, score_type, &mut scores);
            let takes_all = !rule.is_by_logits && activate(rule.scoring, &mut scores, has_no_bias);
            let with_bias = |(score, bias): (&f32, &f32)| RouterShape::sum(*score, *bias);
            match bias {
                Some(bias) => {
                    biased.iter_mut().zip(scores.iter().zip(bias)).for_each(|(to, of)| *to = with_bias(of))
                }
                None => biased.iter_mut().zip(&scores).for_each(|(to, score)| *to = with_bias((score, &0.0))),
            }
            select(shape, rule, &biased, experts);
            gather(experts, &scores, weights);
            let is_faint = weights.iter().all(|&score| score < RouterRule::FAINT)
                && !rule.is_by_logits
                && rule.remakes_faint(takes_all);
            if is_faint {
                widen(given, score_type, &mut scores);
                gather(experts, &scores, weights);
            }
            if rule.is_by_logits || is_faint {
                activate(rule.scoring, weights, rule.scaling == Scaling::Sum);
            }
            // From 0.0 on, one after the other, as on the GPU.
            let sum = weights.iter().fold(0.0, |sum, weight| sum + weight);
            weights.iter_mut().for_each(|weight| *weight = rule.weight(*weight, sum));
        }
    };
    cpu.share(&mut parts, routed as u64 * row as u64, 1, |first, parts| {
        (first..).zip(parts).for_each(|(part, of_part)| route(part, of_part));
    });
}

/// The first of the integers that have these bytes.
fn first(bytes: &[u8], scalar: ScalarType) -> i64 {
    scalar.value(match scalar.bytes() {
        1 => bytes[0].into(),
        2 => bytemuck::cast_slice::<_, u16>(bytes)[0].into(),
        4 => bytemuck::cast_slice::<_, u32>(bytes)[0].into(),
        _ => bytemuck::cast_slice::<_, u64>(bytes)[0],
    })
}

fn gather(experts: &[u32], of_all: &[f32], to: &mut [f32]) {
    experts.iter().zip(to).for_each(|(&expert, to)| *to = of_all[expert as usize]);
}

/// Turns logits into scores, or if it `may_lift`, into a multiple of them. Returns whether a logit of +∞
/// takes all of a softmax.
fn activate(scoring: Scoring, scores: &mut [f32], may_lift: bool) -> bool {
    if may_lift
        && matches!(scoring, Scoring::Sigmoid | Scoring::SqrtSoftplus)
        && !scores.iter().any(|&logit| logit >= TAIL)
    {
        let best = largest(scores);
        if RouterRule::can_lift(best) {
            scores.iter_mut().for_each(|logit| *logit = RouterRule::lifted(*logit, best));
        }
    }
    match scoring {
        Scoring::Given => {}
        Scoring::Sigmoid => scores.iter_mut().for_each(|score| *score = sigmoid(*score)),
        Scoring::SqrtSoftplus => scores.iter_mut().for_each(|score| *score = sqrt_softplus(*score)),
        Scoring::Softmax => {
            let best = largest(scores);
            scores.iter_mut().for_each(|score| *score = softmax_term(*score, best));
            // In the order of the lanes of a warp, which changes the last bits.
            let mut sums = [0.0; 32];
            for terms in scores.chunks(32) {
                sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
            }
            for lanes in [16, 8, 4, 2, 1] {
                (0..lanes).for_each(|lane| sums[lane] += sums[lane + lanes]);
            }
            let sum = if sums[0] == 0.0 { 1.0 } else { sums[0] };
            scores.iter_mut().for_each(|score| *score /= sum);
            return best == f32::INFINITY;
        }
    }
    false
}

/// Writes the numbers of a token's experts.
fn select(shape: RouterShape, rule: RouterRule, biased: &[f32], experts: &mut [u32]) {
    let size = shape.group_size() as usize;
    let mut groups = Best::new(shape.best_groups as usize);
    for (group, scores) in (0..).zip(biased.chunks_exact(size)) {
        let (mut best, mut second) = (scores[0], f32::NEG_INFINITY);
        for &score in &scores[1..] {
            // No score is a NaN.
            let worse = if score > best { best } else { score };
            second = if worse > second { worse } else { second };
            best = if score > best { score } else { best };
        }
        groups
            .insert(if size == 1 || rule.is_by_best { best } else { RouterShape::sum(best, second) }, group);
    }
    let mut of_groups = Best::new(experts.len());
    let best = groups.numbers();
    best.sort_unstable();
    for &group in &*best {
        let first = group as usize * size;
        for (expert, &score) in (first as u32..).zip(&biased[first..][..size]) {
            of_groups.insert(score, expert);
        }
    }
    experts.copy_from_slice(of_groups.numbers());
}

/// The best items so far, the best first. Of equal scores the one that came first is better.
struct Best {
    /// Ordered scores; 0, which is that of no number, where there is no item yet.
    scores: [u32; MOST],
    numbers: [u32; MOST],
    count: usize,
}

impl Best {
    const fn new(count: usize) -> Self {
        Self { scores: [0; MOST], numbers: [0; MOST], count }
    }

    fn insert(&mut self, score: f32, number: u32) {
        let score = score.ordered();
        let mut at = self.count - 1;
        if score <= self.scores[at] {
            return;
        }
        while at > 0 && self.scores[at - 1] < score {
            (self.scores[at], self.numbers[at]) = (self.scores[at - 1], self.numbers[at - 1]);
            at -= 1;
        }
        (self.scores[at], self.numbers[at]) = (score, number);
    }

    fn numbers(&mut self) -> &mut [u32] {
        &mut self.numbers[..self.count]
    }
}
