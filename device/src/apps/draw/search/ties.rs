//! Tokens with one logit. They have the same units and are ordered by their indices, so it is enough to count
//! them.

use super::row::Row;
use super::target::Target;
use super::totals::is_accountant;
use crate::apps::draw::slots::GroupSlot;
use crate::apps::draw::tile::{TILE, WARP_TILE, marks_of};
use crate::apps::draw::{NO_TOKEN, THREADS, group};
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, block, opaque};
use crate::primitives::afresh;
use cluster_topk_abi::sampling::{DrawRule, Sums};

/// [Ends](Target::end_at) the search at the token that holds the limit, if the tokens that are left are those
/// with this logit. If logits have changed, there may be none, and the token is −1.
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
pub(super) unsafe fn select<K: Scalar>(
    row: &Row<'_, '_, K>,
    logit: f32,
    target: &mut Target,
    slot: &mut GroupSlot,
) {
    let units = || DrawRule::units_of(row.admitted_weight(logit));
    if is_accountant() {
        let (units, length) = (units(), opaque(row.logits.length()));
        target.skip_ties(target.before().most_equal_within(target.limit(), units, length));
    }
    let token = nth(row, logit, target, slot);
    if is_accountant() {
        let (units, skipped) = (units(), target.skipped_ties());
        let before = target.before().and(Sums::of_equal(skipped, units));
        target.end_at(DrawRule::place(logit, token), units, before.units);
    }
    block::sync();
}

/// The token with this logit that follows the [skipped](Target::skipped_ties) ones. Each warp counts those in
/// one stretch of the row, and the warp that has the token reads its stretch again.
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
unsafe fn nth<K: Scalar>(row: &Row<'_, '_, K>, logit: f32, target: &Target, slot: &mut GroupSlot) -> u32 {
    // Hidden, or the compiler would keep it in a register from the start of the search.
    let of_block = opaque(row.logits.length()).div_ceil(group::width().max(1));
    let length = of_block.div_ceil(THREADS * TILE) * WARP_TILE;
    let start = (group::rank() * THREADS + afresh::thread_index()) / WARP * length;
    let mut own = 0;
    row.logits.visit_in_order(start..start + length, |tile, _| {
        own += marks_of(tile, |other| (other == logit).into()).count_ones();
    });
    let before = slot.again().sum_before_warp(own);
    // The ties of this warp that are still to be skipped. Behind the token it wraps around.
    let mut to_skip = target.skipped_ties().wrapping_sub(before);
    let has_token = to_skip < warp::reduce_add(ALL, own);
    let mut token = NO_TOKEN;
    row.logits.visit_in_order(start..if has_token { start + length } else { start }, |tile, first| {
        let below = (1 << (first % WARP)) - 1;
        for (item, &other) in (0..).zip(&tile) {
            let lanes = warp::ballot(ALL, other == logit);
            let is_next = (other == logit) & ((lanes & below).count_ones() == to_skip);
            token = if is_next { first + item * WARP } else { token };
            to_skip = to_skip.wrapping_sub(lanes.count_ones());
        }
    });
    slot.again().least(token)
}

/// The number of tokens behind a place that have its logit.
///
/// # Safety
///
/// That of a [`GroupSlot`].
#[inline(always)]
pub(super) unsafe fn behind<K: Scalar>(row: &Row<'_, '_, K>, place: u64, slot: GroupSlot) -> u32 {
    let mut own = 0;
    row.logits.visit(
        row.tiles,
        |logit| logit == DrawRule::logit_at(place),
        |_, token| own += u32::from(token > place as u32),
    );
    slot.sum(own)
}
