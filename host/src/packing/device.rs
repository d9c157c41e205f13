//! Packed rows in device memory. For each class a kernel lists its segments, a selection writes their indices
//! to the workspace, and a kernel packs.
//!
//! With a mask, a kernel before all these counts the items of each segment.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Packing, PackingShape, class_selection_call, selection_spec};
use crate::args::{Argument, DeferredSequence};
use crate::call::{Call, SegmentLayout};
use crate::composite::{JobPlan, impl_composite_job};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, WorkspaceAllocator};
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

impl_composite_job!(['i, K: Key] Packing<'i, '_, K, DeviceMemory>; ['o, K: Key] Packing<'_, 'o, K, DeviceMemory>: 'o);

/// The selection of a class, and what the kernels are told of it.
type LengthClassPlan<'i, K> = (Call<'i, 'static, K, DeviceMemory>, PackParams);

impl<'i, K: Key> Packing<'i, '_, K, DeviceMemory> {
    const COUNT_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "place", "_count");
    const LIST_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "place", "_list");
    const PACK_KERNEL: KernelName = kernel_for!(K::TYPE.width(), "place", "_pack");

    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        let shape = self.validate()?;
        let mut scratch = WorkspaceAllocator::NONE;
        let counts = allocate_item_counts(&self.whole_call, shape, &mut scratch);
        let auxiliary_kernels =
            [counts.map(|_| Self::COUNT_KERNEL), Some(Self::LIST_KERNEL), Some(Self::PACK_KERNEL)];
        let classes = plan_length_classes(gpu, contract, &self.whole_call, shape, &mut scratch)?;
        let mut later_selections = Vec::from_iter(classes.into_iter().map(|(call, _)| call));
        let (first_selection, spec) = (later_selections.remove(0), selection_spec(contract));
        Ok(JobPlan {
            spec,
            first_selection,
            later_selections,
            auxiliary_kernels,
            log_softmax: None,
            workspace_bytes: scratch.used_bytes,
        })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: LaunchMode) -> Result<(), Error> {
        let (shape, spec, mut workspace) =
            (self.validate()?, selection_spec(contract), self.whole_call.workspace.take());
        let capacity =
            DeviceMemory::view_mut_len(&self.keys_out).min(DeviceMemory::view_mut_len(&self.indices_out));
        let (whole, elements) = (&self.whole_call, DeviceMemory::view_len(&self.whole_call.keys));
        let SegmentLayout::Ragged { offsets, .. } = &whole.layout else { return Err(Error::NotRagged) };
        let mut launch = gpu.begin_launch(Self::PACK_KERNEL, lifetimes)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        let mut call = KernelParams {
            keys_in: launch.bind_input(BufferName::Keys, &whole.keys, elements)?,
            keys_len: elements as u64,
            key_element_stride: whole.element_stride as u64,
            keys_out: launch.bind_output(BufferName::KeysOut, &mut self.keys_out, capacity)?.address,
            values_out: launch.bind_output(BufferName::IndicesOut, &mut self.indices_out, capacity)?.address,
            output_pitch: shape.max_k as u64,
            size: ScalarSource::immediate(shape.max_len as i64),
            k: launch.bind_scalar(BufferName::Ks, &whole.k, shape.segment_count)?,
            offsets: launch.bind_sequence(BufferName::Offsets, offsets, offsets.len())?,
            num_segments: shape.segment_count as u32,
            flags: Flags::WRITE_KEYS,
            value_kind: ValueKind::IndexI64,
            segment_form: SegmentForm::Offsets,
            ..KernelParams::empty(K::TYPE, whole.direction, contract)
        };
        call.options.eligibility =
            launch.bind_mask(&whole.eligibility.mask, [shape.segment_count, shape.max_len])?;
        if self.has_global_indices {
            call.options.index_map.offset = call.offsets;
        }
        let offsets_out = launch
            .bind_output(BufferName::OffsetsOut, &mut self.offsets_out, shape.segment_count + 1)?
            .address;
        let counts = allocate_item_counts(whole, shape, &mut scratch);
        let classes = plan_length_classes(gpu, contract, whole, shape, &mut scratch)?;
        // Whatever can fail comes before the first step.
        classes.iter().try_for_each(|(selection, _)| gpu.prepare(selection, &spec))?;
        launch.finish_binding(&scratch)?;
        if let Some(counts) = counts {
            launch.set_kernel(Self::COUNT_KERNEL)?;
            let block = [CountItemsParams::THREADS, CountItemsParams::SHARED_BYTES];
            // SAFETY: a block for each segment, as the kernel asks. `validate` has found the offsets and the
            // mask long enough, and a count was taken for each.
            unsafe { launch.launch(call.num_segments, block, &CountItemsParams { call, counts }) }?;
            call.k = ScalarSource::deferred_sequence(
                counts,
                shape.segment_count as u64,
                ScalarType::U32,
                i64::MAX,
            );
        }
        for (selection, class) in classes {
            let params = PackParams { call, offsets_out, capacity: capacity as u64, ..class };
            launch.set_kernel(Self::LIST_KERNEL)?;
            // SAFETY: one block, as the kernel asks. The offsets were found long enough, and the list was
            // taken for its slots.
            unsafe { launch.launch(1, [PackParams::THREADS, PackParams::SHARED_BYTES], &params) }?;
            if params.slots > 0 {
                // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
                unsafe { gpu.enqueue_selection(selection, &spec, lifetimes) }?;
                launch.set_kernel(Self::PACK_KERNEL)?;
                let of_threads = |threads_log2| PackParams { threads_log2, ..params };
                // SAFETY: the list has cut each row to the capacity, and the selection has written its items.
                unsafe {
                    launch.launch_per_item([params.slots as usize, params.pitch as usize], of_threads)
                }?;
            }
        }
        Ok(())
    }
}

/// The address of the segments' numbers of items, if a mask decides them.
fn allocate_item_counts<K: Key>(
    whole: &Call<'_, '_, K, DeviceMemory>,
    shape: PackingShape,
    workspace: &mut WorkspaceAllocator,
) -> Option<u64> {
    let is_counted = whole.eligibility.mask.is_some() && shape.segment_count > 0;
    is_counted.then(|| workspace.allocate::<u32>(shape.segment_count).address)
}

/// All classes, which use the workspace one after the other.
fn plan_length_classes<'i, K: Key>(
    gpu: &Gpu,
    contract: Contract,
    whole: &Call<'i, '_, K, DeviceMemory>,
    shape: PackingShape,
    workspace: &mut WorkspaceAllocator,
) -> Result<Vec<LengthClassPlan<'i, K>>, Error> {
    let (unused, mut classes) = (*workspace, Vec::new());
    for (shortest, longest) in shape.length_classes().map(|lengths| lengths.into_inner()) {
        let (slots, pitch, mut scratch) =
            (shape.segment_count.min(shape.total_keys / shortest), shape.max_k.min(longest), unused);
        let [begins, ends] = [(); 2].map(|()| scratch.allocate::<u64>(slots));
        let [ks, numbers, selected] =
            [slots, slots, slots * pitch].map(|count| scratch.allocate::<u32>(count));
        let windows = Segments::windows(whole.keys, begins.view(), ends.view()).max_length(longest);
        let k = DeferredSequence::new(ks.view()).bounds(0..=pitch).lower();
        let mask_rows = whole.eligibility.mask.map(|_| scratch.allocate::<i64>(slots));
        // The lengths of the mask were checked against the whole call, and not against a class.
        let mask = whole.eligibility.mask.map(|mask| Mask { length_range: None, ..mask });
        let mask = mask.zip(mask_rows).map(|(mask, rows)| mask.remap_rows(rows.view()));
        let call = class_selection_call(whole, windows, k, mask, selected.view_mut());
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
        classes.push((scratch.attach_workspace(gpu, call, &selection_spec(contract))?, params));
        workspace.used_bytes = workspace.used_bytes.max(scratch.used_bytes);
    }
    Ok(classes)
}
