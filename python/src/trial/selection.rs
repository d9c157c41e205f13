//! A trial of a selection, optionally with a forced kernel family. The library copies the buffers to the GPU
//! and back.

use super::backend::describe_kernels;
use crate::argument::{Argument, Object};
use crate::dtype::{self, with_type};
use crate::engine::{default_stream_gpu, with_context_restored};
use crate::error::{catch_panic, to_py_err};
use cluster_topk::args::{Argument as _, DeferredSequence};
use cluster_topk::env::BestAvailable;
use cluster_topk::half::bf16;
use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::{Contract, OutputOrdering, TieBreak};
use cluster_topk::{Env, Error, Gpu, Key, KeyType, Mask, Segments, max_keys_and_indices};
use cluster_topk_abi::plan::Family;
use pyo3::prelude::*;

/// One key type of each width.
const KEY_DTYPES: &[KeyType] = &[KeyType::U8, KeyType::BF16, KeyType::F32, KeyType::I64];

/// The fields of the Python class `Case` in `_commands/check.py`, except for its `dtype`.
#[derive(FromPyObject)]
pub(crate) struct SelectionCase {
    rows: usize,
    length: usize,
    pitch: usize,
    k: usize,
    keys: Vec<u8>,
    lengths: Option<Vec<u32>>,
    mask: Option<Vec<u32>>,
    /// Whether ties go to the larger index instead of the smaller one.
    prefers_larger: bool,
    is_sorted: bool,
    by_magnitude: bool,
}

/// The description of the kernels, the bytes of the values, and the indices.
type SelectionTrialResult = (String, Vec<u8>, Vec<i32>);

/// Runs the selection that `case`, a [`SelectionCase`] with a `dtype`, describes. Returns `None` if `family`
/// is given but does not support the case.
#[pyfunction]
pub(crate) fn trial(
    case: &Object<'_>,
    ordinal: Option<usize>,
    family: Option<Object<'_>>,
) -> PyResult<Option<SelectionTrialResult>> {
    catch_panic(|| {
        let py = case.py();
        let dtype = Argument::new("dtype", case.getattr("dtype")?).parse_choice(KEY_DTYPES, dtype::name)?;
        let family = family.map(|name| {
            Argument::new("family", name).parse_choice(Family::ALL, |family| family.description().name)
        });
        let family = family.transpose()?;
        let case = case.extract::<SelectionCase>()?;
        let gpu = ordinal.map(|ordinal| default_stream_gpu(py, ordinal)).transpose()?;
        // Force `family`, if it is given. `with_variant` also accepts a whole family.
        let gpu = gpu.map(|gpu| family.into_iter().fold(gpu, Gpu::with_variant));
        let run = || with_type!(dtype, K in [U8 u8, BF16 bf16, F32 f32, I64 i64] => case.run::<K>(gpu.clone(), family.is_some()));
        py.detach(|| if gpu.is_some() { with_context_restored(run) } else { run() }).map_err(to_py_err)
    })
}

impl SelectionCase {
    fn run<K: Key>(&self, gpu: Option<Gpu>, is_forced: bool) -> Result<Option<SelectionTrialResult>, Error> {
        let has_gpu = gpu.is_some();
        let &Self { rows, length, pitch, k, .. } = self;
        let contract = Contract {
            tie_break: if self.prefers_larger {
                TieBreak::PreferLargerIndex
            } else {
                TieBreak::PreferSmallerIndex
            },
            ordering: if self.is_sorted { OutputOrdering::StableSorted } else { OutputOrdering::Unsorted },
            ..Contract::DEFAULT
        };
        // Without a GPU, pass an error in its place, which makes the library choose its CPU engine.
        let env = Env::new(BestAvailable::with(gpu.ok_or(Error::NoDriver))).require_contract(contract)?;
        let keys: Vec<K> = self.keys.chunks_exact(size_of::<K>()).map(bytemuck::pod_read_unaligned).collect();
        let (mut values, mut indices) = (vec![K::zeroed(); rows * k], vec![0; rows * k]);
        let lengths =
            self.lengths.as_ref().map(|lengths| DeferredSequence::new(lengths).bounds(0..=length).lower());
        let segments = Segments::rows(&keys, rows, lengths.unwrap_or(length.lower())).pitch(pitch);
        let mut request = max_keys_and_indices(segments, k, &mut values, &mut indices);
        if let Some(words) = &self.mask {
            request = request.mask(Mask::shared(words));
        }
        if self.by_magnitude {
            request = request.by_magnitude();
        }
        let plan = request.plan(&env)?;
        let description = match &plan.engine {
            // The planner has chosen another family, because the forced one does not support the case.
            EnginePlan::Gpu(plan) if is_forced && plan.why != "forced" => return Ok(None),
            EnginePlan::Gpu(_) => describe_kernels(&plan),
            // The library has fallen back to the CPU. Report that, because comparing the CPU with itself
            // proves nothing.
            _ if has_gpu => return Err(Error::Unsupported { reason: plan.reason.to_string() }),
            _ => "the CPU engine".to_owned(),
        };
        request.run(&env)?;
        Ok(Some((description, bytemuck::cast_slice(&values).to_vec(), indices)))
    }
}
