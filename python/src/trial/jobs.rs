//! Trials of the calls that the server integrations make for sampling and routing. The results are returned
//! as bytes. They are identical on every engine, except for the last bits of log-probabilities.

use super::backend::{
    BackendResult, describe_kernels, elements_from_bytes, run_with_workspace, run_without_gil, with_backend,
};
use crate::engine::default_stream_gpu;
use crate::error::catch_panic;
use bytemuck::cast_slice;
use cluster_topk::args::DeferredSequence;
use cluster_topk::half::bf16;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Draw, filter_logits, log_softmax_topk, sample};
use cluster_topk::{Gpu, Segments};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

/// The description of the kernels, and the bytes of the results.
pub(super) type JobTrialResult = (String, Vec<u8>);

/// The initial value of the integer outputs, which is not a valid token or expert.
const UNWRITTEN: i32 = -2;

/// The fields of the Python class `LogitsCase` in `_commands/servers.py`.
#[derive(FromPyObject)]
pub(crate) struct LogitsCase {
    rows: usize,
    vocabulary: usize,
    /// `None` turns top-k off.
    k: Option<usize>,
    top_p: f32,
    dtype: String,
    logits: PyBackedBytes,
}

/// The fields of the Python class `RouterCase` in `_commands/servers.py`.
#[derive(FromPyObject)]
pub(crate) struct RouterCase {
    tokens: usize,
    experts: usize,
    groups: usize,
    best_groups: usize,
    k: usize,
    logits: PyBackedBytes,
    bias: PyBackedBytes,
}

/// Runs `work` with the GIL released. It receives an engine on the GPU `ordinal`, which uses programmatic
/// dependent launch as in an inference server, or `None` for the CPU.
pub(super) fn run_with_server_engine(
    py: Python<'_>,
    ordinal: Option<usize>,
    work: impl FnOnce(Option<Gpu>) -> BackendResult<JobTrialResult> + Send,
) -> PyResult<JobTrialResult> {
    catch_panic(|| {
        let gpu = ordinal.map(|ordinal| default_stream_gpu(py, ordinal)).transpose()?;
        run_without_gil(py, gpu.map(Gpu::with_dependent_launches), work)
    })
}

/// Evaluates `$body` with `$logit` as `bf16` if `$dtype` is "bfloat16", and otherwise as `f32`.
macro_rules! with_logit_type {
    ($dtype:expr, $logit:ident => $body:expr) => {
        if $dtype == "bfloat16" {
            type $logit = bf16;
            $body
        } else {
            type $logit = f32;
            $body
        }
    };
}

/// Samples a token from each row.
#[pyfunction]
pub(crate) fn trial_of_sampler(
    py: Python<'_>,
    case: LogitsCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let LogitsCase { rows, vocabulary, k, top_p, dtype, logits } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_logit_type!(dtype, L => with_backend!(gpu, backend => {
            let logits = backend.upload(&elements_from_bytes::<L>(&logits))?;
            let seeds = backend.upload(&Vec::from_iter(0..rows as u64))?;
            let mut tokens = backend.upload(&vec![UNWRITTEN; rows])?;
            let draw = Draw { seed: DeferredSequence::new(&seeds), position: 0 };
            let logits = Segments::rows(&logits, rows, vocabulary);
            let job = sample(logits, k.unwrap_or(vocabulary), draw, &mut tokens);
            let plan = run_with_workspace!(backend, &backend.env(), job.top_p(top_p));
            Ok((describe_kernels(&plan), cast_slice(&backend.download(tokens)?).to_vec()))
        }))
    })
}

/// Filters the logits of each row.
#[pyfunction]
pub(crate) fn trial_of_filter(
    py: Python<'_>,
    case: LogitsCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let LogitsCase { rows, vocabulary, k, top_p, dtype, logits } = case;
    run_with_server_engine(py, ordinal, |gpu| {
        with_logit_type!(dtype, L => with_backend!(gpu, backend => {
            let logits = backend.upload(&elements_from_bytes::<L>(&logits))?;
            let mut out = backend.upload(&vec![L::NAN; rows * vocabulary])?;
            let logits = Segments::rows(&logits, rows, vocabulary);
            let job = filter_logits(logits, k.unwrap_or(vocabulary), &mut out);
            let plan = run_with_workspace!(backend, &backend.env(), job.top_p(top_p));
            Ok((describe_kernels(&plan), cast_slice(&backend.download(out)?).to_vec()))
        }))
    })
}

/// Returns the top log-probabilities of each row, their indices and the log-sum-exps, concatenated and all as
/// `f32`.
#[pyfunction]
pub(crate) fn trial_of_log_softmax(
    py: Python<'_>,
    case: LogitsCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let LogitsCase { rows, vocabulary, k, dtype, logits, .. } = case;
    let k = k.unwrap_or(vocabulary);
    run_with_server_engine(py, ordinal, |gpu| {
        with_logit_type!(dtype, L => with_backend!(gpu, backend => {
            let logits = backend.upload(&elements_from_bytes::<L>(&logits))?;
            let mut best = backend.upload(&vec![f32::NAN; rows * k])?;
            let mut indices = backend.upload(&vec![i64::from(UNWRITTEN); rows * k])?;
            let mut log_sum_exps = backend.upload(&vec![f32::NAN; rows])?;
            let job = log_softmax_topk(Segments::rows(&logits, rows, vocabulary), k, &mut best, &mut indices);
            let plan = run_with_workspace!(backend, &backend.env(), job.log_sum_exps(&mut log_sum_exps));
            let indices = backend.download(indices)?.into_iter().map(|index| index as f32).collect();
            let results = [backend.download(best)?, indices, backend.download(log_sum_exps)?].concat();
            Ok((describe_kernels(&plan), cast_slice(&results).to_vec()))
        }))
    })
}

/// Routes each token with the sigmoid activation and a bias. The results are the experts, followed by their
/// weights.
#[pyfunction]
pub(crate) fn trial_of_router(
    py: Python<'_>,
    case: RouterCase,
    ordinal: Option<usize>,
) -> PyResult<JobTrialResult> {
    let RouterCase { tokens, experts, groups, best_groups, k, logits, bias } = case;
    let router = GroupedRouter { experts, groups, best_groups, k };
    run_with_server_engine(py, ordinal, |gpu| {
        with_backend!(gpu, backend => {
            let logits = backend.upload(&elements_from_bytes::<f32>(&logits))?;
            let bias = backend.upload(&elements_from_bytes::<f32>(&bias))?;
            let mut experts = backend.upload(&vec![UNWRITTEN; tokens * k])?;
            let mut weights = backend.upload(&vec![f32::NAN; tokens * k])?;
            let job = router.route_logits(&logits, tokens, Activation::Sigmoid, &mut experts, &mut weights);
            let plan = run_with_workspace!(backend, &backend.env(), job.bias(&bias).weight_sum(1.0));
            let mut results = cast_slice(&backend.download(experts)?).to_vec();
            results.extend_from_slice(cast_slice(&backend.download(weights)?));
            Ok((describe_kernels(&plan), results))
        })
    })
}
