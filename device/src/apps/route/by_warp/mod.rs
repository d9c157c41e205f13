//! Routes a token with one warp.
//!
//! Each lane holds adjacent experts of one group in registers, so the order of the lanes matches the order of
//! the experts. The lanes of a group find the group's two best keys with shuffles. The k-th best of the
//! lanes' best keys serves as a bound, as in [`warp`](crate::select::warp). Up to 32 *candidates* that pass
//! the bound are listed, and each one gets its rank by counting the better candidates.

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

/// The key of no expert. Any other is [`to_descending_key`] of a biased score.
const ABSENT_KEY: u32 = u32::MAX;

/// Routes a token by each warp.
///
/// # Safety
///
/// Launched with blocks of [`RouteParams::THREADS`] threads, a warp and its [`RouteParams::warp_bytes`] of
/// dynamic shared memory for each token; `params` describes live device memory. The lanes of a group hold it
/// with `ITEMS` experts each, a multiple of 4.
#[inline(always)]
pub unsafe fn run<const ITEMS: usize>(params: &RouteParams) {
    let (shape, rule) = (params.shape, params.rule);
    let number = thread::block_index() * (RouteParams::THREADS / WARP_SIZE) + thread::warp_index();
    if number >= params.tokens {
        return;
    }
    let token = RouterToken::new(params, number);
    // The vote keeps the warp together, and all later branches around collectives are uniform.
    if warp::all(FULL_MASK, token.is_padding()) {
        return token.write_padding();
    }
    let (group, span) = load::lane_experts::<ITEMS>(params);
    let biases = load::biases::<ITEMS>(params, span);
    let logits = load::logits::<ITEMS>(token, span);
    let memory = RouterWarpMemory::<ITEMS>::new();

    let (scores, takes_all) = if rule.selects_by_logits {
        (logits, false)
    } else {
        let has_no_bias = || warp::all(FULL_MASK, biases.iter().fold(0, |all, bits| all | bits) << 1 == 0);
        compute_scores(rule.scoring, logits, span, memory.scratch(), has_no_bias)
    };
    let keys = compute_keys(&scores, &biases, span.count);
    memory.store_keys_and_scores(&keys, &scores);

    let is_eligible = shape.groups == 1 || select::is_in_selected_group(params, group, &keys);
    memory.append_candidates(select::lane_candidates(&keys, is_eligible, shape.k));
    memory.rank_candidates();
    token.write(lane_selected_expert(memory, span, shape.k), takes_all, memory.scratch());
}

/// The keys of a lane that has `count` experts.
#[inline(always)]
fn compute_keys<const ITEMS: usize>(
    scores: &[f32; ITEMS],
    biases: &[u32; ITEMS],
    count: u32,
) -> [u32; ITEMS] {
    let keys: [u32; ITEMS] = from_fn(|item| {
        to_descending_key(RouterShape::add_scores(scores[item], f32::from_bits(biases[item])))
    });
    // The routers of most models fill all lanes.
    if count >= ITEMS as u32 {
        return keys;
    }
    let count = opaque(count);
    from_fn(|item| if (item as u32) < count { keys[item] } else { ABSENT_KEY })
}

/// The expert whose rank is this lane's number, or the `k`-th.
///
/// # Safety
///
/// All 32 lanes call it together, each with its own `span`, once the candidates are ranked.
#[inline(always)]
unsafe fn lane_selected_expert<const ITEMS: usize>(
    memory: RouterWarpMemory<ITEMS>,
    span: LaneExpertRange,
    k: u32,
) -> ScoredExpert {
    let (slot, items) = (memory.slot_at_rank(thread::lane().min(k - 1)), ITEMS as u32);
    ScoredExpert {
        expert: warp::shuffle(FULL_MASK, span.first, slot / items) + slot % items,
        score: memory.score(slot),
    }
}
