//! `topk`, `select` and `plan`: turns their Python arguments into a request for the library, and its outputs
//! into arrays.
//!
//! Each Python function goes through [`with_checked_call`], which parses the options, imports the keys,
//! allocates the outputs, and describes the call as a [`RawSelection`]. The function then runs or plans that
//! selection, and returns the results.
//!
//! | module | subject |
//! | --- | --- |
//! | `options` | the keyword arguments |
//! | `keys` | the input `x`, and the shapes of the results |
//! | `booleans` | boolean masks that a GPU reads without packing them |
//! | `rows` | the layout of evenly spaced rows |
//! | `uneven` | rows of a strided view that are not evenly spaced |
//! | `ragged` | rows of different lengths in a one-dimensional array |
//! | `windows` | splitting a call with overlapping ragged rows, to limit its workspace |
//! | `results`, `fill` | the output arrays; the padding of short rows |
//! | `request` | the call as plain data, and the library's request for it |
//! | `run` | running, planning or tuning the request on an engine |
//! | `prepare` | loading kernels in advance |
//! | `plain` | `topk` without options, for torch's `aten::topk` |

mod booleans;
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
use crate::inputs::{CallInputs, MaskedKeys};
use crate::output::PreparedOutput;
use crate::tuning::Status;
use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::OutputOrdering;
use cluster_topk::{Direction, KeyType, NanOrder};
use cluster_topk_abi::plan::Variant;
use fill::OutputFills;
use keys::{CallProperties, SelectionKeys};
use options::{Options, RowOptions, check_prerequisite, parse_nan_order, take_option};
use prepare::KernelPreparation;
pub(crate) use prepare::repeat_preparations;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use request::RawSelection;
use results::{OutputRequest, Outputs};
use run::{EngineOperation, OperationResult};

/// The arguments `x`, `k`, `dim`, `largest` and `sorted`, as in `torch.topk`, followed by the keyword
/// options.
type TopkArguments<'py> =
    (Object<'py>, Object<'py>, Object<'py>, Object<'py>, Object<'py>, Bound<'py, PyDict>);

/// Implements `cluster_topk.topk`. Returns the values and the indices.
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

/// Implements `cluster_topk.select`. For each of the seven results in [`Outputs`], `outputs` has a boolean
/// that says whether it is wanted, or the array to write it to. Returns all seven, with `None` for those that
/// are not wanted.
#[pyfunction]
pub(crate) fn select<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
) -> PyResult<Vec<Option<Object<'py>>>> {
    let requests = Outputs::for_select(outputs)?;
    let is_requested = requests.each_ref().map(|request| !request.is_omitted());
    with_checked_call(adapter, arguments, requests, EntryPoint::Select, |call| {
        call.run(EngineOperation::Run, None)?;
        let finish =
            |(output, is_requested)| if is_requested { call.finish_output(output) } else { Ok(None) };
        call.prepared_outputs.each_ref().into_iter().zip(is_requested).map(finish).collect()
    })
}

/// Returns the plan as text. It describes a call of [`select`] with these `outputs` if they are given, and
/// otherwise a call of [`topk`] with this `out`.
#[pyfunction]
pub(crate) fn plan<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    out: Option<&Object<'py>>,
    outputs: Option<[Object<'py>; 7]>,
) -> PyResult<String> {
    let (requests, entry_point) = match outputs {
        Some(outputs) => (Outputs::for_select(outputs)?, EntryPoint::Select),
        None => (Outputs::for_topk(out)?, EntryPoint::TopK),
    };
    with_checked_call(adapter, arguments, requests, entry_point, |call| {
        let (plan, group_count) = match call.run(EngineOperation::Plan, None)? {
            OperationResult::Plan(plan) => (plan, 0),
            OperationResult::GroupedPlan(plan, group_count) => (plan, group_count),
            _ => unreachable!("planning returns a plan"),
        };
        let note = call.plan_notes(plan.max_segment_size, group_count);
        // The plan's first line ends with the Rust name of the key type. Replace it with the dtype's name.
        let key_type = plan.key_type;
        let text =
            plan.to_string().replacen(&format!("{key_type}\n"), &format!("{}\n", dtype::name(key_type)), 1);
        Ok(format!("{}{note}", text.trim_end()))
    })
}

/// Loads the kernels that this call of `select` would need for each `[row_count, row_length]` in `shapes`.
/// The loading is repeated whenever the tuning table or a launch limit changes. On the CPU, this only checks
/// the arguments.
#[pyfunction]
pub(crate) fn prepare_select<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
    shapes: Vec<[usize; 2]>,
) -> PyResult<()> {
    with_checked_call(adapter, arguments, Outputs::for_select(outputs)?, EntryPoint::Prepare, |call| {
        match (Engine::for_call(call.framework)?, call.framework.device) {
            (Engine::Gpu(gpu), Device::Gpu(ordinal)) => {
                KernelPreparation::new(&call.selection, shapes).load_and_register(adapter.py(), &gpu, ordinal)
            }
            _ => Ok(()),
        }
    })
}

/// Returns how the tuning table applies to this call of `select`, or `None` on the CPU.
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

/// Lists the variants that the tuner would try for this call of `select`, by the name of each one's selection
/// kernel, so a name may occur several times. Also loads the kernels of every variant whose selection kernel
/// is called `to_load`.
#[pyfunction]
pub(crate) fn variants<'py>(
    adapter: &Object<'py>,
    arguments: TopkArguments<'py>,
    outputs: [Object<'py>; 7],
    to_load: Option<String>,
) -> PyResult<Vec<&'static str>> {
    with_checked_call(adapter, arguments, Outputs::for_select(outputs)?, EntryPoint::Select, |call| {
        let mut kernels = Vec::new();
        let OperationResult::Variants(variants) = call.run(EngineOperation::ListVariants, None)? else {
            return Ok(kernels);
        };
        for variant in variants {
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

/// The Python function that was called, or whose call is being described. `TopK` rejects a `k` that exceeds
/// the row length, unless the rows are ragged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryPoint {
    TopK,
    Select,
    /// [`prepare_select`], which loads the kernels that `select` would need for other shapes.
    Prepare,
}

/// A call whose arguments have been checked, and whose arrays have all been imported or allocated.
struct CheckedCall<'c, 'py> {
    framework: &'c Framework<'py>,
    selection: RawSelection<'c>,
    prepared_outputs: &'c Outputs<Option<PreparedOutput<'py>>>,
    keys: &'c SelectionKeys<'py>,
}

impl<'py> CheckedCall<'_, 'py> {
    /// Performs `operation` on the call's engine. On a GPU, `variant` overrides the choice of kernel.
    fn run(&self, operation: EngineOperation<'_>, variant: Option<Variant>) -> PyResult<OperationResult> {
        let Self { framework, selection, keys, .. } = self;
        match &keys.uneven {
            // SAFETY: `with_checked_call` keeps all arrays alive while `self` exists, and has checked or
            // chosen their dtypes. Each output buffer is new, or has been checked to overlap no other buffer.
            None => unsafe { run::execute(framework, (selection, keys.row_labels()), operation, variant) },
            // SAFETY: the arrays are alive and the outputs are disjoint, for the reasons in the other arm.
            // `uneven` was chosen for these keys.
            Some(uneven) => unsafe {
                run::execute_uneven(framework, (selection, uneven), operation, variant)
            },
        }
    }

    /// Returns extra lines for the plan, which describe the work that this module adds to the library's call.
    ///
    /// `planned_length` is the maximum row length in the library's plan. `group_count` is the number of
    /// [groups](windows::WindowGroup) into which the rows are split, or 0 if they are not split.
    fn plan_notes(&self, planned_length: u64, group_count: usize) -> String {
        let mut notes = match (&self.keys.copy, &self.keys.uneven) {
            (Some(_), _) => "\nx is copied first, for its layout".into(),
            (_, Some(uneven)) => uneven.plan_note(),
            _ => String::new(),
        };
        let may_be_cut = self.framework.device != Device::Cpu && self.keys.row_options.pages.is_some();
        if self.keys.is_clamped_by_framework {
            notes += "\neach row is cut to its page_table first, by further launches, since index_offsets is an array";
        } else if may_be_cut && group_count == 0 && planned_length < self.selection.max_row_length() as u64 {
            notes += &format!("\nrows are cut to the {planned_length} keys that page_table covers");
        }
        if group_count > 0 {
            notes += &format!(
                "\nthe call waits for the lengths, and takes the rows in {group_count} groups: this is the plan of the longest row's"
            );
        }
        notes
    }

    fn finish_output(&self, output: &Option<PreparedOutput<'py>>) -> PyResult<Option<Object<'py>>> {
        output.as_ref().map(|output| output.finish(self.framework)).transpose()
    }
}

/// Checks the arguments, imports and allocates the arrays, and keeps them alive while `action` runs.
fn with_checked_call<'py, T>(
    adapter: &Object<'py>,
    (x, k, dim, largest, sorted, kwargs): TopkArguments<'py>,
    requests: Outputs<OutputRequest<'py>>,
    entry_point: EntryPoint,
    action: impl FnOnce(&CheckedCall<'_, 'py>) -> PyResult<T>,
) -> PyResult<T> {
    catch_panic(|| {
        let options = &mut Options::default();
        options.parse(&kwargs)?;
        let k = Argument::new("k", k).to_integer()?;
        let dim = Argument::new("dim", dim).to_integer()?;
        let direction = if Argument::new("largest", largest).to_bool()? {
            Direction::Largest
        } else {
            Direction::Smallest
        };
        let contract = options.take_contract(Argument::new("sorted", sorted).to_bool()?)?;
        let nans = take_option(&mut options.nans, parse_nan_order)?.unwrap_or(NanOrder::Largest);
        check_index_options(options, &requests)?;

        let (framework, x) = &Framework::from_first_array(adapter, "x", &x, &KeyType::ALL)?;
        let inputs = &mut CallInputs::new(framework);
        let properties = CallProperties {
            allows_large_k: entry_point != EntryPoint::TopK,
            is_preparation: entry_point == EntryPoint::Prepare,
            has_row_results: requests.has_row_results(),
        };
        let keys = &SelectionKeys::import(inputs, x, options, [dim, k], properties)?;
        let requested_index_dtype =
            take_option(&mut options.index_dtype, |dtype| framework.parse_dtype(dtype, INDEX_DTYPES))?;
        let has_kth = requests.has_kth();
        let (targets, index_dtype) = requests.import(framework, keys, requested_index_dtype)?;
        let fills = &OutputFills::new(framework.py(), options, keys, (direction, index_dtype), has_kth)?;
        let output_pitch = targets.item_pitch(inputs, keys);
        let fill = fills.bytes();
        let prepared_outputs = targets.prepare(inputs, keys, (index_dtype, output_pitch), fills)?;

        let &SelectionKeys { buffer, rows, ragged, k, ref row_options, .. } = keys;
        let outputs = &prepared_outputs.buffers()?;
        let with_packed_mask;
        let mut selection = RawSelection {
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
        // If the library cannot read the boolean mask in place, pack it after all. `with_packed_mask` is
        // declared outside the `if`, so that `selection` can borrow it.
        if let Some(mask) = &keys.mask_to_pack
            && !run::is_supported_on_gpu(framework, &selection)?
        {
            let masked_keys = MaskedKeys { shape: &x.shape, dim: keys.dim, options: None };
            let mask = Argument::new(mask.name, mask.value.clone());
            let mask = Some(inputs.import_mask((mask, None), &keys.batch_shape, masked_keys)?);
            with_packed_mask = RowOptions { mask, unpacked_mask: None, ..*row_options };
            selection.row_options = &with_packed_mask;
        }
        action(&CheckedCall { framework, selection, prepared_outputs: &prepared_outputs, keys })
    })
}

/// Returns the output order that is cheapest on a GPU, for a call that has asked for unsorted output but must
/// be reproducible.
///
/// A call with row lengths, keys of 2 or 4 bytes and a moderate `k` uses the serving kernel, which orders
/// items by index faster than it sorts them by value. For all other calls, ordering by index needs slower
/// kernels or more launches than sorting by value.
///
/// `_torch/calls/determinism.py` applies the same rule.
fn cheapest_fixed_order(keys: &SelectionKeys<'_>) -> OutputOrdering {
    // Up to this `k`, the selection kernel itself can order the items by index.
    const MAX_K_FOR_INDEX_ORDER: usize = 4096;
    if keys.has_lengths && matches!(dtype::size(keys.buffer.dtype), 2 | 4) && keys.k <= MAX_K_FOR_INDEX_ORDER
    {
        OutputOrdering::SortedByIndex
    } else {
        OutputOrdering::StableSorted
    }
}

/// Rejects options that need the indices, if the call does not return indices.
fn check_index_options(options: &Options<'_>, requests: &Outputs<OutputRequest<'_>>) -> PyResult<()> {
    let has_indices = !requests.indices.is_omitted();
    check_prerequisite(&options.index_offsets, has_indices, "indices")?;
    check_prerequisite(&options.page_table, has_indices, "indices")?;
    if !has_indices && !requests.raw_indices.is_omitted() {
        return Err(PyValueError::new_err("raw_indices needs indices"));
    }
    Ok(())
}
