//! `log_softmax_topk`.

use super::parameters::ParameterValue;
use super::{LOGIT_DTYPES, MaskedRows, split_last_dim};
use crate::argument::{Argument, NamedArguments, Object};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::catch_panic;
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, append_dim};
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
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
    catch_panic(|| {
        let (framework, logits) = Framework::from_first_array(adapter, "logits", logits, LOGIT_DTYPES)?;
        let arguments = NamedArguments(arguments);
        let (shape, _) = split_last_dim(&logits)?;
        let (_, k) =
            checked_dim_and_k(&logits.shape, -1, arguments.get("k")?.to_integer()?, LargeKPolicy::Pad)?;
        let inputs = &mut CallInputs::new(&framework);
        let temperature = ParameterValue::from_argument(
            inputs,
            arguments.get("temperature")?,
            &shape,
            DtypeRule::FLOAT32,
            Argument::to_f32,
        )?;
        let rows = MaskedRows::import(inputs, logits, arguments.optional("mask", Ok)?)?;

        let of_items = append_dim(&shape, k);
        let results = [
            framework.allocate(&of_items, KeyType::F32, None)?,
            framework.allocate(&of_items, KeyType::I64, None)?,
            framework.allocate(&shape, KeyType::F32, None)?,
        ];
        let call =
            LogSoftmaxCall { rows, k, temperature, results: results.each_ref().map(|held| held.buffer) };
        with_type!(rows.buffer.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
            run_job!(&shape, &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct LogSoftmaxCall {
    rows: MaskedRows,
    k: usize,
    temperature: ParameterValue<f32>,
    results: [Buffer; 3],
}

impl LogSoftmaxCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn to_job<'a, K: Logit, M: BorrowableMemory>(&self) -> LogSoftmaxTopK<'a, 'a, K, i64, M> {
        let [log_probabilities, indices, log_sum_exps] = self.results;
        // SAFETY: the caller's promise, here and below. The results were allocated with these types.
        let (rows, mask) = unsafe { self.rows.as_segments_and_mask::<K, M>() };
        // SAFETY: as above.
        let (best, indices) =
            (unsafe { M::borrow_output(log_probabilities) }, unsafe { M::borrow_output(indices) });
        let call = sampling::log_softmax_topk(rows, self.k, best, indices);
        // SAFETY: as above.
        let call = call.temperature(unsafe { self.temperature.to_parameter::<M>() });
        // SAFETY: as above.
        let call = call.log_sum_exps(unsafe { M::borrow_output(log_sum_exps) });
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
