//! Trials of merging, sparsifying and mask packing. The results are bitwise identical on every engine, so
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

/// The initial value of the output ids, which differs from every id and from the padding.
const UNWRITTEN_ID: i64 = -2;
/// The initial value of the words of a packed mask.
const UNWRITTEN_WORD: u32 = 0xDEAD_BEEF;

/// The fields of the Python class `MergeCase` in `_commands/rows.py`.
#[derive(FromPyObject)]
pub(crate) struct MergeCase {
    parts: usize,
    rows: usize,
    length: usize,
    k: usize,
    values: PyBackedBytes,
    ids: PyBackedBytes,
}

/// The fields of the Python class `SparsifyCase` in `_commands/rows.py`.
#[derive(FromPyObject)]
pub(crate) struct SparsifyCase {
    rows: usize,
    length: usize,
    k: usize,
    keys: PyBackedBytes,
}

/// The fields of the Python class `MaskCase` in `_commands/rows.py`.
#[derive(FromPyObject)]
pub(crate) struct MaskCase {
    rows: usize,
    length: usize,
    booleans: PyBackedBytes,
}

/// Merges each row's `parts` top-k lists into one. The results are the values, followed by their ids.
#[pyfunction]
pub(crate) fn trial_of_merge(
    py: Python<'_>,
    case: MergeCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let MergeCase { parts, rows, length, k, values, ids } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_backend!(gpu, backend => {
            let values = backend.upload(&elements_from_bytes::<f32>(&values))?;
            let ids = backend.upload(&elements_from_bytes::<i64>(&ids))?;
            let mut best = backend.upload(&vec![f32::NAN; rows * k])?;
            let mut best_ids = backend.upload(&vec![UNWRITTEN_ID; rows * k])?;
            let lists = Lists::new(&values, &ids, [parts, rows, length]);
            let job = merge(Direction::Largest, lists, k, &mut best, &mut best_ids);
            let plan = run_with_workspace!(backend, &backend.env(), job);
            let mut results = cast_slice(&backend.download(best)?).to_vec();
            results.extend_from_slice(cast_slice(&backend.download(best_ids)?));
            Ok((describe_kernels(&plan), results))
        })
    })
}

/// Keeps the `k` largest keys of each row, and sets the others to zero.
#[pyfunction]
pub(crate) fn trial_of_sparsify(
    py: Python<'_>,
    case: SparsifyCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let SparsifyCase { rows, length, k, keys } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_backend!(gpu, backend => {
            let keys = backend.upload(&elements_from_bytes::<f32>(&keys))?;
            let mut out = backend.upload(&vec![f32::NAN; rows * length])?;
            let job = sparsify(Direction::Largest, Segments::rows(&keys, rows, length), k, &mut out);
            let plan = run_with_workspace!(backend, &backend.env(), job);
            Ok((describe_kernels(&plan), cast_slice(&backend.download(out)?).to_vec()))
        })
    })
}

/// Packs rows of booleans into 32-bit words.
#[pyfunction]
pub(crate) fn trial_of_pack_mask(
    py: Python<'_>,
    case: MaskCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let MaskCase { rows, length, booleans } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        let mut words = vec![UNWRITTEN_WORD; rows * length.div_ceil(32)];
        let Some(backend) = gpu.map(GpuBackend) else {
            pack_on_cpu(&booleans, length, &mut words);
            return Ok(("the CPU".to_owned(), cast_slice(&words).to_vec()));
        };
        let booleans = backend.upload::<u8>(&booleans)?;
        let mut words = backend.upload(&words)?;
        let layout = BooleanRows { shape: [1, rows, length], strides: [0, length, 1] };
        // SAFETY: `pack_mask` has conditions only during a graph capture, and the default stream cannot be
        // captured.
        unsafe { backend.0.pack_mask(&booleans, layout, &mut words) }?;
        Ok(("pack_mask_32".to_owned(), cast_slice(&backend.download(words)?).to_vec()))
    })
}
