//! `route`.

use super::{Inputs, LOGITS, Object, count, split, with_last};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::{INTEGERS, with_type};
use crate::error::{choice, without_panic};
use crate::framework::Framework;
use cluster_topk::KeyType;
use cluster_topk::half::{bf16, f16};
use cluster_topk::routing::{Activation, GroupScore, GroupedRouter, Routing};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Returns the experts and their weights.
#[pyfunction]
pub(crate) fn route<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    numbers: [i64; 3],
    words: [String; 2],
    scales: [Option<f32>; 2],
    arrays: [Option<Object<'py>>; 2],
) -> PyResult<[Object<'py>; 2]> {
    let [k, groups, best_groups] = numbers;
    let [activation, group_score] = words;
    let [weight_sum, weight_factor] = scales;
    let [bias, unpadded] = arrays;
    without_panic(|| {
        let activations = [("softmax", Activation::Softmax), ("sigmoid", Activation::Sigmoid)];
        let (_, activation) = choice("activation", &activation, &activations, |(word, _)| word)?;
        let scores = [("best_two", GroupScore::BestTwo), ("best", GroupScore::Best)];
        let (_, group_score) = choice("group_score", &group_score, &scores, |(word, _)| word)?;
        if weight_sum.is_some() && weight_factor.is_some() {
            return Err(PyValueError::new_err("weight_sum and weight_factor exclude each other"));
        }
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let (shape, experts) = split(&logits)?;
        let (groups, best_groups, k) =
            (count("groups", groups)?, count("best_groups", best_groups)?, count("k", k)?);
        let inputs = &mut Inputs::new(&framework);
        let logits = inputs.contiguous(logits)?;
        let bias = bias.map(|bias| inputs.of_shape("bias", bias, &[experts], &[KeyType::F32])).transpose()?;
        let unpadded =
            unpadded.map(|count| inputs.of_shape("unpadded_tokens", count, &[], INTEGERS)).transpose()?;
        // The library refuses a larger `k`.
        let result = |dtype| framework.allocate(&with_last(&shape, k.min(experts)), dtype, None);
        let results = [result(KeyType::I32)?, result(KeyType::F32)?];
        let call = Call {
            router: GroupedRouter { experts, groups, best_groups, k },
            tokens: shape.iter().fold(1usize, |all, &length| all.saturating_mul(length)),
            activation,
            group_score,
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
        match (self.weight_sum, self.weight_factor) {
            (Some(sum), _) => call.weight_sum(sum),
            (None, factor) => call.weight_factor(factor.unwrap_or(1.0)),
        }
        .group_score(self.group_score)
    }
}
