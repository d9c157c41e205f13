//! The keys of a call, and the shapes of its results.

use super::options::{Options, Tables};
use super::ragged::Ragged;
use super::rows::{Reading, Rows, around, check_starts};
use crate::array::{Array, Device, Dims};
use crate::buffer::Buffer;
use crate::error::raised;
use crate::inputs::Inputs;
use cluster_topk::{ArgumentName, Error};
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;

pub(super) struct Keys<'py> {
    pub(super) buffer: Buffer,
    pub(super) rows: Rows,
    /// How the only row is cut, if it is.
    pub(super) ragged: Option<Ragged>,
    pub(super) tables: Tables,
    /// The array of the buffer, if that is not `x`.
    pub(super) copy: Option<Array<'py>>,
    /// The dimension of the results that has the `k` items of a row.
    pub(super) dim: usize,
    pub(super) k: usize,
    /// That of the results with items.
    pub(super) shape: Dims,
    /// That of the results with an element for each row.
    pub(super) of_rows: Dims,
    /// Whether a row may have fewer than `k` items.
    pub(super) may_be_short: bool,
    /// Whether the engine writes `dim` as the last dimension, which it is not.
    pub(super) is_moved: bool,
}

impl<'py> Keys<'py> {
    /// Takes the options that say where the rows are, and which of their keys count. `k` `may_exceed` their
    /// length.
    #[inline]
    pub(super) fn of(
        inputs: &mut Inputs<'_, 'py>,
        x: &Array<'py>,
        options: &mut Options<'py>,
        [dim, k]: [i128; 2],
        may_exceed: bool,
    ) -> PyResult<Self> {
        let ragged = Ragged::of(options, inputs, x)?;
        let (dim, k) = checked(&x.shape, dim, k, may_exceed || ragged.is_some())?;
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
        let tables = options.tables(inputs, &of_rows, (&x.shape, dim), ragged.is_some())?;
        let reading = match (tables.starts, tables.lengths) {
            (Some(_), _) => Reading::FromStarts,
            (_, Some(_)) => Reading::Rows,
            _ => Reading::Any,
        };
        let (rows, buffer, copy) = Rows::of(inputs.framework, x, dim, reading)?;
        let [_, length, inner] = around(&x.shape, dim);
        if let (Some(starts), Some(lengths), Device::Cpu) =
            (tables.starts, tables.lengths, inputs.framework.device)
        {
            // SAFETY: they are live arrays on the CPU, and this thread has the GIL.
            unsafe { check_starts(starts, lengths, length) }.map_err(raised)?;
        }
        let may_be_short = tables.lengths.is_some()
            || tables.ks.is_some()
            || tables.mask.is_some()
            || tables.skips_negative_infinity
            || ragged.is_some()
            || k > length;
        // The results of ragged rows have one more dimension in front.
        let dim = if ragged.is_some() { dim + 1 } else { dim };
        let is_moved = matches!(rows, Rows::Pitched { .. }) && inner > 1;
        Ok(Self { buffer, rows, ragged, tables, copy, dim, k, shape, of_rows, may_be_short, is_moved })
    }
}

/// The dimension, counted from the front, and `k`. That `may_exceed` the length of a dimension, if there is
/// one.
pub(crate) fn checked(shape: &[usize], dim: i128, k: i128, may_exceed: bool) -> PyResult<(usize, usize)> {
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
