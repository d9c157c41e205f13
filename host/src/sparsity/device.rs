//! Sparse rows in device memory: a selection leaves the items in the workspace, and two launches of one
//! kernel clear the rows and put them back.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{InputRows, SparseOutput, SparsifyParams, SparsifyShape, Sparsifying, selection_spec};
use crate::args::LoweredArg;
use crate::call::{Call, EnvSpec};
use crate::composite::{JobPlan, impl_composite_job};
use crate::env::Env;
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

impl_composite_job!(['i, K: Key] Sparsifying<'i, '_, K, DeviceMemory>; ['o, K: Key] Sparsifying<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Sparsifying<'i, '_, K, DeviceMemory> {
    const fn scatter_kernel(&self) -> KernelName {
        kernel_for!(if self.params.writes_keys { K::TYPE.width() } else { KeyWidth::W8 }, "place", "_scatter")
    }

    const fn inputs(&self) -> SparsifyInputs<'i, K> {
        SparsifyInputs { keys: self.keys, k: self.k, mask: self.mask }
    }

    fn job_plan(&self, gpu: &Gpu, contract: Contract) -> Result<JobPlan<'i, K>, Error> {
        let (shape, mut scratch, mut outputs) =
            (self.validate()?, WorkspaceAllocator::NONE, WorkspaceAllocator::NONE);
        let (out, spec, auxiliary_kernels) = (
            outputs.allocate(shape.output_len),
            selection_spec(contract),
            [Some(self.scatter_kernel()), None, None],
        );
        let (first_selection, _) =
            plan_selection((gpu, &spec), self.params, self.inputs(), shape, out, &mut scratch)?;
        Ok(JobPlan {
            spec,
            first_selection,
            later_selections: Vec::new(),
            auxiliary_kernels,
            log_softmax: None,
            workspace_bytes: scratch.used_bytes,
        })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: LaunchMode) -> Result<(), Error> {
        let (shape @ SparsifyShape { rows, length, max_items, pitch, output_len }, spec) =
            (self.validate()?, selection_spec(contract));
        if output_len == 0 {
            return gpu.check_capture_state(lifetimes);
        }
        let inputs = self.inputs();
        let mut launch = gpu.begin_launch(self.scatter_kernel(), lifetimes)?;
        let mut scratch = launch.bind_workspace(&mut self.workspace)?;
        let out = match &mut self.out {
            SparseOutput::Keys(out) => launch.bind_output(BufferName::Sparse, out, output_len)?,
            SparseOutput::Flags(out) => launch.bind_output(BufferName::Sparse, out, output_len)?.to_empty(),
        };
        let (call, SelectedItemAddresses { keys, indices, counts }) =
            plan_selection((gpu, &spec), self.params, inputs, shape, out, &mut scratch)?;
        let k = launch.bind_scalar(BufferName::Ks, &self.k, rows)?;
        // Only the selection reads it, but it must not lie in the workspace or the output.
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
        // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
        unsafe { gpu.enqueue_selection(call, &spec, lifetimes) }?;
        for (indices, each) in [(0, length.div_ceil(4)), (indices, max_items)] {
            let params = |threads_log2| ScatterParams { indices, threads_log2, ..params };
            // SAFETY: `validate` has found the output long enough. The selection has written the items, and
            // reads the keys no more.
            unsafe { launch.launch_per_item([rows, each], params) }?;
        }
        Ok(())
    }
}

/// Where the selection leaves the items in the workspace.
struct SelectedItemAddresses {
    keys: u64,
    indices: u64,
    /// The number of each row's, if a mask may leave fewer than `k`.
    counts: Option<u64>,
}

/// What is selected from.
#[derive(Clone, Copy)]
struct SparsifyInputs<'i, K: Key> {
    keys: InputRows<'i, K, DeviceMemory>,
    k: LoweredArg<'i, DeviceMemory>,
    mask: Option<Mask<'i, DeviceMemory>>,
}

/// The selection into the workspace. `out` is the output.
fn plan_selection<'i, K: Key>(
    (gpu, spec): (&Gpu, &EnvSpec),
    goal: SparsifyParams,
    SparsifyInputs { keys, k, mask }: SparsifyInputs<'i, K>,
    SparsifyShape { rows, length, max_items, pitch, .. }: SparsifyShape,
    out: RawBuffer<K>,
    scratch: &mut WorkspaceAllocator,
) -> Result<(Call<'i, 'static, K, DeviceMemory>, SelectedItemAddresses), Error> {
    let segments = match keys {
        InputRows::OutOfPlace(segments) => segments,
        InputRows::InPlace(_) => Segments::rows(out.view(), rows, length).pitch(pitch).erase_static_bound(),
    };
    let keys = scratch.allocate(if goal.writes_keys { rows * max_items } else { 0 });
    let indices = scratch.allocate(rows * max_items);
    let counts = mask.map(|_| scratch.allocate::<u32>(rows));
    let mut call = goal.with_item_outputs(
        goal.selection_call(segments, k, mask),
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
