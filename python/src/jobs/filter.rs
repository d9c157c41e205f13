//! `filter_logits`: applies the sampling filters to the logits, without sampling a token.

use super::parameters::SamplingFilters;
use super::{KeySource, LOGIT_DTYPES, MaskedRows, aliased_rows, split_last_dim};
use crate::argument::{Argument, NamedArguments, Object};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::catch_panic;
use crate::framework::Framework;
use crate::inputs::{CallInputs, MaskedKeys, RowTable, element_count};
use crate::output::{OutputLayout, OutputTarget, PreparedOutput, common_pitch};
use cluster_topk::Logit;
use cluster_topk::half::{bf16, f16};
use cluster_topk::sampling::{self, Filtering};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Implements `cluster_topk.filter_logits`. Returns the filtered logits.
#[pyfunction]
pub(crate) fn filter_logits<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<Object<'py>> {
    catch_panic(|| {
        let (framework, logits) = Framework::from_first_array(adapter, "logits", logits, LOGIT_DTYPES)?;
        let arguments = NamedArguments(arguments);
        let (batch_shape, length) = split_last_dim(&logits)?;
        let shape = logits.shape.clone();
        let dtype = logits.dtype;
        let keeps_ties = arguments.get("keep_ties")?.to_bool()?;
        let inputs = &mut CallInputs::new(&framework);
        let filters = SamplingFilters::from_arguments(inputs, &arguments, &batch_shape, length)?;
        let out = arguments.optional("out", |Argument { name, value }| {
            framework.import_output(name, value, &shape, &[dtype])
        })?;
        let keys = MaskedKeys { shape: &shape, dim: batch_shape.len(), options: None };
        let mask = arguments.optional("mask", |mask| inputs.import_mask((mask, None), &batch_shape, keys))?;
        let run = |source, out, pitch| {
            let call = FilterCall { source, mask, filters: &filters, keeps_ties, out, pitch };
            with_type!(dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
                // SAFETY: all arrays are on the engine's device, and stay alive until `filter_logits`
                // returns. The output overlaps no input, except for the logits in an in-place call. `K` is
                // the logits' dtype.
                run_job!(&batch_shape, &framework, M => unsafe { call.to_job::<K, M>() })
            })
        };
        // If `out` is the memory of the logits, and overlaps no other input, filter the logits in place.
        if let Some(out) = &out
            && let Some((buffer, pitch)) =
                aliased_rows(&logits, out).filter(|&(buffer, _)| !inputs.overlaps(buffer))
        {
            run(KeySource::InPlace([element_count(&batch_shape), length]), buffer, pitch)?;
            return Ok(out.object.clone());
        }
        let rows = MaskedRows::import(inputs, logits, None)?;
        let target = out.map(OutputTarget::Provided);
        let pitch = common_pitch(&[&target], &[], inputs, rows.buffer);
        let layout = OutputLayout { shape: &shape, moved_dim: None, pitch, superset: None };
        let output = PreparedOutput::prepare(
            inputs,
            target.unwrap_or(OutputTarget::New),
            (layout, dtype),
            None,
            rows.buffer,
        )?;
        run(KeySource::OutOfPlace(rows), output.buffer, pitch.unwrap_or(length))?;
        output.finish(&framework)
    })
}

/// The buffers and options of one `filter_logits` call.
struct FilterCall<'f> {
    source: KeySource,
    /// The mask is stored here and not in `source`, because an in-place call has no [`MaskedRows`].
    mask: Option<RowTable>,
    filters: &'f SamplingFilters,
    keeps_ties: bool,
    out: Buffer,
    /// The distance in elements between the rows of `out`.
    pitch: usize,
}

impl FilterCall<'_> {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and `out` those of
    /// [`BorrowableMemory::borrow_output`]. The logits and the output must be of type `K`.
    unsafe fn to_job<'a, K: Logit, M: BorrowableMemory>(&self) -> Filtering<'a, 'a, K, M> {
        // SAFETY: the caller guarantees exclusive access to the output, whose type is `K`.
        let out = unsafe { M::borrow_output::<K>(self.out) };
        // SAFETY: the caller guarantees that the filters' arrays stay readable in `M`.
        let (k, [temperature, min_p, top_p]) = unsafe { self.filters.to_parameters::<M>() };
        let call = match self.source {
            KeySource::OutOfPlace(rows) => {
                // SAFETY: the caller guarantees that the logits stay readable in `M`, and are of type `K`.
                let (logits, _) = unsafe { rows.as_segments_and_mask::<K, M>() };
                sampling::filter_logits(logits, k, out)
            }
            KeySource::InPlace(shape) => sampling::filter_logits_in_place(out, shape, k),
        };
        let call = call.temperature(temperature).min_p(min_p).top_p(top_p);
        let call = call.top_p_among(self.filters.top_p_among).output_pitch(self.pitch);
        // SAFETY: the caller guarantees that the mask stays readable in `M`.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.as_mask() }) } else { call };
        if self.keeps_ties { call.keep_ties() } else { call }
    }
}
