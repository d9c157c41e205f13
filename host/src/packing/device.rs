//! Packed output in device memory. Each [length class](super#cost) takes three steps:
//!
//! 1. The *list* kernel writes the offsets of the packed rows, and a list of the class's segments that
//!    yield items. Each entry of the list is a *slot*.
//! 2. A selection from the listed segments writes their indices to the workspace.
//! 3. The *pack* kernel writes the selected keys and indices to the packed rows.
//!
//! If the call has a mask, the *count* kernel runs first, and counts how many items each segment yields.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::{Packing, PackingShape, class_selection_call, selection_spec};
use crate::args::{Argument, DeferredSequence};
use crate::call::{Call, SegmentLayout};
use crate::composite::{JobPlan, impl_composite_job};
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

impl_composite_job!(['o, K: Key] Packing<'_, 'o, K, DeviceMemory>: 'o);

/// The selection of one length class, and the parameters of its list and pack kernels. `enqueue` later fills
/// in `threads_log2` and the fields that are the same for all classes.
type LengthClassPlan<'i, K> = (Call<'i, 'static, K, DeviceMemory>, PackParams);

impl<'i, K: Key> Packing<'i, '_, K, DeviceMemory> {
    // `place` is the name of the PTX module that holds these kernels.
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

    /// Validates the call, and enqueues its kernels.
    ///
    /// # Safety
    ///
    /// If `launch_mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, launch_mode: LaunchMode) -> Result<(), Error> {
        let (shape, spec) = (self.validate()?, selection_spec(contract));
        let mut workspace = self.whole_call.workspace.take();
        let capacity =
            DeviceMemory::view_mut_len(&self.keys_out).min(DeviceMemory::view_mut_len(&self.indices_out));
        let whole_call = &self.whole_call;
        let keys_len = DeviceMemory::view_len(&whole_call.keys);
        let SegmentLayout::Ragged { offsets, .. } = &whole_call.layout else { return Err(Error::NotRagged) };
        let mut launch = gpu.begin_launch(Self::PACK_KERNEL, launch_mode)?;
        let mut scratch = launch.bind_workspace(&mut workspace)?;
        // These parameters describe the whole call to the count, list and pack kernels.
        let mut call = KernelParams {
            keys_in: launch.bind_input(BufferName::Keys, &whole_call.keys, keys_len)?,
            keys_len: keys_len as u64,
            key_element_stride: whole_call.element_stride as u64,
            keys_out: launch.bind_output(BufferName::KeysOut, &mut self.keys_out, capacity)?.address,
            values_out: launch.bind_output(BufferName::IndicesOut, &mut self.indices_out, capacity)?.address,
            output_pitch: shape.max_k as u64,
            size: ScalarSource::immediate(shape.max_len as i64),
            k: launch.bind_scalar(BufferName::Ks, &whole_call.k, shape.segment_count)?,
            offsets: launch.bind_sequence(BufferName::Offsets, offsets, offsets.len())?,
            num_segments: shape.segment_count as u32,
            flags: Flags::WRITE_KEYS,
            value_kind: ValueKind::IndexI64,
            segment_form: SegmentForm::Offsets,
            ..KernelParams::empty(K::TYPE, whole_call.direction, contract)
        };
        call.options.eligibility =
            launch.bind_mask(&whole_call.eligibility.mask, [shape.segment_count, shape.max_len])?;
        if self.has_global_indices {
            // Add each segment's offset in the key buffer to its indices.
            call.options.index_map.offset = call.offsets;
        }
        let offsets_out = launch
            .bind_output(BufferName::OffsetsOut, &mut self.offsets_out, shape.segment_count + 1)?
            .address;
        let counts = allocate_item_counts(whole_call, shape, &mut scratch);
        let classes = plan_length_classes(gpu, contract, whole_call, shape, &mut scratch)?;
        // Load the selections' kernels first, so that a failure is reported before anything is written.
        classes.iter().try_for_each(|(selection, _)| gpu.prepare(selection, &spec))?;
        launch.finish_binding(&scratch)?;
        if let Some(counts) = counts {
            launch.set_kernel(Self::COUNT_KERNEL)?;
            let block_shape = [CountItemsParams::THREADS, CountItemsParams::SHARED_BYTES];
            // SAFETY: the kernel takes one block per segment. `validate` has checked the lengths of the
            // offsets and the mask, and `counts` has one element per segment.
            unsafe { launch.launch(call.num_segments, block_shape, &CountItemsParams { call, counts }) }?;
            // The later kernels use each segment's count as its `k`. The count kernel has already applied the
            // call's `k`, so the counts need no upper bound.
            let max_count = i64::MAX;
            call.k = ScalarSource::deferred_sequence(
                counts,
                shape.segment_count as u64,
                ScalarType::U32,
                max_count,
            );
        }
        for (selection, class_params) in classes {
            let params = PackParams { call, offsets_out, capacity: capacity as u64, ..class_params };
            launch.set_kernel(Self::LIST_KERNEL)?;
            // SAFETY: the kernel takes a single block. The lengths of the offsets have been validated, and
            // the list has been allocated with `params.slots` slots.
            unsafe { launch.launch(1, [PackParams::THREADS, PackParams::SHARED_BYTES], &params) }?;
            if params.slots > 0 {
                // SAFETY: the caller guarantees the conditions for a capture. `launch` has finished binding
                // the buffers that the selection uses, and is still alive.
                unsafe { gpu.enqueue_selection(selection, &spec, launch_mode) }?;
                launch.set_kernel(Self::PACK_KERNEL)?;
                let make_params = |threads_log2| PackParams { threads_log2, ..params };
                // SAFETY: this launch runs after the list kernel, which truncates the rows to the capacity of
                // the outputs, and after the selection, which writes the indices.
                unsafe {
                    launch.launch_per_item([params.slots as usize, params.pitch as usize], make_params)
                }?;
            }
        }
        Ok(())
    }
}

/// Allocates one item count per segment if the call has a mask, and returns the address of the counts.
fn allocate_item_counts<K: Key>(
    whole_call: &Call<'_, '_, K, DeviceMemory>,
    shape: PackingShape,
    workspace: &mut WorkspaceAllocator,
) -> Option<u64> {
    let is_counted = whole_call.eligibility.mask.is_some() && shape.segment_count > 0;
    is_counted.then(|| workspace.allocate::<u32>(shape.segment_count).address)
}

/// Plans every length class. The classes run one after the other, so they all use the same part of the
/// workspace.
fn plan_length_classes<'i, K: Key>(
    gpu: &Gpu,
    contract: Contract,
    whole_call: &Call<'i, '_, K, DeviceMemory>,
    shape: PackingShape,
    workspace: &mut WorkspaceAllocator,
) -> Result<Vec<LengthClassPlan<'i, K>>, Error> {
    let allocator_before_classes = *workspace;
    let mut classes = Vec::new();
    for (min_len, max_len) in shape.length_classes().map(|lengths| lengths.into_inner()) {
        // The host cannot read the offsets, so the list has a slot for as many segments as the class can
        // have. Each of them has at least `min_len` of the `total_keys` keys.
        let slots = shape.segment_count.min(shape.total_keys / min_len);
        let pitch = shape.max_k.min(max_len);
        let mut scratch = allocator_before_classes;
        let [begins, ends] = [(); 2].map(|()| scratch.allocate::<u64>(slots));
        let [ks, segment_indices, selected] =
            [slots, slots, slots * pitch].map(|count| scratch.allocate::<u32>(count));
        // The selection reads the listed segments as *windows*, each with its own begin and end offset.
        let windows = Segments::windows(whole_call.keys, begins.view(), ends.view()).max_length(max_len);
        let k = DeferredSequence::new(ks.view()).bounds(0..=pitch).lower();
        let mask_rows = whole_call.eligibility.mask.map(|_| scratch.allocate::<i64>(slots));
        // The mask's row lengths have been checked against the whole call. Drop them, so that the selection
        // does not check them against this class's `max_len`.
        let mask = whole_call.eligibility.mask.map(|mask| Mask { length_range: None, ..mask });
        let mask = mask.zip(mask_rows).map(|(mask, rows)| mask.remap_rows(rows.view()));
        let call = class_selection_call(whole_call, windows, k, mask, selected.view_mut());
        // `enqueue` fills in `call`, `offsets_out`, `capacity` and `threads_log2`.
        let params = PackParams {
            call: KernelParams::empty(K::TYPE, whole_call.direction, contract),
            offsets_out: 0,
            capacity: 0,
            begins: begins.address,
            ends: ends.address,
            ks: ks.address,
            segment_indices: segment_indices.address,
            mask_rows: mask_rows.map_or(0, |rows| rows.address),
            selected: selected.address,
            pitch: pitch as u32,
            slots: slots as u32,
            length_range: [min_len as u32, max_len as u32],
            threads_log2: 0,
            reserved: 0,
        };
        classes.push((scratch.attach_workspace(gpu, call, &selection_spec(contract))?, params));
        workspace.used_bytes = workspace.used_bytes.max(scratch.used_bytes);
    }
    Ok(classes)
}
