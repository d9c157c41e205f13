//! Step 2 of a [search](super): from the row to the list.

use super::histogram::TAIL_BUCKET;
use super::list::CutoffList;
use super::row::CutoffRow;
use super::state::CutoffBucket;
use crate::apps::sampling::tile::{for_each_flagged, item_mask_where};
use crate::apps::sampling::tile_cursor::TileBitmask;
use crate::arch::Scalar;
use crate::arch::float::multiply_add;
use crate::arch::thread::WARP_SIZE;
use cluster_topk_abi::sampling::SamplingRule;

/// Whether [`gather_bucket`] can find the tokens of a bucket, and may have room for them.
#[inline(always)]
pub(super) const fn can_gather(bucket: CutoffBucket) -> bool {
    (bucket.index != TAIL_BUCKET) & !bucket.is_overfull()
}

/// Fills the list with a bucket, unless it has no room. Returns this thread's tiles that reach the bucket.
///
/// # Safety
///
/// The whole group calls it together, with an empty list.
#[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
#[inline(always)]
pub(super) unsafe fn gather_bucket<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    bucket: u32,
    list: &mut CutoffList,
) -> Option<TileBitmask> {
    let push = list.push_fn();
    // It computes with floats, since a GPU compares at half their rate.
    let tiles = row.logits.visit_tiles_prefetched(row.remaining_tiles, move |tile, first| {
        let behind = tile.map(|logit| row.buckets.bucket_distance(logit, bucket));
        // The square of an integer is below 1 only for 0. PTX leaves the sign of a NaN open, but a mark too
        // many only costs time.
        let marks = item_mask_where(behind, |behind| multiply_add(behind, behind, -1.0).to_bits() >> 31);
        let mut has_room = true;
        for_each_flagged(tile, marks, |logit, item| {
            has_room = push(SamplingRule::sort_key(logit, first + item * WARP_SIZE))
        });
        has_room.then_some(behind.iter().fold(1f32, |least, &behind| least.min(behind)) <= 0.0)
    });
    list.all_gather().then_some(tiles)
}
