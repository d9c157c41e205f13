//! Merging in host memory.
//!
//! A [`Merging`] call starts from the caller's lists. An [`Adding`] call first selects the best items of its
//! chunk, which gives one list per query. The accumulator's earlier results compete with that list. Each
//! query has `prior_len` slots of them, which is either 0 or `k`.
//!
//! For each query, the earlier results (if any) and the lists are concatenated into a *joined row*. A
//! selection then picks the best `k` slots of each joined row. Where possible, an `Adding` call takes the
//! faster [two-way merge](super::two_way_merge) instead.

use super::accumulator::{AccumulatorChunk, lists_from_chunk};
use super::lists::IdMap;
use super::two_way_merge::try_merge_sorted;
use super::{Adding, Lists, MergeOutputs, MergeParams, Merging, NO_ID, checked_id, selection_spec};
use crate::call::{Call, EnvSpec};
use crate::cpu::{try_collect_vec, try_filled_vec};
use crate::env::Engine;
use crate::error::Error;
use crate::ids::IdRows;
use crate::job::impl_host_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::request::select;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::Mask;
use crate::validate::HostShape;
use core::hint::select_unpredictable;

impl_host_job! {
    ['o, K: Key] Merging<'_, 'o, K, HostMemory>: 'o;

    /// Returns the [plan](crate::Job::plan) for selecting from the concatenated lists, assuming no empty
    /// slots.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`, except for errors about ids.
    fn plan;

    /// Merges the lists, using the engine of `env` for the selection.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OutOfBounds`] for an invalid id, or an error of
    /// [`Request::run`](crate::Request::run). No output is written in that case.
    fn run;
}

impl<K: Key> Merging<'_, '_, K, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<Plan, Error> {
        self.validate()?;
        let MergeParams { queries, k, .. } = self.params;
        let row_len = self.lists.slots_per_query() as usize;
        let mut keys = try_filled_vec(K::zeroed(), queries * k)?;
        let mut slots = try_filled_vec(0, queries * k)?;
        // Planning reads no keys, so the lists can stand in for the joined rows, which have the same size.
        let call = joined_selection_call(self.params, self.lists.keys, row_len, None, &mut keys, &mut slots);
        engine.plan(&call, &selection_spec(contract))
    }

    fn run_on(mut self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<(), Error> {
        self.validate()?;
        let spec = selection_spec(contract);
        let (prior_len, is_in_output_order) = (0, false);
        join_and_select(
            engine,
            &spec,
            self.params,
            &mut self.outputs,
            prior_len,
            self.lists,
            is_in_output_order,
        )
    }
}

impl_host_job! {
    ['a, K: Key] Adding<'a, '_, '_, K, HostMemory>: 'a;

    /// Returns the [plan](crate::Job::plan) for selecting from the chunk.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects from the chunk on the engine of `env`, and merges the result into the accumulator.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::MixedIds`], [`Error::OutOfBounds`] for an invalid id or a wrong
    /// number of rows, or an error of [`Request::run`](crate::Request::run). No output is written in that
    /// case.
    fn run;
}

impl<K: Key> Adding<'_, '_, '_, K, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<Plan, Error> {
        let params = self.accumulator.params;
        let length = self.checked_row_len()?;
        let k = params.k.min(length);
        let mut keys = try_filled_vec(K::zeroed(), params.queries * k)?;
        let mut columns = try_filled_vec(0, params.queries * k)?;
        self.chunk.with_selection_call(params, length, &mut keys, &mut columns, |call| {
            engine.plan(&call, &selection_spec(contract))
        })
    }

    fn run_on(self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<(), Error> {
        let length = self.checked_row_len()?;
        let Self { accumulator, chunk, .. } = self;
        let params = accumulator.params;
        let prior_len = accumulator.prior_len();
        let spec = selection_spec(contract);

        // Select the best items of the chunk.
        let k = params.k.min(length);
        let mut keys = try_filled_vec(K::zeroed(), params.queries * k)?;
        let mut columns = try_filled_vec(0, params.queries * k)?;
        chunk.with_selection_call(params, length, &mut keys, &mut columns, |call| engine.run(call, &spec))?;

        // Combine them with the earlier results, by a two-way merge if possible. That merge needs both lists
        // sorted by key, prefers the earlier of two equal keys, and cannot compare magnitudes.
        let outputs = &mut accumulator.outputs;
        let can_try_two_way_merge =
            prior_len > 0 && !keys.is_empty() && spec.contract == Contract::DEFAULT && !params.by_magnitude;
        let ids = chunk.ids.map(IdRows::shorten_lifetime);
        let lists = lists_from_chunk(ids, chunk.first_id, [params.queries, k], &keys, &columns);
        let is_merged = can_try_two_way_merge
            && try_merge_sorted(
                params,
                (outputs.keys, outputs.ids),
                (&keys, &columns_to_ids(&lists.id_map, &columns, k)?),
            )?;
        if !is_merged {
            let is_in_output_order = true;
            join_and_select(engine, &spec, params, outputs, prior_len, lists, is_in_output_order)?;
        }
        accumulator.record_chunk(length, chunk.ids.is_some());
        Ok(())
    }
}

/// Translates the `k` selected columns of each query to ids. Padding becomes [`NO_ID`]. The chunk must have
/// been validated, which ensures that no id overflows.
fn columns_to_ids(id_map: &IdMap<'_, HostMemory>, columns: &[i32], k: usize) -> Result<Vec<i64>, Error> {
    let offset = id_map.offset(0);
    let column_id = |query, column: i32| {
        if column < 0 { NO_ID } else { id_map.map_id(offset, query, column.into()) as i64 }
    };
    // An offset is the same for all queries. One flat loop is much faster, since `k` may be as small as 1.
    if matches!(id_map, IdMap::Offsets(_)) {
        return try_collect_vec(columns.iter().map(|&column| column_id(0, column)));
    }
    let mut ids = try_filled_vec(NO_ID, columns.len())?;
    for (query, (ids, columns)) in ids.chunks_mut(k).zip(columns.chunks(k)).enumerate() {
        ids.iter_mut().zip(columns).for_each(|(id, &column)| *id = column_id(query, column));
    }
    Ok(ids)
}

impl<K: Key> AccumulatorChunk<'_, K, HostMemory> {
    /// Calls `use_call` with the chunk's [selection](Self::selection_call), masked so that it skips the empty
    /// columns. The chunk must have been validated, and has rows of `length` keys.
    fn with_selection_call<T>(
        self,
        params: MergeParams,
        length: usize,
        keys_out: &mut [K],
        columns_out: &mut [i32],
        use_call: impl FnOnce(Call<'_, '_, K, HostMemory>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let k = params.k.min(length);
        let call = self.selection_call(params, k, &mut *keys_out, &mut *columns_out);
        let dimensions = [params.queries, length];
        let Some(ids) = self.ids.filter(|ids| k > 0 && ids.has_empty_columns(dimensions)) else {
            return use_call(call);
        };
        // Validate the rows of the caller's mask before `build_id_mask` reads them.
        HostShape::resolve(&call)?;
        let id_mask = ids.build_id_mask(self.mask, dimensions)?;
        let masked = AccumulatorChunk {
            keys: self.keys.shorten_lifetime(),
            mask: Some(id_mask.as_mask()),
            ids: None,
            first_id: 0,
        };
        use_call(masked.selection_call(params, k, keys_out, columns_out))
    }
}

/// Returns the selection from the joined rows, which have `row_len` slots each. It skips the slots whose bit
/// in `slot_mask` is clear, and writes the selected keys and their slot indices.
fn joined_selection_call<'i, 'o, K: Key>(
    params: MergeParams,
    joined_keys: &'i [K],
    row_len: usize,
    slot_mask: Option<&'i [u32]>,
    keys_out: &'o mut [K],
    slots_out: &'o mut [i64],
) -> Call<'i, 'o, K, HostMemory> {
    let request = select(params.direction, Segments::rows(joined_keys, params.queries, row_len), params.k);
    let mut call = params.apply_key_order(request.keys_and_indices(keys_out, slots_out).call);
    call.eligibility.mask = slot_mask.map(|words| Mask::rows(words, row_len.div_ceil(32)));
    call
}

/// Selects each query's best `k` items from its `prior_len` earlier results and its lists, and writes them to
/// `outputs`. The earlier results are read from `outputs`, and `prior_len` is either 0 or `k`.
///
/// Only the keys are joined. The ids are looked up afterwards, because few of them are needed.
///
/// `is_in_output_order` means that `lists` has a single part, which a selection with this `spec` has written.
/// Its items then already have the order that the outputs need, so they can sometimes just be copied.
fn join_and_select<K: Key>(
    engine: &impl Engine<HostMemory>,
    spec: &EnvSpec,
    params: MergeParams,
    outputs: &mut MergeOutputs<'_, K, HostMemory>,
    prior_len: usize,
    lists: Lists<'_, K, HostMemory>,
    is_in_output_order: bool,
) -> Result<(), Error> {
    if params.is_empty() {
        return Ok(());
    }
    let [parts, queries, length] = lists.shape;
    let row_len = prior_len + parts * length;
    // If the lists have length 0, nothing limits the number of parts, so avoid looping over them.
    let parts = if length > 0 { parts } else { 0 };
    let id_map = &lists.id_map;
    let prior_ids = try_collect_vec(outputs.ids[..queries * prior_len].iter().copied())?;

    // Validate the ids, and build a bitmask of the slots that are not empty.
    let words_per_row = row_len.div_ceil(32);
    let mut slot_mask = try_filled_vec(u32::MAX, queries * words_per_row)?;
    let mut has_empty_slots = false;
    let mut mark_empty = |query: usize, slot: usize| {
        // No slot is marked twice, so the XOR always clears its bit.
        slot_mask[query * words_per_row + slot / 32] ^= 1 << (slot % 32);
        has_empty_slots = true;
    };
    if prior_ids.contains(&NO_ID) {
        (0..prior_ids.len())
            .filter(|&i| prior_ids[i] == NO_ID)
            .for_each(|i| mark_empty(i / prior_len, i % prior_len));
    }
    for part in 0..parts {
        let (part_start, offset) = (part * queries * length, id_map.offset(part));
        // The bitwise OR of a part's ids is fast to compute, and usually saves checking them one by one. An
        // empty slot's id has all bits set, so it makes the OR equal to `empty_id`. If the OR is not
        // negative, it is also an upper bound of the ids. If the offset can be added to that bound without
        // overflow, it can be added to every id.
        let id_bits = lists.ids.bitwise_or(part_start..part_start + queries * length);
        let has_no_empty_slot = id_bits >= 0 && id_bits != lists.empty_id;
        if matches!(id_map, IdMap::Offsets(_))
            && has_no_empty_slot
            && offset >= 0
            && checked_id(id_bits + offset).is_ok()
        {
            continue;
        }
        for (query, list_start) in (part_start..).step_by(length).take(queries).enumerate() {
            lists.ids.try_for_each(list_start..list_start + length, |position, list_id| {
                if list_id == lists.empty_id {
                    mark_empty(query, prior_len + part * length + position - list_start);
                    return Ok(());
                }
                checked_id(id_map.map_id(offset, query, list_id)).map(drop)
            })?;
        }
    }

    // If the first chunk has produced `k` items for every query, these already are the result.
    if is_in_output_order && prior_len == 0 && row_len == params.k && !has_empty_slots {
        outputs.keys[..queries * row_len].copy_from_slice(&lists.keys[..queries * row_len]);
        for (query, row) in outputs.ids.chunks_mut(row_len).take(queries).enumerate() {
            let list_id = |slot| lists.ids.get(query * row_len + slot).unwrap_or(0);
            (0..)
                .zip(row)
                .for_each(|(slot, id)| *id = id_map.map_id(id_map.offset(0), query, list_id(slot)) as i64);
        }
        return Ok(());
    }

    let mut joined_keys = try_filled_vec(K::zeroed(), queries * row_len)?;
    // `origins` tells where to find the id of each slot that comes from a list. An entry holds the position
    // of that id in `lists.ids` for query 0, and the id offset of the slot's part. For any other query, the
    // position is `query * length` larger.
    let mut origins = try_filled_vec((0, 0), row_len - prior_len)?;
    for (part, origins) in origins.chunks_mut(length.max(1)).enumerate() {
        let offset = id_map.offset(part) as i64;
        (part * queries * length..).zip(origins).for_each(|(position, origin)| *origin = (position, offset));
    }
    join_keys(outputs.keys, prior_len, lists.keys, [parts, queries, length], &mut joined_keys);
    let slot_mask = has_empty_slots.then_some(&slot_mask[..]);
    engine.run(
        joined_selection_call(params, &joined_keys, row_len, slot_mask, outputs.keys, outputs.ids),
        spec,
    )?;

    // The selection has written slot indices to the id output. Replace each of them with the slot's id.
    for (query, row) in outputs.ids.chunks_mut(params.k).take(queries).enumerate() {
        let prior_ids = &prior_ids[query * prior_len..][..prior_len];
        // The selection pads a short row with the index −1, which equals `NO_ID` and so can stay.
        for entry in row.iter_mut().take_while(|entry| **entry != NO_ID) {
            // Look up the slot both as an earlier result and as a list item, because a branch between the two
            // would often be mispredicted. The lookup that does not apply has its index clamped, and its
            // result is discarded.
            let slot = *entry as usize;
            let new_id = origins.get(slot.saturating_sub(prior_len)).map_or(0, |&(position, offset)| {
                id_map.map_id(offset.into(), query, lists.ids.get(position + query * length).unwrap_or(0))
                    as i64
            });
            let prior_id = prior_ids.get(slot.min(prior_len.wrapping_sub(1))).copied().unwrap_or(0);
            *entry = select_unpredictable(slot < prior_len, prior_id, new_id);
        }
    }
    Ok(())
}

/// Writes the keys of each query's joined row: its `prior_len` earlier results, followed by its list from
/// each part.
fn join_keys<K: Key>(
    prior_keys: &[K],
    prior_len: usize,
    list_keys: &[K],
    [parts, queries, length]: [usize; 3],
    joined_keys: &mut [K],
) {
    /// The number of consecutive queries whose lists are copied together, because short lists share cache
    /// lines.
    const QUERIES_PER_TILE: usize = 16;
    let row_len = prior_len + parts * length;
    if row_len == 0 {
        return;
    }
    let tiles = joined_keys.chunks_mut(QUERIES_PER_TILE * row_len);
    for (first_query, rows) in (0..).step_by(QUERIES_PER_TILE).zip(tiles) {
        let query_count = QUERIES_PER_TILE.min(queries - first_query);
        let mut copy_lists = |source: &[K], length: usize, first_slot: usize| {
            let source = &source[first_query * length..][..query_count * length];
            match length {
                0 => {}
                // Avoid a call to `memcpy` for each key.
                1 => (0..).zip(source).for_each(|(query, &key)| rows[query * row_len + first_slot] = key),
                _ => (0..).zip(source.chunks_exact(length)).for_each(|(query, list)| {
                    rows[query * row_len + first_slot..][..length].copy_from_slice(list);
                }),
            }
        };
        copy_lists(prior_keys, prior_len, 0);
        for part in 0..parts {
            copy_lists(&list_keys[part * queries * length..], length, prior_len + part * length);
        }
    }
}
