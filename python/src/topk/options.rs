//! The keyword arguments. `Options` in `_options.py` describes them.

use super::selection::WORDS;
use crate::array::Dims;
use crate::dtype::INTEGERS;
use crate::error::choice;
use crate::framework::{Framework, Held};
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{KeyType, NanOrder};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

#[derive(Default)]
pub(super) struct Options<'py> {
    lengths: Option<Bound<'py, PyAny>>,
    ks: Option<Bound<'py, PyAny>>,
    mask: Option<Bound<'py, PyAny>>,
    page_table: Option<Bound<'py, PyAny>>,
    page_size: Option<i64>,
    pub(super) fill_value: Option<Bound<'py, PyAny>>,
    pub(super) fill_index: Option<i128>,
    pub(super) index_dtype: Option<Bound<'py, PyAny>>,
    pub(super) nans: Option<NanOrder>,
    determinism: Option<Determinism>,
    tie_break: Option<TieBreak>,
    order: Option<OutputOrdering>,
}

/// The options that are arrays.
pub(super) struct Tables<'py> {
    pub(super) lengths: Option<Held<'py>>,
    pub(super) ks: Option<Held<'py>>,
    /// With the words of a row, unless all rows share it.
    pub(super) mask: Option<(Held<'py>, Option<usize>)>,
    /// With the entries of a row, and the size of a page.
    pub(super) pages: Option<(Held<'py>, usize, usize)>,
}

impl<'py> Options<'py> {
    pub(super) fn of(given: &Bound<'py, PyDict>) -> PyResult<Self> {
        let mut options = Self::default();
        for (name, value) in given {
            let name = name.cast::<PyString>()?.to_str()?;
            let value = Some(value).filter(|value| !value.is_none());
            match name {
                "lengths" => options.lengths = value,
                "ks" => options.ks = value,
                "mask" => options.mask = value,
                "page_table" => options.page_table = value,
                "page_size" => options.page_size = value.map(|value| value.extract()).transpose()?,
                "fill_value" => options.fill_value = value,
                "fill_index" => options.fill_index = value.map(|value| value.extract()).transpose()?,
                "index_dtype" => options.index_dtype = value,
                "nans" => options.nans = named(name, value, &NanOrder::ALL, word_of_nans)?,
                "determinism" => {
                    options.determinism = named(name, value, &Determinism::ALL, Determinism::word)?
                }
                "tie_break" => options.tie_break = named(name, value, &TieBreak::ALL, TieBreak::word)?,
                "order" => options.order = named(name, value, &OutputOrdering::ALL, OutputOrdering::word)?,
                _ => return Err(PyTypeError::new_err(format!("unexpected keyword argument '{name}'"))),
            }
        }
        Ok(options)
    }

    /// What is not named is as strong as the rest allows.
    pub(super) fn contract(&self, is_sorted: bool) -> PyResult<Contract> {
        let determinism = self.determinism.unwrap_or(Determinism::GpuToGpu);
        let tie_break = self.tie_break.unwrap_or(match determinism {
            Determinism::GpuToGpu => TieBreak::PreferSmallerIndex,
            _ => TieBreak::Unspecified,
        });
        let ordering = match (self.order, is_sorted) {
            (order, true) => order.unwrap_or(OutputOrdering::StableSorted),
            (None | Some(OutputOrdering::Unsorted), false) => OutputOrdering::Unsorted,
            (Some(order), false) => {
                return Err(PyValueError::new_err(format!("order is '{order}', but sorted is False")));
            }
        };
        Ok(Contract { determinism, tie_break, ordering })
    }

    /// Imports the arrays. `rows` is the shape of `x` without the dimension that is selected along.
    pub(super) fn tables(&mut self, framework: &Framework<'py>, rows: &[usize]) -> PyResult<Tables<'py>> {
        let numbers = |name, object| {
            let array = framework.import(name, object, INTEGERS)?;
            array.expect_shape(rows)?;
            framework.contiguous(array)
        };
        let table = |name, object, allowed: &[KeyType], may_be_shared: bool| {
            let array = framework.import(name, object, allowed)?;
            let width = array.shape.last().copied().unwrap_or(1);
            let is_shared = may_be_shared && array.shape.len() == 1;
            if !is_shared {
                array.expect_shape(&rows.iter().copied().chain([width]).collect::<Dims>())?;
            }
            PyResult::Ok((framework.contiguous(array)?, width, is_shared))
        };
        let pages = match (self.page_table.take(), self.page_size.map(usize::try_from)) {
            (None, None) => None,
            (Some(entries), Some(Ok(page_size))) => {
                let (entries, width, _) = table("page_table", entries, INTEGERS, false)?;
                Some((entries, width, page_size))
            }
            _ => return Err(PyValueError::new_err("page_table and a positive page_size go together")),
        };
        let mask = self.mask.take().map(|words| table("mask", words, WORDS, true)).transpose()?;
        Ok(Tables {
            lengths: self.lengths.take().map(|object| numbers("lengths", object)).transpose()?,
            ks: self.ks.take().map(|object| numbers("ks", object)).transpose()?,
            mask: mask.map(|(words, width, is_shared)| (words, (!is_shared).then_some(width))),
            pages,
        })
    }
}

fn named<T: Copy>(
    name: &str,
    value: Option<Bound<'_, PyAny>>,
    choices: &[T],
    word: fn(T) -> &'static str,
) -> PyResult<Option<T>> {
    value.map(|value| choice(name, value.str()?.to_str()?, choices, word)).transpose()
}

pub(crate) const fn word_of_nans(nans: NanOrder) -> &'static str {
    match nans {
        NanOrder::BySignAndPayload => "by_sign_and_payload",
        NanOrder::Largest => "largest",
        NanOrder::Smallest => "smallest",
        NanOrder::Last => "last",
    }
}
