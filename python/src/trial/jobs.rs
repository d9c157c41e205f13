//! The calls that the adapters make for a server's sampler and router. Their results are returned as bytes,
//! which are the same on every engine, except for the last bits of a log-probability.

use super::machine::{Fallible, attempt, elements_of, kernels_of, on_machine, run_job};
use crate::engine::default_gpu;
use crate::error::without_panic;
use bytemuck::cast_slice;
use cluster_topk::args::DeferredSequence;
use cluster_topk::half::bf16;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Draw, filter_logits, log_softmax_topk, sample};
use cluster_topk::{Gpu, Segments};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

/// The kernels or the method, and the results.
pub(super) type Answer = (String, Vec<u8>);

/// What a token or an expert is until it is written.
const UNWRITTEN: i32 = -2;

/// `LogitsCase` of `_commands/servers.py`.
#[derive(FromPyObject)]
pub(crate) struct LogitsCase {
    rows: usize,
    vocabulary: usize,
    k: Option<usize>,
    top_p: f32,
    dtype: String,
    logits: PyBackedBytes,
}

/// `RouterCase` of the same file.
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

/// Does the `work` on the CPU, or on a GPU with dependent launches, as a server has them.
pub(super) fn as_in_a_server(
    py: Python<'_>,
    ordinal: Option<usize>,
    work: impl FnOnce(Option<Gpu>) -> Fallible<Answer> + Send,
) -> PyResult<Answer> {
    without_panic(|| {
        let gpu = ordinal.map(|ordinal| default_gpu(py, ordinal)).transpose()?;
        attempt(py, gpu.map(Gpu::with_dependent_launches), work)
    })
}

/// Evaluates `$body` with `$logit` as the type that `$dtype` names.
macro_rules! with_logit {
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

/// Draws a token from each row.
#[pyfunction]
pub(crate) fn trial_of_sampler(py: Python<'_>, case: LogitsCase, ordinal: Option<usize>) -> PyResult<Answer> {
    let LogitsCase { rows, vocabulary, k, top_p, dtype, logits } = case;
    as_in_a_server(py, ordinal, |gpu| {
        with_logit!(dtype, L => on_machine!(gpu, machine => {
            let logits = machine.put(&elements_of::<L>(&logits))?;
            let seeds = machine.put(&Vec::from_iter(0..rows as u64))?;
            let mut tokens = machine.put(&vec![UNWRITTEN; rows])?;
            let draw = Draw { seed: DeferredSequence::new(&seeds), position: 0 };
            let logits = Segments::rows(&logits, rows, vocabulary);
            let job = sample(logits, k.unwrap_or(vocabulary), draw, &mut tokens);
            let plan = run_job!(machine, &machine.env(), job.top_p(top_p));
            Ok((kernels_of(&plan), cast_slice(&machine.take(tokens)?).to_vec()))
        }))
    })
}

/// Filters the logits of each row.
#[pyfunction]
pub(crate) fn trial_of_filter(py: Python<'_>, case: LogitsCase, ordinal: Option<usize>) -> PyResult<Answer> {
    let LogitsCase { rows, vocabulary, k, top_p, dtype, logits } = case;
    as_in_a_server(py, ordinal, |gpu| {
        with_logit!(dtype, L => on_machine!(gpu, machine => {
            let logits = machine.put(&elements_of::<L>(&logits))?;
            let mut out = machine.put(&vec![L::NAN; rows * vocabulary])?;
            let logits = Segments::rows(&logits, rows, vocabulary);
            let job = filter_logits(logits, k.unwrap_or(vocabulary), &mut out);
            let plan = run_job!(machine, &machine.env(), job.top_p(top_p));
            Ok((kernels_of(&plan), cast_slice(&machine.take(out)?).to_vec()))
        }))
    })
}

/// The best log-probabilities of each row, then their indices, and then the log-sum-exps, all as `f32`.
#[pyfunction]
pub(crate) fn trial_of_log_softmax(
    py: Python<'_>,
    case: LogitsCase,
    ordinal: Option<usize>,
) -> PyResult<Answer> {
    let LogitsCase { rows, vocabulary, k, dtype, logits, .. } = case;
    let k = k.unwrap_or(vocabulary);
    as_in_a_server(py, ordinal, |gpu| {
        with_logit!(dtype, L => on_machine!(gpu, machine => {
            let logits = machine.put(&elements_of::<L>(&logits))?;
            let mut best = machine.put(&vec![f32::NAN; rows * k])?;
            let mut indices = machine.put(&vec![i64::from(UNWRITTEN); rows * k])?;
            let mut log_sum_exps = machine.put(&vec![f32::NAN; rows])?;
            let job = log_softmax_topk(Segments::rows(&logits, rows, vocabulary), k, &mut best, &mut indices);
            let plan = run_job!(machine, &machine.env(), job.log_sum_exps(&mut log_sum_exps));
            let indices = machine.take(indices)?.into_iter().map(|index| index as f32).collect();
            let results = [machine.take(best)?, indices, machine.take(log_sum_exps)?].concat();
            Ok((kernels_of(&plan), cast_slice(&results).to_vec()))
        }))
    })
}

/// Routes each token, by the sigmoid and with a bias. The results are the experts, and then their weights.
#[pyfunction]
pub(crate) fn trial_of_router(py: Python<'_>, case: RouterCase, ordinal: Option<usize>) -> PyResult<Answer> {
    let RouterCase { tokens, experts, groups, best_groups, k, logits, bias } = case;
    let router = GroupedRouter { experts, groups, best_groups, k };
    as_in_a_server(py, ordinal, |gpu| {
        on_machine!(gpu, machine => {
            let logits = machine.put(&elements_of::<f32>(&logits))?;
            let bias = machine.put(&elements_of::<f32>(&bias))?;
            let mut experts = machine.put(&vec![UNWRITTEN; tokens * k])?;
            let mut weights = machine.put(&vec![f32::NAN; tokens * k])?;
            let job = router.route_logits(&logits, tokens, Activation::Sigmoid, &mut experts, &mut weights);
            let plan = run_job!(machine, &machine.env(), job.bias(&bias).weight_sum(1.0));
            let mut results = cast_slice(&machine.take(experts)?).to_vec();
            results.extend_from_slice(cast_slice(&machine.take(weights)?));
            Ok((kernels_of(&plan), results))
        })
    })
}
