//! `filter_logits`.

use super::parameters::RowFilters;
use super::{LOGITS, MaskedRows, Source, in_place, split};
use crate::argument::{Argument, Arguments, Object};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::{Inputs, Masked, Table, element_count};
use crate::outcome::{Layout, Outcome, Target, common_pitch};
use cluster_topk::Logit;
use cluster_topk::half::{bf16, f16};
use cluster_topk::sampling::{self, Filtering};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the filtered logits.
#[pyfunction]
pub(crate) fn filter_logits<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<Object<'py>> {
    without_panic(|| {
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let arguments = Arguments(arguments);
        let (of_rows, length) = split(&logits)?;
        let shape = logits.shape.clone();
        let dtype = logits.dtype;
        let keeps_ties = arguments.get("keep_ties")?.flag()?;
        let inputs = &mut Inputs::new(&framework);
        let filters = RowFilters::of(inputs, &arguments, &of_rows, length)?;
        let out = arguments
            .optional("out", |Argument { name, value }| framework.output(name, value, &shape, &[dtype]))?;
        let keys = Masked { shape: &shape, dim: of_rows.len(), options: None };
        let mask = arguments.optional("mask", |mask| inputs.mask((mask, None), &of_rows, keys))?;
        let run = |source, out, pitch| {
            let call = Call { source, mask, filters: &filters, keeps_ties, out, pitch };
            with_type!(dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
                // SAFETY: the arrays live until this function returns, in the memory of the engine. The
                // output overlaps no input, unless it is the logits themselves.
                run!(&of_rows, &framework, M => unsafe { call.filtering::<K, M>() })
            })
        };
        if let Some(out) = &out
            && let Some((buffer, pitch)) =
                in_place(&logits, out).filter(|&(buffer, _)| !inputs.overlaps(buffer))
        {
            run(Source::InPlace([element_count(&of_rows), length]), buffer, pitch)?;
            return Ok(out.object.clone());
        }
        let rows = MaskedRows::of(inputs, logits, None)?;
        let target = out.map(Target::Given);
        let pitch = common_pitch(&[&target], &[], inputs, rows.keys);
        let layout = Layout { shape: &shape, moved: None, pitch, among: None };
        let outcome =
            Outcome::prepare(inputs, target.unwrap_or(Target::New), (layout, dtype), None, rows.keys)?;
        run(Source::Apart(rows), outcome.buffer, pitch.unwrap_or(length))?;
        outcome.finish(&framework)
    })
}

struct Call<'f> {
    source: Source,
    mask: Option<Table>,
    filters: &'f RowFilters,
    keeps_ties: bool,
    out: Buffer,
    pitch: usize,
}

impl Call<'_> {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn filtering<'a, K: Logit, M: Addressed>(&self) -> Filtering<'a, 'a, K, M> {
        // SAFETY: the caller's promise, here and below.
        let out = unsafe { M::written::<K>(self.out) };
        // SAFETY: as above.
        let (k, [temperature, min_p, top_p]) = unsafe { self.filters.read::<M>() };
        let call = match self.source {
            // SAFETY: as above.
            Source::Apart(rows) => sampling::filter_logits(unsafe { rows.read::<K, M>() }.0, k, out),
            Source::InPlace(shape) => sampling::filter_logits_in_place(out, shape, k),
        };
        let call = call.temperature(temperature).min_p(min_p).top_p(top_p);
        let call = call.top_p_among(self.filters.top_p_among).output_pitch(self.pitch);
        // SAFETY: as above.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.mask() }) } else { call };
        if self.keeps_ties { call.keep_ties() } else { call }
    }
}
