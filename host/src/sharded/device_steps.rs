//! The steps of a sharded call on a GPU.
#![allow(unsafe_code, reason = "parts of the workspace are addresses; see the arguments there")]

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

/// A buffer of that length, for calls that are planned and never launched.
const fn placeholder_buffer<'a, T>(len: usize) -> DeviceViewMut<'a, T> {
    // SAFETY: no kernel gets the address.
    unsafe { DeviceViewMut::from_raw(0, len) }
}

/// Has `each` look at both selections, which are complete as far as planning goes: it does not depend on
/// payloads.
fn for_each_planned_selection<K: Key>(
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &CandidateLayout,
    specs: &ShardSpecs,
    scratch: usize,
    mut each: impl FnMut(&Call<'_, '_, K, DeviceMemory>, &EnvSpec) -> Result<(), Error>,
) -> Result<(), Error> {
    let with_scratch = |call| Call { workspace: Some(placeholder_buffer(scratch)), ..call };
    let own =
        candidates.local_selection_call(call, placeholder_buffer(candidates.total_slots()), PayloadOut::None);
    each(&with_scratch(own), &specs.local)?;
    let longest = isize::MAX as usize;
    // SAFETY: as for `placeholder_buffer`.
    let no_values = unsafe { DeviceView::from_raw(0, 0) };
    let outputs = Call {
        keys_out: Some(placeholder_buffer(longest)),
        payload: match candidates.payload().bytes() {
            0 => PayloadOut::None,
            width => PayloadOut::Values { width, input: no_values, output: placeholder_buffer(longest) },
        },
        output_pitch: call.output_pitch,
        keys_pitch: call.keys_pitch,
        fill_mode: call.effective_fill().into(),
        ..candidates.local_selection_call(call, placeholder_buffer(0), PayloadOut::None)
    };
    // SAFETY: as for `placeholder_buffer`.
    let keys = unsafe { DeviceView::from_raw(0, candidates.total_slots()) };
    // SAFETY: as above.
    let payload = unsafe { DeviceView::from_raw(0, candidates.total_slots() * candidates.payload().bytes()) };
    // SAFETY: as above.
    let counts = candidates.samples().map(|_| unsafe { DeviceView::from_raw(0, candidates.segment_count()) });
    let merging = candidates.merge_call(outputs, keys, payload, counts);
    each(&Call { workspace: Some(placeholder_buffer(scratch)), ..merging }, &specs.merge)
}

/// The bytes that the two selections need, one after the other. They take slower kernels if only these fit a
/// whole workspace of `given` bytes.
pub(super) fn selection_scratch_bytes<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &CandidateLayout,
    specs: &ShardSpecs,
    given: u64,
) -> Result<usize, Error> {
    let room = given.saturating_sub(ShardWorkspaceLayout::new(candidates, 0).total_bytes() as u64);
    let mut scratch = 0;
    for_each_planned_selection(call, candidates, specs, 0, |call, spec| {
        scratch = gpu.workspace_bytes_with_limit(call, spec, room)?.max(scratch);
        Ok(())
    })?;
    Ok(usize::try_from(scratch).unwrap_or(usize::MAX))
}

/// Loads the kernels of a call whose selections have `scratch` bytes, each of these by `prepare`.
pub(super) fn load_kernels<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &CandidateLayout,
    specs: &ShardSpecs,
    scratch: usize,
    prepare: impl Fn(&Gpu, &Call<'_, '_, K, DeviceMemory>, &EnvSpec) -> Result<(), Error>,
) -> Result<(), Error> {
    for_each_planned_selection(call, candidates, specs, scratch, |call, spec| prepare(gpu, call, spec))?;
    candidates.samples().map_or(Ok(()), |_| gpu.prepare_shard_candidates::<K>())
}

/// Enqueues the two selections and what is between them.
///
/// # Safety
///
/// That of [`Gpu::capture`], where the lifetimes say so; it holds for the communicator and for what is
/// prepared, too.
pub(super) unsafe fn enqueue<K: Key>(
    communicator: &impl DeviceCommunicator,
    gpu: &Gpu,
    mut call: Call<'_, '_, K, DeviceMemory>,
    layout: &CandidateLayout,
    prepared: &ShardState,
    specs: &ShardSpecs,
    lifetimes: LaunchMode,
) -> Result<(), Error> {
    if !prepared.is_on_device {
        let (agreed, given) = ("the host's".into(), "the device's".into());
        return Err(ShardError::NotAgreed { term: ShardTerm::Memory, agreed, given }.into());
    }
    let given =
        call.workspace.as_ref().map_or(u64::MAX, |workspace| DeviceMemory::view_mut_len(workspace) as u64);
    let parts = ShardWorkspaceLayout::new(layout, selection_scratch_bytes(gpu, &call, layout, specs, given)?);
    let required = parts.total_bytes();
    // Whatever can be refused is refused here: behind an all-reduce the other ranks have gone on, and the
    // call cannot be repeated.
    communicator.check_engine(gpu)?;
    gpu.check_buffers(&mut call, required as u64, lifetimes)?;
    load_kernels(gpu, &call, layout, specs, parts.scratch_bytes, Gpu::prepare)?;

    // Without one there are no candidates, and at most rows to fill.
    let mut workspace =
        call.workspace.take().filter(|_| required > 0).unwrap_or_else(|| placeholder_buffer(0));
    gpu.with_workspace(&mut workspace, prepared.device_table.as_ref(), lifetimes, |address, table| {
        // SAFETY: the workspace belongs to this call, and is as long and aligned; `with_workspace` orders
        // what follows with all else that is done to it.
        let workspace = unsafe { WorkspaceRegion::new(address, required) };
        let (all, rest) = workspace.split_at(parts.candidate_bytes);
        let (counts, rest) = rest.split_at(parts.count_bytes);
        let (lists, rest) = rest.split_at(parts.list_bytes);
        let (sampled, scratch) = rest.split_at(parts.sample_bytes);
        let width = layout.payload().bytes();
        let items = DeviceItemBuffer::new::<K>(all, layout.total_slots(), width);
        if layout.total_slots() > 0 {
            // SAFETY: the workspace is this call's, and a multiple of 16 bytes.
            unsafe { gpu.fill_zero(all.address, all.bytes as u64) }?;
            if let (Some(samples), Some(table)) = (layout.samples(), table) {
                let own = layout.segment_count() * layout.list_len(layout.rank());
                let lists = DeviceItemBuffer::new::<K>(lists, own, width);
                // SAFETY: the caller's promise; the workspace is one of the call's buffers.
                unsafe { select_from_shard(gpu, &call, layout, specs, lists, scratch, lifetimes) }?;
                // SAFETY: as above.
                unsafe { gpu.fill_zero(sampled.address, sampled.bytes as u64) }?;
                let copying = LocalListCopier {
                    gpu,
                    layout,
                    samples,
                    direction: call.direction,
                    nans: call.eligibility.nan_order,
                    lifetimes,
                };
                // SAFETY: the caller's promise.
                unsafe { copying.copy_samples::<K>(lists, sampled) }?;
                prepared.begin_exchange();
                // SAFETY: the workspace is this call's.
                unsafe { communicator.all_reduce_sum_on_device(gpu, sampled.address, sampled.bytes / 4) }?;
                // SAFETY: the caller's promise.
                unsafe { copying.copy_candidates::<K>(lists, sampled, table, counts, items) }?;
            } else {
                if let Some(offsets) = table {
                    // SAFETY: as above; there is one offset for each index.
                    unsafe { gpu.copy_on_device(offsets, items.payload.address, items.payload.bytes) }?;
                }
                let own = items.skip_items::<K>(layout.first_local_slot(), width);
                // SAFETY: the caller's promise; the workspace is one of the call's buffers.
                unsafe { select_from_shard(gpu, &call, layout, specs, own, scratch, lifetimes) }?;
            }
            prepared.begin_exchange();
            // SAFETY: the workspace is this call's.
            unsafe { communicator.all_reduce_sum_on_device(gpu, all.address, all.bytes / 4) }?;
        }
        let counts = layout.samples().map(|_| counts.view());
        let merging = layout.merge_call(call, items.keys.view(), items.payload.view(), counts);
        let merging = Call { workspace: Some(scratch.view_mut()), ..merging };
        // SAFETY: as for the selection before.
        unsafe { gpu.enqueue_selection(merging, &specs.merge, lifetimes) }
    })
}

/// Enqueues the selection from this rank's shard.
///
/// # Safety
///
/// That of [`enqueue`].
unsafe fn select_from_shard<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &CandidateLayout,
    specs: &ShardSpecs,
    to: DeviceItemBuffer,
    scratch: WorkspaceRegion,
    lifetimes: LaunchMode,
) -> Result<(), Error> {
    let width = candidates.payload().bytes();
    let output = match &call.payload {
        PayloadOut::None => PayloadOut::None,
        PayloadOut::Values { input, .. } => {
            PayloadOut::Values { width, input: *input, output: to.payload.view_mut() }
        }
        PayloadOut::Index(IndexOut::I64(_)) => PayloadOut::Index(IndexOut::I64(to.payload.view_mut())),
        PayloadOut::Index(_) => PayloadOut::Index(IndexOut::U32(to.payload.view_mut())),
    };
    let own = candidates.local_selection_call(call, to.keys.view_mut(), output);
    // SAFETY: the caller's promise.
    unsafe {
        gpu.enqueue_selection(Call { workspace: Some(scratch.view_mut()), ..own }, &specs.local, lifetimes)
    }
}

/// The copies out of this rank's sorted lists.
#[derive(Clone, Copy)]
struct LocalListCopier<'a> {
    gpu: &'a Gpu,
    layout: &'a CandidateLayout,
    samples: RegularSamples,
    direction: Direction,
    nans: NanOrder,
    lifetimes: LaunchMode,
}

impl LocalListCopier<'_> {
    /// Copies every `step`-th item of the lists.
    fn copy_call<'a, K: Key>(
        self,
        keys: DeviceView<'a, K>,
        step: usize,
        keys_out: DeviceViewMut<'a, K>,
        payload: PayloadOut<'a, 'a, DeviceMemory>,
        pitch: usize,
    ) -> Call<'a, 'a, K, DeviceMemory> {
        let own = self.layout.list_len(self.layout.rank());
        let items =
            LoweredArg { source: ArgSource::Immediate((own / step) as i128), lo: 0, hi: LIMIT.into() };
        let form = SegmentLayout::Rows {
            count: self.layout.segment_count() as i128,
            size: items,
            pitch: Some(own),
            starts: None,
            size_rule: crate::call::SizeRule::PLAIN,
        };
        Call {
            element_stride: step,
            keys_out: Some(keys_out),
            payload,
            output_pitch: Some(pitch),
            eligibility: EligibilityOptions::with_nan_order(self.nans),
            ..Call::new(keys, form, self.direction, items)
        }
    }

    /// Copies this rank's samples to its part of `to`.
    ///
    /// # Safety
    ///
    /// That of [`enqueue`].
    unsafe fn copy_samples<K: Key>(self, lists: DeviceItemBuffer, to: WorkspaceRegion) -> Result<(), Error> {
        let RegularSamples { lists: ranks, step, max_per_list, .. } = self.samples;
        let (step, max_per_list) = (step as usize, max_per_list as usize);
        if self.samples.count_in_list(self.layout.list_len(self.layout.rank()) as u32) == 0 {
            return Ok(());
        }
        let to = to.skip_bytes(self.layout.rank() * max_per_list * size_of::<K>());
        let keys = lists.keys.skip_bytes((step - 1) * size_of::<K>());
        let pitch = ranks as usize * max_per_list;
        let call = self.copy_call::<K>(keys.view(), step, to.view_mut(), PayloadOut::None, pitch);
        // SAFETY: the caller's promise; a row of samples is as long as the pitch.
        unsafe { self.gpu.copy_shard_candidates(call, None, self.lifetimes) }
    }

    /// Copies this rank's candidates to their place among all, which the `sampled` keys tell. `table` is the
    /// address of [`CandidateLayout::lists`].
    ///
    /// # Safety
    ///
    /// That of [`enqueue`].
    unsafe fn copy_candidates<K: Key>(
        self,
        lists: DeviceItemBuffer,
        sampled: WorkspaceRegion,
        table: u64,
        counts: WorkspaceRegion,
        to: DeviceItemBuffer,
    ) -> Result<(), Error> {
        let payload = match self.layout.payload().bytes() {
            0 => PayloadOut::None,
            width => PayloadOut::Values { width, input: lists.payload.view(), output: to.payload.view_mut() },
        };
        let call =
            self.copy_call::<K>(lists.keys.view(), 1, to.keys.view_mut(), payload, self.layout.row_len());
        let sampled = ShardSamples {
            samples: self.samples,
            rank: self.layout.rank(),
            sample_keys: sampled.address,
            list_lengths: table,
            candidate_counts: counts.address,
        };
        // SAFETY: the caller's promise; a row has places for the candidates of all ranks.
        unsafe { self.gpu.copy_shard_candidates(call, Some(sampled), self.lifetimes) }
    }
}
