//! `sample`.

use super::parameters::{RowFilters, Given, among};
use super::{LOGITS, MaskedRows, id_rows, split};
use crate::argument::{Argument, Arguments, Object};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::{Elements, Inputs, with_last};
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
    without_panic(|| {
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let arguments = Arguments(arguments);
        let (shape, length) = split(&logits)?;
        let among = arguments.optional("log_probabilities", among)?;
        let with_survivors = arguments.get("survivors")?.flag()?;
        let inputs = &mut Inputs::new(&framework);
        let filters = RowFilters::of(inputs, &arguments, &shape, length)?;
        // A negative number has the bits that it has in an array of int64.
        let bits = |number: &Argument<'py>| Ok(number.integer()? as u64);
        let mut integer = |name| Given::of(inputs, arguments.get(name)?, &shape, Elements::BITS, bits);
        let integers = [integer("seed")?, integer("position")?];
        let ids = arguments.optional("ids", |given| id_rows(inputs, &given, &shape, length))?;
        let id_offset = arguments.get("id_offset")?.count()?;
        let rows = MaskedRows::of(inputs, logits, arguments.optional("mask", Ok)?)?;

        let mut results = vec![framework.allocate(&shape, KeyType::I32, None)?];
        let mut add = |shape: &[usize], dtype| -> PyResult<Buffer> {
            results.push(framework.allocate(shape, dtype, None)?);
            Ok(results[results.len() - 1].buffer)
        };
        let log_probabilities =
            among.map(|among| add(&shape, KeyType::F32).map(|out| (among, out))).transpose()?;
        let survivors = match with_survivors.then(|| with_last(&shape, filters.candidates)) {
            Some(shape) => Some([add(&shape, KeyType::I32)?, add(&shape, KeyType::F32)?]),
            None => None,
        };
        let call = Call {
            rows,
            ids,
            id_offset,
            filters,
            integers,
            tokens: results[0].buffer,
            log_probabilities,
            survivors,
        };
        with_type!(rows.keys.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
            run!(&shape, &framework, M => unsafe { call.sampling::<K, M>() }, with_workspace)
        })?;
        let mut results = Vec::from_iter(results.into_iter().map(|held| held.array.object));
        // The engine writes a column for each candidate, but the shape of these two follows from `k` alone.
        let RowFilters { k, candidates, .. } = call.filters;
        if with_survivors
            && candidates < k
            && let [.., survivors, probabilities] = &mut results[..]
        {
            *survivors = framework.padded(survivors, k, -1)?;
            *probabilities = framework.padded(probabilities, k, 0)?;
        }
        Ok(results)
    })
}

struct Call {
    rows: MaskedRows,
    /// With the distance between their rows.
    ids: Option<(Buffer, usize)>,
    id_offset: usize,
    filters: RowFilters,
    integers: [Given<u64>; 2],
    tokens: Buffer,
    log_probabilities: Option<(Among, Buffer)>,
    survivors: Option<[Buffer; 2]>,
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn sampling<'a, K: Logit, M: Addressed>(&self) -> Sampling<'a, 'a, K, M> {
        // SAFETY: the caller's promise, here and below. The import has checked the other types.
        let (rows, mask) = unsafe { self.rows.read::<K, M>() };
        // SAFETY: as above.
        let (k, [temperature, min_p, top_p]) = unsafe { self.filters.read::<M>() };
        // SAFETY: as above.
        let [seed, position] = self.integers.map(|given| unsafe { given.read::<M>() });
        // SAFETY: as above.
        let call = sampling::sample(rows, k, Draw { seed, position }, unsafe { M::written(self.tokens) });
        let mut call =
            call.temperature(temperature).min_p(min_p).top_p(top_p).top_p_among(self.filters.top_p_among);
        call = call.id_offset(self.id_offset);
        if let Some((ids, pitch)) = self.ids {
            // SAFETY: as above.
            call = call.id_rows(unsafe { M::read(ids) }, pitch);
        }
        if let Some((among, out)) = self.log_probabilities {
            // SAFETY: as above.
            call = call.log_probabilities(among, unsafe { M::written(out) });
        }
        if let Some([tokens, probabilities]) = self.survivors {
            // SAFETY: as above.
            call = call.survivors(unsafe { M::written(tokens) }, unsafe { M::written(probabilities) });
        }
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
