//! `topk`, `select` and `plan`: from the arguments to buffers that the library takes, and back.

mod fill;
pub(crate) mod keys;
pub(crate) mod options;
pub(crate) mod plain;
mod prepare;
pub(crate) mod ragged;
mod request;
mod results;
pub(crate) mod rows;
mod run;
pub(crate) mod uneven;
mod windows;

use crate::argument::{Argument, Object};
use crate::array::Device;
use crate::dtype::{self, INDEX_DTYPES};
use crate::engine::Engine;
use crate::error::catch_panic;
use crate::framework::Framework;
use crate::inputs::CallInputs;
use crate::output::PreparedOutput;
use crate::tuning::Status;
use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::OutputOrdering;
use cluster_topk::{Direction, KeyType, NanOrder};
use cluster_topk_abi::plan::Variant;
use fill::OutputFills;
use keys::{CallProperties, SelectionKeys};
use options::{Options, check_prerequisite, parse_nan_order, take_option};
use prepare::KernelPreparation;
pub(crate) use prepare::repeat_preparations;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use request::RawSelection;
use results::{OutputRequest, Outputs};
use run::{EngineOperation, OperationResult};

/// The arguments of `torch.topk` from `x` to `sorted`, and the options.
type TopkArguments<'py> =
    (Object<'py>, Object<'py>, Object<'py>, Object<'py>, Object<'py>, Bound<'py, PyDict>);

/// Returns the values and the indices.
#[pyfunction]
pub(crate) fn topk<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    out: Option<&Object<'py>>,
) -> PyResult<(Option<Object<'py>>, Option<Object<'py>>)> {
    with_checked_call(adapter, arguments, Outputs::for_topk(out)?, EntryPoint::TopK, |call| {
        call.run(EngineOperation::Run, None)?;
        Ok((
            call.finish_output(&call.prepared_outputs.values)?,
            call.finish_output(&call.prepared_outputs.indices)?,
        ))
    })
}

/// Returns all results, with `None` for those that are not wanted.
#[pyfunction]
pub(crate) fn select<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
) -> PyResult<Vec<Option<Object<'py>>>> {
    let wanted = Outputs::for_select(outputs)?;
    let is_wanted = wanted.each().map(|wanted| !wanted.is_omitted());
    with_checked_call(adapter, arguments, wanted, EntryPoint::Select, |call| {
        call.run(EngineOperation::Run, None)?;
        let result = |(outcome, is_wanted)| if is_wanted { call.finish_output(outcome) } else { Ok(None) };
        call.prepared_outputs.each().into_iter().zip(is_wanted).map(result).collect()
    })
}

/// Returns the text of the plan: that of `select` if there are `outputs`, else that of `topk`.
#[pyfunction]
pub(crate) fn plan<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    out: Option<&Object<'py>>,
    outputs: Option<[Object<'py>; 7]>,
) -> PyResult<String> {
    let (wanted, of) = match outputs {
        Some(outputs) => (Outputs::for_select(outputs)?, EntryPoint::Select),
        None => (Outputs::for_topk(out)?, EntryPoint::TopK),
    };
    with_checked_call(adapter, arguments, wanted, of, |call| {
        let (plan, groups) = match call.run(EngineOperation::Plan, None)? {
            OperationResult::Plan(plan) => (plan, 0),
            OperationResult::GroupedPlan(plan, groups) => (plan, groups),
            _ => unreachable!("it was the goal"),
        };
        let note = call.plan_notes(plan.max_segment_size, groups);
        // The first line ends in the type of the keys.
        let key_type = plan.key_type;
        let text =
            plan.to_string().replacen(&format!("{key_type}\n"), &format!("{}\n", dtype::name(key_type)), 1);
        Ok(format!("{}{note}", text.trim_end()))
    })
}

/// Loads the kernels that this call of `select` would need if `x` had each of the `shapes`: so many rows of
/// such a length. That is done again for every later tuning table.
#[pyfunction]
pub(crate) fn prepare_select<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
    shapes: Vec<[usize; 2]>,
) -> PyResult<()> {
    with_checked_call(adapter, arguments, Outputs::for_select(outputs)?, EntryPoint::Select, |call| {
        match (Engine::for_call(call.framework)?, call.framework.device) {
            (Engine::Gpu(gpu), Device::Gpu(ordinal)) => {
                KernelPreparation::new(&call.selection, shapes).load_and_register(adapter.py(), &gpu, ordinal)
            }
            _ => Ok(()),
        }
    })
}

/// Returns where this call of `select` stands with the tuning table; `None` on the CPU.
#[pyfunction]
pub(crate) fn tuning_status<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
) -> PyResult<Option<Status>> {
    with_checked_call(adapter, arguments, Outputs::for_select(outputs)?, EntryPoint::Select, |call| {
        let OperationResult::Status(status) = call.run(EngineOperation::TuningStatus, None)? else {
            return Ok(None);
        };
        Ok(Some(*status))
    })
}

/// Returns the selecting kernel of each launch that the tuner would try for this call of `select`. The
/// launches of the kernel `to_load` are loaded.
#[pyfunction]
pub(crate) fn variants<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
    to_load: Option<String>,
) -> PyResult<Vec<&'static str>> {
    with_checked_call(adapter, arguments, Outputs::for_select(outputs)?, EntryPoint::Select, |call| {
        let mut kernels = Vec::new();
        let OperationResult::Variants(all) = call.run(EngineOperation::ListVariants, None)? else {
            return Ok(kernels);
        };
        for variant in all {
            if let OperationResult::Plan(plan) = call.run(EngineOperation::Plan, Some(variant))?
                && let EnginePlan::Gpu(plan) = &plan.engine
            {
                if to_load.as_deref() == Some(plan.kernel) {
                    call.run(EngineOperation::LoadKernels, Some(variant))?;
                }
                kernels.push(plan.kernel);
            }
        }
        Ok(kernels)
    })
}

/// Only the `k` of `select` may exceed the length.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryPoint {
    TopK,
    Select,
}

/// A checked call, all of whose arrays exist.
struct CheckedCall<'c, 'py> {
    framework: &'c Framework<'py>,
    selection: RawSelection<'c>,
    prepared_outputs: &'c Outputs<Option<PreparedOutput<'py>>>,
    keys: &'c SelectionKeys<'py>,
}

impl<'py> CheckedCall<'_, 'py> {
    fn run(&self, goal: EngineOperation<'_>, variant: Option<Variant>) -> PyResult<OperationResult> {
        let Self { framework, selection, keys, .. } = self;
        match &keys.uneven {
            // SAFETY: the arrays outlive the call. An output is new, or has been found to overlap nothing.
            None => unsafe { run::execute(framework, (selection, keys.row_names()), goal, variant) },
            // SAFETY: as above.
            Some(uneven) => unsafe { run::execute_uneven(framework, (selection, uneven), goal, variant) },
        }
    }

    /// The lines of a plan that tell what the binding does around the library's call. The plan is for rows of at
    /// most so many `keys`, and for one of so many `groups` of windows, if there are any.
    fn plan_notes(&self, keys: u64, groups: usize) -> String {
        let mut notes = match (&self.keys.copy, &self.keys.uneven) {
            (Some(_), _) => "\nx is copied first, for its layout".into(),
            (_, Some(uneven)) => uneven.plan_note(),
            _ => String::new(),
        };
        let may_be_cut = self.framework.device != Device::Cpu && self.keys.row_options.pages.is_some();
        if self.keys.is_clamped_by_framework {
            notes += "\neach row is cut to its page_table first, by further launches, since index_offsets is an array";
        } else if may_be_cut && groups == 0 && keys < self.selection.max_row_length() as u64 {
            notes += &format!("\nrows are cut to the {keys} keys that page_table covers");
        }
        if groups > 0 {
            notes += &format!(
                "\nthe call waits for the lengths, and takes the rows in {groups} groups: this is the plan of the longest row's"
            );
        }
        notes
    }

    fn finish_output(&self, outcome: &Option<PreparedOutput<'py>>) -> PyResult<Option<Object<'py>>> {
        outcome.as_ref().map(|outcome| outcome.finish(self.framework)).transpose()
    }
}

/// Checks the arguments, imports and allocates the arrays, and keeps them while `then` runs.
fn with_checked_call<'py, T>(
    adapter: &Object<'py>,
    (x, k, dim, largest, sorted, given): TopkArguments<'py>,
    wanted: Outputs<OutputRequest<'py>>,
    of: EntryPoint,
    then: impl FnOnce(&CheckedCall<'_, 'py>) -> PyResult<T>,
) -> PyResult<T> {
    catch_panic(|| {
        let options = &mut Options::default();
        options.read(&given)?;
        let k = Argument::new("k", k).to_integer()?;
        let dim = Argument::new("dim", dim).to_integer()?;
        let direction = if Argument::new("largest", largest).to_bool()? {
            Direction::Largest
        } else {
            Direction::Smallest
        };
        let contract = options.take_contract(Argument::new("sorted", sorted).to_bool()?)?;
        let nans = take_option(&mut options.nans, parse_nan_order)?.unwrap_or(NanOrder::Largest);
        check_index_options(options, &wanted)?;

        let (framework, x) = &Framework::from_first_array(adapter, "x", &x, &KeyType::ALL)?;
        let inputs = &mut CallInputs::new(framework);
        let terms = CallProperties {
            allows_large_k: of == EntryPoint::Select,
            has_row_results: wanted.has_row_results(),
        };
        let keys = &SelectionKeys::import(inputs, x, options, [dim, k], terms)?;
        let named =
            take_option(&mut options.index_dtype, |given| framework.parse_dtype(given, INDEX_DTYPES))?;
        let has_kth = wanted.has_kth();
        let (targets, index) = wanted.import(framework, keys, named)?;
        let filling = &OutputFills::new(framework.py(), options, keys, (direction, index), has_kth)?;
        let output_pitch = targets.item_pitch(inputs, keys);
        let fill = filling.bytes();
        let outcomes = targets.prepare(inputs, keys, (index, output_pitch), filling)?;

        let &SelectionKeys { buffer, rows, ragged, k, ref row_options, .. } = keys;
        let outputs = &outcomes.buffers()?;
        let selection = RawSelection {
            direction,
            contract: framework.reproducible_contract(contract, cheapest_fixed_order(keys))?,
            nans,
            keys: buffer,
            rows,
            ragged,
            k,
            row_options,
            fill,
            outputs,
            output_pitch,
        };
        then(&CheckedCall { framework, selection, prepared_outputs: &outcomes, keys })
    })
}

/// The kernels for rows with lengths make indices ascend on their fast path, and leave it to sort by
/// value. For all other calls it is the ascending order that takes slower kernels, or more.
///
/// `_torch/calls/reproducible_contract.py` has the same rule.
fn cheapest_fixed_order(keys: &SelectionKeys<'_>) -> OutputOrdering {
    const MAX_K_FOR_INDEX_ORDER: usize = 4096;
    if keys.has_lengths && matches!(dtype::size(keys.buffer.dtype), 2 | 4) && keys.k <= MAX_K_FOR_INDEX_ORDER
    {
        OutputOrdering::SortedByIndex
    } else {
        OutputOrdering::StableSorted
    }
}

/// Refuses what needs indices, if there are none.
fn check_index_options(options: &Options<'_>, wanted: &Outputs<OutputRequest<'_>>) -> PyResult<()> {
    let has_indices = !wanted.indices.is_omitted();
    check_prerequisite(&options.index_offsets, has_indices, "indices")?;
    check_prerequisite(&options.page_table, has_indices, "indices")?;
    if !has_indices && !wanted.raw_indices.is_omitted() {
        return Err(PyValueError::new_err("raw_indices needs indices"));
    }
    Ok(())
}
