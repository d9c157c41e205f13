//! The merge of an accumulator's items with those of a chunk, if both are sorted. A selection from the joined
//! lists would take twice as long.

use super::MergeParams;
use crate::cpu::{RankOrder, try_filled_vec};
use crate::error::Error;
use crate::key::Key;
use bytemuck::{Zeroable, cast, cast_slice, cast_slice_mut};
use core::hint::select_unpredictable;

/// Merges a sorted list for each query into the full rows of `keys` and `ids`, whose items come first among
/// equal keys. The lists are not empty.
///
/// Returns `false`, and writes nothing, if an id is negative, as that of an empty place is, or if a row is
/// not sorted: a caller may have resumed from any.
pub(super) fn try_merge_sorted<K: Key>(
    goal: MergeParams,
    (keys, ids): (&mut [K], &mut [i64]),
    (listed, listed_ids): (&[K], &[i64]),
) -> Result<bool, Error> {
    let (order, MergeParams { queries, k, .. }) =
        (RankOrder::new::<K>(K::TYPE, goal.direction, goal.nan_order), goal);
    // A choice between two floats would be a branch.
    let (keys, listed): (&mut [K::Ordered], &[K::Ordered]) =
        (cast_slice_mut(&mut keys[..queries * k]), cast_slice(listed));
    let rank = |bits: K::Ordered| order.rank(cast::<_, K>(bits));
    let (ids, length) = (&mut ids[..queries * k], listed.len() / queries);
    let has_negative = |ids: &[i64]| ids.iter().fold(0, |all, id| all | id) < 0;
    let is_sorted = |row: &[K::Ordered]| {
        row.array_windows().fold(true, |all, &[one, next]| all & (rank(one) >= rank(next)))
    };
    if has_negative(ids) || has_negative(listed_ids) || k > 1 && !keys.chunks_exact(k).all(is_sorted) {
        return Ok(false);
    }
    let mut merged = try_filled_vec((K::Ordered::zeroed(), 0), k)?;
    let rows = keys.chunks_exact_mut(k).zip(ids.chunks_exact_mut(k));
    for ((keys, ids), (listed, listed_ids)) in
        rows.zip(listed.chunks_exact(length).zip(listed_ids.chunks_exact(length)))
    {
        let (mut held, mut taken) = (0, 0);
        for to in &mut merged {
            // Both are read, since a branch on where an item comes from would often be mispredicted.
            let at = taken.min(length - 1);
            let is_new = (taken < length) & (rank(listed[at]) > rank(keys[held]));
            *to = (
                select_unpredictable(is_new, listed[at], keys[held]),
                select_unpredictable(is_new, listed_ids[at], ids[held]),
            );
            (held, taken) = (held + usize::from(!is_new), taken + usize::from(is_new));
        }
        for ((key, id), &item) in keys.iter_mut().zip(ids).zip(&merged) {
            (*key, *id) = item;
        }
    }
    Ok(true)
}
