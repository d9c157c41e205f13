//! Sparsification in device memory. A selection writes the items to the workspace. The scatter kernel then
//! runs twice: first to clear the output rows, and then to write each item at its original index.
#![allow(unsafe_code, reason = "launching a kernel and capturing a graph are unsafe")]

use super::{InputRows, SparseOutput, SparsifyParams, SparsifyShape, Sparsifying, selection_spec};
use crate::args::LoweredArg;
use crate::call::{Call, EnvSpec};
use crate::composite::{JobPlan, impl_composite_job};
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, RawBuffer, WorkspaceAllocator};
use crate::key::Key;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::Mask;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{ScalarSource, ScalarType, ScatterParams};
use cluster_topk_abi::plan::KernelName;

impl_composite_job!(['o, K: Key] Sparsifying<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Sparsifying<'i, '_, K, DeviceMemory> {
    /// Returns the scatter kernel for the output's element width. `place` is the name of its PTX module.
    const fn scatter_kernel(&self) -> KernelName {
        kernel_for!(if self.params.writes_keys { K::TYPE.width() } else { KeyWidth::W8 }, "place", "_scatter")
    }

    const fn inputs(&self) -> SparsifyInputs<'i, K> {
        SparsifyInputs { keys: self.keys, k: self.k, mask: self.mask }
    }

    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        let (shape, spec) = (self.validate()?, selection_spec(contract));
        // Planning needs only a placeholder for the output. It has its own allocator, so that it does not
        // count towards the workspace.
        let mut placeholders = WorkspaceAllocator::NONE;
        let out = placeholders.allocate(shape.output_len);
        let mut scratch = WorkspaceAllocator::NONE;
        let (first_selection, _) =
            plan_selection(gpu, &spec, self.params, self.inputs(), shape, out, &mut scratch)?;
        let auxiliary_kernels = [Some(self.scatter_kernel()), None, None];
        Ok(JobPlan {
            spec,
            first_selection,
            later_selections: Vec::new(),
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
        let shape @ SparsifyShape { rows, length, max_items, pitch, output_len, .. } = self.validate()?;
        let spec = selection_spec(contract);
        if output_len == 0 {
            return gpu.check_capture_state(launch_mode);
        }
        let inputs = self.inputs();
        let mut launch = gpu.begin_launch(self.scatter_kernel(), launch_mode)?;
        let mut scratch = launch.bind_workspace(&mut self.workspace)?;
        let out = match &mut self.out {
            SparseOutput::Keys(out) => launch.bind_output(BufferName::Sparse, out, output_len)?,
            // Flags are never read as keys, so only their address is kept. That gives both arms the same
            // type.
            SparseOutput::Flags(out) => {
                launch.bind_output(BufferName::Sparse, out, output_len)?.without_elements()
            }
        };
        let (selection, SelectedItemAddresses { keys, indices, counts }) =
            plan_selection(gpu, &spec, self.params, inputs, shape, out, &mut scratch)?;
        let k = launch.bind_scalar(BufferName::Ks, &self.k, rows)?;
        // Only the selection reads the mask. Binding it checks that it overlaps neither workspace nor output.
        launch.bind_mask(&self.mask, [rows, length])?;
        let params = ScatterParams {
            keys: if self.params.writes_keys { keys } else { 0 },
            indices,
            out: out.address,
            out_pitch: pitch as u64,
            k: counts.map_or(k, |counts| {
                ScalarSource::deferred_sequence(counts, rows as u64, ScalarType::U32, i64::MAX)
            }),
            pitch: max_items as u32,
            rows: rows as u32,
            length: length as u32,
            threads_log2: 0,
        };
        launch.finish_binding(&scratch)?;
        // SAFETY: the caller guarantees the conditions for a capture. `launch` has finished binding the
        // buffers that the selection uses, and is still alive.
        unsafe { gpu.enqueue_selection(selection, &spec, launch_mode) }?;
        // The first launch gets a null address for the indices, which tells the kernel to zero the rows, with
        // a thread for every four elements. The second launch writes the items, with a thread for each.
        for (indices, threads_per_row) in [(0, length.div_ceil(4)), (indices, max_items)] {
            let make_params = |threads_log2| ScatterParams { indices, threads_log2, ..params };
            // SAFETY: `validate` has checked the length of the output. These launches run after the
            // selection, which has then written the items and finished reading any in-place keys.
            unsafe { launch.launch_per_item([rows, threads_per_row], make_params) }?;
        }
        Ok(())
    }
}

/// The addresses in the workspace to which the selection writes its items.
struct SelectedItemAddresses {
    keys: u64,
    indices: u64,
    /// The address of each row's number of items. It is only needed with a mask, which may leave fewer than
    /// `k`.
    counts: Option<u64>,
}

/// The inputs of the selection, copied from the job so that its output can be borrowed at the same time.
#[derive(Clone, Copy)]
struct SparsifyInputs<'i, K: Key> {
    keys: InputRows<'i, K, DeviceMemory>,
    k: LoweredArg<'i, DeviceMemory>,
    mask: Option<Mask<'i, DeviceMemory>>,
}

/// Allocates the item buffers from `scratch`, and returns the selection that fills them, and their addresses.
/// If the call is in place, the selection reads its keys from `out`.
fn plan_selection<'i, K: Key>(
    gpu: &Gpu,
    spec: &EnvSpec,
    params: SparsifyParams,
    SparsifyInputs { keys, k, mask }: SparsifyInputs<'i, K>,
    SparsifyShape { rows, length, max_items, pitch, .. }: SparsifyShape,
    out: RawBuffer<K>,
    scratch: &mut WorkspaceAllocator,
) -> Result<(Call<'i, 'static, K, DeviceMemory>, SelectedItemAddresses), Error> {
    let segments = match keys {
        InputRows::OutOfPlace(segments) => segments,
        InputRows::InPlace(_) => Segments::rows(out.view(), rows, length).pitch(pitch).erase_static_bound(),
    };
    let keys = scratch.allocate(if params.writes_keys { rows * max_items } else { 0 });
    let indices = scratch.allocate(rows * max_items);
    let counts = mask.map(|_| scratch.allocate::<u32>(rows));
    let mut call = params.with_item_outputs(
        params.selection_call(segments, k, mask),
        max_items,
        keys.view_mut(),
        indices.view_mut(),
    );
    call.item_counts = counts.map(RawBuffer::view_mut);
    let items = SelectedItemAddresses {
        keys: keys.address,
        indices: indices.address,
        counts: counts.map(|counts| counts.address),
    };
    Ok((scratch.attach_workspace(gpu, call, spec)?, items))
}
