//! Routes a token with one warp.
//!
//! Each lane holds adjacent experts of one group in registers, so the order of the lanes matches the order of
//! the experts. A lane's experts are its *items*. An expert's *key* encodes its score plus its bias, and
//! smaller keys are better.
//!
//! 1. The lanes of each group of experts find the group's two best keys with shuffles, and the warp selects
//!    the best groups.
//! 2. The lanes' best keys give a *bound* that at least k experts pass, as in the [warp
//!    algorithm](crate::select::warp). The experts of the selected groups whose keys are at most the bound
//!    are the *candidates*.
//! 3. Up to 32 candidates are listed in shared memory, and each one gets its rank by counting the better
//!    candidates.

mod load;
mod memory;
mod select;

use super::scores::{LaneExpertRange, compute_scores};
use super::token::{RouterToken, ScoredExpert};
use crate::arch::opaque;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use cluster_topk_abi::logits::to_descending_key;
use cluster_topk_abi::params::{RouteParams, RouterShape};
use core::array::from_fn;
use memory::RouterWarpMemory;

/// The key of a missing expert. It is worse than every real key, which is [`to_descending_key`] of a score
/// plus its bias.
const ABSENT_KEY: u32 = u32::MAX;

/// Routes one token per warp.
///
/// # Safety
///
/// * The kernel must be launched with blocks of [`RouteParams::THREADS`] threads, with at least one warp per
///   token in total. Each warp must have [`RouteParams::warp_bytes`] of dynamic shared memory.
/// * `params` must describe live device memory, and its shape must be within the limits of [`RouterShape`].
/// * `ITEMS`, the number of experts per lane, must be a multiple of 4. The 2^`params.lanes_per_group_log2`
///   lanes of a group must be able to hold all of the group's experts.
#[inline(always)]
pub unsafe fn run<const ITEMS: usize>(params: &RouteParams) {
    let (shape, config) = (params.shape, params.config);
    let token_index = thread::block_index() * (RouteParams::THREADS / WARP_SIZE) + thread::warp_index();
    if token_index >= params.tokens {
        return;
    }
    let token = RouterToken::new(params, token_index);
    // The vote makes all lanes agree, so the whole warp takes the same branch. All later branches that
    // contain a warp-wide operation are uniform too.
    if warp::all(FULL_MASK, token.is_padding()) {
        return token.write_padding();
    }
    let (group, experts) = load::lane_experts::<ITEMS>(params);
    let biases = load::biases::<ITEMS>(params, experts);
    let logits = load::logits::<ITEMS>(token, experts);
    let memory = RouterWarpMemory::<ITEMS>::new();

    let (scores, has_infinite_logit) = if config.selects_by_logits {
        (logits, false)
    } else {
        // Very negative logits may be shifted only if all biases are 0. `<< 1` drops the sign bit, so that
        // −0.0 counts as 0 too.
        let has_no_bias =
            || warp::all(FULL_MASK, biases.iter().fold(0, |any_bits, bits| any_bits | bits) << 1 == 0);
        compute_scores(config.scoring, logits, experts, memory.scratch(), has_no_bias)
    };
    let keys = compute_keys(&scores, &biases, experts.count);
    memory.store_keys_and_scores(&keys, &scores);

    let is_eligible = shape.groups == 1 || select::is_in_selected_group(params, group, &keys);
    memory.append_candidates(select::lane_candidates(&keys, is_eligible, shape.k));
    memory.rank_candidates();
    token.write(lane_selected_expert(memory, experts, shape.k), has_infinite_logit, memory.scratch());
}

/// Returns the keys for this lane's scores and biases. Only the first `count` items are experts, and the
/// others get [`ABSENT_KEY`].
#[inline(always)]
fn compute_keys<const ITEMS: usize>(
    scores: &[f32; ITEMS],
    biases: &[u32; ITEMS],
    count: u32,
) -> [u32; ITEMS] {
    let keys: [u32; ITEMS] = from_fn(|item| {
        to_descending_key(RouterShape::add_scores(scores[item], f32::from_bits(biases[item])))
    });
    // In the routers of most models, every lane has `ITEMS` experts.
    if count >= ITEMS as u32 {
        return keys;
    }
    // `opaque` keeps the compiler from computing the comparisons below before the early return.
    let count = opaque(count);
    from_fn(|item| if (item as u32) < count { keys[item] } else { ABSENT_KEY })
}

/// Returns the selected expert whose rank equals this lane's index. Lanes from `k` on get the expert of rank
/// `k − 1`.
///
/// # Safety
///
/// All 32 lanes must call this function together, each with its own `experts`, after the candidates have been
/// ranked.
#[inline(always)]
unsafe fn lane_selected_expert<const ITEMS: usize>(
    memory: RouterWarpMemory<ITEMS>,
    experts: LaneExpertRange,
    k: u32,
) -> ScoredExpert {
    // A slot is `lane × ITEMS + item`, so the expert is that lane's first expert plus `item`.
    let (slot, items) = (memory.slot_at_rank(thread::lane().min(k - 1)), ITEMS as u32);
    ScoredExpert {
        expert: warp::shuffle(FULL_MASK, experts.first, slot / items) + slot % items,
        score: memory.score(slot),
    }
}
