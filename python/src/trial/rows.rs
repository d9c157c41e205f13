//! The calls that join, thin out or pack rows. Their results are the same on every engine, bit for bit, so
//! they are returned as bytes.

use super::backend::{GpuBackend, describe_kernels, elements_from_bytes, run_with_workspace, with_backend};
use super::jobs::{JobTrialResult, run_with_server_engine};
use crate::masks::pack_on_cpu;
use bytemuck::cast_slice;
use cluster_topk::gpu::BooleanRows;
use cluster_topk::merging::{Lists, merge};
use cluster_topk::sparsity::sparsify;
use cluster_topk::{Direction, Segments};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

/// What an id is until it is written. No item and no empty place has it.
const UNWRITTEN_ID: i64 = -2;
/// What a word of a mask is until it is written.
const UNWRITTEN_WORD: u32 = 0xDEAD_BEEF;

/// `MergeCase` of `_commands/rows.py`.
#[derive(FromPyObject)]
pub(crate) struct MergeCase {
    parts: usize,
    rows: usize,
    length: usize,
    k: usize,
    values: PyBackedBytes,
    ids: PyBackedBytes,
}

/// `SparsifyCase` of the same file.
#[derive(FromPyObject)]
pub(crate) struct SparsifyCase {
    rows: usize,
    length: usize,
    k: usize,
    keys: PyBackedBytes,
}

/// `MaskCase` of the same file.
#[derive(FromPyObject)]
pub(crate) struct MaskCase {
    rows: usize,
    length: usize,
    booleans: PyBackedBytes,
}

/// Merges the parts of each row. The results are the values, and then their ids.
#[pyfunction]
pub(crate) fn trial_of_merge(
    py: Python<'_>,
    case: MergeCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let MergeCase { parts, rows, length, k, values, ids } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_backend!(gpu, machine => {
            let values = machine.upload(&elements_from_bytes::<f32>(&values))?;
            let ids = machine.upload(&elements_from_bytes::<i64>(&ids))?;
            let mut best = machine.upload(&vec![f32::NAN; rows * k])?;
            let mut best_ids = machine.upload(&vec![UNWRITTEN_ID; rows * k])?;
            let lists = Lists::new(&values, &ids, [parts, rows, length]);
            let job = merge(Direction::Largest, lists, k, &mut best, &mut best_ids);
            let plan = run_with_workspace!(machine, &machine.env(), job);
            let mut results = cast_slice(&machine.download(best)?).to_vec();
            results.extend_from_slice(cast_slice(&machine.download(best_ids)?));
            Ok((describe_kernels(&plan), results))
        })
    })
}

/// Keeps the largest keys of each row.
#[pyfunction]
pub(crate) fn trial_of_sparsify(
    py: Python<'_>,
    case: SparsifyCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let SparsifyCase { rows, length, k, keys } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_backend!(gpu, machine => {
            let keys = machine.upload(&elements_from_bytes::<f32>(&keys))?;
            let mut out = machine.upload(&vec![f32::NAN; rows * length])?;
            let job = sparsify(Direction::Largest, Segments::rows(&keys, rows, length), k, &mut out);
            let plan = run_with_workspace!(machine, &machine.env(), job);
            Ok((describe_kernels(&plan), cast_slice(&machine.download(out)?).to_vec()))
        })
    })
}

/// Makes the words of a mask.
#[pyfunction]
pub(crate) fn trial_of_pack_mask(
    py: Python<'_>,
    case: MaskCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let MaskCase { rows, length, booleans } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        let mut words = vec![UNWRITTEN_WORD; rows * length.div_ceil(32)];
        let Some(machine) = gpu.map(GpuBackend) else {
            pack_on_cpu(&booleans, length, &mut words);
            return Ok(("the CPU".to_owned(), cast_slice(&words).to_vec()));
        };
        let booleans = machine.upload::<u8>(&booleans)?;
        let mut words = machine.upload(&words)?;
        let layout = BooleanRows { shape: [1, rows, length], strides: [0, length, 1] };
        // SAFETY: nothing is captured.
        unsafe { machine.0.pack_mask(&booleans, layout, &mut words) }?;
        Ok(("pack_mask_32".to_owned(), cast_slice(&machine.download(words)?).to_vec()))
    })
}
