//! Merging in host memory.

use super::accumulator::{AccumulatorChunk, lists_from_chunk};
use super::lists::IdMap;
use super::two_way_merge::try_merge_sorted;
use super::{Adding, Lists, MergeOutputs, MergeParams, Merging, NO_ID, checked_id, selection_spec};
use crate::call::{Call, EnvSpec};
use crate::cpu::{try_collect_vec, try_filled_vec};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::ids::IdRows;
use crate::job::impl_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::request::select;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::Mask;
use crate::validate::HostShape;
use core::hint::select_unpredictable;

impl_job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Merging<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);
impl_job!(['a, K: Key, E: Engine<HostMemory>, R, A, D, B] Adding<'a, '_, '_, K, HostMemory>: 'a, HostMemory, Env<E, R, A, D, B>);

impl<K: Key> Merging<'_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Job::plan) for selecting from the concatenated lists, assuming no empty
    /// slots.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`, except for errors about ids.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        self.validate()?;
        let (MergeParams { queries, k, .. }, places) = (self.params, self.lists.slots_per_query() as usize);
        let (mut keys, mut ids) =
            (try_filled_vec(K::zeroed(), queries * k)?, try_filled_vec(0, queries * k)?);
        env.engine.plan(
            &joined_selection_call(self.params, (self.lists.keys, places), None, &mut keys, &mut ids),
            &selection_spec(env.contract),
        )
    }

    /// Merges the lists, using the engine of `env` for the selection.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OutOfBounds`] for an invalid id, or an error of
    /// [`Request::run`](crate::Request::run). No output is written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        self.validate()?;
        join_and_select(
            &env.engine,
            &selection_spec(env.contract),
            self.params,
            &mut self.outputs,
            0,
            (self.lists, false),
        )
    }
}

impl<K: Key> Adding<'_, '_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Job::plan) for selecting from the chunk.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let goal = self.accumulator.params;
        let length = self.checked_row_len()?;
        let k = goal.k.min(length);
        let (mut keys, mut columns) =
            (try_filled_vec(K::zeroed(), goal.queries * k)?, try_filled_vec(0, goal.queries * k)?);
        self.chunk.with_selection_call(goal, length, &mut keys, &mut columns, |call| {
            env.engine.plan(&call, &selection_spec(env.contract))
        })
    }

    /// Selects from the chunk on the engine of `env`, and merges the result into the accumulator.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::OutOfBounds`] for an invalid id or a wrong number of rows, or an
    /// error of [`Request::run`](crate::Request::run). No output is written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let length = self.checked_row_len()?;
        let Self { accumulator, chunk, .. } = self;
        let (goal, held, spec) = (accumulator.params, accumulator.prior_len(), selection_spec(env.contract));
        let k = goal.k.min(length);
        let (mut keys, mut columns) =
            (try_filled_vec(K::zeroed(), goal.queries * k)?, try_filled_vec(0, goal.queries * k)?);
        chunk
            .with_selection_call(goal, length, &mut keys, &mut columns, |call| env.engine.run(call, &spec))?;
        let best = &mut accumulator.outputs;
        let has_two_lists =
            held > 0 && !keys.is_empty() && spec.contract == Contract::DEFAULT && !goal.by_magnitude;
        let ids = chunk.ids.map(IdRows::shorten_lifetime);
        let lists = lists_from_chunk(ids, chunk.first_id, [goal.queries, k], &keys, &columns);
        let is_merged = has_two_lists
            && try_merge_sorted(
                goal,
                (best.keys, best.ids),
                (&keys, &columns_to_ids(&lists.id_map, &columns, k)?),
            )?;
        if !is_merged {
            join_and_select(&env.engine, &spec, goal, best, held, (lists, true))?;
        }
        accumulator.record_chunk(length, chunk.ids.is_some());
        Ok(())
    }
}

/// The ids of `k` columns for each query of a checked chunk, so none is too large.
fn columns_to_ids(map: &IdMap<'_, HostMemory>, columns: &[i32], k: usize) -> Result<Vec<i64>, Error> {
    let offset = map.offset(0);
    let id =
        |query, column: i32| if column < 0 { NO_ID } else { map.map_id(offset, query, column.into()) as i64 };
    // Rows may have a single item, so one loop over all is much faster.
    if matches!(map, IdMap::Offsets(_)) {
        return try_collect_vec(columns.iter().map(|&column| id(0, column)));
    }
    let mut ids = try_filled_vec(NO_ID, columns.len())?;
    for (query, (ids, columns)) in ids.chunks_mut(k).zip(columns.chunks(k)).enumerate() {
        ids.iter_mut().zip(columns).for_each(|(to, &column)| *to = id(query, column));
    }
    Ok(ids)
}

impl<K: Key> AccumulatorChunk<'_, K, HostMemory> {
    /// Calls `then` with the [selection](Self::selection) from the places that hold items. The chunk is
    /// checked, and has rows of `length` keys.
    fn with_selection_call<T>(
        self,
        goal: MergeParams,
        length: usize,
        keys_out: &mut [K],
        columns_out: &mut [i32],
        then: impl FnOnce(Call<'_, '_, K, HostMemory>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let k = goal.k.min(length);
        let call = self.selection_call(goal, k, &mut *keys_out, &mut *columns_out);
        let dimensions = [goal.queries, length];
        let Some(ids) = self.ids.filter(|ids| k > 0 && ids.has_empty_slots(dimensions)) else {
            return then(call);
        };
        // The rows of the given mask must be checked before they are read.
        HostShape::resolve(&call)?;
        let marks = ids.build_id_mask(self.mask, dimensions)?;
        let masked = AccumulatorChunk {
            keys: self.keys.shorten_lifetime(),
            mask: Some(marks.as_mask()),
            ids: None,
            first_id: 0,
        };
        then(masked.selection_call(goal, k, keys_out, columns_out))
    }
}

/// The selection from joined rows of so many `places`, as far as the rows of `items` have their bits set. It
/// writes places for ids.
fn joined_selection_call<'i, 'o, K: Key>(
    goal: MergeParams,
    (keys, places): (&'i [K], usize),
    items: Option<&'i [u32]>,
    keys_out: &'o mut [K],
    places_out: &'o mut [i64],
) -> Call<'i, 'o, K, HostMemory> {
    let request = select(goal.direction, Segments::rows(keys, goal.queries, places), goal.k);
    let mut call = goal.apply_key_order(request.keys_and_indices(keys_out, places_out).call);
    call.eligibility.mask = items.map(|words| Mask::rows(words, places.div_ceil(32)));
    call
}

/// Selects from the first `held` places of each row of `best` and from the lists, into `best`. Only the keys
/// are joined: few ids are needed. A single list that `is_selected` under this `spec` is in order already.
fn join_and_select<K: Key>(
    engine: &impl Engine<HostMemory>,
    spec: &EnvSpec,
    goal: MergeParams,
    best: &mut MergeOutputs<'_, K, HostMemory>,
    held: usize,
    (lists, is_selected): (Lists<'_, K, HostMemory>, bool),
) -> Result<(), Error> {
    if goal.is_empty() {
        return Ok(());
    }
    let [parts, queries, length] = lists.shape;
    // Parts without places may be billions.
    let (parts, places) = (if length > 0 { parts } else { 0 }, held + parts * length);
    let map = &lists.id_map;
    let held_ids = try_collect_vec(best.ids[..queries * held].iter().copied())?;
    let (words, mut has_gaps) = (places.div_ceil(32), false);
    let mut items = try_filled_vec(u32::MAX, queries * words)?;
    let mut leave_out = |query: usize, place: usize| {
        items[query * words + place / 32] ^= 1 << (place % 32);
        has_gaps = true;
    };
    if held_ids.contains(&NO_ID) {
        (0..held_ids.len())
            .filter(|&at| held_ids[at] == NO_ID)
            .for_each(|at| leave_out(at / held, at % held));
    }
    for part in 0..parts {
        let (first, offset) = (part * queries * length, map.offset(part));
        let most = lists.ids.union(first..first + queries * length);
        let is_plain = matches!(map, IdMap::Offsets(_)) && most >= 0 && most != lists.empty_id;
        if is_plain && offset >= 0 && checked_id(most + offset).is_ok() {
            continue;
        }
        for (query, first) in (first..).step_by(length).take(queries).enumerate() {
            lists.ids.try_for_each(first..first + length, |at, listed| {
                if listed == lists.empty_id {
                    leave_out(query, held + part * length + at - first);
                    return Ok(());
                }
                checked_id(map.map_id(offset, query, listed)).map(drop)
            })?;
        }
    }
    if is_selected && held == 0 && places == goal.k && !has_gaps {
        best.keys[..queries * places].copy_from_slice(&lists.keys[..queries * places]);
        for (query, row) in best.ids.chunks_mut(places).take(queries).enumerate() {
            let listed = |at| lists.ids.get(query * places + at).unwrap_or(0);
            (0..).zip(row).for_each(|(at, to)| *to = map.map_id(map.offset(0), query, listed(at)) as i64);
        }
        return Ok(());
    }
    // For each place of the lists, where the first query has its id, and the offset of that.
    let (mut keys, mut origins) =
        (try_filled_vec(K::zeroed(), queries * places)?, try_filled_vec((0, 0), places - held)?);
    for (part, origins) in origins.chunks_mut(length.max(1)).enumerate() {
        let offset = map.offset(part) as i64;
        (part * queries * length..).zip(origins).for_each(|(at, origin)| *origin = (at, offset));
    }
    join_keys(best.keys, lists.keys, [parts, queries, length], (&mut keys, held));
    engine.run(
        joined_selection_call(goal, (&keys, places), has_gaps.then_some(&items), best.keys, best.ids),
        spec,
    )?;
    for (query, row) in best.ids.chunks_mut(goal.k).take(queries).enumerate() {
        let held_ids = &held_ids[query * held..][..held];
        for place in row.iter_mut().take_while(|place| **place != NO_ID) {
            // Both are read, since a branch on where an item comes from would often be mispredicted.
            let at = *place as usize;
            let listed = origins.get(at.saturating_sub(held)).map_or(0, |&(first, offset)| {
                map.map_id(offset.into(), query, lists.ids.get(first + query * length).unwrap_or(0)) as i64
            });
            let own = held_ids.get(at.min(held.wrapping_sub(1))).copied().unwrap_or(0);
            *place = select_unpredictable(at < held, own, listed);
        }
    }
    Ok(())
}

/// Fills a row for each query with `held` of the `best` keys, and then with its list of each part.
fn join_keys<K: Key>(
    best: &[K],
    lists: &[K],
    [parts, queries, length]: [usize; 3],
    (rows, held): (&mut [K], usize),
) {
    /// The short lists of neighbouring queries share a cache line, so a part copies so many together.
    const QUERIES_PER_TILE: usize = 16;
    let places = held + parts * length;
    if places == 0 {
        return;
    }
    for (first, rows) in (0..).step_by(QUERIES_PER_TILE).zip(rows.chunks_mut(QUERIES_PER_TILE * places)) {
        let count = QUERIES_PER_TILE.min(queries - first);
        let mut copy = |from: &[K], length: usize, place: usize| {
            let from = &from[first * length..][..count * length];
            match length {
                0 => {}
                // A copy of unknown length is a call.
                1 => (0..).zip(from).for_each(|(query, &key)| rows[query * places + place] = key),
                _ => (0..).zip(from.chunks_exact(length)).for_each(|(query, list)| {
                    rows[query * places + place..][..length].copy_from_slice(list);
                }),
            }
        };
        copy(best, held, 0);
        for part in 0..parts {
            copy(&lists[part * queries * length..], length, held + part * length);
        }
    }
}
