//! Step 2 of a [search](super): from the row to a list.

use super::histogram::TAIL;
use super::list::Lists;
use super::row::Row;
use super::target::Bucket;
use crate::arch::Scalar;
use cluster_topk_abi::params::DrawRule;

/// Whether [`gather`] can find the tokens of a bucket, and may have room for them.
#[inline(always)]
pub(super) const fn takes(bucket: Bucket) -> bool {
    (bucket.number != TAIL) & !bucket.is_crowded()
}

/// Fills the list 0 with the bucket `one`, and with two `LISTS` the list 1 with the `other`, if that differs.
/// It fails if a list has no room.
///
/// # Safety
///
/// The whole group calls it together, with empty lists.
#[inline(always)]
pub(super) unsafe fn gather<K: Scalar, const LISTS: usize>(
    row: &Row<'_, '_, K>,
    [one, other]: [u32; 2],
    lists: &mut Lists,
) -> bool {
    let (push, marks) = (lists.pusher(), |tile| row.buckets.marks(tile, [one, other]));
    row.logits.stream(row.tiles, marks, move |logit, token| {
        let number = LISTS > 1 && row.bucket(logit) != one;
        push(number.into(), DrawRule::place(logit, token))
    });
    lists.join::<LISTS>()
}
