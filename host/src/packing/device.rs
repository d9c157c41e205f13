//! Packed rows in device memory. For each class a kernel lists its segments, a selection writes their indices
//! to the workspace, and a kernel packs.
//!
//! With a mask, a kernel before all these counts the items of each segment.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Packing, Shape, selection, spec};
use crate::args::{Argument, DeferredSequence};
use crate::call::{Call, Form};
use crate::composite::{Outline, composite};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, Lifetimes, Scratch};
use crate::key::Key;
use crate::memory::Memory;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::Mask;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::params::{
    CountItemsParams, Flags, KernelParams, PackParams, ScalarSource, ScalarType, SegmentForm, ValueKind,
};
use cluster_topk_abi::plan::KernelName;

composite!(['i, K: Key] Packing<'i, '_, K, DeviceMemory>; ['o, K: Key] Packing<'_, 'o, K, DeviceMemory>: 'o);

/// The selection of a class, and what the kernels are told of it.
type Class<'i, K> = (Call<'i, 'static, K, DeviceMemory>, PackParams);

impl<'i, K: Key> Packing<'i, '_, K, DeviceMemory> {
    const COUNT: KernelName = kernel_for!(K::TYPE.width(), "place", "_count");
    const LIST: KernelName = kernel_for!(K::TYPE.width(), "place", "_list");
    const PACK: KernelName = kernel_for!(K::TYPE.width(), "place", "_pack");

    fn outline(&self, gpu: &Gpu, contract: Contract) -> Result<Outline<'i, K>, Error> {
        let shape = self.checked()?;
        let mut scratch = Scratch::NONE;
        let counts = counts(&self.whole, shape, &mut scratch);
        let kernels = [counts.map(|_| Self::COUNT), Some(Self::LIST), Some(Self::PACK)];
        let classes = classes(gpu, contract, &self.whole, shape, &mut scratch)?;
        let mut later = Vec::from_iter(classes.into_iter().map(|(call, _)| call));
        let (first, spec) = (later.remove(0), spec(contract));
        Ok(Outline { spec, first, later, kernels, log_softmax: None, workspace_bytes: scratch.used })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        let (shape, spec, mut workspace) = (self.checked()?, spec(contract), self.whole.workspace.take());
        let capacity =
            DeviceMemory::view_mut_len(&self.keys_out).min(DeviceMemory::view_mut_len(&self.indices_out));
        let (whole, elements) = (&self.whole, DeviceMemory::view_len(&self.whole.keys));
        let Form::Ragged { offsets, .. } = &whole.form else { return Err(Error::NotRagged) };
        let mut launch = gpu.beside(Self::PACK, lifetimes)?;
        let mut scratch = launch.scratch(&mut workspace)?;
        let mut call = KernelParams {
            keys_in: launch.read(BufferName::Keys, &whole.keys, elements)?,
            keys_len: elements as u64,
            key_element_stride: whole.element_stride as u64,
            keys_out: launch.write(BufferName::KeysOut, &mut self.keys_out, capacity)?.address,
            values_out: launch.write(BufferName::IndicesOut, &mut self.indices_out, capacity)?.address,
            output_pitch: shape.max_k as u64,
            size: ScalarSource::immediate(shape.longest as i64),
            k: launch.number(BufferName::Ks, &whole.k, shape.segments)?,
            offsets: launch.sequence(BufferName::Offsets, offsets, offsets.len())?,
            num_segments: shape.segments as u32,
            flags: Flags::WRITE_KEYS,
            value_kind: ValueKind::IndexI64,
            segment_form: SegmentForm::Offsets,
            ..KernelParams::empty(K::TYPE, whole.direction, contract)
        };
        call.options.eligibility = launch.mask(&whole.eligible.mask, [shape.segments, shape.longest])?;
        if self.are_global {
            call.options.index_map.offset = call.offsets;
        }
        let offsets_out =
            launch.write(BufferName::OffsetsOut, &mut self.offsets_out, shape.segments + 1)?.address;
        let counts = counts(whole, shape, &mut scratch);
        let classes = classes(gpu, contract, whole, shape, &mut scratch)?;
        // Whatever can fail comes before the first step.
        classes.iter().try_for_each(|(selection, _)| gpu.prepare(selection, &spec))?;
        launch.begin(&scratch)?;
        if let Some(counts) = counts {
            launch.turn_to(Self::COUNT)?;
            let block = [CountItemsParams::THREADS, CountItemsParams::SHARED_BYTES];
            // SAFETY: a block for each segment, as the kernel asks. `checked` has found the offsets and the
            // mask long enough, and a count was taken for each.
            unsafe { launch.launch(call.num_segments, block, &CountItemsParams { call, counts }) }?;
            call.k =
                ScalarSource::deferred_sequence(counts, shape.segments as u64, ScalarType::U32, i64::MAX);
        }
        for (selection, class) in classes {
            let params = PackParams { call, offsets_out, capacity: capacity as u64, ..class };
            launch.turn_to(Self::LIST)?;
            // SAFETY: one block, as the kernel asks. The offsets were found long enough, and the list was
            // taken for its slots.
            unsafe { launch.launch(1, [PackParams::THREADS, PackParams::SHARED_BYTES], &params) }?;
            if params.slots > 0 {
                // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
                unsafe { gpu.select(selection, &spec, lifetimes) }?;
                launch.turn_to(Self::PACK)?;
                let of_threads = |threads_log2| PackParams { threads_log2, ..params };
                // SAFETY: the list has cut each row to the capacity, and the selection has written its items.
                unsafe {
                    launch.launch_for_items([params.slots as usize, params.pitch as usize], of_threads)
                }?;
            }
        }
        Ok(())
    }
}

/// The address of the segments' numbers of items, if a mask decides them.
fn counts<K: Key>(
    whole: &Call<'_, '_, K, DeviceMemory>,
    shape: Shape,
    workspace: &mut Scratch,
) -> Option<u64> {
    let is_counted = whole.eligible.mask.is_some() && shape.segments > 0;
    is_counted.then(|| workspace.take::<u32>(shape.segments).address)
}

/// All classes, which use the workspace one after the other.
fn classes<'i, K: Key>(
    gpu: &Gpu,
    contract: Contract,
    whole: &Call<'i, '_, K, DeviceMemory>,
    shape: Shape,
    workspace: &mut Scratch,
) -> Result<Vec<Class<'i, K>>, Error> {
    let (unused, mut classes) = (*workspace, Vec::new());
    for (shortest, longest) in shape.classes().map(|lengths| lengths.into_inner()) {
        let (slots, pitch, mut scratch) =
            (shape.segments.min(shape.keys / shortest), shape.max_k.min(longest), unused);
        let [begins, ends] = [(); 2].map(|()| scratch.take::<u64>(slots));
        let [ks, numbers, selected] = [slots, slots, slots * pitch].map(|count| scratch.take::<u32>(count));
        let windows = Segments::windows(whole.keys, begins.view(), ends.view()).max_length(longest);
        let k = DeferredSequence::new(ks.view()).bounds(0..=pitch).lower();
        let mask_rows = whole.eligible.mask.map(|_| scratch.take::<i64>(slots));
        // The lengths of the mask were checked against the whole call, and not against a class.
        let mask = whole.eligible.mask.map(|mask| Mask { lengths: None, ..mask });
        let mask = mask.zip(mask_rows).map(|(mask, rows)| mask.with_rows(rows.view()));
        let call = selection(whole, windows, k, mask, selected.view_mut());
        let params = PackParams {
            call: KernelParams::empty(K::TYPE, whole.direction, contract),
            offsets_out: 0,
            capacity: 0,
            begins: begins.address,
            ends: ends.address,
            ks: ks.address,
            segment_indices: numbers.address,
            mask_rows: mask_rows.map_or(0, |rows| rows.address),
            selected: selected.address,
            pitch: pitch as u32,
            slots: slots as u32,
            length_range: [shortest as u32, longest as u32],
            threads_log2: 0,
            reserved: 0,
        };
        classes.push((scratch.serve(gpu, call, &spec(contract))?, params));
        workspace.used = workspace.used.max(scratch.used);
    }
    Ok(classes)
}
