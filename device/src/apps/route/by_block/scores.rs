//! From the logit of each thread of a block to its score.

use super::memory::RouterBlockMemory;
use crate::apps::route::scores::{max_logit_key, softmax_divisor};
use crate::arch::block;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::strided;
use cluster_topk_abi::logits::{
    EXPONENTIAL_TAIL_LOGIT, from_descending_key, sigmoid, softmax_term, sqrt_softplus,
};
use cluster_topk_abi::params::{RouteParams, RouterConfig, Scoring};
use cluster_topk_abi::policy::RouterBlockPolicy;

/// The score of this thread's `expert`, or a multiple of it if the logits are [`shifted_logit`]. Also returns
/// whether a logit of +∞ takes all of a softmax.
///
/// # Safety
///
/// All threads of the block call it together, once. Those without an expert have the logit and the bias of
/// another.
#[inline(always)]
pub(super) unsafe fn compute_score(
    params: &RouteParams,
    memory: RouterBlockMemory,
    expert: Option<u32>,
    logit: f32,
    bias: f32,
) -> (f32, bool) {
    let warps = RouterBlockPolicy::warps(params.shape);
    match params.rule.scoring {
        Scoring::Precomputed => (logit, false),
        Scoring::Softmax => {
            let best = block_max_logit(memory, warps, logit);
            let term = softmax_term(logit, best);
            (term / block_softmax_divisor(memory, params.shape.experts, expert, term), best == f32::INFINITY)
        }
        scoring @ (Scoring::Sigmoid | Scoring::SqrtSoftplus) => {
            let logit = shifted_logit(memory, warps, logit, bias);
            (if scoring == Scoring::Sigmoid { sigmoid(logit) } else { sqrt_softplus(logit) }, false)
        }
    }
}

/// The logit, [lifted](RouterConfig::shifted_logit) if all lie in the tail and no expert has a bias.
///
/// # Safety
///
/// As for [`compute_score`].
#[inline(always)]
unsafe fn shifted_logit(memory: RouterBlockMemory, warps: u32, logit: f32, bias: f32) -> f32 {
    if block::sync_any(logit >= EXPONENTIAL_TAIL_LOGIT || bias != 0.0) {
        return logit;
    }
    let best = block_max_logit(memory, warps, logit);
    if RouterConfig::can_shift_logits(best) { RouterConfig::shifted_logit(logit, best) } else { logit }
}

/// The largest logit of the block.
///
/// # Safety
///
/// As for [`compute_score`]; the block has so many `warps`.
#[inline(always)]
unsafe fn block_max_logit(memory: RouterBlockMemory, warps: u32, logit: f32) -> f32 {
    let of_warp = warp::reduce_min(FULL_MASK, max_logit_key(&[logit]));
    if thread::lane() == 0 {
        memory.warp_max_keys.store(thread::warp_index(), of_warp);
    }
    block::sync();
    from_descending_key(warp::reduce_min(FULL_MASK, memory.warp_max_keys.load(thread::lane().min(warps - 1))))
}

/// The [`softmax_divisor`] of the terms of all `experts`. Each warp adds them all, in the order of the CPU.
///
/// # Safety
///
/// As for [`compute_score`].
#[inline(always)]
unsafe fn block_softmax_divisor(
    memory: RouterBlockMemory,
    experts: u32,
    expert: Option<u32>,
    term: f32,
) -> f32 {
    /// The terms that a lane loads before it adds the first.
    const TERMS_PER_BATCH: u32 = 4;
    if let Some(expert) = expert {
        memory.softmax_terms.store(expert, term.to_bits());
    }
    block::sync();
    let mut own = 0.0;
    for first in strided(0, experts, TERMS_PER_BATCH * WARP_SIZE) {
        for nth in 0..TERMS_PER_BATCH {
            let at = first + nth * WARP_SIZE + thread::lane();
            own += f32::from_bits(memory.softmax_terms.load_if_below(at, at, experts, 0));
        }
    }
    softmax_divisor(own)
}
