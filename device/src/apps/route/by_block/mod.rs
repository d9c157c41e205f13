//! Routes a token with one block. Each expert gets a thread, and if there are several groups, each group gets
//! a warp.
//!
//! With few tokens the GPU is mostly idle, so the time is that of the longest chain of dependent
//! instructions. To keep that chain short, no thread computes more than one score, and experts are ranked by
//! counting:
//!
//! 1. Each thread counts the better experts in its warp. The best experts of each warp go to the warp's
//!    *list*, in sorted order.
//! 2. For each listed expert, a thread adds the number of better experts in the other warps' lists. Only the
//!    lists of the selected groups take part.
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

/// The key of a missing expert or group. A real key is [`to_descending_key`] of a score plus its bias, or of
/// a group's rating, so smaller keys are better. This key is worse than all of them, and the ranking can
/// still add 1 to it without an overflow.
const ABSENT_KEY: u32 = u32::MAX - 1;

/// Routes one token per block.
///
/// # Safety
///
/// The kernel must be launched with one block per token. Each block must have the number of warps and the
/// dynamic shared memory that [`RouterBlockPolicy`](cluster_topk_abi::policy::RouterBlockPolicy) specifies
/// for the router's shape, which it must support. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run(params: &RouteParams) {
    let (token, shape) = (RouterToken::new(params, thread::block_index()), params.shape);
    let is_first_warp = thread::warp_index() == 0;
    // `sync_all` makes all threads agree, so the whole block takes the same branch. All later branches that
    // contain a barrier are uniform too.
    if token.may_be_padding() && block::sync_all(token.is_padding()) {
        if is_first_warp {
            token.write_padding();
        }
        return;
    }
    let assigned_expert = thread_expert(params);
    // A thread without an expert loads expert 0. A duplicate logit affects neither the maximum of the logits,
    // nor the test of whether all of them are very negative.
    let expert = assigned_expert.unwrap_or(0);
    let bias = match params.bias {
        0 => 0.0,
        bias_address => f32::from_bits(Global::new(bias_address, shape.experts.into()).load(expert.into())),
    };
    let (logit, memory) = (token.logit(expert), RouterBlockMemory::carve());

    let (score, has_infinite_logit) = if params.config.selects_by_logits {
        (logit, false)
    } else {
        scores::compute_score(params, memory, assigned_expert, logit, bias)
    };
    let key = if assigned_expert.is_some() {
        to_descending_key(RouterShape::add_scores(score, bias))
    } else {
        ABSENT_KEY
    };
    rank::fill_warp_list(params, memory, key, ScoredExpert { expert, score });
    block::sync();
    rank::merge_lists(shape, memory);
    block::sync();
    if is_first_warp {
        // The keys are no longer needed, so their memory serves as scratch space.
        token.write(
            memory.ranked_experts.load(thread::lane().min(shape.k - 1)),
            has_infinite_logit,
            memory.keys,
        );
    }
}

/// Returns this thread's expert, if it has one. Experts are assigned to threads in ascending order.
#[inline(always)]
fn thread_expert(params: &RouteParams) -> Option<u32> {
    // With several groups, a group has at most 32 experts. A single group is spread over as many warps as it
    // needs.
    let experts_per_warp = params.group_size.min(WARP_SIZE);
    let expert = thread::warp_index() * experts_per_warp + thread::lane();
    (thread::lane() < experts_per_warp && expert < params.shape.experts).then_some(expert)
}
