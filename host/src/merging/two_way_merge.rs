//! The fast path for adding a chunk in host memory: a two-way merge of the accumulator's sorted results with
//! the chunk's sorted items. A selection from their concatenation would take twice as long.

use super::MergeParams;
use crate::cpu::{RankOrder, try_filled_vec};
use crate::error::Error;
use crate::key::Key;
use bytemuck::{Zeroable, cast, cast_slice, cast_slice_mut};
use core::hint::select_unpredictable;

/// Merges each query's sorted list of new items into its earlier results, and keeps the best `k`. The earlier
/// results are in `keys` and `ids`, which are overwritten. Among equal keys, the earlier results come first.
/// The new lists must not be empty.
///
/// Returns `false` and writes nothing if any id is negative, which includes empty slots, or if a row of
/// `keys` is not sorted. A row can be unsorted because the caller may resume from arbitrary results.
pub(super) fn try_merge_sorted<K: Key>(
    params: MergeParams,
    (keys, ids): (&mut [K], &mut [i64]),
    (new_keys, new_ids): (&[K], &[i64]),
) -> Result<bool, Error> {
    let MergeParams { queries, k, direction, nan_order, .. } = params;
    let order = RankOrder::new::<K>(K::TYPE, direction, nan_order);
    // Handle the keys as integers, because selecting one of two floats would compile to a branch.
    let keys: &mut [K::Ordered] = cast_slice_mut(&mut keys[..queries * k]);
    let new_keys: &[K::Ordered] = cast_slice(new_keys);
    // A better key has a larger rank.
    let rank = |bits: K::Ordered| order.rank(cast::<_, K>(bits));
    let (ids, new_len) = (&mut ids[..queries * k], new_keys.len() / queries);
    // The OR of the ids has its sign bit set if any id is negative.
    let has_negative = |ids: &[i64]| ids.iter().fold(0, |bits, id| bits | id) < 0;
    // Unlike `all`, the fold has no early exit, and so no branch for each key.
    let is_sorted = |row: &[K::Ordered]| {
        row.array_windows().fold(true, |is_sorted, &[key, next]| is_sorted & (rank(key) >= rank(next)))
    };
    if has_negative(ids) || has_negative(new_ids) || k > 1 && !keys.chunks_exact(k).all(is_sorted) {
        return Ok(false);
    }
    let mut merged = try_filled_vec((K::Ordered::zeroed(), 0), k)?;
    let rows = keys.chunks_exact_mut(k).zip(ids.chunks_exact_mut(k));
    for ((keys, ids), (new_keys, new_ids)) in
        rows.zip(new_keys.chunks_exact(new_len).zip(new_ids.chunks_exact(new_len)))
    {
        let (mut prior_index, mut new_index) = (0, 0);
        for item in &mut merged {
            // Read from both lists, because a branch on the source of each item would often be mispredicted.
            // Only the index into the new list needs clamping, because there are `k` earlier results and only
            // `k` iterations.
            let clamped_index = new_index.min(new_len - 1);
            let is_new = (new_index < new_len) & (rank(new_keys[clamped_index]) > rank(keys[prior_index]));
            *item = (
                select_unpredictable(is_new, new_keys[clamped_index], keys[prior_index]),
                select_unpredictable(is_new, new_ids[clamped_index], ids[prior_index]),
            );
            (prior_index, new_index) = (prior_index + usize::from(!is_new), new_index + usize::from(is_new));
        }
        for ((key, id), &item) in keys.iter_mut().zip(ids).zip(&merged) {
            (*key, *id) = item;
        }
    }
    Ok(true)
}
