//! The slow path of the [cutoff search](super), for a bucket that cannot be gathered directly: the tail
//! bucket, or an *overfull* bucket, which has more tokens than the list can hold. It also handles a bucket
//! whose tokens have overflowed one block's part of the list.
//!
//! Each round divides the logits of the remaining tokens into parts, counts the parts in the fine histogram,
//! and keeps only the part with the cutoff token. The passes read only the tiles that contain one of the
//! remaining tokens.

use super::histogram::{CutoffHistogram, TAIL_BUCKET};
use super::list::CutoffList;
use super::row::CutoffRow;
use super::state::CutoffState;
use crate::apps::sampling::group;
use crate::apps::sampling::interval::LogitInterval;
use crate::apps::sampling::reduction::GroupReductionSlot;
use crate::apps::sampling::tile_cursor::{TileBitmask, all_tiles_if_dense};
use crate::arch::Scalar;
use cluster_topk_abi::sampling::SamplingRule;

// Each part of an interval needs its own histogram bucket before the tail.
const _: () = assert!(LogitInterval::MAX_PARTS <= TAIL_BUCKET);

/// The tokens that may still be the cutoff token: those in the coarse `bucket` whose logits are in
/// `interval`.
#[derive(Clone, Copy)]
struct RemainingTokens {
    bucket: u32,
    interval: LogitInterval,
    /// This thread's tiles that may contain such a token.
    tiles: TileBitmask,
}

impl RemainingTokens {
    #[inline(always)]
    fn contains<K: Scalar>(self, row: &CutoffRow<'_, '_, K>, logit: f32) -> bool {
        self.interval.contains(logit) & (row.bucket(logit) == self.bucket)
    }
}

/// Subdivides the cutoff token's bucket until the remaining tokens fit in the list, gathers them there, and
/// returns `None`. If the remaining tokens all have the same logit, it may return that logit instead, without
/// filling the list.
///
/// # Safety
///
/// The whole group must call this together, after the coarse histogram has narrowed `state` to one bucket.
#[inline(always)]
pub(super) unsafe fn narrow_until_list_fits<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    list: &mut CutoffList,
    fine: &mut CutoffHistogram,
    state: &mut CutoffState,
    slot: &mut GroupReductionSlot,
) -> Option<f32> {
    let bucket = state.bucket();
    let mut remaining = RemainingTokens {
        bucket: bucket.index,
        interval: LogitInterval::ABOVE_NEG_INFINITY,
        tiles: row.remaining_tiles,
    };
    // The caller has already tried to gather any bucket that might fit, except for the tail.
    let mut may_fit = (bucket.index == TAIL_BUCKET) & !bucket.is_overfull();
    loop {
        if may_fit && gather_remaining(row, remaining, list) {
            return None;
        }
        fine.clear();
        remaining = shrink_to_fit(row, remaining, slot.sync_and_reuse());
        let RemainingTokens { interval, tiles, .. } = remaining;
        if !interval.has_multiple_values() {
            return Some(interval.max_logit);
        }
        // The interval is inside the bucket after shrinking, so this pass need not test the bucket.
        row.logits.visit_matching(
            tiles,
            |logit| interval.contains(logit),
            |logit, _| row.add_to_histogram(fine, interval.part_index(logit), logit),
        );
        // Merge the counts as well as the weights.
        fine.merge_across_group(true);
        fine.sum_runs(LogitInterval::MAX_PARTS);
        let part = fine.narrow_search(state);
        (remaining.interval, may_fit) = (interval.part(part.index), !part.is_overfull());
    }
}

/// Gathers the remaining tokens into the list, and returns whether they all fitted.
///
/// # Safety
///
/// The whole group must call this together, and a barrier must have followed the last use of the list.
#[inline(always)]
unsafe fn gather_remaining<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    remaining: RemainingTokens,
    list: &mut CutoffList,
) -> bool {
    list.clear();
    group::sync();
    let mut fits = true;
    row.logits.visit_matching(
        remaining.tiles,
        |logit| remaining.contains(row, logit),
        |logit, token| {
            fits = fits && list.push_fn()(SamplingRule::sort_key(logit, token));
        },
    );
    list.all_gather()
}

/// Shrinks the interval and the tiles of `remaining` as far as possible without losing a token, and returns
/// the result. A warp that would still need many tiles keeps all of them. These tokens may still be most of
/// the row, so the pass avoids branches on individual logits.
///
/// # Safety
///
/// The conditions of [`GroupReductionSlot`] apply.
#[inline(always)]
unsafe fn shrink_to_fit<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    remaining: RemainingTokens,
    slot: GroupReductionSlot,
) -> RemainingTokens {
    let mut thread_range = LogitInterval::EMPTY;
    let tiles = row.logits.visit_tiles(remaining.tiles, |tile, _| {
        let logits = tile.map(|logit| if remaining.contains(row, logit) { logit } else { f32::NAN });
        thread_range = thread_range.extended_by(logits, logits);
        logits.iter().fold(false, |any, logit| any | !logit.is_nan())
    });
    RemainingTokens {
        interval: thread_range.union_over_group(slot),
        tiles: all_tiles_if_dense(tiles),
        ..remaining
    }
}
