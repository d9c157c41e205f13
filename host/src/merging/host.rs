//! Merging in host memory.

use super::accumulator::lists_of_chunk;
use super::lists::IdMap;
use super::{Adding, Best, Goal, Lists, Merging, NO_ID, checked_id, spec};
use crate::call::Spec;
use crate::cpu::filled;
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;

job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Merging<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);
job!(['a, K: Key, E: Engine<HostMemory>, R, A, D, B] Adding<'a, '_, '_, K, HostMemory>: 'a, HostMemory, Env<E, R, A, D, B>);

impl<K: Key> Merging<'_, '_, K, HostMemory> {
    /// The [plan](crate::Job::plan) of the selection from the joined lists, if all their places hold items.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about ids.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        self.check()?;
        let (Goal { queries, k, .. }, places) = (self.goal, self.lists.places() as usize);
        let (ids, lengths) = (filled(0, queries * places)?, filled(places as u32, queries)?);
        let (mut keys_out, mut ids_out) = (filled(K::zeroed(), queries * k)?, filled(0, queries * k)?);
        env.engine.plan(
            &self.goal.selection(places, self.lists.keys, &ids, &lengths, &mut keys_out, &mut ids_out),
            &spec(env.contract),
        )
    }

    /// Merges, and selects on the engine of `env`.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run), and [`Error::OutOfBounds`] for an id. Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        self.check()?;
        join(&env.engine, &spec(env.contract), self.goal, &mut self.best, 0, self.lists)
    }
}

impl<K: Key> Adding<'_, '_, '_, K, HostMemory> {
    /// The [plan](crate::Job::plan) of the selection from the chunk.
    ///
    /// # Errors
    ///
    /// Those of `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let goal = self.accumulator.goal;
        let k = goal.k.min(self.checked()?);
        let (mut keys, mut columns) = (filled(K::zeroed(), goal.queries * k)?, filled(0, goal.queries * k)?);
        env.engine.plan(&self.chunk.selection(goal, k, &mut keys, &mut columns), &spec(env.contract))
    }

    /// Selects from the chunk on the engine of `env`, and merges the result with those so far.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run), [`Error::NotRows`], and [`Error::OutOfBounds`] for an id or the number of rows. Nothing is
    /// written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let length = self.checked()?;
        let Self { accumulator, chunk, .. } = self;
        let (goal, held, spec) = (accumulator.goal, accumulator.held(), spec(env.contract));
        let k = goal.k.min(length);
        let (mut keys, mut columns) = (filled(K::zeroed(), goal.queries * k)?, filled(0, goal.queries * k)?);
        env.engine.run(chunk.selection(goal, k, &mut keys, &mut columns), &spec)?;
        let lists = lists_of_chunk(chunk.ids, chunk.first_id, [goal.queries, k], &keys, &columns);
        join(&env.engine, &spec, goal, &mut accumulator.best, held, lists)?;
        accumulator.advance(length);
        Ok(())
    }
}

/// Selects from the first `held` places of each row of `best` and from the lists, into `best`.
fn join<K: Key>(
    engine: &impl Engine<HostMemory>,
    spec: &Spec,
    goal: Goal,
    best: &mut Best<'_, K, HostMemory>,
    held: usize,
    lists: Lists<'_, K, HostMemory>,
) -> Result<(), Error> {
    if goal.is_empty() {
        return Ok(());
    }
    let [parts, queries, length] = lists.shape;
    let places = held + parts * length;
    let (mut keys, mut ids) = (filled(K::zeroed(), queries * places)?, filled(0, queries * places)?);
    let mut lengths = filled(0u32, queries)?;
    for (query, count) in lengths.iter_mut().enumerate() {
        let mut push = |key: K, id: i64| {
            let at = query * places + *count as usize;
            (keys[at], ids[at]) = (key, id);
            *count += 1;
        };
        for at in (query * held..(query + 1) * held).filter(|&at| best.ids[at] != NO_ID) {
            push(best.keys[at], best.ids[at]);
        }
        // Parts without places may be billions.
        for part in 0..if length > 0 { parts } else { 0 } {
            let first = (part * queries + query) * length;
            lists.ids.try_for_each(first..first + length, |at, listed| {
                if listed != lists.no_id {
                    let id = match lists.map {
                        IdMap::Offsets(offsets) => listed + offsets.source.get(part).unwrap_or(0),
                        IdMap::Table(table) => table[listed as usize].into(),
                    };
                    push(lists.keys[at], checked_id(id)?);
                }
                Ok::<(), Error>(())
            })?;
        }
    }
    engine.run(goal.selection(places, &keys, &ids, &lengths, &mut *best.keys, &mut *best.ids), spec)
}
