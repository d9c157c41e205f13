//! The steps of a sharded call on a GPU.
#![allow(unsafe_code, reason = "parts of the workspace are addresses; see the arguments there")]

use super::candidates::Candidates;
use super::device::DeviceCommunicator;
use super::memory::{Prepared, Specs};
use super::workspace::{Bytes, Items, Workspace};
use crate::args::{LIMIT, Lowered, Source};
use crate::call::{Call, Eligible, Form, PayloadOut, Spec};
use crate::error::{Error, ShardError, ShardTerm};
use crate::gpu::{DeviceMemory, DeviceView, DeviceViewMut, Gpu, Lifetimes, Sampled};
use crate::key::{Direction, Key, NanOrder};
use crate::memory::Memory;
use crate::payload::IndexOut;
use cluster_topk_abi::params::RegularSamples;

/// A buffer of that length, for calls that are planned and never launched.
const fn nowhere<'a, T>(len: usize) -> DeviceViewMut<'a, T> {
    // SAFETY: no kernel gets the address.
    unsafe { DeviceViewMut::from_raw(0, len) }
}

/// Has `each` look at both selections, which are complete as far as planning goes: it does not depend on
/// payloads.
fn plan<K: Key>(
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &Candidates,
    specs: &Specs,
    scratch: usize,
    mut each: impl FnMut(&Call<'_, '_, K, DeviceMemory>, &Spec) -> Result<(), Error>,
) -> Result<(), Error> {
    let with_scratch = |call| Call { workspace: Some(nowhere(scratch)), ..call };
    let own = candidates.own_call(call, nowhere(candidates.items()), PayloadOut::None);
    each(&with_scratch(own), &specs.own)?;
    let longest = isize::MAX as usize;
    // SAFETY: as for `nowhere`.
    let no_values = unsafe { DeviceView::from_raw(0, 0) };
    let outputs = Call {
        keys_out: Some(nowhere(longest)),
        payload: match candidates.payload().bytes() {
            0 => PayloadOut::None,
            width => PayloadOut::Values { width, input: no_values, output: nowhere(longest) },
        },
        pitch: call.pitch,
        keys_pitch: call.keys_pitch,
        filling: call.fill().into(),
        ..candidates.own_call(call, nowhere(0), PayloadOut::None)
    };
    // SAFETY: as for `nowhere`.
    let keys = unsafe { DeviceView::from_raw(0, candidates.items()) };
    // SAFETY: as above.
    let payload = unsafe { DeviceView::from_raw(0, candidates.items() * candidates.payload().bytes()) };
    // SAFETY: as above.
    let counts = candidates.samples().map(|_| unsafe { DeviceView::from_raw(0, candidates.segments()) });
    let merging = candidates.merging_call(outputs, keys, payload, counts);
    each(&Call { workspace: Some(nowhere(scratch)), ..merging }, &specs.merging)
}

/// The bytes that the two selections need, one after the other. They take slower kernels if only these fit a
/// whole workspace of `given` bytes.
pub(super) fn scratch_bytes<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &Candidates,
    specs: &Specs,
    given: u64,
) -> Result<usize, Error> {
    let room = given.saturating_sub(Workspace::of(candidates, 0).bytes() as u64);
    let mut scratch = 0;
    plan(call, candidates, specs, 0, |call, spec| {
        scratch = gpu.workspace_bytes_within(call, spec, room)?.max(scratch);
        Ok(())
    })?;
    Ok(usize::try_from(scratch).unwrap_or(usize::MAX))
}

/// Loads the kernels of a call whose selections have `scratch` bytes, each of these by `prepare`.
pub(super) fn load<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &Candidates,
    specs: &Specs,
    scratch: usize,
    prepare: impl Fn(&Gpu, &Call<'_, '_, K, DeviceMemory>, &Spec) -> Result<(), Error>,
) -> Result<(), Error> {
    plan(call, candidates, specs, scratch, |call, spec| prepare(gpu, call, spec))?;
    candidates.samples().map_or(Ok(()), |_| gpu.prepare_candidates::<K>())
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
    candidates: &Candidates,
    prepared: &Prepared,
    specs: &Specs,
    lifetimes: Lifetimes,
) -> Result<(), Error> {
    if !prepared.is_on_device {
        let (agreed, given) = ("the host's".into(), "the device's".into());
        return Err(ShardError::NotAgreed { term: ShardTerm::Memory, agreed, given }.into());
    }
    let given =
        call.workspace.as_ref().map_or(u64::MAX, |workspace| DeviceMemory::view_mut_len(workspace) as u64);
    let parts = Workspace::of(candidates, scratch_bytes(gpu, &call, candidates, specs, given)?);
    let required = parts.bytes();
    // Whatever can be refused is refused here: behind an all-reduce the other ranks have gone on, and the
    // call cannot be repeated.
    communicator.check_engine(gpu)?;
    gpu.check_buffers(&mut call, required as u64, lifetimes)?;
    load(gpu, &call, candidates, specs, parts.scratch, Gpu::prepare)?;

    // Without one there are no candidates, and at most rows to fill.
    let mut workspace = call.workspace.take().filter(|_| required > 0).unwrap_or_else(|| nowhere(0));
    gpu.with_workspace(&mut workspace, prepared.table.as_ref(), lifetimes, |address, table| {
        // SAFETY: the workspace belongs to this call, and is as long and aligned; `with_workspace` orders
        // what follows with all else that is done to it.
        let workspace = unsafe { Bytes::new(address, required) };
        let (all, rest) = workspace.split(parts.candidates);
        let (counts, rest) = rest.split(parts.counts);
        let (lists, rest) = rest.split(parts.lists);
        let (sampled, scratch) = rest.split(parts.samples);
        let width = candidates.payload().bytes();
        let items = Items::new::<K>(all, candidates.items(), width);
        if candidates.items() > 0 {
            // SAFETY: the workspace is this call's, and a multiple of 16 bytes.
            unsafe { gpu.zero(all.address, all.bytes as u64) }?;
            if let (Some(samples), Some(table)) = (candidates.samples(), table) {
                let own = candidates.segments() * candidates.list(candidates.rank());
                let lists = Items::new::<K>(lists, own, width);
                // SAFETY: the caller's promise; the workspace is one of the call's buffers.
                unsafe { select_own(gpu, &call, candidates, specs, lists, scratch, lifetimes) }?;
                // SAFETY: as above.
                unsafe { gpu.zero(sampled.address, sampled.bytes as u64) }?;
                let copying = Copying {
                    gpu,
                    candidates,
                    samples,
                    direction: call.direction,
                    nans: call.eligible.nans,
                    lifetimes,
                };
                // SAFETY: the caller's promise.
                unsafe { copying.samples::<K>(lists, sampled) }?;
                prepared.begin_exchange();
                // SAFETY: the workspace is this call's.
                unsafe { communicator.all_reduce_sum_on_device(gpu, sampled.address, sampled.bytes / 4) }?;
                // SAFETY: the caller's promise.
                unsafe { copying.candidates::<K>(lists, sampled, table, counts, items) }?;
            } else {
                if let Some(offsets) = table {
                    // SAFETY: as above; there is one offset for each index.
                    unsafe { gpu.copy(offsets, items.payload.address, items.payload.bytes) }?;
                }
                let own = items.from::<K>(candidates.own(), width);
                // SAFETY: the caller's promise; the workspace is one of the call's buffers.
                unsafe { select_own(gpu, &call, candidates, specs, own, scratch, lifetimes) }?;
            }
            prepared.begin_exchange();
            // SAFETY: the workspace is this call's.
            unsafe { communicator.all_reduce_sum_on_device(gpu, all.address, all.bytes / 4) }?;
        }
        let counts = candidates.samples().map(|_| counts.view());
        let merging = candidates.merging_call(call, items.keys.view(), items.payload.view(), counts);
        let merging = Call { workspace: Some(scratch.view_mut()), ..merging };
        // SAFETY: as for the selection before.
        unsafe { gpu.select(merging, &specs.merging, lifetimes) }
    })
}

/// Enqueues the selection from this rank's shard.
///
/// # Safety
///
/// That of [`enqueue`].
unsafe fn select_own<K: Key>(
    gpu: &Gpu,
    call: &Call<'_, '_, K, DeviceMemory>,
    candidates: &Candidates,
    specs: &Specs,
    to: Items,
    scratch: Bytes,
    lifetimes: Lifetimes,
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
    let own = candidates.own_call(call, to.keys.view_mut(), output);
    // SAFETY: the caller's promise.
    unsafe { gpu.select(Call { workspace: Some(scratch.view_mut()), ..own }, &specs.own, lifetimes) }
}

/// The copies out of this rank's sorted lists.
#[derive(Clone, Copy)]
struct Copying<'a> {
    gpu: &'a Gpu,
    candidates: &'a Candidates,
    samples: RegularSamples,
    direction: Direction,
    nans: NanOrder,
    lifetimes: Lifetimes,
}

impl Copying<'_> {
    /// Copies every `step`-th item of the lists.
    fn call<'a, K: Key>(
        self,
        keys: DeviceView<'a, K>,
        step: usize,
        keys_out: DeviceViewMut<'a, K>,
        payload: PayloadOut<'a, 'a, DeviceMemory>,
        pitch: usize,
    ) -> Call<'a, 'a, K, DeviceMemory> {
        let own = self.candidates.list(self.candidates.rank());
        let items = Lowered { source: Source::Immediate((own / step) as i128), lo: 0, hi: LIMIT.into() };
        let form = Form::Rows {
            count: self.candidates.segments() as i128,
            size: items,
            pitch: Some(own),
            starts: None,
            rule: crate::call::SizeRule::PLAIN,
        };
        Call {
            element_stride: step,
            keys_out: Some(keys_out),
            payload,
            pitch: Some(pitch),
            eligible: Eligible::with_nans(self.nans),
            ..Call::new(keys, form, self.direction, items)
        }
    }

    /// Copies this rank's samples to its part of `to`.
    ///
    /// # Safety
    ///
    /// That of [`enqueue`].
    unsafe fn samples<K: Key>(self, lists: Items, to: Bytes) -> Result<(), Error> {
        let RegularSamples { lists: ranks, step, max_per_list, .. } = self.samples;
        let (step, max_per_list) = (step as usize, max_per_list as usize);
        if self.samples.count_in_list(self.candidates.list(self.candidates.rank()) as u32) == 0 {
            return Ok(());
        }
        let to = to.from(self.candidates.rank() * max_per_list * size_of::<K>());
        let keys = lists.keys.from((step - 1) * size_of::<K>());
        let pitch = ranks as usize * max_per_list;
        let call = self.call::<K>(keys.view(), step, to.view_mut(), PayloadOut::None, pitch);
        // SAFETY: the caller's promise; a row of samples is as long as the pitch.
        unsafe { self.gpu.copy_lists(call, None, self.lifetimes) }
    }

    /// Copies this rank's candidates to their place among all, which the `sampled` keys tell. `table` is the
    /// address of [`Candidates::lists`].
    ///
    /// # Safety
    ///
    /// That of [`enqueue`].
    unsafe fn candidates<K: Key>(
        self,
        lists: Items,
        sampled: Bytes,
        table: u64,
        counts: Bytes,
        to: Items,
    ) -> Result<(), Error> {
        let payload = match self.candidates.payload().bytes() {
            0 => PayloadOut::None,
            width => PayloadOut::Values { width, input: lists.payload.view(), output: to.payload.view_mut() },
        };
        let call = self.call::<K>(lists.keys.view(), 1, to.keys.view_mut(), payload, self.candidates.row());
        let sampled = Sampled {
            samples: self.samples,
            rank: self.candidates.rank(),
            keys: sampled.address,
            items: table,
            counts: counts.address,
        };
        // SAFETY: the caller's promise; a row has places for the candidates of all ranks.
        unsafe { self.gpu.copy_lists(call, Some(sampled), self.lifetimes) }
    }
}
