//! Merging in device memory. A call has up to four steps. A [`Merging`] call starts at step 3, whereas an
//! [`Adding`] call must first reduce its chunk to lists:
//!
//! 1. If the chunk has ids, a kernel builds the mask that excludes its empty columns.
//! 2. A selection reduces the chunk to one list per query.
//! 3. The kernel `join_lists` copies each query's earlier results and lists into one *joined row* in the
//!    workspace, and drops the empty slots. A long row is copied in pieces, and then needs a second launch.
//! 4. A selection from the joined rows writes the outputs.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::accumulator::{AccumulatorChunk, lists_from_chunk};
use super::lists::IdMap;
use super::{Adding, Lists, MergeOutputs, MergeParams, Merging, selection_spec};
use crate::args::DeferredSequence;
use crate::call::{Call, EnvSpec};
use crate::composite::{JobPlan, impl_composite_job};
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

/// The new items of a merge.
#[derive(Clone, Copy)]
#[allow(
    clippy::large_enum_variant,
    reason = "each call has only one, on the stack, and boxing it would allocate"
)]
enum MergeInput<'i, K: Key> {
    Lists(Lists<'i, K, DeviceMemory>),
    /// A chunk, and the length of its rows.
    Chunk(AccumulatorChunk<'i, K, DeviceMemory>, usize),
}

/// A validated [`Merging`] or [`Adding`] call.
#[derive(Clone, Copy)]
struct DeviceMerge<'g, 'i, K: Key> {
    gpu: &'g Gpu,
    spec: EnvSpec,
    params: MergeParams,
    /// The number of slots per query that hold earlier results in the outputs: either 0 or `k`.
    prior_len: usize,
    input: MergeInput<'i, K>,
}

/// The addresses of the joined rows in the workspace.
#[derive(Clone, Copy)]
struct JoinedRows {
    keys: u64,
    ids: u64,
    /// The number of items in each joined row.
    lengths: u64,
    /// The number of items in each [span](JoinTeams::spans), which is the piece of a query that one team of
    /// threads copies. The address is 0 if each query is a single span.
    span_lengths: u64,
}

/// The steps of a merge, with their buffers allocated in the workspace.
struct MergeSteps<'i, K: Key> {
    /// The mask that excludes the empty columns, if the input is a chunk with ids.
    id_mask: Option<IdMask<RawBuffer<u32>>>,
    /// The selection that writes `lists`, if the input is a chunk.
    chunk_selection: Option<Call<'i, 'static, K, DeviceMemory>>,
    /// The input of the join: either the caller's lists, or the outputs of `chunk_selection`.
    lists: Lists<'i, K, DeviceMemory>,
    joined_rows: JoinedRows,
    /// How the threads of `join_lists` share the copying.
    teams: JoinTeams,
    /// The selection from the joined rows, which writes the outputs.
    final_selection: Call<'i, 'static, K, DeviceMemory>,
}

impl<'i, K: Key> DeviceMerge<'_, 'i, K> {
    const JOIN_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "join_lists");

    /// Allocates the intermediate buffers from `scratch`, and returns the steps.
    fn plan_steps(
        self,
        scratch: &mut WorkspaceAllocator,
        keys_out: RawBuffer<K>,
        ids_out: RawBuffer<i64>,
    ) -> Result<MergeSteps<'i, K>, Error> {
        let Self { gpu, spec, params, prior_len, input } = self;
        let queries = params.queries;
        let mut id_mask = None;
        let (chunk_selection, lists) = match input {
            MergeInput::Lists(lists) => (None, lists),
            MergeInput::Chunk(mut chunk, length) => {
                let k = params.k.min(length);
                id_mask = chunk.ids.filter(|_| k > 0).map(|ids| {
                    ids.allocate_id_mask(chunk.mask.is_some(), [queries, length], |count| {
                        scratch.allocate(count)
                    })
                });
                chunk.mask = id_mask.map(|id_mask| id_mask.as_mask()).or(chunk.mask);
                let keys = scratch.allocate(queries * k);
                let columns = scratch.allocate(queries * k);
                let selection = chunk.selection_call(params, k, keys.view_mut(), columns.view_mut());
                let lists =
                    lists_from_chunk(chunk.ids, chunk.first_id, [queries, k], keys.view(), columns.view());
                (Some(selection), lists)
            }
        };

        let slots_per_row = prior_len + lists.slots_per_query() as usize;
        let total_slots = queries.saturating_mul(slots_per_row);
        let keys = scratch.allocate(total_slots);
        let ids = scratch.allocate(total_slots);
        let lengths = scratch.allocate::<u32>(queries);
        let row_lengths = DeferredSequence::new(lengths.view()).bounds(0..=slots_per_row);
        let rows = Segments::rows(keys.view(), queries, row_lengths).pitch(slots_per_row);
        let request = select(params.direction, rows, params.k).pairs(
            ids.view(),
            keys_out.view_mut(),
            ids_out.view_mut(),
        );
        let final_selection = params.apply_key_order(request.call);

        // The two selections and the join run one after the other, so they can all use the rest of the
        // workspace. Each allocates from its own copy of the allocator.
        let (mut chunk_scratch, mut join_scratch) = (*scratch, *scratch);
        let chunk_selection =
            chunk_selection.map(|call| chunk_scratch.attach_workspace(gpu, call, &spec)).transpose()?;
        let (teams, span_lengths) = self.plan_teams(slots_per_row as u32, &mut join_scratch);
        let final_selection = scratch.attach_workspace(gpu, final_selection, &spec)?;
        scratch.used_bytes = scratch.used_bytes.max(chunk_scratch.used_bytes).max(join_scratch.used_bytes);
        let joined_rows =
            JoinedRows { keys: keys.address, ids: ids.address, lengths: lengths.address, span_lengths };
        Ok(MergeSteps { id_mask, chunk_selection, lists, joined_rows, teams, final_selection })
    }

    /// Divides the threads of `join_lists` into *teams*. Returns the division, and the address of the array
    /// that receives each span's number of items. The address is 0 if each query is a single span.
    ///
    /// A query with many slots is divided into *spans*, and each team copies one span. If the workspace has
    /// no space for that array, a single team copies each query instead.
    fn plan_teams(self, slots_per_row: u32, scratch: &mut WorkspaceAllocator) -> (JoinTeams, u64) {
        let queries = self.params.queries;
        let teams = JoinTeams::new(queries as u32, slots_per_row, self.gpu.sm_count());
        let spans = queries * teams.spans as usize;
        if teams.spans > 1 && scratch.can_allocate::<u32>(spans) {
            (teams, scratch.allocate::<u32>(spans).address)
        } else {
            (JoinTeams { spans: 1, slots_per_span: slots_per_row, ..teams }, 0)
        }
    }

    /// Returns the selections, kernels and workspace size of the merge, without touching any buffer.
    fn job_plan(self) -> Result<JobPlan<'i, K>, Error> {
        let output_len = self.params.queries * self.params.k;
        // The placeholders for the outputs have their own allocator, so that they do not count towards the
        // workspace.
        let mut placeholders = WorkspaceAllocator::NONE;
        let (keys_out, ids_out) = (placeholders.allocate(output_len), placeholders.allocate(output_len));
        let mut scratch = WorkspaceAllocator::NONE;
        let MergeSteps { id_mask, chunk_selection, final_selection, .. } =
            self.plan_steps(&mut scratch, keys_out, ids_out)?;
        let (first_selection, later_selections) = match chunk_selection {
            Some(chunk_selection) => (chunk_selection, vec![final_selection]),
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

    /// Enqueues all steps of the merge.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of
    /// [`Request::capture`](crate::Request::capture) apply.
    unsafe fn enqueue(
        self,
        outputs: &mut MergeOutputs<'_, K, DeviceMemory>,
        mut workspace: Option<DeviceViewMut<'_, u8>>,
        launch_mode: LaunchMode,
    ) -> Result<(), Error> {
        let Self { gpu, spec, params, prior_len, input } = self;
        if params.is_empty() {
            return gpu.check_capture_state(launch_mode);
        }
        #[allow(clippy::needless_late_init, reason = "`lists` must outlive `launch`, which borrows it")]
        let lists;
        let mut launch = gpu.begin_launch(Self::JOIN_KERNEL, launch_mode)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        let keys_out =
            launch.bind_output(BufferName::KeysOut, &mut outputs.keys, params.queries * params.k)?;
        let ids_out = launch.bind_output(BufferName::IdsOut, &mut outputs.ids, params.queries * params.k)?;
        let MergeSteps {
            id_mask,
            chunk_selection,
            lists: planned_lists,
            joined_rows,
            teams,
            final_selection,
        } = self.plan_steps(&mut scratch, keys_out, ids_out)?;
        lists = planned_lists;
        let [parts, queries, length] = lists.shape;
        // `launch` rejects an input that overlaps the workspace. The lists of a chunk are stored in the
        // workspace, so they are bound with a length of 0.
        let caller_slot_count = match input {
            MergeInput::Lists(_) => parts * length * queries,
            MergeInput::Chunk(..) => 0,
        };
        let (ids, id_type) = launch.bind_integers(BufferName::Ids, &lists.ids, caller_slot_count)?;
        let offsets = match &lists.id_map {
            IdMap::Offsets(offsets) => Some(launch.bind_scalar(BufferName::IdOffsets, offsets, parts)?),
            IdMap::Table(_) => None,
        };
        // Only a chunk can have an id table.
        let (table, chunk_len) = match (&lists.id_map, input) {
            (IdMap::Table(ids), MergeInput::Chunk(_, chunk_len)) => {
                (ids.lower(&mut launch, [queries, chunk_len])?, chunk_len)
            }
            _ => (DeviceIdTable::ABSENT, 0),
        };
        let join_params = JoinParams {
            prior_keys: keys_out.address,
            prior_ids: ids_out.address,
            keys: launch.bind_input(BufferName::Keys, &lists.keys, caller_slot_count)?,
            ids,
            empty_id: lists.empty_id as i64,
            table: table.address,
            table_len: chunk_len as u64,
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
        let id_mask_step = match (&input, id_mask) {
            (MergeInput::Chunk(chunk, _), Some(id_mask)) => {
                Some((id_mask, launch.bind_mask(&chunk.mask, [queries, chunk_len])?))
            }
            _ => None,
        };
        launch.finish_binding(&scratch)?;
        if let Some((id_mask, caller_mask)) = id_mask_step {
            launch.set_kernel(id_mask_kernel::<K>())?;
            // SAFETY: the buffers are bound, and the kernel has been set. `checked_row_len` has checked the
            // lengths of the ids and of the caller's mask.
            unsafe { id_mask.enqueue_build(&launch, table, caller_mask) }?;
            launch.set_kernel(Self::JOIN_KERNEL)?;
        }
        if let Some(selection) = chunk_selection {
            // SAFETY: the caller guarantees the conditions for a capture. `launch` has finished binding the
            // buffers that the selection uses, and is still alive.
            unsafe { gpu.enqueue_selection(selection, &spec, launch_mode) }?;
        }
        let blocks = teams.blocks(join_params.queries);
        let block_shape = [JoinParams::THREADS, JoinParams::SHARED_BYTES];
        // SAFETY: the launch has the shape that `teams` requires. The lengths of the lists and outputs have
        // been validated. `plan_steps` has allocated every slot of the joined rows, and the span lengths.
        unsafe { launch.launch(blocks, block_shape, &join_params) }?;
        if teams.spans > 1 {
            // Each span has dropped its own empty slots, so a second launch closes the gaps between the
            // spans.
            // SAFETY: the shape and the buffers are the same as in the previous launch, which writes the span
            // lengths.
            unsafe { launch.launch(blocks, block_shape, &JoinParams { closes_gaps: 1, ..join_params }) }?;
        }
        // SAFETY: the caller guarantees the conditions for a capture, and `launch` is still alive. The join
        // copies the earlier results before this selection overwrites them.
        unsafe { gpu.enqueue_selection(final_selection, &spec, launch_mode) }
    }
}

impl_composite_job!(['o, K: Key] Merging<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Merging<'i, '_, K, DeviceMemory> {
    /// Validates the call, and returns its merge, which has no earlier results.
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

    /// Validates the call, and enqueues its kernels.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        // SAFETY: the caller guarantees the conditions for a capture.
        unsafe { self.device_merge(gpu, contract)?.enqueue(&mut self.outputs, self.workspace, launch_mode) }
    }
}

impl_composite_job!(['a, K: Key] Adding<'a, '_, '_, K, DeviceMemory>: 'a);

impl<'i, K: Key> Adding<'_, 'i, '_, K, DeviceMemory> {
    /// Validates the call. Returns the merge for `prior_len` earlier results per query, and the length of the
    /// chunk's rows.
    fn device_merge<'g>(
        &self,
        gpu: &'g Gpu,
        contract: Contract,
        prior_len: usize,
    ) -> Result<(DeviceMerge<'g, 'i, K>, usize), Error> {
        let length = self.checked_row_len()?;
        let merge = DeviceMerge {
            gpu,
            spec: selection_spec(contract),
            params: self.accumulator.params,
            prior_len,
            input: MergeInput::Chunk(self.chunk, length),
        };
        Ok((merge, length))
    }

    /// Returns a plan whose kernels and workspace suffice whether or not this chunk is the first. The first
    /// chunk has no earlier results to join, so its final selection has shorter rows and may use other
    /// kernels.
    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        let plan_for = |prior_len| {
            let (merge, _) = self.device_merge(gpu, contract, prior_len)?;
            merge.job_plan()
        };
        let first_chunk_plan = plan_for(0)?;
        let mut plan = plan_for(self.accumulator.params.k)?;
        plan.later_selections.extend(first_chunk_plan.later_selections);
        plan.workspace_bytes = plan.workspace_bytes.max(first_chunk_plan.workspace_bytes);
        Ok(plan)
    }

    /// Validates the call, enqueues its kernels, and records the chunk in the accumulator.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(self, gpu: &Gpu, contract: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        let (merge, length) = self.device_merge(gpu, contract, self.accumulator.prior_len())?;
        // SAFETY: the caller guarantees the conditions for a capture.
        unsafe { merge.enqueue(&mut self.accumulator.outputs, self.workspace, launch_mode) }?;
        self.accumulator.record_chunk(length, self.chunk.ids.is_some());
        Ok(())
    }
}
