//! `route`.

use super::{LOGIT_DTYPES, split_last_dim};
use crate::argument::{Argument, NamedArguments, Object};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{INDEX_DTYPES, with_type};
use crate::engine::Engine;
use crate::error::{catch_panic, to_py_err};
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, append_dim, element_count};
use crate::output::{OutputLayout, OutputTarget, PreparedOutput, common_pitch, provided_array};
use cluster_topk::half::{bf16, f16};
use cluster_topk::memory::HostMemory;
use cluster_topk::routing::{Activation, GroupScore, GroupedRouter, Routing};
use cluster_topk::{ArgumentName, Env, Error, KeyType};
use cluster_topk_abi::params::RouterShape;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the experts and their weights. On the CPU, a new contiguous `softmax` gets that of all experts.
#[pyfunction]
#[pyo3(signature = (adapter, logits, arguments, softmax = None))]
pub(crate) fn route<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    arguments: Bound<'py, PyDict>,
    softmax: Option<Object<'py>>,
) -> PyResult<[Object<'py>; 2]> {
    catch_panic(|| {
        let arguments = NamedArguments(arguments);
        let activations = [
            ("softmax", Activation::Softmax),
            ("sigmoid", Activation::Sigmoid),
            ("sqrt_softplus", Activation::SqrtSoftplus),
            ("identity", Activation::Identity),
        ];
        let (_, activation) = arguments.get("activation")?.parse_choice(&activations, |(word, _)| word)?;
        let scores = [("best_two", GroupScore::BestTwo), ("best", GroupScore::Best)];
        let (_, group_score) = arguments.get("group_score")?.parse_choice(&scores, |(word, _)| word)?;
        let selects_by_logits = arguments.get("select_by_logits")?.to_bool()?;
        let scale = |name| arguments.optional(name, |scale| scale.to_f32());
        let (weight_sum, weight_factor) = (scale("weight_sum")?, scale("weight_factor")?);
        if weight_sum.is_some() && weight_factor.is_some() {
            return Err(PyValueError::new_err("weight_sum and weight_factor exclude each other"));
        }
        let (framework, logits) = Framework::from_first_array(adapter, "logits", logits, LOGIT_DTYPES)?;
        let (shape, experts) = split_last_dim(&logits)?;
        let count = |name| arguments.get(name)?.to_usize();
        let (groups, best_groups, k) = (count("groups")?, count("best_groups")?, count("k")?);
        let router = GroupedRouter { experts, groups, best_groups, k };
        // A call without tokens has the library check these numbers, before anything is copied for them.
        router.route(&[0.0; 0], 0, &mut [0u32; 0], &mut [0.0; 0]).plan(&Env::cpu()).map_err(routing_error)?;
        let inputs = &mut CallInputs::new(&framework);
        let logits = inputs.keep_contiguous(logits)?;
        let bias = arguments
            .optional("bias", |bias| inputs.import_with_shape(bias, &[experts], DtypeRule::FLOAT32))?;
        let unpadded_tokens = arguments
            .optional("unpadded_tokens", |count| inputs.import_with_shape(count, &[], DtypeRule::INTEGERS))?;
        let padding = arguments.optional("padding", |flags| inputs.import_flags(flags, &shape))?;
        let of_results = append_dim(&shape, k);
        let (results, pitch) = prepare_outputs(inputs, arguments.optional("out", Ok)?, &of_results, logits)?;
        let call = RoutingCall {
            router,
            tokens: element_count(&shape),
            activation,
            group_score,
            selects_by_logits,
            weight_sum,
            weight_factor,
            logits,
            bias,
            unpadded_tokens,
            padding,
            results: results.each_ref().map(|outcome| outcome.buffer),
            pitch: pitch.unwrap_or(k),
        };
        if let (Some(softmax), Engine::Cpu(cpu)) = (softmax, Engine::for_call(&framework)?) {
            let softmax =
                framework.import_output("softmax", softmax, &append_dim(&shape, experts), &[KeyType::F32])?;
            let (buffer, env) = (inputs.keep_contiguous(softmax)?, Env::new(cpu.clone()));
            // SAFETY: as below. The package passes as `softmax` only an array that it has just allocated, so
            // that overlaps nothing either.
            let (routing, out) =
                (unsafe { call.to_job::<HostMemory>() }, unsafe { HostMemory::borrow_output(buffer) });
            framework.py().detach(|| routing.softmax_out(out).run(&env))
        } else {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results
            // overlap nothing.
            try_run_job!(&framework, M => unsafe { call.to_job::<M>() })
        }
        .map_err(routing_error)?;
        Ok([results[0].finish(&framework)?, results[1].finish(&framework)?])
    })
}

fn routing_error(error: Error) -> PyErr {
    match error {
        Error::OutOfBounds { argument: ArgumentName::K, hi, value, .. } => PyValueError::new_err(format!(
            "k is {value}: it must be at most {hi}, since a token gets at most {} experts, all from its best \
             groups",
            RouterShape::MAX_K
        )),
        other => to_py_err(other),
    }
}

/// The experts and the weights, and the distance between their rows if they are slices of wider arrays.
fn prepare_outputs<'py>(
    inputs: &CallInputs<'_, 'py>,
    out: Option<Argument<'py>>,
    shape: &[usize],
    logits: Buffer,
) -> PyResult<([PreparedOutput<'py>; 2], Option<usize>)> {
    let (mut experts, mut weights) = (None, None);
    if let Some(out) = out {
        let not_a_pair = |_| PyTypeError::new_err("out must be a tuple of two arrays: experts and weights");
        let (first, second) = out.value.extract().map_err(not_a_pair)?;
        experts = Some(OutputTarget::Provided(inputs.framework.import_output(
            "out[0]",
            first,
            shape,
            INDEX_DTYPES,
        )?));
        weights = Some(OutputTarget::Provided(inputs.framework.import_output(
            "out[1]",
            second,
            shape,
            &[KeyType::F32],
        )?));
    }
    // The engine writes 32 bits, whatever their sign. Wider experts are copied.
    let dtype = provided_array(&experts).map(|array| array.dtype).filter(|&dtype| dtype != KeyType::I64);
    let layout = OutputLayout {
        shape,
        moved_dim: None,
        pitch: dtype.and(common_pitch(&[&experts, &weights], &[], inputs, logits)),
        superset: None,
    };
    let prepare = |target: Option<_>, dtype| {
        PreparedOutput::prepare(inputs, target.unwrap_or(OutputTarget::New), (layout, dtype), None, logits)
    };
    let both = [prepare(experts, dtype.unwrap_or(KeyType::I32))?, prepare(weights, KeyType::F32)?];
    both[0].check_disjoint(&both[1])?;
    Ok((both, layout.pitch))
}

struct RoutingCall {
    router: GroupedRouter,
    tokens: usize,
    activation: Activation,
    group_score: GroupScore,
    selects_by_logits: bool,
    weight_sum: Option<f32>,
    weight_factor: Option<f32>,
    logits: Buffer,
    bias: Option<Buffer>,
    unpadded_tokens: Option<Buffer>,
    padding: Option<Buffer>,
    results: [Buffer; 2],
    pitch: usize,
}

impl RoutingCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs.
    unsafe fn to_job<'a, M: BorrowableMemory>(&self) -> Routing<'a, 'a, M> {
        // SAFETY: the caller's promise, here and below. The import has checked the types.
        let (experts, weights) =
            (unsafe { M::borrow_output(self.results[0]) }, unsafe { M::borrow_output(self.results[1]) });
        let mut call = with_type!(self.logits.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: as above.
            self.router.route_logits(unsafe { M::borrow_input::<K>(self.logits) }, self.tokens, self.activation, experts, weights)
        });
        if let Some(bias) = self.bias {
            // SAFETY: as above.
            call = call.bias(unsafe { M::borrow_input(bias) });
        }
        if let Some(count) = self.unpadded_tokens {
            // SAFETY: as above.
            call = with_type!(count.dtype, T in integers => call.unpadded_tokens(unsafe { M::borrow_input::<T>(count) }));
        }
        if let Some(flags) = self.padding {
            // SAFETY: as above.
            call = call.padding(unsafe { M::borrow_input(flags) });
        }
        if self.selects_by_logits {
            call = call.select_by_logits();
        }
        match (self.weight_sum, self.weight_factor) {
            (Some(sum), _) => call.weight_sum(sum),
            (None, factor) => call.weight_factor(factor.unwrap_or(1.0)),
        }
        .group_score(self.group_score)
        .output_pitch(self.pitch)
    }
}
