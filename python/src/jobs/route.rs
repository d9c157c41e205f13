//! `route`: selects the experts of each token in a mixture-of-experts layer.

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

/// Implements `cluster_topk.route`. Returns the selected experts and their weights.
///
/// If `softmax` is given and the call runs on the CPU, that array receives the softmax over all experts. It
/// must be newly allocated and contiguous.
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
        let (_, activation) = arguments.get("activation")?.parse_choice(&activations, |(name, _)| name)?;
        let scores = [("best_two", GroupScore::BestTwo), ("best", GroupScore::Best)];
        let (_, group_score) = arguments.get("group_score")?.parse_choice(&scores, |(name, _)| name)?;
        let selects_by_logits = arguments.get("select_by_logits")?.to_bool()?;
        let scale = |name| arguments.optional(name, |scale| scale.to_f32());
        let (weight_sum, weight_factor) = (scale("weight_sum")?, scale("weight_factor")?);
        if weight_sum.is_some() && weight_factor.is_some() {
            return Err(PyValueError::new_err("weight_sum and weight_factor exclude each other"));
        }
        let (framework, logits) = Framework::from_first_array(adapter, "logits", logits, LOGIT_DTYPES)?;
        let (batch_shape, experts) = split_last_dim(&logits)?;
        let count = |name| arguments.get(name)?.to_usize();
        let (groups, best_groups, k) = (count("groups")?, count("best_groups")?, count("k")?);
        let router = GroupedRouter { experts, groups, best_groups, k };
        // Plan a call without tokens, so that the library validates the router's sizes before any array is
        // copied.
        router.route(&[0.0; 0], 0, &mut [0u32; 0], &mut [0.0; 0]).plan(&Env::cpu()).map_err(routing_error)?;
        let inputs = &mut CallInputs::new(&framework);
        let logits = inputs.keep_contiguous(logits)?;
        let bias = arguments
            .optional("bias", |bias| inputs.import_with_shape(bias, &[experts], DtypeRule::FLOAT32))?;
        let unpadded_tokens = arguments
            .optional("unpadded_tokens", |count| inputs.import_with_shape(count, &[], DtypeRule::INTEGERS))?;
        let padding = arguments.optional("padding", |flags| inputs.import_flags(flags, &batch_shape))?;
        let output_shape = append_dim(&batch_shape, k);
        let (results, pitch) =
            prepare_outputs(inputs, arguments.optional("out", Ok)?, &output_shape, logits)?;
        let call = RoutingCall {
            router,
            tokens: element_count(&batch_shape),
            activation,
            group_score,
            selects_by_logits,
            weight_sum,
            weight_factor,
            logits,
            bias,
            unpadded_tokens,
            padding,
            results: results.each_ref().map(|output| output.buffer),
            pitch: pitch.unwrap_or(k),
        };
        if let (Some(softmax), Engine::Cpu(cpu)) = (softmax, Engine::for_call(&framework)?) {
            let softmax = framework.import_output(
                "softmax",
                softmax,
                &append_dim(&batch_shape, experts),
                &[KeyType::F32],
            )?;
            let (buffer, env) = (inputs.keep_contiguous(softmax)?, Env::new(cpu.clone()));
            // SAFETY: all arrays are on the CPU, and stay alive until `route` returns. The outputs overlap no
            // other array.
            let routing = unsafe { call.to_job::<HostMemory>() };
            // SAFETY: `softmax` is a live float32 array on the CPU. The Python caller has just allocated it,
            // so it overlaps no other array.
            let out = unsafe { HostMemory::borrow_output(buffer) };
            framework.py().detach(|| routing.softmax_out(out).run(&env))
        } else {
            // SAFETY: all arrays are on the engine's device, and stay alive until `route` returns. The
            // outputs overlap no other array.
            try_run_job!(&framework, M => unsafe { call.to_job::<M>() })
        }
        .map_err(routing_error)?;
        Ok([results[0].finish(&framework)?, results[1].finish(&framework)?])
    })
}

/// Converts the library's error, and adds an explanation to the upper bound on `k`.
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

/// Prepares the outputs for the experts and the weights. Also returns their row pitch, if they are slices of
/// wider arrays that the engine writes in place.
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
    // The engine writes experts as int32 or uint32. For an int64 output it writes a temporary int32 array.
    // `dtype` is `None` in that case and for new outputs, and the outputs then get no pitch.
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
    let outputs = [prepare(experts, dtype.unwrap_or(KeyType::I32))?, prepare(weights, KeyType::F32)?];
    outputs[0].check_disjoint(&outputs[1])?;
    Ok((outputs, layout.pitch))
}

/// The buffers and options of one `route` call.
struct RoutingCall {
    router: GroupedRouter,
    tokens: usize,
    activation: Activation,
    group_score: GroupScore,
    selects_by_logits: bool,
    /// If given, each token's weights are scaled to have this sum.
    weight_sum: Option<f32>,
    /// If given, every weight is multiplied by this factor. It excludes `weight_sum`.
    weight_factor: Option<f32>,
    logits: Buffer,
    bias: Option<Buffer>,
    /// A single integer: the number of real tokens. The tokens after them only pad the batch.
    unpadded_tokens: Option<Buffer>,
    /// One byte for each token, which is nonzero if the token only pads the batch.
    padding: Option<Buffer>,
    /// The outputs for the experts and for their weights.
    results: [Buffer; 2],
    /// The distance in elements between the rows of both outputs.
    pitch: usize,
}

impl RoutingCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the outputs
    /// those of [`BorrowableMemory::borrow_output`]. The experts must be 32-bit integers, the weights and the
    /// bias float32, and the padding flags bytes.
    unsafe fn to_job<'a, M: BorrowableMemory>(&self) -> Routing<'a, 'a, M> {
        // SAFETY: the caller guarantees exclusive access to the experts, which `prepare_outputs` has made
        // 32-bit integers.
        let experts = unsafe { M::borrow_output(self.results[0]) };
        // SAFETY: the caller guarantees exclusive access to the weights, which `prepare_outputs` has made
        // float32.
        let weights = unsafe { M::borrow_output(self.results[1]) };
        let mut call = with_type!(self.logits.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: the caller guarantees that the logits stay readable in `M`, and `K` is their dtype.
            self.router.route_logits(unsafe { M::borrow_input::<K>(self.logits) }, self.tokens, self.activation, experts, weights)
        });
        if let Some(bias) = self.bias {
            // SAFETY: the caller guarantees that the bias stays readable in `M`, and it was imported as
            // float32.
            call = call.bias(unsafe { M::borrow_input(bias) });
        }
        if let Some(count) = self.unpadded_tokens {
            // SAFETY: the caller guarantees that the count stays readable in `M`, and `T` is its dtype.
            call = with_type!(count.dtype, T in integers => call.unpadded_tokens(unsafe { M::borrow_input::<T>(count) }));
        }
        if let Some(flags) = self.padding {
            // SAFETY: the caller guarantees that the flags stay readable in `M`, and they were imported as
            // bytes.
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
