//! The parameters of sampling, each of which may be a scalar or an array.

use crate::argument::{Argument, NamedArguments};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::inputs::{CallInputs, DtypeRule, is_array, lower_with_bounds};
use cluster_topk::args::{Deferred, DeferredSequence, LIMIT, LoweredArg, Number};
use cluster_topk::sampling::{Among, IntoParameter, Parameter};
use cluster_topk_abi::sampling::SamplingRule;
use pyo3::prelude::*;

/// The temperature, and the filters that determine which tokens survive.
pub(super) struct SamplingFilters {
    /// The last dimension of the arrays in which `sample` returns the *survivors*, the tokens that pass all
    /// filters. It is the call's `k` or `max_k`, even if that exceeds the vocabulary size, so that the shape
    /// does not depend on the vocabulary. If neither is given, or the value is not between 1 and [`LIMIT`],
    /// it is the vocabulary size.
    pub(super) survivor_columns: usize,
    /// The maximum number of tokens that pass top-k in any row: the call's `k` or `max_k` if that is between
    /// 1 and the vocabulary size, and otherwise the vocabulary size.
    pub(super) effective_k: usize,
    /// The lower bound that is declared for `ks`. See [`min_allowed_k`].
    min_k: usize,
    ks: Option<Buffer>,
    /// Temperature, min-p and top-p.
    float_parameters: [ParameterValue<f32>; 3],
    /// Whether top-p is a fraction of the probability of the whole vocabulary, or only of the tokens that
    /// pass top-k and min-p.
    pub(super) top_p_among: Among,
}

/// Parses the string argument `log_probabilities` or `top_p_among`, which names the set of tokens over which
/// probabilities are normalised.
pub(super) fn parse_among(argument: Argument<'_>) -> PyResult<Among> {
    let choices = [("survivors", Among::Survivors), ("vocabulary", Among::Vocabulary)];
    Ok(argument.parse_choice(&choices, |(name, _)| name)?.1)
}

/// Returns the lower bound to declare for `ks`, for a vocabulary of `length` tokens.
///
/// It is 1 if `max_k` is less than `length`, which promises the library that every row uses top-k. Otherwise
/// it is 0. The library then accepts any `k`, and turns top-k off for a row whose `k` is not between 1 and
/// `length`.
pub(crate) const fn min_allowed_k(max_k: usize, length: usize) -> usize {
    (max_k < length) as usize
}

impl SamplingFilters {
    /// Imports the filters for rows of `length` logits.
    pub(super) fn from_arguments<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        arguments: &NamedArguments<'py>,
        batch_shape: &[usize],
        length: usize,
    ) -> PyResult<Self> {
        // The Python function has checked that at most one of `k` and `max_k` is given. With neither, `k` is
        // 0, which turns top-k off.
        let k = arguments.optional("k", |k| k.to_integer())?;
        let k = k.or(arguments.optional("max_k", |k| k.to_integer())?).unwrap_or(0);
        let effective_k = SamplingRule::effective_top_k(k as i64, length as u32) as usize;
        let survivor_columns = if (1..=LIMIT.into()).contains(&k) { k as usize } else { length };
        let mut import_float = |name| {
            ParameterValue::from_argument(
                inputs,
                arguments.get(name)?,
                batch_shape,
                DtypeRule::FLOAT32,
                Argument::to_f32,
            )
        };
        let float_parameters = [import_float("temperature")?, import_float("min_p")?, import_float("top_p")?];
        let ks =
            arguments.optional("ks", |ks| inputs.import_with_shape(ks, batch_shape, DtypeRule::INTEGERS))?;
        let top_p_among = parse_among(arguments.get("top_p_among")?)?;
        Ok(Self {
            survivor_columns,
            effective_k,
            min_k: min_allowed_k(effective_k, length),
            ks,
            float_parameters,
            top_p_among,
        })
    }

    /// Returns `k` and `[temperature, min_p, top_p]` as the library's argument types.
    ///
    /// # Safety
    ///
    /// `ks` and the arrays of the float parameters must meet the conditions of
    /// [`BorrowableMemory::borrow_input`].
    pub(super) unsafe fn to_parameters<'a, M: BorrowableMemory>(
        &self,
    ) -> (LoweredArg<'a, M>, [Parameter<'a, f32, M>; 3]) {
        // SAFETY: the caller guarantees that `ks` stays readable in `M`.
        let k = unsafe { lower_with_bounds(self.ks, self.min_k, self.effective_k) };
        // SAFETY: the caller guarantees that the arrays stay readable in `M`, and they were imported as
        // float32.
        (k, self.float_parameters.map(|value| unsafe { value.to_parameter::<M>() }))
    }
}

/// The value of a parameter such as the temperature or the seed.
#[derive(Clone, Copy)]
pub(super) enum ParameterValue<T> {
    Scalar(T),
    /// An array with a single value for all rows.
    Shared(Buffer),
    PerRow(Buffer),
}

impl<T: Copy> ParameterValue<T> {
    /// Imports an array according to `dtypes`, or reads a scalar with `parse_scalar`.
    pub(super) fn from_argument<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        argument: Argument<'py>,
        batch_shape: &[usize],
        dtypes: DtypeRule,
        parse_scalar: fn(&Argument<'py>) -> PyResult<T>,
    ) -> PyResult<Self> {
        if !is_array(&argument)? {
            return parse_scalar(&argument).map(Self::Scalar);
        }
        let (buffer, is_shared) = inputs.import_per_row_or_shared(argument, batch_shape, dtypes)?;
        Ok(if is_shared { Self::Shared(buffer) } else { Self::PerRow(buffer) })
    }

    /// Converts the value to the library's [`Parameter`].
    ///
    /// # Safety
    ///
    /// If the value is an array, it must meet the conditions of [`BorrowableMemory::borrow_input`] for
    /// elements of type `T`.
    pub(super) unsafe fn to_parameter<'a, M: BorrowableMemory>(self) -> Parameter<'a, T, M>
    where
        T: IntoParameter<'a, T, M> + Number,
    {
        match self {
            Self::Scalar(scalar) => scalar.into_parameter(),
            // SAFETY: the caller guarantees that the buffer stays readable in `M`, and holds `T`s.
            Self::Shared(buffer) => Deferred::new(unsafe { M::borrow_input(buffer) }).into_parameter(),
            Self::PerRow(buffer) => {
                // SAFETY: the caller guarantees that the buffer stays readable in `M`, and holds `T`s.
                DeferredSequence::new(unsafe { M::borrow_input(buffer) }).into_parameter()
            }
        }
    }
}
