//! Routes a token with one block. Each expert gets a thread, and if there are several groups, each group gets
//! a warp.
//!
//! With few tokens the GPU is mostly idle, so the time is that of the longest chain of dependent
//! instructions. To keep that chain short, no thread computes more than one score, and experts are ranked by
//! counting:
//!
//! 1. Each thread counts the better experts in its warp. The best experts of each warp go to the warp's
//!    *list*, in sorted order.
//! 2. For each listed expert, a thread adds the number of better experts in the lists of the other selected
//!    groups.
//! 3. The first warp writes the k best experts.

mod memory;
mod rank;
mod scores;

use super::token::{RouterToken, ScoredExpert};
use crate::arch::block;
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use cluster_topk_abi::logits::to_descending_key;
use cluster_topk_abi::params::{RouteParams, RouterShape};
use memory::RouterBlockMemory;

/// The key of no expert and of no group. It is worse than [`to_descending_key`] of any number, and 1 can be added.
const ABSENT_KEY: u32 = u32::MAX - 1;

/// Routes a token by each block.
///
/// # Safety
///
/// Launched with a block for each token, which has the warps and the dynamic shared memory that
/// [`RouterBlockPolicy`](cluster_topk_abi::policy::RouterBlockPolicy) gives the router; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run(params: &RouteParams) {
    let (token, shape) = (RouterToken::new(params, thread::block_index()), params.shape);
    let is_first_warp = thread::warp_index() == 0;
    // The vote keeps the block together, and all later branches around barriers are uniform.
    if token.may_be_padding() && block::sync_all(token.is_padding()) {
        if is_first_warp {
            token.write_padding();
        }
        return;
    }
    let own = thread_expert(params);
    // A thread without an expert loads the first, which changes no maximum and no vote.
    let expert = own.unwrap_or(0);
    let bias = match params.bias {
        0 => 0.0,
        biases => f32::from_bits(Global::new(biases, shape.experts.into()).load(expert.into())),
    };
    let (logit, memory) = (token.logit(expert), RouterBlockMemory::carve());

    let (score, takes_all) = if params.rule.selects_by_logits {
        (logit, false)
    } else {
        scores::compute_score(params, memory, own, logit, bias)
    };
    let key =
        if own.is_some() { to_descending_key(RouterShape::add_scores(score, bias)) } else { ABSENT_KEY };
    rank::fill_warp_list(params, memory, key, ScoredExpert { expert, score });
    block::sync();
    rank::merge_lists(shape, memory);
    block::sync();
    if is_first_warp {
        token.write(memory.ranked_experts.load(thread::lane().min(shape.k - 1)), takes_all, memory.keys);
    }
}

/// The expert of this thread, if it has one. Threads ascend as experts do.
#[inline(always)]
fn thread_expert(params: &RouteParams) -> Option<u32> {
    let of_warp = params.group_size.min(WARP_SIZE);
    let expert = thread::warp_index() * of_warp + thread::lane();
    (thread::lane() < of_warp && expert < params.shape.experts).then_some(expert)
}
