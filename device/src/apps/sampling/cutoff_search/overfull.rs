//! The slow way of a [search](super) from the row to a list, for any bucket: one with more tokens than a list
//! has room for, or the tail. Each pass reads only the tiles that have any of the tokens that are left.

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

// The parts of an interval are buckets of a histogram.
const _: () = assert!(LogitInterval::MAX_PARTS <= TAIL_BUCKET);

/// The tokens that are left: those of a coarse bucket whose logits are `within` an interval.
#[derive(Clone, Copy)]
struct RemainingTokens {
    bucket: u32,
    interval: LogitInterval,
    /// This thread's tiles that may have any.
    tiles: TileBitmask,
}

impl RemainingTokens {
    #[inline(always)]
    fn contains<K: Scalar>(self, row: &CutoffRow<'_, '_, K>, logit: f32) -> bool {
        self.interval.contains(logit) & (row.bucket(logit) == self.bucket)
    }
}

/// Narrows the target's bucket until the list has the tokens that are left. If these are too many, and all
/// have one logit, it returns that instead.
///
/// # Safety
///
/// The whole group calls it together, when the coarse histogram has narrowed the target.
#[inline(always)]
pub(super) unsafe fn narrow_until_list_fits<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    list: &mut CutoffList,
    fine: &mut CutoffHistogram,
    target: &mut CutoffState,
    slot: &mut GroupReductionSlot,
) -> Option<f32> {
    let bucket = target.bucket();
    let mut left = RemainingTokens {
        bucket: bucket.index,
        interval: LogitInterval::ABOVE_NEG_INFINITY,
        tiles: row.remaining_tiles,
    };
    // Any other bucket that may have room has been tried.
    let mut may_have_room = (bucket.index == TAIL_BUCKET) & !bucket.is_overfull();
    loop {
        if may_have_room && gather_remaining(row, left, list) {
            return None;
        }
        fine.clear();
        left = shrink_to_fit(row, left, slot.sync_and_reuse());
        let RemainingTokens { interval, tiles, .. } = left;
        if !interval.has_multiple_values() {
            return Some(interval.max_logit);
        }
        // No other bucket has a logit within this interval.
        row.logits.visit_matching(
            tiles,
            |logit| interval.contains(logit),
            |logit, _| row.add_to_histogram(fine, interval.part_index(logit), logit),
        );
        fine.merge_across_group(true);
        fine.sum_runs(LogitInterval::MAX_PARTS);
        let part = fine.narrow_search(target);
        (left.interval, may_have_room) = (interval.part(part.index), !part.is_overfull());
    }
}

/// Fills the list with the tokens that are left, and says whether it had room.
///
/// # Safety
///
/// The whole group calls it together. A barrier has followed the last use of the list.
#[inline(always)]
unsafe fn gather_remaining<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    left: RemainingTokens,
    list: &mut CutoffList,
) -> bool {
    list.clear();
    group::sync();
    let mut has_room = true;
    row.logits.visit_matching(
        left.tiles,
        |logit| left.contains(row, logit),
        |logit, token| {
            has_room = has_room && list.push_fn()(SamplingRule::sort_key(logit, token));
        },
    );
    list.all_gather()
}

/// The same tokens, with the least interval and the fewest tiles. Most of a row may be left, so a tile has no
/// branch for each logit.
///
/// # Safety
///
/// That of a [`GroupReductionSlot`].
#[inline(always)]
unsafe fn shrink_to_fit<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    left: RemainingTokens,
    slot: GroupReductionSlot,
) -> RemainingTokens {
    let mut own = LogitInterval::EMPTY;
    let tiles = row.logits.visit_tiles(left.tiles, |tile, _| {
        let logits = tile.map(|logit| if left.contains(row, logit) { logit } else { f32::NAN });
        own = own.extended_by(logits, logits);
        logits.iter().fold(false, |any, logit| any | !logit.is_nan())
    });
    RemainingTokens { interval: own.union_over_group(slot), tiles: all_tiles_if_dense(tiles), ..left }
}
