//! Merging in device memory: the kernel `join_lists` copies the items into the workspace, and a selection writes the outputs.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::accumulator::{Chunk, lists_of_chunk};
use super::lists::IdMap;
use super::{Adding, Best, Goal, Lists, Merging, spec};
use crate::call::{Call, Spec};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, DeviceViewMut, Gpu, Lifetimes, Part, Scratch};
use crate::key::Key;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{JoinParams, ScalarSource, ScalarType};
use cluster_topk_abi::plan::KernelName;

/// What is joined with the held items.
#[derive(Clone, Copy)]
enum New<'i, K: Key> {
    Lists(Lists<'i, K, DeviceMemory>),
    /// With the length of its rows.
    Chunk(Chunk<'i, K, DeviceMemory>, usize),
}

/// A checked call of either kind.
#[derive(Clone, Copy)]
struct Join<'g, 'i, K: Key> {
    gpu: &'g Gpu,
    spec: Spec,
    goal: Goal,
    /// The places of a query in the outputs that hold earlier results.
    held: usize,
    new: New<'i, K>,
}

/// Its steps, on parts of the workspace.
struct Steps<'i, K: Key> {
    /// The selection that makes the lists of a chunk.
    first: Option<Call<'i, 'static, K, DeviceMemory>>,
    lists: Lists<'i, K, DeviceMemory>,
    /// The addresses of the joined keys, ids and lengths.
    rows: [u64; 3],
    last: Call<'i, 'static, K, DeviceMemory>,
}

impl<'i, K: Key> Join<'_, 'i, K> {
    const KERNEL: KernelName = kernel_for!(K::TYPE.width(), "join_lists");

    fn steps(self, scratch: &mut Scratch, out: (Part<K>, Part<i64>)) -> Result<Steps<'i, K>, Error> {
        let Self { gpu, spec, goal, held, new } = self;
        let (first, lists) = match new {
            New::Lists(lists) => (None, lists),
            New::Chunk(chunk, length) => {
                let k = goal.k.min(length);
                let (keys, columns) = (scratch.take(goal.queries * k), scratch.take(goal.queries * k));
                let first = chunk.selection(goal, k, keys.view_mut(), columns.view_mut());
                let lists =
                    lists_of_chunk(chunk.ids, chunk.first_id, [goal.queries, k], keys.view(), columns.view());
                (Some(scratch.serve(gpu, first, &spec)?), lists)
            }
        };
        let places = held + lists.places() as usize;
        let all = goal.queries.saturating_mul(places);
        let (keys, ids, lengths) = (scratch.take(all), scratch.take(all), scratch.take(goal.queries));
        let last = goal.selection(
            places,
            keys.view(),
            ids.view(),
            lengths.view(),
            out.0.view_mut(),
            out.1.view_mut(),
        );
        let last = scratch.serve(gpu, last, &spec)?;
        Ok(Steps { first, lists, rows: [keys.address, ids.address, lengths.address], last })
    }

    /// The steps without any memory, and the bytes of their workspace.
    fn measured(self) -> Result<(Steps<'i, K>, usize), Error> {
        let (all, mut outputs, mut scratch) = (self.goal.queries * self.goal.k, Scratch::NONE, Scratch::NONE);
        let steps = self.steps(&mut scratch, (outputs.take(all), outputs.take(all)))?;
        Ok((steps, scratch.used))
    }

    fn prepare(self) -> Result<(), Error> {
        let (Steps { first, last, .. }, _) = self.measured()?;
        first.iter().chain([&last]).try_for_each(|call| self.gpu.prepare(call, &self.spec))?;
        self.gpu.prepare_kernel(Self::KERNEL)
    }

    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture), where the lifetimes say so.
    unsafe fn enqueue(
        self,
        best: &mut Best<'_, K, DeviceMemory>,
        mut workspace: Option<DeviceViewMut<'_, u8>>,
        lifetimes: Lifetimes,
    ) -> Result<(), Error> {
        let Self { gpu, spec, goal, held, new } = self;
        if goal.is_empty() {
            return gpu.check_capture(lifetimes);
        }
        #[allow(clippy::needless_late_init, reason = "it must outlive the launch, which borrows it")]
        let lists;
        let mut launch = gpu.beside(Self::KERNEL, lifetimes)?;
        let mut scratch = launch.scratch(&mut workspace)?;
        let keys_out = launch.write(BufferName::KeysOut, &mut best.keys, goal.queries * goal.k)?;
        let ids_out = launch.write(BufferName::IdsOut, &mut best.ids, goal.queries * goal.k)?;
        let Steps { first, lists: planned, rows, last } = self.steps(&mut scratch, (keys_out, ids_out))?;
        lists = planned;
        let [parts, queries, length] = lists.shape;
        // The lists of a chunk lie in the workspace, so nothing of them counts as an input that it must not overlap.
        let (listed, columns) = match new {
            New::Lists(_) => (parts * length * queries, 0),
            New::Chunk(_, columns) => (0, columns),
        };
        let (ids, id_type) = launch.integers(BufferName::Ids, &lists.ids, listed)?;
        let (offsets, table) = match &lists.map {
            IdMap::Offsets(offsets) => (launch.number(BufferName::IdOffsets, offsets, parts)?, 0),
            IdMap::Table(table) => {
                (ScalarSource::immediate(0), launch.read(BufferName::Ids, table, columns)?)
            }
        };
        let params = JoinParams {
            held_keys: keys_out.address,
            held_ids: ids_out.address,
            keys: launch.read(BufferName::Keys, &lists.keys, listed)?,
            ids,
            no_id: lists.no_id as i64,
            table,
            table_len: columns as u64,
            offsets,
            row_keys: rows[0],
            row_ids: rows[1],
            row_lengths: rows[2],
            held: held as u32,
            parts: parts as u32,
            queries: queries as u32,
            length: length as u32,
            // A `u64` would be read with saturation.
            id_type: if id_type == ScalarType::U64 { ScalarType::I64 } else { id_type },
            reserved: [0; 7],
        };
        launch.begin(&scratch)?;
        if let Some(first) = first {
            // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
            unsafe { gpu.select(first, &spec, lifetimes) }?;
        }
        // SAFETY: a block for each query. The lists and outputs were found long enough, and the rows were taken for all their places.
        unsafe { launch.launch(queries as u32, [JoinParams::THREADS, JoinParams::SHARED_BYTES], &params) }?;
        // SAFETY: as for the first selection. The held items have been copied before it overwrites them.
        unsafe { gpu.select(last, &spec, lifetimes) }
    }
}

impl<'i, K: Key> Merging<'i, '_, K, DeviceMemory> {
    fn join<'g, R, A, D, B>(&self, env: &'g Env<Gpu, R, A, D, B>) -> Result<Join<'g, 'i, K>, Error> {
        self.check()?;
        Ok(Join {
            gpu: &env.engine,
            spec: spec(env.contract),
            goal: self.goal,
            held: 0,
            new: New::Lists(self.lists),
        })
    }

    /// The size of the [workspace](Self::workspace) in bytes: a key and an id for each place of the lists, and what the selection needs.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace, the buffers' addresses or the driver.
    pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
        Ok(self.join(env)?.measured()?.1)
    }

    /// Loads the kernels, as [`Request::prepare`](crate::Request::prepare) does.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace and the buffers' addresses.
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        self.join(env)?.prepare()
    }

    /// Enqueues the work on the stream of `env`.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run). No output is written then.
    pub fn run<R, A, D, B>(mut self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.join(env)?.enqueue(&mut self.best, self.workspace, Lifetimes::Ordered) }
    }

    /// Adds the call to the CUDA graph that the engine's stream is being captured into.
    ///
    /// # Errors
    ///
    /// Those of [`Request::capture`](crate::Request::capture).
    ///
    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(mut self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.join(env)?.enqueue(&mut self.best, self.workspace, Lifetimes::Captured) }
    }
}

impl<'i, K: Key> Adding<'_, 'i, '_, K, DeviceMemory> {
    /// The call with `held` earlier places of a query, and the length of the chunk's rows.
    fn join<'g, R, A, D, B>(
        &self,
        env: &'g Env<Gpu, R, A, D, B>,
        held: usize,
    ) -> Result<(Join<'g, 'i, K>, usize), Error> {
        let (length, goal) = (self.checked()?, self.accumulator.goal);
        Ok((
            Join {
                gpu: &env.engine,
                spec: spec(env.contract),
                goal,
                held,
                new: New::Chunk(self.chunk, length),
            },
            length,
        ))
    }

    /// The size of the [workspace](Self::workspace) in bytes, for any chunk of this length and with the same options, whether it is the first or not.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace, the buffers' addresses or the driver.
    pub fn workspace_bytes<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<usize, Error> {
        let bytes = |held| Ok::<_, Error>(self.join(env, held)?.0.measured()?.1);
        Ok(bytes(0)?.max(bytes(self.accumulator.goal.k)?))
    }

    /// Loads the kernels for the same chunks, as [`Request::prepare`](crate::Request::prepare) does.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about the workspace and the buffers' addresses.
    pub fn prepare<R, A, D, B>(&self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        [0, self.accumulator.goal.k].into_iter().try_for_each(|held| self.join(env, held)?.0.prepare())
    }

    /// Enqueues the work on the stream of `env`: a selection from the chunk, and the merge with the results so far.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run), [`Error::NotRows`], and [`Error::OutOfBounds`] for an id or the number of rows. No output is
    /// written then.
    pub fn run<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue(env, Lifetimes::Ordered) }
    }

    /// Adds the call to the CUDA graph that the engine's stream is being captured into.
    ///
    /// The graph keeps whether this was the first chunk, and its first id. For a graph that adds another chunk with each launch,
    /// [`resume`](super::Accumulator::resume) the accumulator, and give [`ids`](Self::ids).
    ///
    /// # Errors
    ///
    /// Those of `run` and of [`Request::capture`](crate::Request::capture).
    ///
    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture).
    pub unsafe fn capture<R, A, D, B>(self, env: &Env<Gpu, R, A, D, B>) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.enqueue(env, Lifetimes::Captured) }
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue<R, A, D, B>(
        self,
        env: &Env<Gpu, R, A, D, B>,
        lifetimes: Lifetimes,
    ) -> Result<(), Error> {
        let (join, length) = self.join(env, self.accumulator.held())?;
        // SAFETY: the caller's promise.
        unsafe { join.enqueue(&mut self.accumulator.best, self.workspace, lifetimes) }?;
        self.accumulator.advance(length);
        Ok(())
    }
}
