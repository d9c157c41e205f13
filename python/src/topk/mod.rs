//! `topk` and `plan`: from the arguments to buffers that the library takes, and back.

mod fill;
pub(crate) mod options;
mod results;
pub(crate) mod rows;
mod run;
mod selection;

use crate::array::Dims;
use crate::error::{raised, without_panic};
use crate::framework::Framework;
use cluster_topk::{ArgumentName, Error, KeyType, NanOrder};
use fill::Fill;
use options::Options;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use results::Writing;
use rows::{Rows, around};
use run::Goal;
use selection::{INDICES, Selection};

/// Returns the values and the indices, or the text of the plan.
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "those of `torch.topk`")]
pub(crate) fn topk<'py>(
    adapter: &Bound<'py, PyAny>,
    x: &Bound<'py, PyAny>,
    k: i64,
    dim: i64,
    largest: bool,
    sorted: bool,
    out: Option<&Bound<'py, PyAny>>,
    options: &Bound<'py, PyDict>,
    only_plans: bool,
) -> PyResult<Bound<'py, PyAny>> {
    without_panic(|| {
        let py = adapter.py();
        let mut options = Options::of(options)?;
        let contract = options.contract(sorted)?;
        let (framework, x) = Framework::of(adapter, "x", x, &KeyType::ALL)?;
        let (dim, k) = checked(&x.shape, dim, k)?;
        let (mut shape, mut of_rows) = (Dims::new(), Dims::new());
        for (other, &length) in x.shape.iter().enumerate() {
            shape.push(if other == dim { k } else { length });
            if other != dim {
                of_rows.push(length);
            }
        }
        let tables = options.tables(&framework, &of_rows)?;

        let index =
            options.index_dtype.map(|given| framework.dtype("index_dtype", &given, INDICES)).transpose()?;
        let out = out.map(|out| results::given(&framework, out, &shape, x.dtype, index)).transpose()?;
        let index = out.as_ref().map(|(_, indices)| indices.dtype).or(index).unwrap_or(KeyType::I64);
        let mut fill = None;
        if tables.lengths.is_some() || tables.ks.is_some() || tables.mask.is_some() {
            let value = Fill::value(py, options.fill_value.as_ref(), x.dtype, largest)?;
            fill = Some([value, Fill::index(py, options.fill_index, index)?]);
        }

        let (rows, keys, copy) = Rows::of(&framework, &x, dim, tables.lengths.is_some())?;
        let lengths = tables.lengths.as_ref().map(|held| held.buffer);
        let ks = tables.ks.as_ref().map(|held| held.buffer);
        let mask = tables.mask.as_ref().map(|(held, pitch)| (held.buffer, *pitch));
        let pages = tables.pages.as_ref().map(|(held, pitch, page_size)| (held.buffer, *pitch, *page_size));
        of_rows.push(k);
        let is_moved = matches!(rows, Rows::Pitched { .. }) && around(&shape, dim)[2] > 1;
        let writing = Writing {
            shape: &shape,
            moved: is_moved.then_some((dim, &of_rows)),
            inputs: [Some(keys), lengths, ks, mask.map(|mask| mask.0), pages.map(|pages| pages.0)],
        };
        // The engine fills a row only up to its own k.
        let rest = fill.as_ref().filter(|_| ks.is_some());
        let (values, indices) = out.unzip();
        let values = writing.prepare(&framework, values, x.dtype, rest.map(|[value, _]| value))?;
        let indices = writing.prepare(&framework, indices, index, rest.map(|[_, index]| index))?;

        let selection = Selection {
            is_largest: largest,
            nans: options.nans.unwrap_or(NanOrder::Largest),
            keys,
            rows,
            k,
            lengths,
            ks,
            mask,
            pages,
            fill: fill.map(|fill| fill.map(|fill| fill.bytes)),
            values: values.buffer,
            indices: indices.buffer,
        };
        let goal = if only_plans { Goal::Plan } else { Goal::Results };
        // SAFETY: the arrays live until this function returns. An output is new, or `given` and `prepare` have found no overlap.
        match unsafe { run::run(&framework, &selection, contract, goal) }? {
            Some(plan) if copy.is_some() => {
                format!("{}\nx is copied first, for its layout", plan.trim_end()).into_bound_py_any(py)
            }
            Some(plan) => plan.trim_end().into_bound_py_any(py),
            None => (writing.finish(&framework, values)?, writing.finish(&framework, indices)?)
                .into_bound_py_any(py),
        }
    })
}

/// The dimension, counted from the front, and `k`.
fn checked(shape: &[usize], dim: i64, k: i64) -> PyResult<(usize, usize)> {
    let dims = shape.len().max(1) as i64;
    if !(-dims..dims).contains(&dim) {
        return Err(PyIndexError::new_err(format!(
            "dim is {dim}: it must lie within {}..={}",
            -dims,
            dims - 1
        )));
    }
    let dim = dim.rem_euclid(dims) as usize;
    let length = around(shape, dim)[1];
    match usize::try_from(k) {
        // As in torch: a result without dimensions has an element even if k is 0.
        Ok(k) if k <= length => Ok((dim, if shape.is_empty() { 1 } else { k })),
        _ => {
            let (argument, hi) = (ArgumentName::K, length as i128);
            Err(raised(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value: k.into() }))
        }
    }
}
