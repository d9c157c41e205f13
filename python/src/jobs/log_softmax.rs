//! `log_softmax_topk`: computes the log-probabilities of the `k` most likely tokens of each row.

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
        let (batch_shape, _) = split_last_dim(&logits)?;
        let (_, k) =
            checked_dim_and_k(&logits.shape, -1, arguments.get("k")?.to_integer()?, LargeKPolicy::Pad)?;
        let inputs = &mut CallInputs::new(&framework);
        let temperature = ParameterValue::from_argument(
            inputs,
            arguments.get("temperature")?,
            &batch_shape,
            DtypeRule::FLOAT32,
            Argument::to_f32,
        )?;
        let rows = MaskedRows::import(inputs, logits, arguments.optional("mask", Ok)?)?;

        let item_shape = append_dim(&batch_shape, k);
        let results = [
            framework.allocate(&item_shape, KeyType::F32, None)?,
            framework.allocate(&item_shape, KeyType::I64, None)?,
            framework.allocate(&batch_shape, KeyType::F32, None)?,
        ];
        let call =
            LogSoftmaxCall { rows, k, temperature, results: results.each_ref().map(|result| result.buffer) };
        with_type!(rows.buffer.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: all arrays are on the engine's device, and stay alive until this function returns. The
            // outputs are new, and `K` is the logits' dtype.
            run_job!(&batch_shape, &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|result| result.array.object))
    })
}

/// The buffers and options of one `log_softmax_topk` call.
struct LogSoftmaxCall {
    rows: MaskedRows,
    k: usize,
    temperature: ParameterValue<f32>,
    /// The outputs for the log-probabilities, the indices and the log-sum-exps.
    results: [Buffer; 3],
}

impl LogSoftmaxCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the outputs
    /// those of [`BorrowableMemory::borrow_output`]. The logits must be of type `K`.
    unsafe fn to_job<'a, K: Logit, M: BorrowableMemory>(&self) -> LogSoftmaxTopK<'a, 'a, K, i64, M> {
        let [log_probabilities, indices, log_sum_exps] = self.results;
        // SAFETY: the caller guarantees that the logits and the mask stay readable in `M`, and that the
        // logits are of type `K`.
        let (rows, mask) = unsafe { self.rows.as_segments_and_mask::<K, M>() };
        // SAFETY: the caller guarantees exclusive access to this output, which was allocated as float32.
        let log_probabilities = unsafe { M::borrow_output(log_probabilities) };
        // SAFETY: the caller guarantees exclusive access to this output, which was allocated as int64.
        let indices = unsafe { M::borrow_output(indices) };
        let call = sampling::log_softmax_topk(rows, self.k, log_probabilities, indices);
        // SAFETY: the caller guarantees that the temperatures stay readable in `M`, and they were imported as
        // float32.
        let call = call.temperature(unsafe { self.temperature.to_parameter::<M>() });
        // SAFETY: the caller guarantees exclusive access to this output, which was allocated as float32.
        let call = call.log_sum_exps(unsafe { M::borrow_output(log_sum_exps) });
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
