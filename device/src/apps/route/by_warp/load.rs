//! Assigns a token's experts to the lanes of a warp, and loads their logits and biases.

use crate::apps::route::scores::LaneExpertRange;
use crate::apps::route::token::RouterToken;
use crate::arch::global::Global;
use crate::arch::{Scalar, opaque, thread};
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::RouteParams;
use core::array::from_fn;

/// Returns the index of this lane's group, and the range of that group's experts that the lane holds.
#[inline(always)]
pub(super) fn lane_experts<const ITEMS: usize>(params: &RouteParams) -> (u32, LaneExpertRange) {
    let (lane, items) = (thread::lane(), ITEMS as u32);
    let group = lane.wrapping_shr(params.lanes_per_group_log2);
    let offset_in_group = (lane - group.wrapping_shl(params.lanes_per_group_log2)) * items;
    let count = if group < params.shape.groups {
        params.group_size.saturating_sub(offset_in_group).min(items)
    } else {
        0
    };
    // A lane without experts loads from expert 0, so that no load needs a branch.
    let first = if count > 0 { group * params.group_size + offset_in_group } else { 0 };
    (group, LaneExpertRange { first, count, total: params.shape.experts })
}

/// Loads the biases of this lane's experts, as the bits of `f32` values. Returns zeros if the call has no
/// bias.
///
/// # Safety
///
/// `params` must describe live device memory, and `experts` must come from [`lane_experts`].
#[inline(always)]
pub(super) unsafe fn biases<const ITEMS: usize>(
    params: &RouteParams,
    experts: LaneExpertRange,
) -> [u32; ITEMS] {
    match params.bias {
        // Without `opaque`, the compiler would write the zeros before the branch, even if there is a bias.
        0 => [opaque(0); ITEMS],
        bias => load_elements::<u32, ITEMS>(
            bias + 4 * u64::from(experts.first),
            experts.count,
            params.is_aligned != 0,
        ),
    }
}

/// Loads the token's logits for this lane's experts.
///
/// # Safety
///
/// `experts` must come from [`lane_experts`].
#[inline(always)]
pub(super) unsafe fn logits<const ITEMS: usize>(
    token: RouterToken<'_>,
    experts: LaneExpertRange,
) -> [f32; ITEMS] {
    // `params.scores` is the call's input, which this module calls the logits.
    let (params, offset) = (token.params, token.logit_offset(experts.first));
    let is_aligned = params.is_aligned != 0;
    if params.score_bytes == 4 {
        return load_elements::<u32, ITEMS>(params.scores + 4 * offset, experts.count, is_aligned)
            .map(f32::from_bits);
    }
    let bits = load_elements::<u16, ITEMS>(params.scores + 2 * offset, experts.count, is_aligned);
    // The last two arguments of `logit_from_bits` are the size of a logit in bytes, and whether it is a
    // `bf16` rather than an `f16`.
    if params.is_bf16 != 0 {
        bits.map(|bits| logit_from_bits(bits, 2, true))
    } else {
        bits.map(|bits| logit_from_bits(bits, 2, false))
    }
}

/// Loads `count` elements from `address`, and returns their bits. The remaining entries of the result repeat
/// the first element. If `is_aligned` is true, the elements are loaded in vectors of four, and the remaining
/// entries repeat the first vector.
///
/// # Safety
///
/// At least `count` elements must be readable at `address`, and at least one even if `count` is 0. If
/// `is_aligned` is true, `address` must be aligned to four elements, `count` must be a multiple of four, and
/// at least four elements must be readable.
#[inline(always)]
unsafe fn load_elements<T: Scalar, const ITEMS: usize>(
    address: u64,
    count: u32,
    is_aligned: bool,
) -> [u32; ITEMS] {
    let clamp_item = |item: usize| if (item as u32) < count { item as u64 } else { 0 };
    let elements = Global::<T>::new(address, count.max(if is_aligned { 4 } else { 1 }).into());
    if !is_aligned {
        return from_fn(|item| elements.load(clamp_item(item)).widen() as u32);
    }
    let mut bits = [0; ITEMS];
    for item in (0..ITEMS).step_by(4) {
        let vector = if T::BYTES == 4 {
            elements.load16(clamp_item(item)).0
        } else {
            let word = Global::<u64>::new(address + 2 * clamp_item(item), 1).load(0);
            from_fn(|i| u32::from((word >> (16 * i)) as u16))
        };
        (0..4).for_each(|i| bits[item + i] = vector[i]);
    }
    bits
}
