//! From the logit of each thread of a block to its score.

use super::memory::Memory;
use crate::apps::route::scores::{key_of_largest, softmax_divisor};
use crate::arch::block;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::primitives::strided;
use cluster_topk_abi::logits::{TAIL, number_of, sigmoid, softmax_term, sqrt_softplus};
use cluster_topk_abi::params::{RouteParams, RouterRule, Scoring};
use cluster_topk_abi::policy::RouterBlock;

/// The score of this thread's `expert`, or a multiple of it if the logits are [`lifted`]. Also returns
/// whether a logit of +∞ takes all of a softmax.
///
/// # Safety
///
/// All threads of the block call it together, once. Those without an expert have the logit and the bias of
/// another.
#[inline(always)]
pub(super) unsafe fn activated(
    params: &RouteParams,
    memory: Memory,
    expert: Option<u32>,
    logit: f32,
    bias: f32,
) -> (f32, bool) {
    let warps = RouterBlock::warps(params.shape);
    match params.rule.scoring {
        Scoring::Given => (logit, false),
        Scoring::Softmax => {
            let best = largest(memory, warps, logit);
            let term = softmax_term(logit, best);
            (term / divisor(memory, params.shape.experts, expert, term), best == f32::INFINITY)
        }
        scoring @ (Scoring::Sigmoid | Scoring::SqrtSoftplus) => {
            let logit = lifted(memory, warps, logit, bias);
            (if scoring == Scoring::Sigmoid { sigmoid(logit) } else { sqrt_softplus(logit) }, false)
        }
    }
}

/// The logit, [lifted](RouterRule::lifted) if all lie in the tail and no expert has a bias.
///
/// # Safety
///
/// As for [`activated`].
#[inline(always)]
unsafe fn lifted(memory: Memory, warps: u32, logit: f32, bias: f32) -> f32 {
    if block::sync_any(logit >= TAIL || bias != 0.0) {
        return logit;
    }
    let best = largest(memory, warps, logit);
    if RouterRule::can_lift(best) { RouterRule::lifted(logit, best) } else { logit }
}

/// The largest logit of the block.
///
/// # Safety
///
/// As for [`activated`]; the block has so many `warps`.
#[inline(always)]
unsafe fn largest(memory: Memory, warps: u32, logit: f32) -> f32 {
    let of_warp = warp::reduce_min(ALL, key_of_largest(&[logit]));
    if thread::lane() == 0 {
        memory.largest_of_warps.store(thread::warp_index(), of_warp);
    }
    block::sync();
    number_of(warp::reduce_min(ALL, memory.largest_of_warps.load(thread::lane().min(warps - 1))))
}

/// The [`softmax_divisor`] of the terms of all `experts`. Each warp adds them all, in the order of the CPU.
///
/// # Safety
///
/// As for [`activated`].
#[inline(always)]
unsafe fn divisor(memory: Memory, experts: u32, expert: Option<u32>, term: f32) -> f32 {
    /// The terms that a lane loads before it adds the first.
    const BATCH: u32 = 4;
    if let Some(expert) = expert {
        memory.terms.store(expert, term.to_bits());
    }
    block::sync();
    let mut own = 0.0;
    for first in strided(0, experts, BATCH * WARP) {
        for nth in 0..BATCH {
            let at = first + nth * WARP + thread::lane();
            own += f32::from_bits(memory.terms.load_below(at, at, experts, 0));
        }
    }
    softmax_divisor(own)
}
