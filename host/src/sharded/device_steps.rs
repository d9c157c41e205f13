//! Plans and enqueues the steps of a sharded call on a GPU: the local selection, the all-reduces, and the
//! merge. [`candidates`](super::candidates) defines the *local* selection, the *merge*, and the *lists* that
//! a rank selects.
#![allow(unsafe_code, reason = "addresses parts of the workspace by raw device pointers")]

use super::candidates::CandidateLayout;
use super::device::DeviceCommunicator;
use super::memory::{ShardSpecs, ShardState};
use super::workspace::{DeviceItemBuffer, ShardWorkspaceLayout, WorkspaceRegion};
use crate::args::{ArgSource, LIMIT, LoweredArg};
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut, SegmentLayout};
use crate::error::{Error, ShardError, ShardTerm};
use crate::gpu::{DeviceMemory, DeviceView, DeviceViewMut, Gpu, LaunchMode, ShardSamples};
use crate::key::{Direction, Key, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use cluster_topk_abi::params::RegularSamples;

/// Returns an output view of `len` elements at address 0. Unless `len` is 0, a call that has this view may be
/// planned, but must never be launched.
const fn placeholder_buffer<'a, T>(len: usize) -> DeviceViewMut<'a, T> {
    // SAFETY: the view is either empty, or never passed to a kernel.
    unsafe { DeviceViewMut::from_raw(0, len) }
}

/// Returns an input view of `len` elements at address 0, for a call that is planned but never launched.
const fn placeholder_input<'a, T>(len: usize) -> DeviceView<'a, T> {
    // SAFETY: the view is never passed to a kernel.
    unsafe { DeviceView::from_raw(0, len) }
}

/// Calls `visit` with the local selection and then with the merge, each with `scratch_bytes` of workspace.
///
/// The two calls have placeholder buffers, so they may only be planned. The local selection also lacks its
/// payload, which does not affect its plan.
fn for_each_planned_selection<K: Key>(
    call: &Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    specs: &ShardSpecs,
    scratch_bytes: usize,
    mut visit: impl FnMut(&Call<'_, '_, K, DeviceMemory>, &EnvSpec) -> Result<(), Error>,
) -> Result<(), Error> {
    let local = layout.local_selection_call(call, placeholder_buffer(layout.total_slots()), PayloadOut::None);
    visit(&Call { workspace: Some(placeholder_buffer(scratch_bytes)), ..local }, &specs.local)?;

    // `merge_call` takes over the outputs of the call that it is given, but `call` is only borrowed. So it
    // gets a stand-in with the same output layout, whose buffers are long enough for any result.
    let max_len = isize::MAX as usize;
    let stand_in = Call {
        keys_out: Some(placeholder_buffer(max_len)),
        payload: match layout.payload().bytes() {
            0 => PayloadOut::None,
            width => {
                PayloadOut::Values { width, input: placeholder_input(0), output: placeholder_buffer(max_len) }
            }
        },
        output_pitch: call.output_pitch,
        keys_pitch: call.keys_pitch,
        fill_mode: call.effective_fill().into(),
        ..layout.local_selection_call(call, placeholder_buffer(0), PayloadOut::None)
    };
    let keys = placeholder_input(layout.total_slots());
    let payload = placeholder_input(layout.total_slots() * layout.payload().bytes());
    let counts = layout.samples().map(|_| placeholder_input(layout.segment_count()));
    let merge = layout.merge_call(stand_in, keys, payload, counts);
    visit(&Call { workspace: Some(placeholder_buffer(scratch_bytes)), ..merge }, &specs.merge)
}

/// Returns the bytes of scratch memory that the two selections need. They run one after the other, so they
/// share that memory.
///
/// `workspace_bytes` is the size of the sharded call's whole workspace, or `u64::MAX` for no limit. The
/// selections use slower kernels if the fastest ones do not fit in it.
pub(super) fn selection_scratch_bytes<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    specs: &ShardSpecs,
    workspace_bytes: u64,
) -> Result<usize, Error> {
    // The selections can use whatever the other regions of the workspace leave. A layout with 0 bytes of
    // scratch memory gives the size of those regions.
    let available_bytes =
        workspace_bytes.saturating_sub(ShardWorkspaceLayout::new(layout, 0).total_bytes() as u64);
    let mut scratch_bytes = 0;
    // The calls get an empty workspace, because the limit is passed to the engine separately.
    for_each_planned_selection(call, layout, specs, 0, |call, spec| {
        scratch_bytes = gpu.workspace_bytes_with_limit(call, spec, available_bytes)?.max(scratch_bytes);
        Ok(())
    })?;
    Ok(usize::try_from(scratch_bytes).unwrap_or(usize::MAX))
}

/// Loads all kernels of a sharded call whose selections have `scratch_bytes` of scratch memory. `prepare` is
/// called to load the kernels of each selection.
pub(super) fn load_kernels<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    specs: &ShardSpecs,
    scratch_bytes: usize,
    prepare: impl Fn(&Gpu, &Call<'_, '_, K, DeviceMemory>, &EnvSpec) -> Result<(), Error>,
) -> Result<(), Error> {
    for_each_planned_selection(call, layout, specs, scratch_bytes, |call, spec| prepare(gpu, call, spec))?;
    layout.samples().map_or(Ok(()), |_| gpu.prepare_shard_candidates::<K>())
}

/// Enqueues a whole sharded call: the local selection, the exchange between the ranks, and the merge.
///
/// # Safety
///
/// If `mode` is [`LaunchMode::Captured`], the conditions of [`Gpu::capture`] apply. In that case
/// `communicator` and `state` must also stay alive until the last launch of the graph has completed.
pub(super) unsafe fn enqueue<K: Key>(
    communicator: &impl DeviceCommunicator,
    gpu: &Gpu,
    mut call: Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    state: &ShardState,
    specs: &ShardSpecs,
    mode: LaunchMode,
) -> Result<(), Error> {
    if !state.is_on_device {
        let (agreed, given) = ("the host's".into(), "the device's".into());
        return Err(ShardError::NotAgreed { term: ShardTerm::Memory, agreed, given }.into());
    }
    // A call without a workspace is planned without a limit. If it needs one, `check_buffers` rejects it.
    let workspace_bytes =
        call.workspace.as_ref().map_or(u64::MAX, |workspace| DeviceMemory::view_mut_len(workspace) as u64);
    let scratch_bytes = selection_scratch_bytes(gpu, &call, layout, specs, workspace_bytes)?;
    let sizes = ShardWorkspaceLayout::new(layout, scratch_bytes);
    let required_bytes = sizes.total_bytes();
    // Make every possible check now. A call that fails after it has begun an all-reduce cannot be repeated,
    // because the other ranks will not repeat that all-reduce.
    communicator.check_engine(gpu)?;
    gpu.check_buffers(&mut call, required_bytes as u64, mode)?;
    load_kernels(gpu, &call, layout, specs, scratch_bytes, Gpu::prepare)?;

    // If no workspace is required, there are no candidates, and the merge at most pads the output rows.
    let mut workspace =
        call.workspace.take().filter(|_| required_bytes > 0).unwrap_or_else(|| placeholder_buffer(0));
    gpu.with_workspace(
        &mut workspace,
        state.device_table.as_ref(),
        mode,
        |workspace_address, table_address| {
            // SAFETY: this call borrows the workspace exclusively, and `check_buffers` has checked its length
            // and alignment. `with_workspace` orders the work below with all other uses of the workspace.
            let workspace = unsafe { WorkspaceRegion::new(workspace_address, required_bytes) };
            let (candidate_region, rest) = workspace.split_at(sizes.candidate_bytes);
            let (counts, rest) = rest.split_at(sizes.count_bytes);
            let (list_region, rest) = rest.split_at(sizes.list_bytes);
            let (sample_keys, scratch) = rest.split_at(sizes.sample_bytes);
            let payload_bytes = layout.payload().bytes();
            let candidates =
                DeviceItemBuffer::new::<K>(candidate_region, layout.total_slots(), payload_bytes);
            if layout.total_slots() > 0 {
                // SAFETY: only this call uses the region, and its address and size are multiples of 16.
                unsafe { gpu.fill_zero(candidate_region.address, candidate_region.bytes as u64) }?;
                if let (Some(samples), Some(list_lengths_address)) = (layout.samples(), table_address) {
                    let local_items = layout.segment_count() * layout.list_len(layout.rank());
                    let lists = DeviceItemBuffer::new::<K>(list_region, local_items, payload_bytes);
                    // SAFETY: the caller guarantees the conditions for a capture, which also cover the
                    // workspace.
                    unsafe { select_from_shard(gpu, &call, layout, specs, lists, scratch, mode) }?;
                    // SAFETY: only this call uses the region, and its address and size are multiples of 16.
                    unsafe { gpu.fill_zero(sample_keys.address, sample_keys.bytes as u64) }?;
                    let copier = LocalListCopier {
                        gpu,
                        layout,
                        samples,
                        direction: call.direction,
                        nan_order: call.eligibility.nan_order,
                        mode,
                    };
                    // SAFETY: the caller guarantees the conditions for a capture, and `ShardWorkspaceLayout`
                    // has sized the regions for `layout`. The local selection, which fills `lists`, has been
                    // enqueued.
                    unsafe { copier.copy_samples::<K>(lists, sample_keys) }?;
                    state.begin_exchange();
                    // SAFETY: the region is part of the workspace, which only this call uses.
                    unsafe {
                        communicator.all_reduce_sum_on_device(gpu, sample_keys.address, sample_keys.bytes / 4)
                    }?;
                    // SAFETY: the caller guarantees the conditions for a capture, and `ShardWorkspaceLayout`
                    // has sized the regions for `layout`. With samples, the state's table holds the list
                    // lengths.
                    unsafe {
                        copier.copy_candidates::<K>(
                            lists,
                            sample_keys,
                            list_lengths_address,
                            counts,
                            candidates,
                        )
                    }?;
                } else {
                    // Without samples, only rank 0 can have a `device_table`. It holds the shard offsets,
                    // which the all-reduce adds to the other ranks' indices.
                    if let Some(offsets_address) = table_address {
                        let indices = candidates.payload;
                        // SAFETY: only this call uses the workspace. The table is never written, and has one
                        // offset for each index, so it is as long as `indices`.
                        unsafe { gpu.copy_on_device(offsets_address, indices.address, indices.bytes) }?;
                    }
                    let local_slots = candidates.skip_items::<K>(layout.first_local_slot(), payload_bytes);
                    // SAFETY: the caller guarantees the conditions for a capture, which also cover the
                    // workspace.
                    unsafe { select_from_shard(gpu, &call, layout, specs, local_slots, scratch, mode) }?;
                }
                state.begin_exchange();
                let word_count = candidate_region.bytes / 4;
                // SAFETY: the region is part of the workspace, which only this call uses.
                unsafe { communicator.all_reduce_sum_on_device(gpu, candidate_region.address, word_count) }?;
            }
            let counts = layout.samples().map(|_| counts.view());
            let merge = layout.merge_call(call, candidates.keys.view(), candidates.payload.view(), counts);
            let merge = Call { workspace: Some(scratch.view_mut()), ..merge };
            // SAFETY: the caller guarantees the conditions for a capture, which also cover the workspace.
            unsafe { gpu.enqueue_selection(merge, &specs.merge, mode) }
        },
    )
}

/// Enqueues the selection from this rank's shard, which writes its items to `destination`.
///
/// # Safety
///
/// If `mode` is [`LaunchMode::Captured`], the conditions of [`Gpu::capture`] apply to the inputs of `call`,
/// and to `destination` and `scratch`.
unsafe fn select_from_shard<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    specs: &ShardSpecs,
    destination: DeviceItemBuffer,
    scratch: WorkspaceRegion,
    mode: LaunchMode,
) -> Result<(), Error> {
    let width = layout.payload().bytes();
    let payload = match &call.payload {
        PayloadOut::None => PayloadOut::None,
        PayloadOut::Values { input, .. } => {
            PayloadOut::Values { width, input: *input, output: destination.payload.view_mut() }
        }
        PayloadOut::Index(IndexOut::I64(_)) => {
            PayloadOut::Index(IndexOut::I64(destination.payload.view_mut()))
        }
        PayloadOut::Index(_) => PayloadOut::Index(IndexOut::U32(destination.payload.view_mut())),
    };
    let local = layout.local_selection_call(call, destination.keys.view_mut(), payload);
    // SAFETY: the caller guarantees the conditions for a capture.
    unsafe {
        gpu.enqueue_selection(Call { workspace: Some(scratch.view_mut()), ..local }, &specs.local, mode)
    }
}

/// Copies samples and candidates out of this rank's sorted lists, when the ranks exchange samples.
#[derive(Clone, Copy)]
struct LocalListCopier<'a> {
    gpu: &'a Gpu,
    layout: &'a CandidateLayout,
    samples: RegularSamples,
    direction: Direction,
    nan_order: NanOrder,
    mode: LaunchMode,
}

impl LocalListCopier<'_> {
    /// Builds the call that describes a copy to [`Gpu::copy_shard_candidates`]. Its segments consist of every
    /// `step`-th item of each list, starting with the first element of `keys`.
    fn copy_call<'a, K: Key>(
        self,
        keys: DeviceView<'a, K>,
        step: usize,
        keys_out: DeviceViewMut<'a, K>,
        payload: PayloadOut<'a, 'a, DeviceMemory>,
        output_pitch: usize,
    ) -> Call<'a, 'a, K, DeviceMemory> {
        let list_len = self.layout.list_len(self.layout.rank());
        let item_count =
            LoweredArg { source: ArgSource::Immediate((list_len / step) as i128), lo: 0, hi: LIMIT.into() };
        let rows = SegmentLayout::Rows {
            count: self.layout.segment_count() as i128,
            size: item_count,
            pitch: Some(list_len),
            starts: None,
            size_rule: crate::call::SizeRule::PLAIN,
        };
        Call {
            element_stride: step,
            keys_out: Some(keys_out),
            payload,
            output_pitch: Some(output_pitch),
            eligibility: EligibilityOptions::with_nan_order(self.nan_order),
            ..Call::new(keys, rows, self.direction, item_count)
        }
    }

    /// Enqueues a copy of this rank's samples to this rank's slots in each row of `sample_keys`.
    ///
    /// # Safety
    ///
    /// * `lists` must hold this rank's lists, and `sample_keys` must have space for the samples of all ranks
    ///   and segments.
    /// * If `self.mode` is [`LaunchMode::Captured`], the conditions of [`Gpu::capture`] apply to all regions.
    unsafe fn copy_samples<K: Key>(
        self,
        lists: DeviceItemBuffer,
        sample_keys: WorkspaceRegion,
    ) -> Result<(), Error> {
        let RegularSamples { lists: ranks, step, max_per_list, .. } = self.samples;
        let (step, max_per_list) = (step as usize, max_per_list as usize);
        if self.samples.count_in_list(self.layout.list_len(self.layout.rank()) as u32) == 0 {
            return Ok(());
        }
        let local_slots = sample_keys.skip_bytes(self.layout.rank() * max_per_list * size_of::<K>());
        // Each sample is the last of `step` items.
        let keys = lists.keys.skip_bytes((step - 1) * size_of::<K>());
        let pitch = ranks as usize * max_per_list;
        let call = self.copy_call::<K>(keys.view(), step, local_slots.view_mut(), PayloadOut::None, pitch);
        // Passing `None` for the samples makes the kernel copy all items of `call`.
        // SAFETY: each output row has `max_per_list` slots for this rank, and no list has more samples. The
        // caller guarantees the conditions for a capture.
        unsafe { self.gpu.copy_shard_candidates(call, None, self.mode) }
    }

    /// Enqueues a copy of this rank's candidates to their slots in `candidates`. The kernel computes their
    /// number and position from `sample_keys`, which holds the samples of all ranks. The kernel also writes
    /// each segment's total number of candidates to `counts`.
    ///
    /// # Safety
    ///
    /// * The regions must have the sizes that [`ShardWorkspaceLayout`] gives them.
    /// * `list_lengths_address` must point to a device copy of [`CandidateLayout::list_lengths`], which stays
    ///   live until the copy has completed.
    /// * If `self.mode` is [`LaunchMode::Captured`], the conditions of [`Gpu::capture`] apply to all these
    ///   buffers.
    unsafe fn copy_candidates<K: Key>(
        self,
        lists: DeviceItemBuffer,
        sample_keys: WorkspaceRegion,
        list_lengths_address: u64,
        counts: WorkspaceRegion,
        candidates: DeviceItemBuffer,
    ) -> Result<(), Error> {
        let payload = match self.layout.payload().bytes() {
            0 => PayloadOut::None,
            width => PayloadOut::Values {
                width,
                input: lists.payload.view(),
                output: candidates.payload.view_mut(),
            },
        };
        let step = 1;
        let call = self.copy_call::<K>(
            lists.keys.view(),
            step,
            candidates.keys.view_mut(),
            payload,
            self.layout.row_len(),
        );
        let shard_samples = ShardSamples {
            samples: self.samples,
            rank: self.layout.rank(),
            sample_keys: sample_keys.address,
            list_lengths: list_lengths_address,
            candidate_counts: counts.address,
        };
        // SAFETY: each output row has `row_len` slots, which is enough for the candidates of all ranks. The
        // caller guarantees that the addresses in `shard_samples` are valid, and the conditions for a capture.
        unsafe { self.gpu.copy_shard_candidates(call, Some(shard_samples), self.mode) }
    }
}
