//! `sample`.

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

/// Returns the tokens; then, as far as they are wanted, their log-probabilities, and the survivors with their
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
        let (shape, length) = split_last_dim(&logits)?;
        let among = arguments.optional("log_probabilities", parse_among)?;
        let with_survivors = arguments.get("survivors")?.to_bool()?;
        let inputs = &mut CallInputs::new(&framework);
        let filters = SamplingFilters::from_arguments(inputs, &arguments, &shape, length)?;
        // A negative number has the bits that it has in an array of int64.
        let bits = |number: &Argument<'py>| Ok(number.to_integer()? as u64);
        let mut integer = |name| {
            ParameterValue::from_argument(inputs, arguments.get(name)?, &shape, DtypeRule::RAW_64_BITS, bits)
        };
        let seed_and_position = [integer("seed")?, integer("position")?];
        let ids = arguments.optional("ids", |given| import_ids(inputs, &given, &shape, length))?;
        let id_offset = arguments.get("id_offset")?.to_usize()?;
        let rows = MaskedRows::import(inputs, logits, arguments.optional("mask", Ok)?)?;

        let mut results = vec![framework.allocate(&shape, KeyType::I32, None)?];
        let mut add = |shape: &[usize], dtype| -> PyResult<Buffer> {
            results.push(framework.allocate(shape, dtype, None)?);
            Ok(results[results.len() - 1].buffer)
        };
        let log_probabilities =
            among.map(|among| add(&shape, KeyType::F32).map(|out| (among, out))).transpose()?;
        let survivors = match with_survivors.then(|| append_dim(&shape, filters.max_candidates)) {
            Some(shape) => Some([add(&shape, KeyType::I32)?, add(&shape, KeyType::F32)?]),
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
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
            run_job!(&shape, &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        let mut results = Vec::from_iter(results.into_iter().map(|held| held.array.object));
        // The engine writes a column for each candidate, but the shape of these two follows from `k` alone.
        let SamplingFilters { survivor_columns, max_candidates, .. } = call.filters;
        if with_survivors
            && max_candidates < survivor_columns
            && let [.., survivors, probabilities] = &mut results[..]
        {
            *survivors = framework.pad_rows(survivors, survivor_columns, -1)?;
            *probabilities = framework.pad_rows(probabilities, survivor_columns, 0)?;
        }
        Ok(results)
    })
}

struct SampleCall {
    rows: MaskedRows,
    /// With the distance between their rows.
    ids: Option<(Buffer, usize)>,
    id_offset: usize,
    filters: SamplingFilters,
    seed_and_position: [ParameterValue<u64>; 2],
    tokens: Buffer,
    log_probabilities: Option<(Among, Buffer)>,
    survivors: Option<[Buffer; 2]>,
}

impl SampleCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn to_job<'a, K: Logit, M: BorrowableMemory>(&self) -> Sampling<'a, 'a, K, M> {
        // SAFETY: the caller's promise, here and below. The import has checked the other types.
        let (rows, mask) = unsafe { self.rows.as_segments_and_mask::<K, M>() };
        // SAFETY: as above.
        let (k, [temperature, min_p, top_p]) = unsafe { self.filters.to_parameters::<M>() };
        // SAFETY: as above.
        let [seed, position] = self.seed_and_position.map(|given| unsafe { given.to_parameter::<M>() });
        // SAFETY: as above.
        let call =
            sampling::sample(rows, k, Draw { seed, position }, unsafe { M::borrow_output(self.tokens) });
        let mut call =
            call.temperature(temperature).min_p(min_p).top_p(top_p).top_p_among(self.filters.top_p_among);
        call = call.id_offset(self.id_offset);
        if let Some((ids, pitch)) = self.ids {
            // SAFETY: as above.
            call = call.id_rows(unsafe { M::borrow_input(ids) }, pitch);
        }
        if let Some((among, out)) = self.log_probabilities {
            // SAFETY: as above.
            call = call.log_probabilities(among, unsafe { M::borrow_output(out) });
        }
        if let Some([tokens, probabilities]) = self.survivors {
            // SAFETY: as above.
            call = call
                .survivors(unsafe { M::borrow_output(tokens) }, unsafe { M::borrow_output(probabilities) });
        }
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
