//! Merging in device memory: the kernel `join_lists` copies the items into the workspace, and a selection
//! writes the outputs.
//!
//! The items of a chunk are selected first. If it has ids, a kernel before that masks its empty places.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::accumulator::{Chunk, lists_of_chunk};
use super::lists::IdMap;
use super::{Adding, Best, Goal, Lists, Merging, spec};
use crate::args::DeferredSequence;
use crate::call::{Call, Spec};
use crate::composite::{Outline, composite};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, DeviceViewMut, Gpu, Lifetimes, Part, Scratch};
use crate::ids::{IdTable, Marks, mark_kernel};
use crate::key::Key;
use crate::request::select;
use crate::requirement::Contract;
use crate::segments::Segments;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{JoinParams, JoinTeams, ScalarSource};
use cluster_topk_abi::plan::KernelName;

/// What is joined with the held items.
#[derive(Clone, Copy)]
#[allow(clippy::large_enum_variant, reason = "a call has one, on its stack; a box would allocate")]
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

/// The addresses of the rows into which the items are joined.
#[derive(Clone, Copy)]
struct JoinedRows {
    keys: u64,
    ids: u64,
    lengths: u64,
    span_lengths: u64,
}

/// Its steps, on parts of the workspace.
struct Steps<'i, K: Key> {
    marks: Option<Marks<Part<u32>>>,
    /// The selection that makes the lists of a chunk.
    first: Option<Call<'i, 'static, K, DeviceMemory>>,
    lists: Lists<'i, K, DeviceMemory>,
    rows: JoinedRows,
    teams: JoinTeams,
    last: Call<'i, 'static, K, DeviceMemory>,
}

impl<'i, K: Key> Join<'_, 'i, K> {
    const KERNEL: KernelName = kernel_for!(K::TYPE.width(), "join_lists");

    fn steps(self, scratch: &mut Scratch, out: (Part<K>, Part<i64>)) -> Result<Steps<'i, K>, Error> {
        let Self { gpu, spec, goal, held, new } = self;
        let mut marks = None;
        let (first, lists) = match new {
            New::Lists(lists) => (None, lists),
            New::Chunk(mut chunk, length) => {
                let k = goal.k.min(length);
                marks = chunk.ids.filter(|_| k > 0).map(|ids| {
                    ids.room_for_marks(chunk.mask.is_some(), [goal.queries, length], |count| {
                        scratch.take(count)
                    })
                });
                chunk.mask = marks.map(|marks| marks.mask()).or(chunk.mask);
                let (keys, columns) = (scratch.take(goal.queries * k), scratch.take(goal.queries * k));
                let first = chunk.selection(goal, k, keys.view_mut(), columns.view_mut());
                let lists =
                    lists_of_chunk(chunk.ids, chunk.first_id, [goal.queries, k], keys.view(), columns.view());
                (Some(first), lists)
            }
        };
        let places = held + lists.places() as usize;
        let all = goal.queries.saturating_mul(places);
        let (keys, ids, lengths) = (scratch.take(all), scratch.take(all), scratch.take::<u32>(goal.queries));
        let rows = Segments::rows(
            keys.view(),
            goal.queries,
            DeferredSequence::new(lengths.view()).bounds(0..=places),
        )
        .pitch(places);
        let last = select(goal.direction, rows, goal.k).pairs(ids.view(), out.0.view_mut(), out.1.view_mut());
        let last = goal.ranking(last.call);
        // The selections and the copy between them use the rest of the workspace one after the other.
        let (mut of_first, mut of_copy) = (*scratch, *scratch);
        let first = first.map(|first| of_first.serve(gpu, first, &spec)).transpose()?;
        let (teams, span_lengths) = self.teams(places as u32, &mut of_copy);
        let last = scratch.serve(gpu, last, &spec)?;
        scratch.used = scratch.used.max(of_first.used).max(of_copy.used);
        let rows =
            JoinedRows { keys: keys.address, ids: ids.address, lengths: lengths.address, span_lengths };
        Ok(Steps { marks, first, lists, rows, teams, last })
    }

    /// The teams that copy so many `places` of each query, and the address for the lengths of their spans.
    /// Without room for these, one team copies a whole query.
    fn teams(self, places: u32, scratch: &mut Scratch) -> (JoinTeams, u64) {
        let queries = self.goal.queries;
        let teams = JoinTeams::new(queries as u32, places, self.gpu.multiprocessors());
        let spans = queries * teams.spans as usize;
        if teams.spans > 1 && scratch.has_room_for::<u32>(spans) {
            (teams, scratch.take::<u32>(spans).address)
        } else {
            (JoinTeams { spans: 1, slots_per_span: places, ..teams }, 0)
        }
    }

    fn outline(self) -> Result<Outline<'i, K>, Error> {
        let all = self.goal.queries * self.goal.k;
        let mut outputs = Scratch::NONE;
        let mut scratch = Scratch::NONE;
        let Steps { marks, first, last, .. } =
            self.steps(&mut scratch, (outputs.take(all), outputs.take(all)))?;
        let (first, later) = match first {
            Some(first) => (first, vec![last]),
            None => (last, Vec::new()),
        };
        Ok(Outline {
            log_softmax: None,
            spec: self.spec,
            first,
            later,
            kernels: [marks.map(|_| mark_kernel::<K>()), Some(Self::KERNEL), None],
            workspace_bytes: scratch.used,
        })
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
        let Steps { marks, first, lists: planned, rows, teams, last } =
            self.steps(&mut scratch, (keys_out, ids_out))?;
        lists = planned;
        let [parts, queries, length] = lists.shape;
        // The launch checks only the elements that the caller has given. The lists of a chunk lie in the
        // workspace, and must not count as an input that overlaps it.
        let given_items = match new {
            New::Lists(_) => parts * length * queries,
            New::Chunk(..) => 0,
        };
        let (ids, id_type) = launch.integers(BufferName::Ids, &lists.ids, given_items)?;
        let offsets = match &lists.map {
            IdMap::Offsets(offsets) => Some(launch.number(BufferName::IdOffsets, offsets, parts)?),
            IdMap::Table(_) => None,
        };
        // Only a chunk has a table.
        let (table, columns) = match (&lists.map, new) {
            (IdMap::Table(ids), New::Chunk(_, columns)) => {
                (ids.lower(&mut launch, [queries, columns])?, columns)
            }
            _ => (IdTable::ABSENT, 0),
        };
        let params = JoinParams {
            prior_keys: keys_out.address,
            prior_ids: ids_out.address,
            keys: launch.read(BufferName::Keys, &lists.keys, given_items)?,
            ids,
            empty_id: lists.no_id as i64,
            table: table.address,
            table_len: columns as u64,
            table_pitch: table.pitch,
            offsets: offsets.unwrap_or(ScalarSource::immediate(0)),
            row_keys: rows.keys,
            row_ids: rows.ids,
            row_lengths: rows.lengths,
            span_lengths: rows.span_lengths,
            teams,
            prior_len: held as u32,
            list_count: parts as u32,
            queries: queries as u32,
            list_len: length as u32,
            id_type,
            closes_gaps: 0,
            reserved: [0; 6],
        };
        let marking = match (&new, marks) {
            (New::Chunk(chunk, _), Some(marks)) => {
                Some((marks, launch.mask(&chunk.mask, [queries, columns])?))
            }
            _ => None,
        };
        launch.begin(&scratch)?;
        if let Some((marks, given)) = marking {
            launch.turn_to(mark_kernel::<K>())?;
            // SAFETY: `checked` has found the ids and the given mask long enough.
            unsafe { marks.write(&launch, table, given) }?;
            launch.turn_to(Self::KERNEL)?;
        }
        if let Some(first) = first {
            // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
            unsafe { gpu.select(first, &spec, lifetimes) }?;
        }
        let (blocks, block) = (teams.blocks(params.queries), [JoinParams::THREADS, JoinParams::SHARED_BYTES]);
        // SAFETY: the blocks of the teams. The lists and outputs were found long enough, the rows were taken
        // for all their places, and a length for each span.
        unsafe { launch.launch(blocks, block, &params) }?;
        if teams.spans > 1 {
            // SAFETY: the same, and that launch has written the lengths of the spans.
            unsafe { launch.launch(blocks, block, &JoinParams { closes_gaps: 1, ..params }) }?;
        }
        // SAFETY: as for the first selection. The held items have been copied before it overwrites them.
        unsafe { gpu.select(last, &spec, lifetimes) }
    }
}

composite!(['i, K: Key] Merging<'i, '_, K, DeviceMemory>; ['o, K: Key] Merging<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Merging<'i, '_, K, DeviceMemory> {
    fn join<'g>(&self, gpu: &'g Gpu, contract: Contract) -> Result<Join<'g, 'i, K>, Error> {
        self.check()?;
        Ok(Join { gpu, spec: spec(contract), goal: self.goal, held: 0, new: New::Lists(self.lists) })
    }

    fn outline(&self, gpu: &Gpu, contract: Contract) -> Result<Outline<'i, K>, Error> {
        self.join(gpu, contract)?.outline()
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.join(gpu, contract)?.enqueue(&mut self.best, self.workspace, lifetimes) }
    }
}

composite!(['i, K: Key] Adding<'_, 'i, '_, K, DeviceMemory>; ['a, K: Key] Adding<'a, '_, '_, K, DeviceMemory>: 'a);

impl<'i, K: Key> Adding<'_, 'i, '_, K, DeviceMemory> {
    /// The call with `held` earlier places of a query, and the length of the chunk's rows.
    fn join<'g>(
        &self,
        gpu: &'g Gpu,
        contract: Contract,
        held: usize,
    ) -> Result<(Join<'g, 'i, K>, usize), Error> {
        let (length, goal) = (self.checked()?, self.accumulator.goal);
        Ok((Join { gpu, spec: spec(contract), goal, held, new: New::Chunk(self.chunk, length) }, length))
    }

    /// It covers a first chunk and a later one.
    fn outline(&self, gpu: &Gpu, contract: Contract) -> Result<Outline<'i, K>, Error> {
        let of = |held| self.join(gpu, contract, held)?.0.outline();
        let (of_first, mut both) = (of(0)?, of(self.accumulator.goal.k)?);
        both.later.extend(of_first.later);
        Ok(Outline { workspace_bytes: both.workspace_bytes.max(of_first.workspace_bytes), ..both })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(self, gpu: &Gpu, contract: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        let (join, length) = self.join(gpu, contract, self.accumulator.held())?;
        // SAFETY: the caller's promise.
        unsafe { join.enqueue(&mut self.accumulator.best, self.workspace, lifetimes) }?;
        self.accumulator.advance(length, self.chunk.ids.is_some());
        Ok(())
    }
}
