//! Group-limited expert routing for mixture-of-experts models, as in DeepSeek-V3. One warp selects the experts of one token:
//!
//! 1. The score of a group of experts is the sum of its two best biased scores. The best groups are selected.
//! 2. The k best experts of these groups are selected, by their biased scores.
//! 3. The weight of a selected expert is its score without the bias. If the call asks for it, the weights of a token are scaled to a given sum.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::primitives::ordered_key::{KeyOrder, OrderedKey};
use crate::primitives::strided;
use crate::top_k::WarpTopK;
use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::params::{RouteParams, RouterShape};

/// Routes a token by each warp.
///
/// # Safety
///
/// Launched with blocks of `THREADS` threads, a warp for each token, and [`RouteParams::shared_bytes`] of dynamic shared memory; `params` describes live
/// device memory.
#[inline(always)]
pub unsafe fn run<const THREADS: u32>(params: &RouteParams) {
    let (shape, lane) = (params.shape, thread::lane());
    let token = thread::block_index() * (THREADS / WARP) + thread::warp_index();
    if token >= params.tokens {
        return;
    }
    let order = KeyOrder::<u32>::by(KeyType::F32, Direction::Largest);
    let of_all = u64::from(params.tokens) * u64::from(shape.experts);
    // SAFETY: the caller's promise.
    let scores = unsafe { Global::<u32>::new(params.scores, of_all) };
    let scores = scores.slice(u64::from(token) * u64::from(shape.experts), shape.experts.into());
    // SAFETY: as above; it is not read if the address is 0.
    let bias = unsafe { Global::<u32>::new(params.bias, shape.experts.into()) };
    // SAFETY: the launch provides the memory.
    let biased = unsafe { Shared::<u32>::carve(4 * shape.experts * thread::warp_index(), shape.experts) };
    for expert in strided(lane, shape.experts, WARP) {
        let score = f32::from_bits(scores.load(expert.into()));
        let bias = if params.bias == 0 { 0.0 } else { f32::from_bits(bias.load(expert.into())) };
        biased.store(expert, RouterShape::sum(score, bias).to_bits());
    }
    // SAFETY: the whole warp is here: what was branched on is the same in all its lanes. So it is below.
    unsafe { warp::sync(ALL) };

    // Each lane adds up the two best scores of a group.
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
        let sum = if size == 1 { score(best) } else { RouterShape::sum(score(best), score(second)) };
        (order.ordered(sum.to_bits()), lane)
    });
    let mut groups = WarpTopK::new(shape.best_groups);
    // SAFETY: as above.
    unsafe { groups.insert(group) };
    // A bit for each of the best groups.
    let own = groups.item().map_or(0, |(_, group)| 1u32.wrapping_shl(group));
    // SAFETY: as above.
    let best_groups = unsafe { warp::reduce_add(ALL, own) };

    let mut experts = WarpTopK::new(shape.k);
    let mut first = 0;
    while first < shape.experts {
        let expert = first + lane;
        let is_eligible = expert < shape.experts && best_groups.wrapping_shr(expert / size) & 1 != 0;
        let item = is_eligible.then(|| (order.ordered(biased.load(expert)), expert));
        // SAFETY: as above.
        unsafe { experts.insert(item) };
        first += WARP;
    }

    let selected = experts.item();
    let mut weight = selected.map_or(0.0, |(_, expert)| f32::from_bits(scores.load(expert.into())));
    if params.scales != 0 {
        let mut sum = 0.0;
        // One after the other, as on the CPU: the order changes the last bits.
        for rank in 0..shape.k {
            // SAFETY: as above.
            sum += f32::from_bits(unsafe { warp::shuffle(ALL, weight.to_bits(), rank) });
        }
        weight = RouterShape::scaled(weight, sum, params.weight_sum);
    }
    if let Some((_, expert)) = selected {
        let (to, all) = (
            u64::from(token) * u64::from(shape.k) + u64::from(lane),
            u64::from(params.tokens) * u64::from(shape.k),
        );
        // SAFETY: the caller's promise.
        unsafe { Global::new(params.experts, all) }.store(to, expert);
        // SAFETY: as above.
        unsafe { Global::new(params.weights, all) }.store(to, weight.to_bits());
    }
}
