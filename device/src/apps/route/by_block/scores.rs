//! Converts router logits to scores, in a block that holds one logit per thread.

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

/// Returns the score of this thread's `expert`, and whether the scoring is a softmax with a logit of +∞. If
/// [`shifted_logit`] shifts the logits, all scores are multiplied by a common factor.
///
/// # Safety
///
/// All threads of the block must call this function together, and only once. A thread without an expert must
/// pass the logit and the bias of some valid expert.
#[inline(always)]
pub(super) unsafe fn compute_score(
    params: &RouteParams,
    memory: RouterBlockMemory,
    expert: Option<u32>,
    logit: f32,
    bias: f32,
) -> (f32, bool) {
    let warps = RouterBlockPolicy::warps(params.shape);
    match params.config.scoring {
        Scoring::Precomputed => (logit, false),
        Scoring::Softmax => {
            let max_logit = block_max_logit(memory, warps, logit);
            let term = softmax_term(logit, max_logit);
            (
                term / block_softmax_divisor(memory, params.shape.experts, expert, term),
                max_logit == f32::INFINITY,
            )
        }
        scoring @ (Scoring::Sigmoid | Scoring::SqrtSoftplus) => {
            let logit = shifted_logit(memory, warps, logit, bias);
            (if scoring == Scoring::Sigmoid { sigmoid(logit) } else { sqrt_softplus(logit) }, false)
        }
    }
}

/// Returns the logit from which this thread's score is computed, which is normally `logit` itself. If all
/// logits of the block are below [`EXPONENTIAL_TAIL_LOGIT`] and all biases are 0, the logits are
/// [shifted upwards](RouterConfig::shifted_logit), so that the scores do not underflow.
///
/// # Safety
///
/// The conditions of [`compute_score`] apply.
#[inline(always)]
unsafe fn shifted_logit(memory: RouterBlockMemory, warps: u32, logit: f32, bias: f32) -> f32 {
    if block::sync_any(logit >= EXPONENTIAL_TAIL_LOGIT || bias != 0.0) {
        return logit;
    }
    let max_logit = block_max_logit(memory, warps, logit);
    if RouterConfig::can_shift_logits(max_logit) {
        RouterConfig::shifted_logit(logit, max_logit)
    } else {
        logit
    }
}

/// Returns the largest logit of the block, in every thread.
///
/// # Safety
///
/// The conditions of [`compute_score`] apply, and `warps` must be the number of warps in the block.
#[inline(always)]
unsafe fn block_max_logit(memory: RouterBlockMemory, warps: u32, logit: f32) -> f32 {
    // The largest logit has the smallest key.
    let warp_max_key = warp::reduce_min(FULL_MASK, max_logit_key(&[logit]));
    if thread::lane() == 0 {
        memory.warp_max_keys.store(thread::warp_index(), warp_max_key);
    }
    block::sync();
    from_descending_key(warp::reduce_min(FULL_MASK, memory.warp_max_keys.load(thread::lane().min(warps - 1))))
}

/// Returns the [denominator of the softmax](softmax_divisor), given this thread's `term`. Every warp adds up
/// the terms of all experts, in the same order as the CPU engine.
///
/// # Safety
///
/// The conditions of [`compute_score`] apply.
#[inline(always)]
unsafe fn block_softmax_divisor(
    memory: RouterBlockMemory,
    expert_count: u32,
    expert: Option<u32>,
    term: f32,
) -> f32 {
    /// The number of terms that a lane loads before it adds any of them.
    const TERMS_PER_BATCH: u32 = 4;
    if let Some(expert) = expert {
        memory.softmax_terms.store(expert, term.to_bits());
    }
    block::sync();
    let mut lane_sum = 0.0;
    for first in strided(0, expert_count, TERMS_PER_BATCH * WARP_SIZE) {
        for i in 0..TERMS_PER_BATCH {
            let index = first + i * WARP_SIZE + thread::lane();
            // An index from `expert_count` on is not loaded, and yields 0.
            lane_sum += f32::from_bits(memory.softmax_terms.load_if_below(index, index, expert_count, 0));
        }
    }
    softmax_divisor(lane_sum)
}
