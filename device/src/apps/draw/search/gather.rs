//! Step 2 of a [search](super): from the row to the list.

use super::histogram::TAIL;
use super::list::List;
use super::row::Row;
use super::target::Bucket;
use crate::apps::draw::tile::{for_marked, marks_of};
use crate::apps::draw::walk::Tiles;
use crate::arch::Scalar;
use crate::arch::float::multiply_add;
use crate::arch::thread::WARP;
use cluster_topk_abi::sampling::DrawRule;

/// Whether [`gather`] can find the tokens of a bucket, and may have room for them.
#[inline(always)]
pub(super) const fn takes(bucket: Bucket) -> bool {
    (bucket.number != TAIL) & !bucket.is_crowded()
}

/// Fills the list with a bucket, unless it has no room. Returns this thread's tiles that reach the bucket.
///
/// # Safety
///
/// The whole group calls it together, with an empty list.
#[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
#[inline(always)]
pub(super) unsafe fn gather<K: Scalar>(row: &Row<'_, '_, K>, bucket: u32, list: &mut List) -> Option<Tiles> {
    let push = list.pusher();
    // It computes with floats, since a GPU compares at half their rate.
    let tiles = row.logits.stream(row.tiles, move |tile, first| {
        let behind = tile.map(|logit| row.buckets.behind(logit, bucket));
        // The square of an integer is below 1 only for 0. PTX leaves the sign of a NaN open, but a mark too
        // many only costs time.
        let marks = marks_of(behind, |behind| multiply_add(behind, behind, -1.0).to_bits() >> 31);
        let mut has_room = true;
        for_marked(tile, marks, |logit, item| has_room = push(DrawRule::place(logit, first + item * WARP)));
        has_room.then_some(behind.iter().fold(1f32, |least, &behind| least.min(behind)) <= 0.0)
    });
    list.join().then_some(tiles)
}
