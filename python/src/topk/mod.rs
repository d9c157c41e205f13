//! `topk`, `select` and `plan`: from the arguments to buffers that the library takes, and back.

mod fill;
pub(crate) mod keys;
pub(crate) mod options;
pub(crate) mod plain;
mod prepare;
pub(crate) mod ragged;
mod results;
pub(crate) mod rows;
mod run;
mod selection;
pub(crate) mod uneven;
mod windows;

use crate::argument::{Argument, Object};
use crate::array::Device;
use crate::dtype::{self, INDICES};
use crate::engine::Engine;
use crate::error::without_panic;
use crate::framework::Framework;
use crate::inputs::Inputs;
use crate::outcome::Outcome;
use crate::tuning::Status;
use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::OutputOrdering;
use cluster_topk::{Direction, KeyType, NanOrder};
use cluster_topk_abi::plan::Variant;
use fill::Filling;
use keys::{Keys, Terms};
use options::{Options, nan_order, needs, read};
use prepare::Preparation;
pub(crate) use prepare::prepare_again;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use results::{Outputs, Wanted};
use run::{Answer, Goal};
use selection::Selection;

/// The arguments of `torch.topk` from `x` to `sorted`, and the options.
type Arguments<'py> = (Object<'py>, Object<'py>, Object<'py>, Object<'py>, Object<'py>, Bound<'py, PyDict>);

/// Returns the values and the indices.
#[pyfunction]
pub(crate) fn topk<'py>(
    adapter: &Object<'py>,
    arguments: Arguments<'py>,
    out: Option<&Object<'py>>,
) -> PyResult<(Option<Object<'py>>, Option<Object<'py>>)> {
    with_call(adapter, arguments, Outputs::of_pair(out)?, Function::TopK, |call| {
        call.run(Goal::Results, None)?;
        Ok((call.result(&call.outcomes.values)?, call.result(&call.outcomes.indices)?))
    })
}

/// Returns all results, with `None` for those that are not wanted.
#[pyfunction]
pub(crate) fn select<'py>(
    adapter: &Object<'py>,
    arguments: Arguments<'py>,
    outputs: [Object<'py>; 7],
) -> PyResult<Vec<Option<Object<'py>>>> {
    let wanted = Outputs::of_all(outputs)?;
    let is_wanted = wanted.each().map(|wanted| !wanted.is_no());
    with_call(adapter, arguments, wanted, Function::Select, |call| {
        call.run(Goal::Results, None)?;
        let result = |(outcome, is_wanted)| if is_wanted { call.result(outcome) } else { Ok(None) };
        call.outcomes.each().into_iter().zip(is_wanted).map(result).collect()
    })
}

/// Returns the text of the plan: that of `select` if there are `outputs`, else that of `topk`.
#[pyfunction]
pub(crate) fn plan<'py>(
    adapter: &Object<'py>,
    arguments: Arguments<'py>,
    out: Option<&Object<'py>>,
    outputs: Option<[Object<'py>; 7]>,
) -> PyResult<String> {
    let (wanted, of) = match outputs {
        Some(outputs) => (Outputs::of_all(outputs)?, Function::Select),
        None => (Outputs::of_pair(out)?, Function::TopK),
    };
    with_call(adapter, arguments, wanted, of, |call| {
        let (plan, groups) = match call.run(Goal::Plan, None)? {
            Answer::Plan(plan) => (plan, 0),
            Answer::PlanOfGroups(plan, groups) => (plan, groups),
            _ => unreachable!("it was the goal"),
        };
        let note = call.notes(plan.max_segment_size, groups);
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
    arguments: Arguments<'py>,
    outputs: [Object<'py>; 7],
    shapes: Vec<[usize; 2]>,
) -> PyResult<()> {
    with_call(adapter, arguments, Outputs::of_all(outputs)?, Function::Select, |call| {
        match (Engine::of(call.framework)?, call.framework.device) {
            (Engine::Gpu(gpu), Device::Gpu(ordinal)) => {
                Preparation::of(&call.selection, shapes).make(adapter.py(), &gpu, ordinal)
            }
            _ => Ok(()),
        }
    })
}

/// Returns where this call of `select` stands with the tuning table; `None` on the CPU.
#[pyfunction]
pub(crate) fn tuning_status<'py>(
    adapter: &Object<'py>,
    arguments: Arguments<'py>,
    outputs: [Object<'py>; 7],
) -> PyResult<Option<Status>> {
    with_call(adapter, arguments, Outputs::of_all(outputs)?, Function::Select, |call| {
        let Answer::Status(status) = call.run(Goal::Status, None)? else { return Ok(None) };
        Ok(Some(*status))
    })
}

/// Returns the selecting kernel of each launch that the tuner would try for this call of `select`. The
/// launches of the kernel `to_load` are loaded.
#[pyfunction]
pub(crate) fn variants<'py>(
    adapter: &Object<'py>,
    arguments: Arguments<'py>,
    outputs: [Object<'py>; 7],
    to_load: Option<String>,
) -> PyResult<Vec<&'static str>> {
    with_call(adapter, arguments, Outputs::of_all(outputs)?, Function::Select, |call| {
        let mut kernels = Vec::new();
        let Answer::Variants(all) = call.run(Goal::Variants, None)? else { return Ok(kernels) };
        for variant in all {
            if let Answer::Plan(plan) = call.run(Goal::Plan, Some(variant))?
                && let EnginePlan::Gpu(plan) = &plan.engine
            {
                if to_load.as_deref() == Some(plan.kernel) {
                    call.run(Goal::Kernels, Some(variant))?;
                }
                kernels.push(plan.kernel);
            }
        }
        Ok(kernels)
    })
}

/// Only the `k` of `select` may exceed the length.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Function {
    TopK,
    Select,
}

/// A checked call, all of whose arrays exist.
struct Call<'c, 'py> {
    framework: &'c Framework<'py>,
    selection: Selection<'c>,
    outcomes: &'c Outputs<Option<Outcome<'py>>>,
    keys: &'c Keys<'py>,
}

impl<'py> Call<'_, 'py> {
    fn run(&self, goal: Goal<'_>, variant: Option<Variant>) -> PyResult<Answer> {
        let Self { framework, selection, keys, .. } = self;
        match &keys.uneven {
            // SAFETY: the arrays outlive the call. An output is new, or has been found to overlap nothing.
            None => unsafe { run::run(framework, (selection, keys.row_names()), goal, variant) },
            // SAFETY: as above.
            Some(uneven) => unsafe { run::run_uneven(framework, (selection, uneven), goal, variant) },
        }
    }

    /// The lines of a plan that tell what the binding does around the library's call. The plan is for rows of at
    /// most so many `keys`, and for one of so many `groups` of windows, if there are any.
    fn notes(&self, keys: u64, groups: usize) -> String {
        let mut notes = match (&self.keys.copy, &self.keys.uneven) {
            (Some(_), _) => "\nx is copied first, for its layout".into(),
            (_, Some(uneven)) => uneven.note(),
            _ => String::new(),
        };
        let may_be_cut = self.framework.device != Device::Cpu && self.keys.tables.pages.is_some();
        if self.keys.is_cut_first {
            notes += "\neach row is cut to its page_table first, by further launches, since index_offsets is an array";
        } else if may_be_cut && groups == 0 && keys < self.selection.most_keys_of_a_row() as u64 {
            notes += &format!("\nrows are cut to the {keys} keys that page_table covers");
        }
        if groups > 0 {
            notes += &format!(
                "\nthe call waits for the lengths, and takes the rows in {groups} groups: this is the plan of the longest row's"
            );
        }
        notes
    }

    fn result(&self, outcome: &Option<Outcome<'py>>) -> PyResult<Option<Object<'py>>> {
        outcome.as_ref().map(|outcome| outcome.finish(self.framework)).transpose()
    }
}

/// Checks the arguments, imports and allocates the arrays, and keeps them while `then` runs.
fn with_call<'py, T>(
    adapter: &Object<'py>,
    (x, k, dim, largest, sorted, given): Arguments<'py>,
    wanted: Outputs<Wanted<'py>>,
    of: Function,
    then: impl FnOnce(&Call<'_, 'py>) -> PyResult<T>,
) -> PyResult<T> {
    without_panic(|| {
        let options = &mut Options::default();
        options.read(&given)?;
        let k = Argument::new("k", k).integer()?;
        let dim = Argument::new("dim", dim).integer()?;
        let direction =
            if Argument::new("largest", largest).flag()? { Direction::Largest } else { Direction::Smallest };
        let contract = options.contract(Argument::new("sorted", sorted).flag()?)?;
        let nans = read(&mut options.nans, nan_order)?.unwrap_or(NanOrder::Largest);
        check_indices(options, &wanted)?;

        let (framework, x) = &Framework::of(adapter, "x", &x, &KeyType::ALL)?;
        let inputs = &mut Inputs::new(framework);
        let terms = Terms { may_exceed: of == Function::Select, has_row_results: wanted.has_row_results() };
        let keys = &Keys::of(inputs, x, options, [dim, k], terms)?;
        let named = read(&mut options.index_dtype, |given| framework.dtype(given, INDICES))?;
        let has_kth = wanted.has_kth();
        let (targets, index) = wanted.imported(framework, keys, named)?;
        let filling = &Filling::of(framework.py(), options, keys, (direction, index), has_kth)?;
        let pitch = targets.pitch(inputs, keys);
        let fill = filling.bytes();
        let outcomes = targets.prepared(inputs, keys, (index, pitch), filling)?;

        let &Keys { buffer, rows, ragged, k, ref tables, .. } = keys;
        let outputs = &outcomes.buffers()?;
        let selection = Selection {
            direction,
            contract: framework.repeating(contract, cheapest_fixed_order(keys))?,
            nans,
            keys: buffer,
            rows,
            ragged,
            k,
            tables,
            fill,
            outputs,
            pitch,
        };
        then(&Call { framework, selection, outcomes: &outcomes, keys })
    })
}

/// The kernels for rows with lengths make indices ascend on their fast path, and leave it to sort by
/// value. For all other calls it is the ascending order that takes slower kernels, or more.
///
/// `_torch/calls/repeating.py` has the same rule.
fn cheapest_fixed_order(keys: &Keys<'_>) -> OutputOrdering {
    const MOST_ASCENDING: usize = 4096;
    if keys.has_lengths && matches!(dtype::size(keys.buffer.dtype), 2 | 4) && keys.k <= MOST_ASCENDING {
        OutputOrdering::SortedByIndex
    } else {
        OutputOrdering::StableSorted
    }
}

/// Refuses what needs indices, if there are none.
fn check_indices(options: &Options<'_>, wanted: &Outputs<Wanted<'_>>) -> PyResult<()> {
    let has_indices = !wanted.indices.is_no();
    needs(&options.index_offsets, has_indices, "indices")?;
    needs(&options.page_table, has_indices, "indices")?;
    if !has_indices && !wanted.raw_indices.is_no() {
        return Err(PyValueError::new_err("raw_indices needs indices"));
    }
    Ok(())
}
