//! Step 2 of the [cutoff search](super): gathers the tokens of one histogram bucket from the row into the
//! list.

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

/// Returns whether [`gather_bucket`] is worth trying. It cannot handle the tail bucket, which has no lower
/// end, and an overfull bucket would not fit in the list.
#[inline(always)]
pub(super) const fn can_gather(bucket: CutoffBucket) -> bool {
    (bucket.index != TAIL_BUCKET) & !bucket.is_overfull()
}

/// Gathers the sort keys of the tokens in `bucket` into the list. Returns this thread's tiles that have a
/// token in `bucket` or an earlier bucket, or `None` if any block's part of the list overflows.
///
/// # Safety
///
/// The whole group must call this together. The list must be empty, and `bucket` must come before the
/// [`TAIL_BUCKET`].
#[allow(clippy::disallowed_methods, reason = "NaNs should be ignored here")]
#[inline(always)]
pub(super) unsafe fn gather_bucket<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    bucket: u32,
    list: &mut CutoffList,
) -> Option<TileBitmask> {
    let push = list.push_fn();
    // The test for the bucket uses float arithmetic instead of comparisons, which a GPU executes at half the
    // rate.
    let tiles = row.logits.visit_tiles_prefetched(row.remaining_tiles, move |tile, first_token| {
        let distances = tile.map(|logit| row.buckets.bucket_distance(logit, bucket));
        // Each distance is a whole number of buckets, so distance² − 1 is negative only for the distance 0.
        // The sign bit therefore flags the tokens in `bucket`. PTX does not specify the sign of a NaN, so a
        // NaN may be flagged too, but that only costs time.
        let item_mask =
            item_mask_where(distances, |distance| multiply_add(distance, distance, -1.0).to_bits() >> 31);
        let mut fits = true;
        for_each_flagged(tile, item_mask, |logit, item| {
            fits = push(SamplingRule::sort_key(logit, first_token + item * WARP_SIZE))
        });
        // Stop if this block's part of the list is full. Otherwise flag the tile if it has a token in
        // `bucket` or an earlier bucket.
        fits.then_some(distances.iter().fold(1f32, |min, &distance| min.min(distance)) <= 0.0)
    });
    list.all_gather().then_some(tiles)
}
