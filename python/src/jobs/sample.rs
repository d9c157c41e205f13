//! `sample`: samples one token from each row of logits.

use super::parameters::{ParameterValue, SamplingFilters, parse_among};
use super::{LOGIT_DTYPES, MaskedRows, import_ids, split_last_dim};
use crate::argument::{Argument, NamedArguments, Object};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::catch_panic;
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, append_dim};
use cluster_topk::half::{bf16, f16};
use cluster_topk::sampling::{self, Among, Draw, Sampling};
use cluster_topk::{KeyType, Logit};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Implements `cluster_topk.sample`. Returns the tokens, followed by whichever of these were requested: the
/// tokens' log-probabilities, the survivors (the tokens that pass all filters), and the survivors'
/// probabilities.
#[pyfunction]
pub(crate) fn sample<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<Vec<Object<'py>>> {
    catch_panic(|| {
        let (framework, logits) = Framework::from_first_array(adapter, "logits", logits, LOGIT_DTYPES)?;
        let arguments = NamedArguments(arguments);
        let (batch_shape, length) = split_last_dim(&logits)?;
        let among = arguments.optional("log_probabilities", parse_among)?;
        let with_survivors = arguments.get("survivors")?.to_bool()?;
        let inputs = &mut CallInputs::new(&framework);
        let filters = SamplingFilters::from_arguments(inputs, &arguments, &batch_shape, length)?;
        // Reinterpret a negative scalar as its two's complement, so that it acts like the same value in an
        // int64 array.
        let parse_bits = |number: &Argument<'py>| Ok(number.to_integer()? as u64);
        let mut import_integer = |name| {
            ParameterValue::from_argument(
                inputs,
                arguments.get(name)?,
                &batch_shape,
                DtypeRule::RAW_64_BITS,
                parse_bits,
            )
        };
        let seed_and_position = [import_integer("seed")?, import_integer("position")?];
        let ids = arguments.optional("ids", |ids| import_ids(inputs, &ids, &batch_shape, length))?;
        let id_offset = arguments.get("id_offset")?.to_usize()?;
        let rows = MaskedRows::import(inputs, logits, arguments.optional("mask", Ok)?)?;

        let mut results = vec![framework.allocate(&batch_shape, KeyType::I32, None)?];
        let mut add_result = |shape: &[usize], dtype| -> PyResult<Buffer> {
            results.push(framework.allocate(shape, dtype, None)?);
            Ok(results[results.len() - 1].buffer)
        };
        let log_probabilities =
            among.map(|among| add_result(&batch_shape, KeyType::F32).map(|out| (among, out))).transpose()?;
        let survivors = match with_survivors.then(|| append_dim(&batch_shape, filters.effective_k)) {
            Some(shape) => Some([add_result(&shape, KeyType::I32)?, add_result(&shape, KeyType::F32)?]),
            None => None,
        };
        let call = SampleCall {
            rows,
            ids,
            id_offset,
            filters,
            seed_and_position,
            tokens: results[0].buffer,
            log_probabilities,
            survivors,
        };
        with_type!(rows.buffer.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: all arrays are on the engine's device, and stay alive until `sample` returns. The
            // outputs are new, and `K` is the logits' dtype.
            run_job!(&batch_shape, &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        let mut results = Vec::from_iter(results.into_iter().map(|result| result.array.object));
        // The engine writes the survivors and their probabilities with at most one column per token of the
        // vocabulary. If `k` is larger, pad both to `k` columns.
        let SamplingFilters { survivor_columns, effective_k, .. } = call.filters;
        if with_survivors
            && effective_k < survivor_columns
            && let [.., survivors, probabilities] = &mut results[..]
        {
            *survivors = framework.pad_rows(survivors, survivor_columns, -1)?;
            *probabilities = framework.pad_rows(probabilities, survivor_columns, 0)?;
        }
        Ok(results)
    })
}

/// The buffers and options of one `sample` call.
struct SampleCall {
    rows: MaskedRows,
    /// The token id of each column, and the row pitch of the ids, which is 0 if all rows share them.
    ids: Option<(Buffer, usize)>,
    id_offset: usize,
    filters: SamplingFilters,
    seed_and_position: [ParameterValue<u64>; 2],
    tokens: Buffer,
    /// The set of tokens over which the log-probabilities are normalised, and their output.
    log_probabilities: Option<(Among, Buffer)>,
    /// The outputs for the surviving tokens and for their probabilities.
    survivors: Option<[Buffer; 2]>,
}

impl SampleCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the outputs
    /// those of [`BorrowableMemory::borrow_output`]. The logits must be of type `K`, and the other buffers
    /// must have the dtypes that [`sample`] gives them.
    unsafe fn to_job<'a, K: Logit, M: BorrowableMemory>(&self) -> Sampling<'a, 'a, K, M> {
        // SAFETY: the caller guarantees that the logits and the mask stay readable in `M`, and that the
        // logits are of type `K`.
        let (rows, mask) = unsafe { self.rows.as_segments_and_mask::<K, M>() };
        // SAFETY: the caller guarantees that the filters' arrays stay readable in `M`.
        let (k, [temperature, min_p, top_p]) = unsafe { self.filters.to_parameters::<M>() };
        // SAFETY: the caller guarantees that these arrays stay readable in `M`, and they were imported as
        // 64-bit integers.
        let [seed, position] = self.seed_and_position.map(|value| unsafe { value.to_parameter::<M>() });
        // SAFETY: the caller guarantees exclusive access to the tokens, which were allocated as int32.
        let tokens = unsafe { M::borrow_output(self.tokens) };
        let call = sampling::sample(rows, k, Draw { seed, position }, tokens);
        let mut call =
            call.temperature(temperature).min_p(min_p).top_p(top_p).top_p_among(self.filters.top_p_among);
        call = call.id_offset(self.id_offset);
        if let Some((ids, pitch)) = self.ids {
            // SAFETY: the caller guarantees that the ids stay readable in `M`, and they were imported as
            // int64.
            call = call.id_rows(unsafe { M::borrow_input(ids) }, pitch);
        }
        if let Some((among, out)) = self.log_probabilities {
            // SAFETY: the caller guarantees exclusive access to this output, which was allocated as float32.
            call = call.log_probabilities(among, unsafe { M::borrow_output(out) });
        }
        if let Some([tokens, probabilities]) = self.survivors {
            // SAFETY: the caller guarantees exclusive access to this output, which was allocated as int32.
            let tokens = unsafe { M::borrow_output(tokens) };
            // SAFETY: the caller guarantees exclusive access to this output, which was allocated as float32.
            let probabilities = unsafe { M::borrow_output(probabilities) };
            call = call.survivors(tokens, probabilities);
        }
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
