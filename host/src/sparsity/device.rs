//! Sparse rows in device memory: a selection leaves the items in the workspace, and two launches of one
//! kernel clear the rows and put them back.
#![allow(unsafe_code, reason = "a launch is unsafe, and nothing can check what becomes of a graph")]

use super::{Goal, Out, Rows, Shape, Sparsifying, spec};
use crate::args::Lowered;
use crate::call::{Call, Spec};
use crate::composite::{Outline, composite};
use crate::env::Env;
use crate::error::{BufferName, Error};
use crate::gpu::{DeviceMemory, Gpu, Lifetimes, Part, Scratch};
use crate::key::Key;
use crate::requirement::Contract;
use crate::segments::Segments;
use crate::table::Mask;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{ScalarSource, ScalarType, ScatterParams};
use cluster_topk_abi::plan::KernelName;

composite!(['i, K: Key] Sparsifying<'i, '_, K, DeviceMemory>; ['o, K: Key] Sparsifying<'_, 'o, K, DeviceMemory>: 'o);

impl<'i, K: Key> Sparsifying<'i, '_, K, DeviceMemory> {
    const fn kernel(&self) -> KernelName {
        kernel_for!(if self.goal.has_keys { K::TYPE.width() } else { KeyWidth::W8 }, "place", "_scatter")
    }

    const fn inputs(&self) -> Inputs<'i, K> {
        Inputs { keys: self.keys, k: self.k, mask: self.mask }
    }

    fn outline(&self, gpu: &Gpu, contract: Contract) -> Result<Outline<'i, K>, Error> {
        let (shape, mut scratch, mut outputs) = (self.checked()?, Scratch::NONE, Scratch::NONE);
        let (out, spec, kernels) =
            (outputs.take(shape.written), spec(contract), [Some(self.kernel()), None, None]);
        let (first, _) = selection((gpu, &spec), self.goal, self.inputs(), shape, out, &mut scratch)?;
        Ok(Outline {
            spec,
            first,
            later: Vec::new(),
            kernels,
            log_softmax: None,
            workspace_bytes: scratch.used,
        })
    }

    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    unsafe fn enqueue(mut self, gpu: &Gpu, contract: Contract, lifetimes: Lifetimes) -> Result<(), Error> {
        let (shape @ Shape { rows, length, items, pitch, written }, spec) = (self.checked()?, spec(contract));
        if written == 0 {
            return gpu.check_capture(lifetimes);
        }
        let inputs = self.inputs();
        let mut launch = gpu.beside(self.kernel(), lifetimes)?;
        let mut scratch = launch.scratch(&mut self.workspace)?;
        let out = match &mut self.out {
            Out::Keys(out) => launch.write(BufferName::Sparse, out, written)?,
            Out::Flags(out) => launch.write(BufferName::Sparse, out, written)?.emptied(),
        };
        let (call, Items { keys, indices, counts }) =
            selection((gpu, &spec), self.goal, inputs, shape, out, &mut scratch)?;
        let k = launch.number(BufferName::Ks, &self.k, rows)?;
        // Only the selection reads it, but it must not lie in the workspace or the output.
        launch.mask(&self.mask, [rows, length])?;
        let params = ScatterParams {
            keys: if self.goal.has_keys { keys } else { 0 },
            indices,
            out: out.address,
            out_pitch: pitch as u64,
            k: counts.map_or(k, |counts| {
                ScalarSource::deferred_sequence(counts, rows as u64, ScalarType::U32, i64::MAX)
            }),
            pitch: items as u32,
            rows: rows as u32,
            length: length as u32,
            threads_log2: 0,
        };
        launch.begin(&scratch)?;
        // SAFETY: the caller's promise. The launch whose buffers the selection uses has begun.
        unsafe { gpu.select(call, &spec, lifetimes) }?;
        for (indices, each) in [(0, length.div_ceil(4)), (indices, items)] {
            let params = |threads_log2| ScatterParams { indices, threads_log2, ..params };
            // SAFETY: `checked` has found the output long enough. The selection has written the items, and
            // reads the keys no more.
            unsafe { launch.launch_for_items([rows, each], params) }?;
        }
        Ok(())
    }
}

/// Where the selection leaves the items in the workspace.
struct Items {
    keys: u64,
    indices: u64,
    /// The number of each row's, if a mask may leave fewer than `k`.
    counts: Option<u64>,
}

/// What is selected from.
#[derive(Clone, Copy)]
struct Inputs<'i, K: Key> {
    keys: Rows<'i, K, DeviceMemory>,
    k: Lowered<'i, DeviceMemory>,
    mask: Option<Mask<'i, DeviceMemory>>,
}

/// The selection into the workspace. `out` is the output.
fn selection<'i, K: Key>(
    (gpu, spec): (&Gpu, &Spec),
    goal: Goal,
    Inputs { keys, k, mask }: Inputs<'i, K>,
    Shape { rows, length, items, pitch, .. }: Shape,
    out: Part<K>,
    scratch: &mut Scratch,
) -> Result<(Call<'i, 'static, K, DeviceMemory>, Items), Error> {
    let segments = match keys {
        Rows::Apart(segments) => segments,
        Rows::InPlace(_) => Segments::rows(out.view(), rows, length).pitch(pitch).unbounded(),
    };
    let keys = scratch.take(if goal.has_keys { rows * items } else { 0 });
    let indices = scratch.take(rows * items);
    let counts = mask.map(|_| scratch.take::<u32>(rows));
    let mut call =
        goal.listing(goal.selection(segments, k, mask), items, keys.view_mut(), indices.view_mut());
    call.item_counts = counts.map(Part::view_mut);
    let items =
        Items { keys: keys.address, indices: indices.address, counts: counts.map(|counts| counts.address) };
    Ok((scratch.serve(gpu, call, spec)?, items))
}
