//! Which experts a lane holds, and their logits and biases.

use crate::apps::route::scores::LaneExpertRange;
use crate::apps::route::token::RouterToken;
use crate::arch::global::Global;
use crate::arch::{Scalar, opaque, thread};
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::RouteParams;
use core::array::from_fn;

/// The group of this lane, and its experts in that group.
#[inline(always)]
pub(super) fn lane_experts<const ITEMS: usize>(params: &RouteParams) -> (u32, LaneExpertRange) {
    let (lane, items) = (thread::lane(), ITEMS as u32);
    let group = lane.wrapping_shr(params.lanes_per_group_log2);
    let within = (lane - group.wrapping_shl(params.lanes_per_group_log2)) * items;
    let count =
        if group < params.shape.groups { params.group_size.saturating_sub(within).min(items) } else { 0 };
    // A lane without experts loads the first, so that no load needs a branch.
    let first = if count > 0 { group * params.group_size + within } else { 0 };
    (group, LaneExpertRange { first, count, total: params.shape.experts })
}

/// The bits of a lane's biases.
///
/// # Safety
///
/// `params` describes live device memory, and `span` is that of [`lane_experts`].
#[inline(always)]
pub(super) unsafe fn biases<const ITEMS: usize>(params: &RouteParams, span: LaneExpertRange) -> [u32; ITEMS] {
    match params.bias {
        // Plain zeros would be written ahead of the branch.
        0 => [opaque(0); ITEMS],
        bias => {
            load_elements::<u32, ITEMS>(bias + 4 * u64::from(span.first), span.count, params.is_aligned != 0)
        }
    }
}

/// A lane's logits.
///
/// # Safety
///
/// `span` is that of [`lane_experts`].
#[inline(always)]
pub(super) unsafe fn logits<const ITEMS: usize>(
    token: RouterToken<'_>,
    span: LaneExpertRange,
) -> [f32; ITEMS] {
    let (params, at) = (token.params, token.logit_offset(span.first));
    let is_aligned = params.is_aligned != 0;
    if params.score_bytes == 4 {
        return load_elements::<u32, ITEMS>(params.scores + 4 * at, span.count, is_aligned)
            .map(f32::from_bits);
    }
    let bits = load_elements::<u16, ITEMS>(params.scores + 2 * at, span.count, is_aligned);
    if params.is_bf16 != 0 {
        bits.map(|bits| logit_from_bits(bits, 2, true))
    } else {
        bits.map(|bits| logit_from_bits(bits, 2, false))
    }
}

/// The bits of `count` elements, then some of these again; for none, those of the first. Aligned elements are
/// read by fours.
///
/// # Safety
///
/// The elements lie at `address`: at least one, or if they are aligned a multiple of four and at least four.
#[inline(always)]
unsafe fn load_elements<T: Scalar, const ITEMS: usize>(
    address: u64,
    count: u32,
    is_aligned: bool,
) -> [u32; ITEMS] {
    let place = |item: usize| if (item as u32) < count { item as u64 } else { 0 };
    let elements = Global::<T>::new(address, count.max(if is_aligned { 4 } else { 1 }).into());
    if !is_aligned {
        return from_fn(|item| elements.load(place(item)).widen() as u32);
    }
    let mut bits = [0; ITEMS];
    for item in (0..ITEMS).step_by(4) {
        let four = if T::BYTES == 4 {
            elements.load16(place(item)).0
        } else {
            let word = Global::<u64>::new(address + 2 * place(item), 1).load(0);
            from_fn(|nth| u32::from((word >> (16 * nth)) as u16))
        };
        (0..4).for_each(|nth| bits[item + nth] = four[nth]);
    }
    bits
}
