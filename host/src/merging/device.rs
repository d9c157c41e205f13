//! Merging in device memory: the kernel `join_lists` copies the items into the workspace, and a selection
//! writes the outputs.
//!
//! The items of a chunk are selected first. If it has ids, a kernel before that masks its empty places.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::accumulator::{AccumulatorChunk, lists_from_chunk};
use super::lists::IdMap;
use super::{Adding, Lists, MergeOutputs, MergeParams, Merging, selection_spec};
use crate::args::DeferredSequence;
use crate::call::{Call, EnvSpec};
use crate::composite::{JobPlan, impl_composite_job};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, DeviceViewMut, Gpu, LaunchMode, RawBuffer, WorkspaceAllocator};
use crate::ids::{DeviceIdTable, IdMask, id_mask_kernel};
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
enum MergeInput<'i, K: Key> {
    Lists(Lists<'i, K, DeviceMemory>),
    /// With the length of its rows.
    Chunk(AccumulatorChunk<'i, K, DeviceMemory>, usize),
}

/// A checked call of either kind.
#[derive(Clone, Copy)]
struct DeviceMerge<'g, 'i, K: Key> {
    gpu: &'g Gpu,
    spec: EnvSpec,
    params: MergeParams,
    /// The places of a query in the outputs that hold earlier results.
    prior_len: usize,
    input: MergeInput<'i, K>,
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
struct MergeSteps<'i, K: Key> {
    id_mask: Option<IdMask<RawBuffer<u32>>>,
    /// The selection that makes the lists of a chunk.
    chunk_selection: Option<Call<'i, 'static, K, DeviceMemory>>,
    lists: Lists<'i, K, DeviceMemory>,
    joined_rows: JoinedRows,
    teams: JoinTeams,
    final_selection: Call<'i, 'static, K, DeviceMemory>,
}

impl<'i, K: Key> DeviceMerge<'_, 'i, K> {
    const JOIN_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "join_lists");

    fn plan_steps(
        self,
        scratch: &mut WorkspaceAllocator,
        out: (RawBuffer<K>, RawBuffer<i64>),
    ) -> Result<MergeSteps<'i, K>, Error> {
        let Self { gpu, spec, params: goal, prior_len, input } = self;
        let mut id_mask = None;
        let (first, lists) = match input {
            MergeInput::Lists(lists) => (None, lists),
            MergeInput::Chunk(mut chunk, length) => {
                let k = goal.k.min(length);
                id_mask = chunk.ids.filter(|_| k > 0).map(|ids| {
                    ids.allocate_id_mask(chunk.mask.is_some(), [goal.queries, length], |count| {
                        scratch.allocate(count)
                    })
                });
                chunk.mask = id_mask.map(|marks| marks.as_mask()).or(chunk.mask);
                let (keys, columns) =
                    (scratch.allocate(goal.queries * k), scratch.allocate(goal.queries * k));
                let first = chunk.selection_call(goal, k, keys.view_mut(), columns.view_mut());
                let lists = lists_from_chunk(
                    chunk.ids,
                    chunk.first_id,
                    [goal.queries, k],
                    keys.view(),
                    columns.view(),
                );
                (Some(first), lists)
            }
        };
        let places = prior_len + lists.slots_per_query() as usize;
        let all = goal.queries.saturating_mul(places);
        let (keys, ids, lengths) =
            (scratch.allocate(all), scratch.allocate(all), scratch.allocate::<u32>(goal.queries));
        let rows = Segments::rows(
            keys.view(),
            goal.queries,
            DeferredSequence::new(lengths.view()).bounds(0..=places),
        )
        .pitch(places);
        let last = select(goal.direction, rows, goal.k).pairs(ids.view(), out.0.view_mut(), out.1.view_mut());
        let last = goal.apply_key_order(last.call);
        // The selections and the copy between them use the rest of the workspace one after the other.
        let (mut of_first, mut of_copy) = (*scratch, *scratch);
        let chunk_selection = first.map(|first| of_first.attach_workspace(gpu, first, &spec)).transpose()?;
        let (teams, span_lengths) = self.plan_teams(places as u32, &mut of_copy);
        let final_selection = scratch.attach_workspace(gpu, last, &spec)?;
        scratch.used_bytes = scratch.used_bytes.max(of_first.used_bytes).max(of_copy.used_bytes);
        let joined_rows =
            JoinedRows { keys: keys.address, ids: ids.address, lengths: lengths.address, span_lengths };
        Ok(MergeSteps { id_mask, chunk_selection, lists, joined_rows, teams, final_selection })
    }

    /// The teams that copy so many `places` of each query, and the address for the lengths of their spans.
    /// Without room for these, one team copies a whole query.
    fn plan_teams(self, places: u32, scratch: &mut WorkspaceAllocator) -> (JoinTeams, u64) {
        let queries = self.params.queries;
        let teams = JoinTeams::new(queries as u32, places, self.gpu.sm_count());
        let spans = queries * teams.spans as usize;
        if teams.spans > 1 && scratch.can_allocate::<u32>(spans) {
            (teams, scratch.allocate::<u32>(spans).address)
        } else {
            (JoinTeams { spans: 1, slots_per_span: places, ..teams }, 0)
        }
    }

    fn job_plan(self) -> Result<JobPlan<'i, K>, Error> {
        let all = self.params.queries * self.params.k;
        let mut outputs = WorkspaceAllocator::NONE;
        let mut scratch = WorkspaceAllocator::NONE;
        let MergeSteps { id_mask, chunk_selection, final_selection, .. } =
            self.plan_steps(&mut scratch, (outputs.allocate(all), outputs.allocate(all)))?;
        let (first_selection, later_selections) = match chunk_selection {
            Some(first) => (first, vec![final_selection]),
            None => (final_selection, Vec::new()),
        };
        Ok(JobPlan {
            log_softmax: None,
            spec: self.spec,
            first_selection,
            later_selections,
            auxiliary_kernels: [id_mask.map(|_| id_mask_kernel::<K>()), Some(Self::JOIN_KERNEL), None],
            workspace_bytes: scratch.used_bytes,
        })
    }

    /// # Safety
    ///
    /// That of [`Request::capture`](crate::Request::capture), where the lifetimes say so.
    unsafe fn enqueue(
        self,
        best: &mut MergeOutputs<'_, K, DeviceMemory>,
        mut workspace: Option<DeviceViewMut<'_, u8>>,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        let Self { gpu, spec, params: goal, prior_len, input } = self;
        if goal.is_empty() {
            return gpu.check_capture_state(lifetimes);
        }
        #[allow(clippy::needless_late_init, reason = "it must outlive the launch, which borrows it")]
        let lists;
        let mut launch = gpu.begin_launch(Self::JOIN_KERNEL, lifetimes)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        let keys_out = launch.bind_output(BufferName::KeysOut, &mut best.keys, goal.queries * goal.k)?;
        let ids_out = launch.bind_output(BufferName::IdsOut, &mut best.ids, goal.queries * goal.k)?;
        let MergeSteps { id_mask, chunk_selection, lists: planned, joined_rows, teams, final_selection } =
            self.plan_steps(&mut scratch, (keys_out, ids_out))?;
        lists = planned;
        let [parts, queries, length] = lists.shape;
        // The launch checks only the elements that the caller has given. The lists of a chunk lie in the
        // workspace, and must not count as an input that overlaps it.
        let given_items = match input {
            MergeInput::Lists(_) => parts * length * queries,
            MergeInput::Chunk(..) => 0,
        };
        let (ids, id_type) = launch.bind_integers(BufferName::Ids, &lists.ids, given_items)?;
        let offsets = match &lists.id_map {
            IdMap::Offsets(offsets) => Some(launch.bind_scalar(BufferName::IdOffsets, offsets, parts)?),
            IdMap::Table(_) => None,
        };
        // Only a chunk has a table.
        let (table, columns) = match (&lists.id_map, input) {
            (IdMap::Table(ids), MergeInput::Chunk(_, columns)) => {
                (ids.lower(&mut launch, [queries, columns])?, columns)
            }
            _ => (DeviceIdTable::ABSENT, 0),
        };
        let params = JoinParams {
            prior_keys: keys_out.address,
            prior_ids: ids_out.address,
            keys: launch.bind_input(BufferName::Keys, &lists.keys, given_items)?,
            ids,
            empty_id: lists.empty_id as i64,
            table: table.address,
            table_len: columns as u64,
            table_pitch: table.pitch,
            id_offsets: offsets.unwrap_or(ScalarSource::immediate(0)),
            row_keys: joined_rows.keys,
            row_ids: joined_rows.ids,
            row_lengths: joined_rows.lengths,
            span_lengths: joined_rows.span_lengths,
            teams,
            prior_len: prior_len as u32,
            list_count: parts as u32,
            queries: queries as u32,
            list_len: length as u32,
            id_type,
            closes_gaps: 0,
            reserved: [0; 6],
        };
        let marking = match (&input, id_mask) {
            (MergeInput::Chunk(chunk, _), Some(marks)) => {
                Some((marks, launch.bind_mask(&chunk.mask, [queries, columns])?))
            }
            _ => None,
        };
        launch.finish_binding(&scratch)?;
        if let Some((marks, given)) = marking {
            launch.set_kernel(id_mask_kernel::<K>())?;
            // SAFETY: `checked_row_len` has found the ids and the given mask long enough.
            unsafe { marks.enqueue_build(&launch, table, given) }?;
            launch.set_kernel(Self::JOIN_KERNEL)?;
        }
        if let Some(first) = chunk_selection {
            // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
            unsafe { gpu.enqueue_selection(first, &spec, lifetimes) }?;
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
        unsafe { gpu.enqueue_selection(final_selection, &spec, lifetimes) }
    }
}

impl_composite_job!(['i, K: Key] Merging<'i, '_, K, DeviceMemory>; ['o, K: Key] Merging<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Merging<'i, '_, K, DeviceMemory> {
    fn device_merge<'g>(&self, gpu: &'g Gpu, contract: Contract) -> Result<DeviceMerge<'g, 'i, K>, Error> {
        self.validate()?;
        Ok(DeviceMerge {
            gpu,
            spec: selection_spec(contract),
            params: self.params,
            prior_len: 0,
            input: MergeInput::Lists(self.lists),
        })
    }

    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        self.device_merge(gpu, contract)?.job_plan()
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: LaunchMode) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { self.device_merge(gpu, contract)?.enqueue(&mut self.outputs, self.workspace, lifetimes) }
    }
}

impl_composite_job!(['i, K: Key] Adding<'_, 'i, '_, K, DeviceMemory>; ['a, K: Key] Adding<'a, '_, '_, K, DeviceMemory>: 'a);

impl<'i, K: Key> Adding<'_, 'i, '_, K, DeviceMemory> {
    /// The call with `held` earlier places of a query, and the length of the chunk's rows.
    fn device_merge<'g>(
        &self,
        gpu: &'g Gpu,
        contract: Contract,
        prior_len: usize,
    ) -> Result<(DeviceMerge<'g, 'i, K>, usize), Error> {
        let (length, goal) = (self.checked_row_len()?, self.accumulator.params);
        Ok((
            DeviceMerge {
                gpu,
                spec: selection_spec(contract),
                params: goal,
                prior_len,
                input: MergeInput::Chunk(self.chunk, length),
            },
            length,
        ))
    }

    /// It covers a first chunk and a later one.
    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        let of = |held| self.device_merge(gpu, contract, held)?.0.job_plan();
        let (of_first, mut both) = (of(0)?, of(self.accumulator.params.k)?);
        both.later_selections.extend(of_first.later_selections);
        Ok(JobPlan { workspace_bytes: both.workspace_bytes.max(of_first.workspace_bytes), ..both })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(self, gpu: &Gpu, contract: Contract, lifetimes: LaunchMode) -> Result<(), Error> {
        let (join, length) = self.device_merge(gpu, contract, self.accumulator.prior_len())?;
        // SAFETY: the caller's promise.
        unsafe { join.enqueue(&mut self.accumulator.outputs, self.workspace, lifetimes) }?;
        self.accumulator.record_chunk(length, self.chunk.ids.is_some());
        Ok(())
    }
}
