//! `topk`, `select` and `plan`: from the arguments to buffers that the library takes, and back.

mod fill;
pub(crate) mod options;
mod ragged;
mod results;
pub(crate) mod rows;
mod run;
mod selection;

use crate::argument::{Argument, Object};
use crate::array::{Device, Dims};
use crate::dtype::INDICES;
use crate::error::{raised, without_panic};
use crate::framework::Framework;
use crate::inputs::{Inputs, Masked, with_last};
use cluster_topk::{ArgumentName, Error, KeyType, NanOrder};
use fill::Fill;
use options::{Options, Tables, nan_order, needs, read};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyIndexError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use ragged::Ragged;
use results::{Layout, Outcome, Outputs, Wanted};
use rows::{Reading, Rows, around};
use run::Goal;
use selection::Selection;

/// Returns the values and the indices, or the text of the plan. With `outputs` it is `select`, and returns all results.
#[pyfunction]
#[pyo3(signature = (adapter, x, k, dim, largest, sorted, out, options, only_plans, outputs=None))]
#[allow(clippy::too_many_arguments, reason = "those of `torch.topk`")]
pub(crate) fn topk<'py>(
    adapter: &Object<'py>,
    x: &Object<'py>,
    k: Object<'py>,
    dim: Object<'py>,
    largest: Object<'py>,
    sorted: Object<'py>,
    out: Option<&Object<'py>>,
    options: &Bound<'py, PyDict>,
    only_plans: bool,
    outputs: Option<[Object<'py>; 7]>,
) -> PyResult<Object<'py>> {
    without_panic(|| {
        let (py, given, is_select) = (adapter.py(), options, outputs.is_some());
        let options = &mut Options::default();
        options.read(given)?;
        let (k, dim) = (Argument::new("k", k).integer()?, Argument::new("dim", dim).integer()?);
        let is_largest = Argument::new("largest", largest).flag()?;
        let contract = options.contract(Argument::new("sorted", sorted).flag()?)?;
        let nans = read(&mut options.nans, nan_order)?.unwrap_or(NanOrder::Largest);
        let wanted = &mut outputs.map_or_else(|| Outputs::of_pair(out), Outputs::of_all)?;
        let has_indices = !wanted.indices.is_no();
        needs(&options.index_offsets, has_indices, "indices")?;
        needs(&options.page_table, has_indices, "indices")?;
        if !has_indices && !wanted.raw_indices.is_no() {
            return Err(PyValueError::new_err("raw_indices needs indices"));
        }

        let (framework, x) = Framework::of(adapter, "x", x, &KeyType::ALL)?;
        let inputs = &mut Inputs::new(&framework);
        let ragged = Ragged::of(options, inputs, &x)?;
        let (dim, k) = checked(&x.shape, dim, k, is_select || ragged.is_some())?;
        let (mut shape, mut of_rows) = (Dims::new(), Dims::new());
        if let Some(ragged) = ragged {
            shape.push(ragged.count());
            of_rows.push(ragged.count());
        }
        for (other, &length) in x.shape.iter().enumerate() {
            shape.push(if other == dim { k } else { length });
            if other != dim {
                of_rows.push(length);
            }
        }
        let tables = &if given.is_empty() {
            Tables::default()
        } else {
            options.tables(
                inputs,
                &of_rows,
                Masked { shape: &x.shape, dim, counts_along: ragged.is_none() },
            )?
        };
        let reading = match (tables.starts, tables.lengths) {
            (Some(_), _) => Reading::FromStarts,
            (_, Some(_)) => Reading::Rows,
            _ => Reading::Any,
        };
        let (rows, keys, copy) = Rows::of(&framework, &x, dim, reading)?;
        let [_, length, inner] = around(&x.shape, dim);
        if let (Some(starts), Some(lengths), Device::Cpu) = (tables.starts, tables.lengths, framework.device)
        {
            // SAFETY: they are live arrays on the CPU, and this thread has the GIL.
            unsafe { rows::check_starts(starts, lengths, length) }.map_err(raised)?;
        }

        // The type of the indices, which the caller's array may choose.
        let named = read(&mut options.index_dtype, |given| framework.dtype(given, INDICES))?;
        let index = match (&wanted.indices, &wanted.raw_indices, named) {
            (.., Some(named)) => named,
            (Wanted::In(given), ..) | (_, Wanted::In(given), _) => {
                framework.import(given.name, given.value.clone(), INDICES)?.dtype
            }
            _ => KeyType::I64,
        };
        let may_be_short = tables.lengths.or(tables.ks).is_some()
            || tables.mask.is_some()
            || tables.skips_negative_infinity
            || ragged.is_some()
            || k > length;
        let has_kth =
            [&wanted.kth_values, &wanted.better_counts, &wanted.tie_counts].iter().any(|kth| !kth.is_no());
        let may_lack_kth =
            has_kth && (may_be_short || k <= tables.always[0].saturating_add(tables.always[1]));
        let mut fill = None;
        if may_be_short || may_lack_kth {
            let value = Fill::value(py, options.fill_value.as_ref(), x.dtype, is_largest)?;
            fill = Some([value, Fill::index(py, options.fill_index.as_ref(), index)?]);
        }

        let is_moved = matches!(rows, Rows::Pitched { .. }) && inner > 1;
        let moved = is_moved.then(|| with_last(&of_rows, k));
        let items = Layout { shape: &shape, moved: moved.as_deref().map(|moved| (dim, moved)) };
        let each_row = Layout { shape: &of_rows, moved: None };
        let prepare = |wanted: &mut _, layout, dtype, rest| {
            Outcome::prepare(inputs, wanted, (layout, dtype), rest, keys)
        };
        // The engine fills a row only up to its own k, and writes nothing of a k-th key that is not there.
        let [value, no_index] = [0, 1].map(|which| fill.as_ref().map(|fill| &fill[which].number));
        let rest = |number| Option::filter(number, |_| tables.ks.is_some());
        let zero = may_lack_kth.then(|| 0.into_bound_py_any(py)).transpose()?;
        // A request has items or k-th keys.
        let hides_kth = wanted.values.is_no() && !has_indices && wanted.kth_values.is_no();
        if hides_kth {
            wanted.kth_values = Wanted::New;
        }
        let mut outcomes = Outputs {
            values: prepare(&mut wanted.values, items, x.dtype, rest(value))?,
            indices: prepare(&mut wanted.indices, items, index, rest(no_index))?,
            ..Outputs::default()
        };
        if is_select {
            outcomes.raw_indices = prepare(&mut wanted.raw_indices, items, index, rest(no_index))?;
            outcomes.item_counts = prepare(&mut wanted.item_counts, each_row, KeyType::I32, None)?;
            outcomes.kth_values =
                prepare(&mut wanted.kth_values, each_row, x.dtype, value.filter(|_| may_lack_kth))?;
            outcomes.better_counts =
                prepare(&mut wanted.better_counts, each_row, KeyType::I32, zero.as_ref())?;
            outcomes.tie_counts = prepare(&mut wanted.tie_counts, each_row, KeyType::I32, zero.as_ref())?;
        }

        let (outputs, fill) =
            (&outcomes.buffers()?, fill.as_ref().map(|fill| fill.each_ref().map(|fill| fill.bytes)));
        let direction =
            if is_largest { cluster_topk::Direction::Largest } else { cluster_topk::Direction::Smallest };
        let selection = Selection { direction, nans, keys, rows, ragged, k, tables, fill, outputs };
        let goal = if only_plans { Goal::Plan } else { Goal::Results };
        // SAFETY: the arrays live until this function returns. An output is new, or `prepare` and `buffers` have found no overlap.
        if let Some(plan) = unsafe { run::run(&framework, &selection, contract, goal) }? {
            let note = if copy.is_some() { "\nx is copied first, for its layout" } else { "" };
            return format!("{}{note}", plan.trim_end()).into_bound_py_any(py);
        }
        if hides_kth {
            outcomes.kth_values = None;
        }
        let finish =
            |outcome: &Option<Outcome<'py>>| outcome.as_ref().map(|one| one.finish(&framework)).transpose();
        if is_select {
            let all = outcomes.each().into_iter().map(finish).collect::<PyResult<Vec<_>>>()?;
            return PyTuple::new(py, all).map(Bound::into_any);
        }
        (finish(&outcomes.values)?, finish(&outcomes.indices)?).into_bound_py_any(py)
    })
}

/// The dimension, counted from the front, and `k`. That `may_exceed` the length of a dimension, if there is one.
fn checked(shape: &[usize], dim: i128, k: i128, may_exceed: bool) -> PyResult<(usize, usize)> {
    let dims = shape.len().max(1) as i128;
    if !(-dims..dims).contains(&dim) {
        return Err(PyIndexError::new_err(format!(
            "dim is {dim}: it must lie within {}..={}",
            -dims,
            dims - 1
        )));
    }
    let dim = if dim < 0 { dim + dims } else { dim } as usize;
    let hi = if may_exceed && !shape.is_empty() { i32::MAX.into() } else { around(shape, dim)[1] as i128 };
    if !(0..=hi).contains(&k) {
        return Err(raised(Error::OutOfBounds {
            argument: ArgumentName::K,
            segment: None,
            lo: 0,
            hi,
            value: k,
        }));
    }
    // As in torch: a result without dimensions has an element even if k is 0.
    Ok((dim, if shape.is_empty() { 1 } else { k as usize }))
}
