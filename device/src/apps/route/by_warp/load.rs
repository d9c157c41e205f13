//! Which experts a lane holds, and their logits and biases.

use crate::apps::route::scores::Span;
use crate::apps::route::token::Token;
use crate::arch::global::Global;
use crate::arch::{Scalar, opaque, thread};
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::RouteParams;
use core::array::from_fn;

/// The group of this lane, and its experts in that group.
#[inline(always)]
pub(super) fn experts_of_lane<const ITEMS: usize>(params: &RouteParams) -> (u32, Span) {
    let (lane, items) = (thread::lane(), ITEMS as u32);
    let group = lane.wrapping_shr(params.lanes_log2);
    let within = (lane - group.wrapping_shl(params.lanes_log2)) * items;
    let count =
        if group < params.shape.groups { params.group_size.saturating_sub(within).min(items) } else { 0 };
    // A lane without experts loads the first, so that no load needs a branch.
    let first = if count > 0 { group * params.group_size + within } else { 0 };
    (group, Span { first, count, all: params.shape.experts })
}

/// The bits of a lane's biases.
///
/// # Safety
///
/// `params` describes live device memory, and `span` is that of [`experts_of_lane`].
#[inline(always)]
pub(super) unsafe fn biases<const ITEMS: usize>(params: &RouteParams, span: Span) -> [u32; ITEMS] {
    match params.bias {
        // Plain zeros would be written ahead of the branch.
        0 => [opaque(0); ITEMS],
        bias => load::<u32, ITEMS>(bias + 4 * u64::from(span.first), span.count, params.is_aligned != 0),
    }
}

/// A lane's logits.
///
/// # Safety
///
/// `span` is that of [`experts_of_lane`].
#[inline(always)]
pub(super) unsafe fn logits<const ITEMS: usize>(token: Token<'_>, span: Span) -> [f32; ITEMS] {
    let (params, at) = (token.params, token.element(span.first));
    let is_aligned = params.is_aligned != 0;
    if params.bytes == 4 {
        return load::<u32, ITEMS>(params.scores + 4 * at, span.count, is_aligned).map(f32::from_bits);
    }
    let bits = load::<u16, ITEMS>(params.scores + 2 * at, span.count, is_aligned);
    if params.is_bf16 != 0 {
        bits.map(|bits| widened(bits, 2, true))
    } else {
        bits.map(|bits| widened(bits, 2, false))
    }
}

/// The bits of `count` elements, then some of these again; for none, those of the first. Aligned elements are
/// read by fours.
///
/// # Safety
///
/// The elements lie at `address`: at least one, or if they are aligned a multiple of four and at least four.
#[inline(always)]
unsafe fn load<T: Scalar, const ITEMS: usize>(address: u64, count: u32, is_aligned: bool) -> [u32; ITEMS] {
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
