//! The slow way of a [search](super) from the row to a list, for any bucket: one with more tokens than a list
//! has room for, or the tail. Each pass reads only the tiles that have any of the tokens that are left.

use super::histogram::{Histogram, TAIL};
use super::list::List;
use super::row::Row;
use super::target::Target;
use crate::apps::draw::group;
use crate::apps::draw::interval::Interval;
use crate::apps::draw::slots::GroupSlot;
use crate::apps::draw::walk::{Tiles, aligned};
use crate::arch::Scalar;
use cluster_topk_abi::sampling::DrawRule;

// The parts of an interval are buckets of a histogram.
const _: () = assert!(Interval::PARTS <= TAIL);

/// The tokens that are left: those of a coarse bucket whose logits are `within` an interval.
#[derive(Clone, Copy)]
struct Left {
    bucket: u32,
    within: Interval,
    /// This thread's tiles that may have any.
    tiles: Tiles,
}

impl Left {
    #[inline(always)]
    fn has<K: Scalar>(self, row: &Row<'_, '_, K>, logit: f32) -> bool {
        self.within.contains(logit) & (row.bucket(logit) == self.bucket)
    }
}

/// Narrows the target's bucket until the list has the tokens that are left. If these are too many, and all
/// have one logit, it returns that instead.
///
/// # Safety
///
/// The whole group calls it together, when the coarse histogram has narrowed the target.
#[inline(always)]
pub(super) unsafe fn narrow<K: Scalar>(
    row: &Row<'_, '_, K>,
    list: &mut List,
    fine: &mut Histogram,
    target: &mut Target,
    slot: &mut GroupSlot,
) -> Option<f32> {
    let bucket = target.bucket();
    let mut left = Left { bucket: bucket.number, within: Interval::POSSIBLE, tiles: row.tiles };
    // Any other bucket that may have room has been tried.
    let mut may_have_room = (bucket.number == TAIL) & !bucket.is_crowded();
    loop {
        if may_have_room && gather(row, left, list) {
            return None;
        }
        fine.clear();
        left = tightened(row, left, slot.again());
        let Left { within, tiles, .. } = left;
        if !within.has_several() {
            return Some(within.largest);
        }
        // No other bucket has a logit within this interval.
        row.logits.visit(
            tiles,
            |logit| within.contains(logit),
            |logit, _| row.add(fine, within.part_of(logit), logit),
        );
        fine.merge(true);
        fine.finish(Interval::PARTS);
        let part = fine.narrow(target);
        (left.within, may_have_room) = (within.part(part.number), !part.is_crowded());
    }
}

/// Fills the list with the tokens that are left, and says whether it had room.
///
/// # Safety
///
/// The whole group calls it together. A barrier has followed the last use of the list.
#[inline(always)]
unsafe fn gather<K: Scalar>(row: &Row<'_, '_, K>, left: Left, list: &mut List) -> bool {
    list.clear();
    group::sync();
    let mut has_room = true;
    row.logits.visit(
        left.tiles,
        |logit| left.has(row, logit),
        |logit, token| {
            has_room = has_room && list.pusher()(DrawRule::place(logit, token));
        },
    );
    list.join()
}

/// The same tokens, with the least interval and the fewest tiles. Most of a row may be left, so a tile has no
/// branch for each logit.
///
/// # Safety
///
/// That of a [`GroupSlot`].
#[inline(always)]
unsafe fn tightened<K: Scalar>(row: &Row<'_, '_, K>, left: Left, slot: GroupSlot) -> Left {
    let mut own = Interval::EMPTY;
    let tiles = row.logits.visit_tiles(left.tiles, |tile, _| {
        let logits = tile.map(|logit| if left.has(row, logit) { logit } else { f32::NAN });
        own = own.with(logits, logits);
        logits.iter().fold(false, |any, logit| any | !logit.is_nan())
    });
    Left { within: own.of_group(slot), tiles: aligned(tiles), ..left }
}
