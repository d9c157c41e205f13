//! `route`.

use super::{LOGITS, split};
use crate::argument::{Arguments, Object};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::{Elements, Inputs, with_last};
use cluster_topk::KeyType;
use cluster_topk::half::{bf16, f16};
use cluster_topk::routing::{Activation, GroupScore, GroupedRouter, Routing};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the experts and their weights.
#[pyfunction]
pub(crate) fn route<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<[Object<'py>; 2]> {
    without_panic(|| {
        let arguments = Arguments(arguments);
        let activations = [
            ("softmax", Activation::Softmax),
            ("sigmoid", Activation::Sigmoid),
            ("sqrt_softplus", Activation::SqrtSoftplus),
            ("identity", Activation::Identity),
        ];
        let (_, activation) = arguments.get("activation")?.choice(&activations, |(word, _)| word)?;
        let scores = [("best_two", GroupScore::BestTwo), ("best", GroupScore::Best)];
        let (_, group_score) = arguments.get("group_score")?.choice(&scores, |(word, _)| word)?;
        let is_by_logits = arguments.get("select_by_logits")?.flag()?;
        let scale = |name| arguments.optional(name, |scale| Ok(scale.float()? as f32));
        let (weight_sum, weight_factor) = (scale("weight_sum")?, scale("weight_factor")?);
        if weight_sum.is_some() && weight_factor.is_some() {
            return Err(PyValueError::new_err("weight_sum and weight_factor exclude each other"));
        }
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let (shape, experts) = split(&logits)?;
        let count = |name| arguments.get(name)?.count();
        let (groups, best_groups, k) = (count("groups")?, count("best_groups")?, count("k")?);
        let inputs = &mut Inputs::new(&framework);
        let logits = inputs.contiguous(logits)?;
        let bias = arguments.optional("bias", |bias| inputs.of_shape(bias, &[experts], Elements::FLOAT32))?;
        let unpadded =
            arguments.optional("unpadded_tokens", |count| inputs.of_shape(count, &[], Elements::INTEGERS))?;
        // The library refuses a larger `k`.
        let result = |dtype| framework.allocate(&with_last(&shape, k.min(experts)), dtype, None);
        let results = [result(KeyType::I32)?, result(KeyType::F32)?];
        let call = Call {
            router: GroupedRouter { experts, groups, best_groups, k },
            tokens: shape.iter().fold(1usize, |all, &length| all.saturating_mul(length)),
            activation,
            group_score,
            is_by_logits,
            weight_sum,
            weight_factor,
            logits,
            bias,
            unpadded,
            results: results.each_ref().map(|held| held.buffer),
        };
        // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
        run!(&framework, M => unsafe { call.routing::<M>() })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct Call {
    router: GroupedRouter,
    tokens: usize,
    activation: Activation,
    group_score: GroupScore,
    is_by_logits: bool,
    weight_sum: Option<f32>,
    weight_factor: Option<f32>,
    logits: Buffer,
    bias: Option<Buffer>,
    unpadded: Option<Buffer>,
    results: [Buffer; 2],
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs.
    unsafe fn routing<'a, M: Addressed>(&self) -> Routing<'a, 'a, M> {
        // SAFETY: the caller's promise, here and below. The import has checked the types.
        let (experts, weights) =
            (unsafe { M::written(self.results[0]) }, unsafe { M::written(self.results[1]) });
        let mut call = with_type!(self.logits.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: as above.
            self.router.route_logits(unsafe { M::read::<K>(self.logits) }, self.tokens, self.activation, experts, weights)
        });
        if let Some(bias) = self.bias {
            // SAFETY: as above.
            call = call.bias(unsafe { M::read(bias) });
        }
        if let Some(count) = self.unpadded {
            // SAFETY: as above.
            call = with_type!(count.dtype, T in integers => call.unpadded_tokens(unsafe { M::read::<T>(count) }));
        }
        if self.is_by_logits {
            call = call.select_by_logits();
        }
        match (self.weight_sum, self.weight_factor) {
            (Some(sum), _) => call.weight_sum(sum),
            (None, factor) => call.weight_factor(factor.unwrap_or(1.0)),
        }
        .group_score(self.group_score)
    }
}
