//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3. One warp selects the experts of one token:
//!
//! 1. Logits become scores, by a softmax or a sigmoid.
//! 2. The score of a group of experts is the sum of its two best biased scores, or its best. The best groups are selected.
//! 3. The k best experts of these groups are selected, by their biased scores.
//! 4. The weight of a selected expert is its score without the bias, scaled if the call asks for it.

use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::primitives::ordered_key::{KeyOrder, OrderedKey};
use crate::primitives::segment::read;
use crate::primitives::{strided, warp_reduce};
use crate::top_k::WarpTopK;
use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::logits::{softmax_term, widened};
use cluster_topk_abi::params::{RouteParams, RouterShape, Scaling, Scoring};

/// Routes a token by each warp.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, a warp for each token, and [`RouteParams::shared_bytes`] of dynamic shared memory; `params` describes live
/// device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar, const THREADS: u32>(params: &RouteParams) {
    let (shape, rule, lane) = (params.shape, params.rule, thread::lane());
    let token = thread::block_index() * (THREADS / WARP) + thread::warp_index();
    if token >= params.tokens {
        return;
    }
    let write = |expert: u32, weight: f32| {
        let to = u64::from(token) * u64::from(shape.k) + u64::from(lane);
        let all = u64::from(params.tokens) * u64::from(shape.k);
        // SAFETY: only lanes below `k` write.
        unsafe { Global::new(params.experts, all) }.store(to, expert);
        Global::new(params.weights, all).store(to, weight.to_bits());
    };
    // SAFETY: the whole warp is here. By a vote it stays together even if the number changes while its lanes read it.
    if unsafe { warp::all(ALL, i64::from(token) >= read(&params.unpadded, 0)) } {
        if lane < shape.k {
            write(RouteParams::NO_EXPERT, 0.0);
        }
        return;
    }
    let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
    let of_all = u64::from(params.tokens) * u64::from(shape.experts);
    let scores = Global::<K>::new(params.scores, of_all);
    let scores = scores.slice(u64::from(token) * u64::from(shape.experts), shape.experts.into());
    let given = |expert: u32| widened(scores.load(expert.into()).widen() as u32, K::BYTES, rule.is_bf16);
    let (best, sum) = match rule.scoring {
        // SAFETY: the whole warp is here.
        Scoring::Softmax => unsafe { softmax(shape.experts, given) },
        Scoring::Given | Scoring::Sigmoid => (0.0, 0.0),
    };
    let score = |expert| rule.score(given(expert), best, sum);
    // SAFETY: it is not read if the address is 0.
    let bias = unsafe { Global::<u32>::new(params.bias, shape.experts.into()) };
    // SAFETY: the launch provides the memory.
    let biased = unsafe { Shared::<u32>::carve(4 * shape.experts * thread::warp_index(), shape.experts) };
    for expert in strided(lane, shape.experts, WARP) {
        let bias = if params.bias == 0 { 0.0 } else { f32::from_bits(bias.load(expert.into())) };
        biased.store(expert, RouterShape::sum(score(expert), bias).to_bits());
    }
    // SAFETY: the whole warp is here: what was branched on is the same in all its lanes. So it is below.
    unsafe { warp::sync(ALL) };

    // Each lane finds the two best scores of a group.
    let size = shape.group_size().max(1);
    let group = (lane < shape.groups).then(|| {
        let (mut best, mut second) = (u32::WORST, u32::WORST);
        // Lanes start at different places, and so in different banks.
        let mut at = lane % size;
        for _ in 0..size {
            let ordered = order.ordered(biased.load(lane * size + at));
            second = second.min(ordered.max(best));
            best = best.min(ordered);
            at = if at + 1 < size { at + 1 } else { 0 };
        }
        let score = |ordered| f32::from_bits(order.key(ordered).unwrap_or(0));
        let sum = if size == 1 || rule.is_by_best {
            score(best)
        } else {
            RouterShape::sum(score(best), score(second))
        };
        (order.ordered(sum.to_bits()), lane)
    });
    let mut groups = WarpTopK::new(shape.best_groups);
    groups.insert(group);
    // A bit for each of the best groups.
    let own = groups.item().map_or(0, |(_, group)| 1u32.wrapping_shl(group));
    let best_groups = warp::reduce_add(ALL, own);

    let mut experts = WarpTopK::new(shape.k);
    let mut first = 0;
    while first < shape.experts {
        let expert = first + lane;
        let is_eligible = expert < shape.experts && best_groups.wrapping_shr(expert / size) & 1 != 0;
        let item = is_eligible.then(|| (order.ordered(biased.load(expert)), expert));
        experts.insert(item);
        first += WARP;
    }

    let selected = experts.item();
    let own = selected.map_or(0.0, |(_, expert)| score(expert));
    let mut sum = 0.0;
    if rule.scaling == Scaling::Sum {
        // One after the other, as on the CPU: the order changes the last bits.
        for rank in 0..shape.k {
            sum += f32::from_bits(warp::shuffle(ALL, own.to_bits(), rank));
        }
    }
    if let Some((_, expert)) = selected {
        write(expert, rule.weight(own, sum));
    }
}

/// The largest logit of a token, and the sum of its softmax's terms. The CPU engine adds them in the same order.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn softmax(experts: u32, logit: impl Fn(u32) -> f32) -> (f32, f32) {
    let own = || strided(thread::lane(), experts, WARP).map(&logit);
    let of_warp = |value: f32, op: fn(f32, f32) -> f32| {
        let on_bits = |one, other| op(f32::from_bits(one), f32::from_bits(other)).to_bits();
        f32::from_bits(warp_reduce(value.to_bits(), on_bits))
    };
    // A NaN is never the larger.
    let larger = |best, logit| if logit > best { logit } else { best };
    let best = of_warp(own().fold(f32::NEG_INFINITY, larger), larger);
    let sum = own().fold(0.0, |sum, logit| sum + softmax_term(logit, best, 1.0));
    (best, of_warp(sum, |one, other| one + other))
}
