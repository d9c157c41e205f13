//! `log_softmax_topk`.

use super::parameters::Given;
use super::{LOGITS, MaskedRows, split};
use crate::argument::{Argument, Arguments, Object};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::{Elements, Inputs, with_last};
use crate::topk::keys::{LargeK, checked};
use cluster_topk::half::{bf16, f16};
use cluster_topk::sampling::{self, LogSoftmaxTopK};
use cluster_topk::{KeyType, Logit};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the log-probabilities, their indices and the log-sum-exps.
#[pyfunction]
pub(crate) fn log_softmax_topk<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<[Object<'py>; 3]> {
    without_panic(|| {
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let arguments = Arguments(arguments);
        let (shape, _) = split(&logits)?;
        let (_, k) = checked(&logits.shape, -1, arguments.get("k")?.integer()?, LargeK::Padded)?;
        let inputs = &mut Inputs::new(&framework);
        let temperature =
            Given::of(inputs, arguments.get("temperature")?, &shape, Elements::FLOAT32, Argument::single)?;
        let rows = MaskedRows::of(inputs, logits, arguments.optional("mask", Ok)?)?;

        let of_items = with_last(&shape, k);
        let results = [
            framework.allocate(&of_items, KeyType::F32, None)?,
            framework.allocate(&of_items, KeyType::I64, None)?,
            framework.allocate(&shape, KeyType::F32, None)?,
        ];
        let call = Call { rows, k, temperature, results: results.each_ref().map(|held| held.buffer) };
        with_type!(rows.keys.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
            run!(&shape, &framework, M => unsafe { call.job::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct Call {
    rows: MaskedRows,
    k: usize,
    temperature: Given<f32>,
    results: [Buffer; 3],
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn job<'a, K: Logit, M: Addressed>(&self) -> LogSoftmaxTopK<'a, 'a, K, i64, M> {
        let [log_probabilities, indices, log_sum_exps] = self.results;
        // SAFETY: the caller's promise, here and below. The results were allocated with these types.
        let (rows, mask) = unsafe { self.rows.read::<K, M>() };
        // SAFETY: as above.
        let (best, indices) = (unsafe { M::written(log_probabilities) }, unsafe { M::written(indices) });
        let call = sampling::log_softmax_topk(rows, self.k, best, indices);
        // SAFETY: as above.
        let call = call.temperature(unsafe { self.temperature.read::<M>() });
        // SAFETY: as above.
        let call = call.log_sum_exps(unsafe { M::written(log_sum_exps) });
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
